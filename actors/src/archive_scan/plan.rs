//! Finds the parts that a scan must read. It goes by the heads, because only a cluster knows which manifests are current.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use spandrel_model::ids::{Bucket, TenantId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{Store, StoreError};
use spandrel_storage::archive::limits::MAX_DOCUMENT_BYTES;
use spandrel_storage::archive::{Head, Manifest, Part, decode_continued, names, shards_to_read};
use spandrel_storage::block::ContinuedTrace;

use super::ScanError;
use crate::limits::SCAN_HEADS_AT_ONCE;

/// The size of each object, by its name.
type Sizes = BTreeMap<String, u64>;

/// An archive, and the shards that are read from it.
pub(super) struct Source {
    pub(super) head: Head,
    pub(super) shards: ShardSet,
}

/// A part to read.
pub(super) struct PlannedPart {
    pub(super) source: Arc<Source>,
    pub(super) number: usize,
}

impl PlannedPart {
    pub(super) fn facts(&self) -> &Part {
        &self.source.head.parts[self.number]
    }
}

/// The facts of traces that one of their summaries may lack.
#[derive(Default)]
pub(super) struct Corrections {
    /// The earliest start in any summary of the traces that [cross](crosses) an edge.
    pub(super) starts: BTreeMap<TraceId, UnixNanos>,
    /// The probabilities that late spans have raised.
    pub(super) probabilities: BTreeMap<TraceId, u64>,
    /// Some archive has very late spans without the times of their trace, or may have.
    pub(super) has_strays: bool,
}

impl Corrections {
    /// Takes an archive with the traces that it continues.
    fn add(&mut self, head: &Head, continued: &[ContinuedTrace], range: &Range<UnixNanos>) {
        // A summary without the start of its trace seems to begin in its own hour.
        let hour = head.entry.id.bucket.start(UnixNanos::PER_HOUR);
        let is_stray = |trace: &ContinuedTrace| trace.is_divided && trace.start >= hour;
        let is_of_0_2 = head.vocabulary_request().is_none();
        self.has_strays |= is_of_0_2 || continued.iter().any(is_stray);
        for trace in continued
            .iter()
            .filter(|trace| trace.is_divided || trace.start < range.end)
        {
            let known = self.probabilities.entry(trace.trace_id).or_default();
            *known = trace.probability.max(*known);
        }
    }
}

/// The parts with spans of traces that may start in the range, by their earliest start.
pub(super) async fn parts_to_read(
    store: &Store,
    tenant: &TenantId,
    range: &Range<UnixNanos>,
) -> Result<(Vec<PlannedPart>, Corrections), ScanError> {
    let listed = store.list(&names::tenant_folder(tenant)).await?;
    let sizes: Sizes = listed.into_iter().map(|o| (o.name, o.bytes)).collect();
    if sizes.is_empty() {
        return Err(why_empty(store, tenant).await?);
    }
    let (mut parts, mut corrections) = (Vec::new(), Corrections::default());
    let (mut listed, mut reach) = (range.start..range.start, range.clone());
    while listed.end < reach.end {
        listed.end = reach.end.plus(UnixNanos::PER_HOUR);
        let hours = heads_by_hour(store, &sizes, &listed, &mut corrections)
            .await?
            .into_iter();
        parts = hours
            .flat_map(|(bucket, heads)| sources(bucket, tenant, heads, &sizes))
            .flat_map(parts_of)
            .collect();

        let crossing = Vec::from_iter(
            parts
                .iter()
                .filter(|part| crosses(range, part.facts().earliest(), part.facts().latest_end)),
        );
        crossing
            .iter()
            .try_for_each(|part| check_whole(&part.source.head, &sizes))?;
        let mut reads = stream::iter(Vec::from_iter(
            crossing.into_iter().map(|part| part.summaries(store)),
        ))
        .buffered(SCAN_HEADS_AT_ONCE);
        while let Some(summaries) = reads.try_next().await? {
            for one in summaries
                .iter()
                .filter(|one| crosses(range, one.start, one.end))
            {
                let start = corrections.starts.entry(one.trace_id).or_insert(one.start);
                *start = one.start.min(*start);
                if range.contains(&one.start) {
                    reach.end = reach.end.max(one.end.plus(1));
                }
            }
        }
    }
    parts.retain(|part| {
        *part.facts().starts().start() < reach.end && range.start <= *part.facts().starts().end()
    });
    for archive in parts.chunk_by(|one, next| Arc::ptr_eq(&one.source, &next.source)) {
        check_whole(&archive[0].source.head, &sizes)?;
    }
    parts.sort_by_key(|part| *part.facts().starts().start());
    Ok((parts, corrections))
}

