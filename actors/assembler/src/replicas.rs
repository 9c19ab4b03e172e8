//! Replication of a shard's state: records that a resync repeats for joining replicas, and changes of the primary.

use spandrel_model::ids::{Bucket, Lsn, TenantId, Term, TraceId};
use spandrel_model::verdict::{Verdict, VerdictRecord};

use super::entry::Phase;
use super::repeated_late_spans::RepeatedLateSpans;
use super::state::{Effects, PriorVerdict, ShardState, Step};

/// A trace of the shard, as a joining replica must learn it.
#[derive(Debug, Clone, PartialEq)]
pub struct ResyncTrace {
    pub tenant: TenantId,
    pub trace_id: TraceId,
    /// Lsns of the records that contain its spans.
    pub references: Vec<Lsn>,
    /// The durable verdict that applies to it.
    pub verdict: Option<VerdictRecord>,
}

impl ShardState {
    pub(super) fn is_repeated_only(&self, slot: u32) -> bool {
        let entry = self.slots[slot as usize].as_ref();
        entry.is_some_and(|entry| entry.repeated_only)
    }

    /// Applies the verdicts of a record that repeats them for joining replicas. These replicas have the traces open, or
    /// know them as dropped from an earlier time in the shard.
    pub fn apply_repeated_verdicts(
        &mut self,
        lsn: Lsn,
        records: &[VerdictRecord],
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        for record in records {
            let trace = (&record.tenant, record.trace_id);
            let late = &mut self.repeated_late_spans;
            late.add_verdict(trace, record.verdict, lsn, step.now);
        }
        for record in records.iter().filter(|it| it.verdict == Verdict::Drop) {
            self.note_repeated_drop(record);
        }
        let is_new = |record: &&VerdictRecord| {
            let entry = self.entry(&record.tenant, record.trace_id);
            entry.is_some_and(|entry| match &entry.phase {
                Phase::Open => true,
                // A keep is final. A drop may be outdated; the search of the journal finds the newest one.
                Phase::Unconfirmed(_) => record.verdict == Verdict::Keep,
                Phase::LateDropped(known) => {
                    record.verdict == Verdict::Keep || known.input_lsn < record.input_lsn
                }
                Phase::Deciding(own) => {
                    let known = own.earlier.as_ref();
                    known.is_none_or(|known| known.input_lsn < record.input_lsn)
                }
                Phase::Kept(_) => false,
            })
        };
        let new: Vec<VerdictRecord> = records.iter().filter(is_new).cloned().collect();
        self.verdicts_committed(lsn, &new, step, effects);
    }

    /// Notes a repeated drop of a trace for which the journal is being searched: the journal may contain a later keep.
    fn note_repeated_drop(&mut self, drop: &VerdictRecord) {
        let Some(slot) = self.find(&drop.tenant, drop.trace_id) else {
            return;
        };
        let entry = self.slots[slot as usize].as_ref();
        let Some(Phase::Unconfirmed(known)) = entry.map(|entry| &entry.phase) else {
            return;
        };
        let is_newer = |known: &VerdictRecord| known.input_lsn < drop.input_lsn;
        if known.as_deref().is_none_or(is_newer) {
            self.set_phase(slot, Phase::Unconfirmed(Some(Box::new(drop.clone()))));
        }
    }

    /// The journal has inherited the shard's earlier verdicts. Open traces may turn out to be late spans of decided ones.
    pub fn reconfirm(&mut self, step: &Step<'_>, effects: &mut Effects) {
        for slot in (0..).take(self.slots.len()) {
            let entry = self.slots[slot as usize].as_ref();
            let Some(entry) = entry.filter(|entry| entry.phase == Phase::Open) else {
                continue;
            };
            let (tenant, trace_id) = (&self.tenants[entry.tenant as usize], entry.trace_id);
            if step
                .decided
                .prior(self.shard(), tenant, trace_id, self.applied)
                != PriorVerdict::None
            {
                effects.confirm.push((tenant.clone(), trace_id));
                self.set_phase(slot, Phase::Unconfirmed(None));
            }
        }
    }

    /// This node becomes the primary. It does what the previous primary may have left undone: it makes the keeps that no
    /// later span can change, and repeats the keeps that other replicas may have trimmed.
    pub fn begin_deciding(&mut self, step: &Step<'_>, effects: &mut Effects) {
        for slot in (0..).take(self.slots.len()) {
            if let Some(Phase::Kept(kept)) = self.slots[slot as usize].as_ref().map(|it| &it.phase)
                && kept.is_fading
            {
                effects
                    .repeated
                    .push(kept.record.clone().without_references());
            }
            self.decide_at_once(slot, step, effects);
        }
    }

