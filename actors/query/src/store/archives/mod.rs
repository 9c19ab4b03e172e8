//! The archives of moved hours: which ones there are, and which of their parts may have a value.
//!
//! Invariant: a node removes a block only after it has applied the settings that name its archives. Each answer says
//! how far its node had applied at the end of its work, and whoever reads archives afterwards catches up with that
//! first. So a span that moves during a query is found in at least one tier.

mod columns;
pub(crate) mod fetch;
pub(crate) mod heads;
pub(crate) mod parts;
pub(crate) mod reads;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::search::Receipt;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{ColdSettings, Shared};
use spandrel_storage::archive;
use spandrel_storage::archive::{
    ArchiveEntry, ArchiveError, ArchiveId, CatalogueHour, shards_to_read,
};
use spandrel_storage::values::Lookup;
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::Xxh3;

use self::heads::HeldHead;
use self::parts::Place;
use self::reads::Used;
use super::Store;
use super::port::QueryPort;
use super::traces::TraceKey;
use crate::coverage::{Fault, Gap};
use crate::limits::{COLD_CATCH_UP_MS, MAX_OPENED_ARCHIVES};

/// One query's access to the archives of its tenant.
pub(crate) struct Archives {
    shared: Arc<Shared>,
    tenant: TenantId,
    /// The moved hours that the tenant keeps.
    pub(crate) buckets: Range<Bucket>,
    pub(crate) settings: Arc<ColdSettings>,
    /// The catalogue when they were opened.
    hours: Arc<BTreeMap<Bucket, CatalogueHour>>,
    /// The reasons why there may be archives that this node does not know of, each with the last hour concerned.
    unknown: Vec<(Gap, Bucket)>,
    deadline: Instant,
    /// The heads that the query holds, by their hashes.
    heads: Mutex<BTreeMap<u128, Weak<HeldHead>>>,
    pub(crate) used: Mutex<Used>,
}

/// An archive, with the shards that no other one has all spans of.
#[derive(Clone)]
pub(crate) struct ListedArchive {
    pub(crate) entry: ArchiveEntry,
    pub(crate) shards: ShardSet,
}

/// The head of an archive, with the parts that may have the wanted values, ascending.
pub(crate) type OpenArchive = (Arc<HeldHead>, Vec<usize>);

impl From<ArchiveError> for Gap {
    fn from(error: ArchiveError) -> Self {
        Self::unreadable(error)
    }
}

impl Store {
    /// `None` unless an hour from `needed` on has moved; finding that out takes no read, and no wait once the node has
    /// looked at its store. Call it after the work on blocks, or after their snapshot.
    pub(crate) async fn open_archives(&self, needed: Bucket) -> Option<&Archives> {
        if self.share.sharers == 0 {
            return None;
        }
        let until = self
            .deadline
            .min(Instant::now() + Duration::from_millis(COLD_CATCH_UP_MS));
        let mut cluster = self.port.cluster.clone();
        let caught_up = cluster.wait_for(|state| state.applied_index >= self.share.applied_index);
        let is_behind = !matches!(timeout_at(until, caught_up).await, Ok(Ok(_)));
        let (state, cold) = (Arc::clone(&cluster.borrow()), &self.shared.cold);
        let (settings, first) = (
            cold.settings(&state),
            self.shared.hidden_before(&self.tenant),
        );
        cold.findings.await_first_look(&settings, until).await;
        let behind = [
            is_behind.then_some(Gap::BehindCluster),
            cold.findings
                .is_behind(&settings)
                .then_some(Gap::BehindStore),
        ];
        let mut unknown = Vec::from_iter(
            behind
                .into_iter()
                .flatten()
                .map(|gap| (gap, Bucket(u32::MAX))),
        );
        if unknown.is_empty() && !self.port.has_moved(needed) {
            return None;
        }
        let (settings, lagging) = cold
            .catch_up(&state, until.saturating_duration_since(Instant::now()))
            .await;
        unknown.extend(lagging.last().map(|last| (Gap::Lagging, *last)));
        cold.unchecked.passes(needed, until).await;
        let limits = self.shared.quotas.limits(&state);
        Some(self.archives.get_or_init(|| Archives {
            shared: Arc::clone(&self.shared),
            tenant: self.tenant.clone(),
            buckets: first..settings.moved_before().max(first),
            settings,
            hours: cold.catalogue.hours(),
            unknown,
            deadline: self.deadline,
            heads: Mutex::default(),
            used: Mutex::new(Used::new(limits.of(&self.tenant), &self.share, needed)),
        }))
    }

