//! Finds the parts that a scan must read. It goes by the heads, because only a cluster knows which manifests are current.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{Store, StoreError};
use spandrel_storage::archive::limits::MAX_DOCUMENT_BYTES;
use spandrel_storage::archive::{Head, Manifest, names, shards_to_read};

use super::ScanError;
use crate::limits::SCAN_HEADS_AT_ONCE;

const HOUR_NANOS: u64 = 3_600 * UnixNanos::PER_SECOND;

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
    /// Bounds of the starts of its spans and of their traces.
    pub(super) starts: RangeInclusive<UnixNanos>,
}

/// The parts with traces that may start in the range, by their earliest start.
pub(super) async fn parts_to_read(
    store: &Store,
    tenant: &TenantId,
    range: &Range<UnixNanos>,
) -> Result<Vec<PlannedPart>, ScanError> {
    let listed = store.list(&names::tenant_folder(tenant)).await?;
    let sizes: Sizes = listed.into_iter().map(|o| (o.name, o.bytes)).collect();
    if sizes.is_empty() {
        return Err(why_empty(store, tenant).await?);
    }
    let mut parts = Vec::new();
    for (bucket, heads) in heads_by_hour(store, &sizes, range).await? {
        for source in sources(bucket, tenant, heads, &sizes) {
            let needed = parts_in(&source, range);
            if let Some(object) = lacking(&source.head, &sizes).filter(|_| !needed.is_empty()) {
                let head = names::head(&source.head.entry.id);
                return Err(ScanError::Incomplete { head, object });
            }
            parts.extend(needed);
        }
    }
    parts.sort_by_key(|part| *part.starts.start());
    Ok(parts)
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
) -> Result<BTreeMap<Bucket, Vec<Head>>, ScanError> {
    let first = Bucket::containing(range.start.minus(MAX_TIME_AHEAD_NANOS), HOUR_NANOS);
    let is_wanted = |name: &str| names::archive_of_head(name).is_some_and(|id| id.bucket >= first);
    let wanted = sizes.iter().filter(|(name, _)| is_wanted(name));
    let reads = wanted.map(|(name, bytes)| read_head(store, name, *bytes));
    let mut heads = stream::iter(reads).buffered(SCAN_HEADS_AT_ONCE);
    let mut hours: BTreeMap<Bucket, Vec<Head>> = BTreeMap::new();
    while let Some(head) = heads.try_next().await? {
        if head.entry.may_start_in(range.start, range.end) {
            hours.entry(head.entry.id.bucket).or_default().push(head);
        }
    }
    Ok(hours)
}

async fn read_head(store: &Store, name: &str, bytes: u64) -> Result<Head, ScanError> {
    let bytes = bytes.min(MAX_DOCUMENT_BYTES);
    let head = Head::decode(&store.get_verified(name, bytes).await?);
    let head = head.map_err(|error| ScanError::Unreadable(name.to_owned(), error))?;
    if names::head(&head.entry.id) != name {
        return Err(StoreError::WrongBytes(name.to_owned()).into());
    }
    Ok(head)
}

/// The first object of an archive that the store does not have in its size.
fn lacking(head: &Head, sizes: &Sizes) -> Option<String> {
    let mut objects = head.objects();
    let object = objects.find(|object| sizes.get(&object.name) != Some(&object.bytes));
    object.map(|object| object.name)
}

/// The archives of an hour that are needed for some shard.
fn sources(
    bucket: Bucket,
    tenant: &TenantId,
    mut heads: Vec<Head>,
    sizes: &Sizes,
) -> Vec<Arc<Source>> {
    // The later of two archives with the same spans is read, so the whole ones come last.
    heads.sort_by_cached_key(|head| lacking(head, sizes).is_none());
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

fn parts_in(source: &Arc<Source>, range: &Range<UnixNanos>) -> Vec<PlannedPart> {
    let parts = source.head.parts.iter().enumerate();
    let planned = parts.map(|(number, part)| {
        let (spans, traces) = (&part.span_starts, &part.trace_starts);
        PlannedPart {
            source: Arc::clone(source),
            number,
            starts: *spans.start().min(traces.start())..=*spans.end().max(traces.end()),
        }
    });
    planned
        .filter(|part| *part.starts.start() < range.end && range.start <= *part.starts.end())
        .collect()
}
