//! Remembers traces that were kept only after late spans had arrived. Replicas that joined since may lack some of their
//! earlier spans, so the primary fetches them (`actors/shards/src/replication/recall.rs`). If that primary fails first,
//! the next one starts again with the traces noted here. A note lasts a minute, and the primary renews those that it still needs.

use std::collections::BTreeMap;

use spandrel_model::ids::{Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{PENDING_RECALL, VerdictRecord};

use super::state::Recall;
use crate::limits::{LATE_KEEP_MS, MAX_LATE_KEEPS};

/// A trace that was kept late.
#[derive(Debug)]
struct LateKeep {
    record: VerdictRecord,
    /// The record that caused the note: a replay from there finds the trace again.
    at: Lsn,
    noted_at: UnixNanos,
}

/// The latest of these traces.
#[derive(Debug, Default)]
pub(crate) struct LateKeeps(BTreeMap<(TenantId, TraceId), LateKeep>);

impl LateKeeps {
    /// Notes a trace, or renews its note.
    pub(crate) fn add(&mut self, keep: &VerdictRecord, at: Lsn, now: UnixNanos) {
        let mut record = keep.clone();
        record.limiters.retain(|reading| *reading != PENDING_RECALL);
        self.0.insert(
            (keep.tenant.clone(), keep.trace_id),
            LateKeep {
                record,
                at,
                noted_at: now,
            },
        );
        if self.0.len() > MAX_LATE_KEEPS
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, late)| late.noted_at)
        {
            self.0.remove(&oldest.clone());
        }
    }

    pub(crate) fn of(&self, tenant: &TenantId) -> impl Iterator<Item = &VerdictRecord> {
        let keeps = self.0.values().map(|late| &late.record);
        keeps.filter(move |keep| keep.tenant == *tenant)
    }

    /// The first record that a replay needs to find these traces again.
    pub(crate) fn low_water(&self) -> Option<Lsn> {
        self.0.values().map(|late| late.at).min()
    }

    /// The traces whose spans a new primary must copy to all replicas.
    pub(crate) fn pending_recalls(&mut self, now: UnixNanos) -> Vec<Recall> {
        self.expire(now);
        self.0
            .values()
            .map(|late| Recall(late.record.clone()))
            .collect()
    }

    /// This node discards the shard's state. Removes the traces noted because of records after `last`, which may never
    /// be committed. The others stay, but must not make a replay start at or before `applied`: it would restore the
    /// discarded state.
    pub(crate) fn discard(&mut self, last: Lsn, applied: Lsn) {
        self.0.retain(|_, late| late.at <= last);
        for late in self.0.values_mut() {
            late.at = late.at.max(applied.next());
        }
    }

    /// Removes the notes that were not renewed for [`LATE_KEEP_MS`]: some primary has copied their spans by then.
    pub(crate) fn expire(&mut self, now: UnixNanos) {
        let age = LATE_KEEP_MS * UnixNanos::PER_MILLI;
        self.0.retain(|_, late| now.since(late.noted_at) <= age);
    }
}