    /// For readers that run only once they are open.
    pub(crate) fn archives(&self) -> Result<&Archives, Gap> {
        self.archives.get().ok_or(Gap::Lagging)
    }

    /// Tells that the answer does not depend on traces that start earlier.
    pub(crate) fn narrow(&self, from: UnixNanos) {
        if let Some(archives) = self.archives.get() {
            let mut used = archives.used.lock();
            used.needed = used.needed.max(self.first_bucket(from));
        }
    }

    /// Reads the heads of some archives, and asks the value runs of those with a part that `is_wanted`, all at once.
    pub(crate) async fn open_all(
        self: &Arc<Self>,
        listed: &[ListedArchive],
        lookup: &Lookup,
        is_wanted: &(dyn Fn(&archive::Part) -> bool + Sync),
    ) -> Result<Vec<Result<OpenArchive, Gap>>, Fault> {
        let ids = Vec::from_iter(listed.iter().map(|one| one.entry.id.clone()));
        let heads = self
            .step(move |store| {
                Ok(Vec::from_iter(
                    ids.iter().map(|id| store.archives()?.head(id)),
                ))
            })
            .await?;
        let archives = self.archives()?;
        let open = |head: Result<Arc<HeldHead>, Gap>| async move {
            let head = head?;
            archives.check_bound(&head)?;
            if lookup.is_empty() || !head.parts.iter().any(is_wanted) {
                return Ok((Arc::clone(&head), Vec::from_iter(0..head.parts.len())));
            }
            let (requests, mut groups) = (head.value_requests(lookup)?, BTreeMap::new());
            let reads = archives
                .read_all(requests.values().map(|one| (&**head, one)).collect())
                .await;
            for (group, read) in requests.keys().zip(reads) {
                groups.extend([*group].into_iter().zip(read?.pieces));
            }
            Ok((Arc::clone(&head), head.parts_with(lookup, &groups)?))
        };
        let opened = stream::iter(Vec::from_iter(heads.into_iter().map(open)));
        Ok(opened.buffered(MAX_OPENED_ARCHIVES).collect().await)
    }

    /// [`Self::open_all`] for a reader that goes on without those that fail.
    pub(crate) async fn open_readable(
        self: &Arc<Self>,
        listed: &[ListedArchive],
        lookup: &Lookup,
    ) -> Result<Vec<OpenArchive>, PortError> {
        let opened = match self.open_all(listed, lookup, &|_| true).await {
            Ok(opened) => opened,
            Err(Fault::Gap(_)) => vec![Err(Gap::ArchiveTime); listed.len()],
            Err(Fault::Fatal(error)) => return Err(error),
        };
        let noted = listed
            .iter()
            .zip(opened)
            .map(|(one, opened)| opened.map_err(|gap| self.note_in(gap, &one.entry.starts, None)));
        Ok(noted.flatten().collect())
    }
}

impl Archives {
    /// The archives of some hours that `is_wanted` selects, the oldest first.
    pub(crate) fn list(
        &self,
        buckets: Range<Bucket>,
        is_wanted: impl Fn(&ArchiveEntry) -> bool,
    ) -> Result<Vec<ListedArchive>, Gap> {
        let mut listed = Vec::new();
        self.shared
            .cold
            .catalogue
            .visit_archives(&self.tenant, buckets, &mut |hour| {
                if hour.iter().any(&is_wanted) {
                    let all = shards_to_read(&hour).into_iter().zip(hour);
                    let wanted =
                        all.filter(|(shards, entry)| !shards.is_empty() && is_wanted(entry));
                    listed.extend(wanted.map(|(shards, entry)| ListedArchive { entry, shards }));
                }
                true
            })?;
        Ok(listed)
    }

    /// The moved hours with archives that the query may need.
    pub(crate) fn needed(&self) -> Range<Bucket> {
        let oldest = self.hours.range(self.used.lock().needed..).next();
        oldest.map_or(self.buckets.end, |(bucket, _)| *bucket)..self.buckets.end
    }