/// Whether an edge of the range lies between two times, or a midnight within it: an export has a folder for each day.
fn crosses(range: &Range<UnixNanos>, start: UnixNanos, end: UnixNanos) -> bool {
    let side = |time: UnixNanos| {
        (
            time >= range.start,
            time >= range.end,
            range
                .contains(&time)
                .then_some(time.0 / (24 * UnixNanos::PER_HOUR)),
        )
    };
    side(start) != side(end)
}

async fn why_empty(store: &Store, tenant: &TenantId) -> Result<ScanError, StoreError> {
    let folders = store.folders("").await?;
    let others = folders.iter().filter_map(|one| one.strip_prefix("t="));
    let others = others.filter(|name| *name != tenant.as_str() && name.parse::<TenantId>().is_ok());
    let others = others.collect::<Vec<_>>().join(", ");
    if others.is_empty() {
        return Ok(ScanError::NoArchives);
    }
    let tenant = tenant.clone();
    Ok(ScanError::OtherTenants { tenant, others })
}

/// The heads of the archives with starts in the range. Every later hour may have some, because spans can arrive with old
/// times; an earlier hour only as far as a clock may be ahead.
async fn heads_by_hour(
    store: &Store,
    sizes: &Sizes,
    range: &Range<UnixNanos>,
    corrections: &mut Corrections,
) -> Result<BTreeMap<Bucket, Vec<Head>>, ScanError> {
    let first = Bucket::containing(range.start.minus(MAX_TIME_AHEAD_NANOS), UnixNanos::PER_HOUR);
    let is_wanted = |name: &str| names::archive_of_head(name).is_some_and(|id| id.bucket >= first);
    let wanted = sizes.keys().filter(|name| is_wanted(name));
    let reads = wanted.map(|name| read_head(store, name, sizes));
    let mut heads = stream::iter(reads).buffered(SCAN_HEADS_AT_ONCE);
    let mut hours = BTreeMap::<_, Vec<_>>::new();
    while let Some((head, continued)) = heads.try_next().await? {
        corrections.add(&head, &continued, range);
        if *head.entry.starts.start() < range.end && range.start <= head.entry.latest_end {
            hours.entry(head.entry.id.bucket).or_default().push(head);
        }
    }
    Ok(hours)
}

/// A head, and the traces that its archive continues. One that is incomplete has none, and fails the scan if that needs it.
async fn read_head(
    store: &Store,
    name: &str,
    sizes: &Sizes,
) -> Result<(Head, Vec<ContinuedTrace>), ScanError> {
    let bytes = sizes[name].min(MAX_DOCUMENT_BYTES);
    let head = Head::decode(&store.get_verified(name, bytes).await?);
    let head = head.map_err(|error| ScanError::Unreadable(name.to_owned(), error))?;
    if names::head(&head.entry.id) != name {
        return Err(StoreError::WrongBytes(name.to_owned()).into());
    }
    let Some(request) = head
        .continued_request()
        .filter(|_| check_whole(&head, sizes).is_ok())
    else {
        return Ok((head, Vec::new()));
    };
    let continued = decode_continued(&store.read(&request).await?.concat());
    Ok((
        head,
        continued.map_err(|error| ScanError::Unreadable(name.to_owned(), error))?,
    ))
}

/// Fails unless the store has each object of an archive in its size.
fn check_whole(head: &Head, sizes: &Sizes) -> Result<(), ScanError> {
    match head
        .objects()
        .find(|object| sizes.get(&object.name) != Some(&object.bytes))
    {
        Some(object) => Err(ScanError::Incomplete {
            head: names::head(&head.entry.id),
            object: object.name,
        }),
        None => Ok(()),
    }
}

/// The archives of an hour that are needed for some shard.
fn sources(
    bucket: Bucket,
    tenant: &TenantId,
    mut heads: Vec<Head>,
    sizes: &Sizes,
) -> Vec<Arc<Source>> {
    // The later of two archives with the same spans is read, so the whole ones come last.
    heads.sort_by_cached_key(|head| check_whole(head, sizes).is_ok());
    let mut manifest = Manifest::empty(bucket);
    for head in &heads {
        manifest.add(head.entry.clone());
    }
    let archives = manifest.of(tenant);
    let hashes = archives.iter().map(|entry| entry.id.hash);
    let mut shards: BTreeMap<_, _> = hashes.zip(shards_to_read(archives)).collect();
    let source = |head: Head| {
        let shards = shards.remove(&head.entry.id.hash)?;
        (!shards.is_empty()).then(|| Arc::new(Source { head, shards }))
    };
    heads.into_iter().filter_map(source).collect()
}

fn parts_of(source: Arc<Source>) -> impl Iterator<Item = PlannedPart> {
    (0..source.head.parts.len()).map(move |number| PlannedPart {
        source: Arc::clone(&source),
        number,
    })
}