    /// This node is no longer the primary. Its verdicts that are not durable may never be committed.
    pub fn stop_deciding(&mut self) {
        for slot in 0..self.slots.len() {
            let earlier = match self.slots[slot].as_ref().map(|entry| &entry.phase) {
                Some(Phase::Deciding(deciding)) => deciding.earlier.clone(),
                _ => continue,
            };
            let phase = match earlier {
                Some(record) => Phase::LateDropped(Box::new(record)),
                None => Phase::Open,
            };
            self.set_phase(u32::try_from(slot).unwrap_or(u32::MAX), phase);
        }
    }

    /// Removes all traces except those whose keep is in a record up to `kept_up_to`. These keeps are committed, and
    /// other nodes rely on this node as a holder, so the traces stay until they are in a block ([`Self::mark_kept_ready`]).
    /// The shard has moved to other nodes, or this replica starts again; later records have higher lsns than `applied`.
    pub fn discard(&mut self, kept_up_to: Lsn, applied: Lsn) {
        self.settle_all();
        for slot in 0..self.slots.len() {
            let phase = self.slots[slot].as_ref().map(|entry| &entry.phase);
            let stays = matches!(phase, Some(Phase::Kept(kept)) if kept.at <= kept_up_to);
            if !stays {
                self.remove(u32::try_from(slot).unwrap_or(u32::MAX));
            }
        }
        self.applied = self.applied.max(applied);
        self.repeated_late_spans = RepeatedLateSpans::default();
    }

    /// Marks all kept traces as ready for their page, without waiting for more spans.
    pub fn mark_kept_ready(&mut self) {
        for slot in (0..).take(self.slots.len()) {
            self.mark_ready(slot);
        }
    }

    /// Whether spans from records of terms up to `term` must still be written to the block of the bucket.
    #[must_use]
    pub fn waits_for_page(&self, bucket: Bucket, term: Term) -> bool {
        self.slots.iter().flatten().any(|entry| {
            let goes_there = |keep| entry.hours(keep).any(|hour| hour == Some(bucket));
            let (waits, first) = match &entry.phase {
                Phase::Kept(kept) => {
                    let is_next = entry.next_part(kept).hour == bucket;
                    (is_next || goes_there(&kept.record), kept.at)
                }
                Phase::Deciding(own) => {
                    let is_next = own.record.bucket == bucket;
                    (is_next || goes_there(&own.record), self.applied)
                }
                // Until the journal has answered, its records may go to any hour near their receipt.
                Phase::Unconfirmed(_) => (bucket.0.abs_diff(entry.bucket.0) <= 1, self.applied),
                Phase::Open | Phase::LateDropped(_) => return false,
            };
            let first = entry
                .references
                .first()
                .map_or(first, |lsn| first.min(*lsn));
            waits && first.term() <= term
        })
    }

    /// Lsn of the last record known to be committed.
    #[must_use]
    pub fn committed(&self) -> Lsn {
        self.committed
    }

    /// Records up to `lsn` are committed.
    pub fn commit_up_to(&mut self, lsn: Lsn) {
        self.committed = self.committed.max(lsn);
    }

    /// Treats no record as committed. Used after a replay if the node cannot know the commit position: a replayed keep
    /// may never have been committed, and another node may have decided differently.
    pub fn forget_committed(&mut self) {
        self.committed = Lsn(0);
    }

    /// All traces of the shard, as a joining replica must learn them.
    #[must_use]
    pub fn traces_to_resync(&self) -> Vec<ResyncTrace> {
        let held = self.entries().map(|entry| ResyncTrace {
            tenant: self.tenants[entry.tenant as usize].clone(),
            trace_id: entry.trace_id,
            references: entry.references.to_vec(),
            verdict: match &entry.phase {
                Phase::Kept(kept) if kept.stored => Some(kept.record.clone().without_references()),
                Phase::Kept(kept) => Some(kept.record.clone()),
                Phase::LateDropped(record) => Some((**record).clone()),
                Phase::Deciding(deciding) => deciding.earlier.clone(),
                Phase::Unconfirmed(drop) => drop.as_deref().cloned(),
                Phase::Open => None,
            },
        });
        held.collect()
    }
}