    /// The archives of moved hours whose heads and ids are not downloaded yet.
    pub(crate) fn lacking(&self) -> Result<Vec<ArchiveId>, Gap> {
        let mut lacking = self.shared.cold.catalogue.lacking(Some(&self.tenant))?;
        lacking.retain(|id| self.buckets.contains(&id.bucket));
        Ok(lacking)
    }

    /// The parts of some hours that may have each trace.
    pub(crate) fn locate(
        &self,
        traces: &[TraceKey],
        buckets: Range<Bucket>,
    ) -> Result<Vec<Vec<Place>>, Gap> {
        self.used.lock().searched = buckets.clone();
        let catalogue = &self.shared.cold.catalogue;
        // One trace at a time, so that its heads are paid for before further ones are decoded.
        let locate = |trace: &TraceKey| {
            let found = catalogue.locate_all(&self.tenant, &[*trace], buckets.clone())?;
            let mut places = Vec::new();
            for (head, parts) in found.into_iter().flatten() {
                places.extend(Place::all_in((self.hold(head)?, parts)));
            }
            Ok(places)
        };
        traces.iter().map(locate).collect()
    }

    /// Whether a trace may have been missed, because its hour has got another manifest.
    pub(crate) fn is_outdated(&self) -> bool {
        let (now, searched) = (
            self.shared.cold.catalogue.hours(),
            self.used.lock().searched.clone(),
        );
        !now.range(searched.clone()).eq(self.hours.range(searched))
    }

    /// The gaps for archives that this node does not know of. Such an archive can have spans of any earlier time.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = Gap> {
        let needed = self.used.lock().needed;
        let relevant = self.unknown.iter().filter(move |(_, last)| *last >= needed);
        relevant.map(|(gap, _)| gap.clone())
    }
}

impl QueryPort {
    pub(crate) fn cold_settings(&self) -> Arc<ColdSettings> {
        let state = Arc::clone(&self.cluster.borrow());
        self.shared.cold.settings(&state)
    }

    /// Whether an hour from `first` on has moved, as far as this node knows.
    pub(crate) fn has_moved(&self, first: Bucket) -> bool {
        let settings = self.cold_settings();
        let oldest = settings.manifests.range(first..).next();
        oldest.is_some_and(|(bucket, _)| *bucket < settings.moved_before())
    }

    /// The end of the last hour that has moved.
    pub(crate) fn moved_end(&self) -> UnixNanos {
        let moved_before = self.cold_settings().moved_before();
        moved_before.start(self.bucket_nanos())
    }

    /// Late spans whose lookup has failed may continue a trace of any hour.
    pub(crate) fn has_any_moved(&self) -> bool {
        self.has_moved(Bucket(0))
    }

    /// Whether spans can move to another tier at any moment.
    pub(crate) fn can_move(&self) -> bool {
        self.cold_settings().tier.is_some()
    }

    /// The applied index with which another node must catch up before it looks at archives; 0 if no hour has moved.
    pub(crate) fn index_of_moves(&self) -> u64 {
        let has_moved = self.cold_settings().moved_before() > Bucket(0);
        if has_moved {
            self.cluster.borrow().applied_index
        } else {
            0
        }
    }

    /// Gives a node that has just started a moment to look at its store. Opening the archives does so too.
    pub(crate) async fn await_first_look(&self) {
        let until = Instant::now() + Duration::from_millis(COLD_CATCH_UP_MS);
        self.shared
            .cold
            .findings
            .await_first_look(&self.cold_settings(), until)
            .await;
    }

    /// Whether the node has a store, and cannot know yet if that is ahead.
    pub(crate) fn is_store_unchecked(&self) -> bool {
        self.shared.cold.findings.is_unchecked() && self.can_move()
    }

    /// Makes a receipt say if the store has changed without this cluster, or may have.
    pub(crate) fn qualify(&self, receipt: &mut Receipt) {
        receipt.store_unchecked = self.is_store_unchecked();
        if self.shared.cold.findings.is_behind(&self.cold_settings()) {
            receipt.add_reasons(self.shared.node, [Gap::BehindStore.to_string()]);
        }
    }
}

/// A hash of the manifests of all moved hours. Nodes with the same hash read the same archives.
pub(crate) fn edition(settings: &ColdSettings) -> u64 {
    let mut hasher = Xxh3::new();
    for (bucket, number) in settings.manifests.range(..settings.moved_before()) {
        hasher.update(&bucket.0.to_le_bytes());
        hasher.update(&number.to_le_bytes());
    }
    hasher.digest()
}
