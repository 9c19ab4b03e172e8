//! Finds the names that only the traces of a request have in the counts. It must read the traces before they are hidden.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use spandrel_assembler::Recount;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::scan_request;
use spandrel_model::ports::{Query, TraceAbsence, TraceLookup};
use spandrel_model::services::{ListedNames, Minute, NameUses, RowKey, Subject, names_containing};
use spandrel_model::tenancy::ErasedList;
use spandrel_raft::ClusterState;
use spandrel_runtime::{Shared, Stage};
use tokio::time::{Instant, timeout, timeout_at};

use crate::counts::CountsNode;
use crate::limits::{COUNTS_CALL_MS, ERASURE_READ_MS, ERASURE_READS_AT_ONCE};

/// The parts of a node that a request needs for the names of its traces.
pub(crate) struct NameFinder {
    pub(crate) shared: Arc<Shared>,
    pub(crate) query: Arc<dyn Query>,
    pub(crate) counts: Arc<CountsNode>,
}

/// The names of the traces of a request.
#[derive(Default)]
pub(super) struct FoundNames {
    erased: NameUses,
    /// The uses of the same names by all traces.
    counted: NameUses,
    /// The traces whose names may stay, because they or the counts could not be read.
    pub(super) unread: usize,
}

impl NameFinder {
    /// Reads for as long as traces come. Never fails, because the traces must be hidden all the same.
    pub(super) async fn find(&self, tenant: &TenantId, traces: &[TraceId]) -> FoundNames {
        let patience = Duration::from_millis(ERASURE_READ_MS);
        let mut deadline = Instant::now() + patience;
        let mut reads = stream::iter(traces.iter().copied())
            .map(|trace_id| self.read(tenant, trace_id))
            .buffer_unordered(ERASURE_READS_AT_ONCE)
            .boxed();
        let (mut erased, mut unread) = (NameUses::default(), traces.len());
        while let Ok(Some(read)) = timeout_at(deadline, reads.next()).await {
            if let Some((uses, is_whole)) = read {
                erased.merge(uses);
                unread -= usize::from(is_whole);
                deadline = Instant::now() + patience;
            }
        }
        drop(reads);
        match self.count(tenant, erased.unused()).await {
            Some(counted) => FoundNames {
                erased,
                counted,
                unread,
            },
            None => FoundNames {
                unread: traces.len(),
                ..FoundNames::default()
            },
        }
    }

    /// The names of a trace, and whether all its holders have answered.
    async fn read(&self, tenant: &TenantId, trace_id: TraceId) -> Option<(NameUses, bool)> {
        let mut trace = match self.query.trace(tenant, trace_id).await.ok()? {
            TraceLookup::Found(trace) => trace,
            TraceLookup::Absent(TraceAbsence::Dropped(_)) => return None,
            TraceLookup::Absent(_) => return Some((NameUses::default(), true)),
        };
        let (shared, mut all_bytes) = (&self.shared, 0);
        let mut recount = Recount::new(shared.counts.seed);
        while let Some(piece) = trace.reader.next().await.ok()? {
            let (bytes, owner) = (piece.len(), tenant.clone());
            let (now, rules) = (shared.env.now(), shared.settings.load().rules().clone());
            let add = move || {
                recount.add(&scan_request(piece, owner, now, &rules).ok()?.batch);
                Some(recount)
            };
            recount = shared.compute(Stage::Query, bytes, add).await?;
            all_bytes += bytes;
        }
        let owner = tenant.clone();
        let uses = shared.compute(Stage::Query, all_bytes, move || recount.finish(&owner));
        Some((uses.await, trace.is_complete()))
    }

    /// Adds the uses by all traces.
    async fn count(&self, tenant: &TenantId, uses: NameUses) -> Option<NameUses> {
        if uses.is_empty() {
            return Some(uses);
        }
        self.fold_counts(tenant, uses, NameUses::add_to_listed)
            .await
    }

    /// The counted names that contain one of these texts; at most one name more than `room`.
    pub(super) async fn containing(
        &self,
        tenant: &TenantId,
        texts: &[String],
        room: usize,
    ) -> Option<BTreeSet<Vec<u8>>> {
        let texts = texts.to_vec();
        self.fold_counts(tenant, BTreeSet::new(), move |names, _, key, _| {
            for name in names_containing(key, &texts) {
                if names.len() <= room && !names.contains(name) {
                    names.insert(name.to_vec());
                }
            }
        })
        .await
    }

    /// Reads all counts of a tenant. `None` if this node lacks some, because shared names would look sole.
    async fn fold_counts<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        mut sum: T,
        add: impl Fn(&mut T, Subject, RowKey<'_>, u64) + Send + 'static,
    ) -> Option<T> {
        let patience = Duration::from_millis(COUNTS_CALL_MS);
        let _ = timeout(patience, self.counts.gather()).await;
        self.counts.has_copies().then_some(())?;
        let (shared, tenant) = (Arc::clone(&self.shared), tenant.clone());
        let read = move || {
            let (store, erased) = (&shared.counts.store, shared.storage.journal.erased());
            let visited = store.visit_names(&tenant, &erased.names, |subject, key, calls| {
                add(&mut sum, subject, key, calls);
            });
            visited.ok().map(|()| sum)
        };
        self.shared.block(Stage::Count, read).await
    }
}

impl FoundNames {
    /// The names for a new list, which follows the lists of these settings, and whether the list lacks room for a sole name.
    pub(super) fn listed(
        &self,
        shared: &Shared,
        state: &ClusterState,
        list: &ErasedList,
    ) -> (ListedNames, bool) {
        let kept_from = shared.hidden_before(&list.tenant);
        let kept_from = Minute::containing(kept_from.start(shared.storage.bucket_nanos));
        let lists = ErasedList::oldest_first(state);
        let earlier = lists
            .iter()
            .map(|(_, earlier)| earlier)
            .filter(|earlier| earlier.tenant == list.tenant && earlier.names.until() >= kept_from);
        let earlier = Vec::from_iter(earlier.map(|earlier| &earlier.names));
        self.erased
            .judge(&self.counted, &earlier, list.room_for_names(&lists))
    }
}
