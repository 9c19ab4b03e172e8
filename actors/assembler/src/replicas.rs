//! Replication of a shard's state: records that a resync repeats for joining replicas, and changes of the primary.

use spandrel_model::ids::{Bucket, Lsn, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::verdict::{Verdict, VerdictRecord};

use super::entry::Phase;
use super::repeated_late_spans::RepeatedLateSpans;
use super::state::{EarlierVerdict, Effects, HeldRecords, ShardState, Step};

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
            self.late_keeps.add_repeated(record, lsn, step.now);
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

    /// Whether replicas may lack spans of a trace whose keep is in record `at`. If so, notes the trace for the next
    /// primary.
    pub fn note_late_keep(&mut self, keep: &VerdictRecord, at: Lsn, now: UnixNanos) -> bool {
        // A replica that has the keep has all records of its term: none joins the in-sync set within a term.
        let first = keep.references.first();
        let is_of_one_term = first.is_some_and(|first| first.term() == at.term());
        let is_late = keep.trigger.follows_drop();
        let may_lack = is_late && !is_of_one_term;
        if may_lack {
            self.late_keeps.add(keep, at, now);
        }
        may_lack
    }

    /// Whether replicas may lack the keep `earlier` or its spans, because they have joined since or have deleted it. If so,
    /// notes the trace for the next primary. `late` is the record of the first late span, or `None` for the last applied record.
    pub(super) fn note_earlier_keep(
        &mut self,
        late: Option<Lsn>,
        earlier: &EarlierVerdict,
        now: UnixNanos,
    ) -> bool {
        let is_older = earlier.record.input_lsn.term() < self.applied.term();
        let may_lack = earlier.record.verdict == Verdict::Keep
            && (!earlier.is_here || is_older || earlier.is_fading);
        if may_lack {
            let at = late.unwrap_or(self.applied);
            self.late_keeps.add(&earlier.record, at, now);
        }
        may_lack
    }

    /// Remembers a doubt of a follower, in case it leads the shard next.
    pub fn note_doubt(&mut self, keep: &VerdictRecord, now: UnixNanos) {
        self.late_keeps.add_doubt(keep, now);
    }

    /// Notes that nobody will fetch the earlier spans of a kept trace, so that queries say so.
    pub fn give_up_recall(&mut self, keep: &VerdictRecord, now: UnixNanos) {
        self.late_keeps.give_up(keep, None, now);
    }

    /// The newest such keep.
    #[must_use]
    pub fn given_up(&self) -> Option<&VerdictRecord> {
        self.late_keeps.given_up()
    }

    /// Recalls no keep from before the recovery window. No journal has its dropped spans any more, and the kept ones would be
    /// stored again in an hour that expires later.
    pub fn forget_old_keeps(&mut self, window_start: UnixNanos, effects: &mut Effects) {
        // A replay asks again for the recalls of its keeps.
        effects
            .recall
            .retain(|wanted| wanted.0.decided_at >= window_start);
        self.late_keeps.forget(window_start);
    }

    /// This node becomes the primary. It continues what the previous primary may not have finished: keeps that no later
    /// span can change, and missing spans that must be copied to all replicas.
    pub fn begin_deciding(&mut self, step: &Step<'_>, effects: &mut Effects) {
        self.late_keeps
            .resume(step.now, &mut effects.recall, &mut self.doubted);
        for slot in 0..self.slots.len() {
            self.decide_at_once(u32::try_from(slot).unwrap_or(u32::MAX), step, effects);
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
        self.late_keeps.discard(kept_up_to, self.applied);
        self.held_records = HeldRecords::FromNext;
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
