//! Remembers traces that were kept only after late spans had arrived. Replicas that joined since may lack some of their
//! earlier spans, so the primary fetches them (`actors/shards/src/replication/recall.rs`). If that primary fails first,
//! the next one starts again with the traces noted here. A note lasts a minute, and the primary renews those that it still
//! needs.

use std::collections::BTreeMap;

use spandrel_model::ids::{Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{RecallMark, Verdict, VerdictRecord};

use super::state::Recall;
use crate::limits::{LATE_KEEP_MS, MAX_LATE_KEEPS};

/// The work that a trace leaves for the next primary.
#[derive(Debug, Clone, Copy, Default)]
struct Need {
    /// It must copy the spans to all replicas.
    recall: bool,
    /// It must ask whether some node has dropped earlier spans.
    question: bool,
    /// A primary has repeated the keep, because it waits for other nodes.
    is_pending: bool,
}

impl Need {
    /// Whether it is only the doubt of a follower, which the primary has probably settled.
    fn is_slight(self) -> bool {
        !self.recall && !self.is_pending
    }
}

/// A trace that was kept late.
#[derive(Debug)]
struct LateKeep {
    record: VerdictRecord,
    /// The record that caused the note: a replay from there finds the trace again. `None` if no replay needs to.
    at: Option<Lsn>,
    noted_at: UnixNanos,
    need: Need,
}

impl LateKeep {
    /// Whether only journals may have its earlier spans. Those of other traces are in blocks.
    fn may_lose_spans(&self) -> bool {
        self.need.question || self.record.follows_drop()
    }
}

/// The latest of these traces.
#[derive(Debug, Default)]
pub(crate) struct LateKeeps {
    notes: BTreeMap<(TenantId, TraceId), LateKeep>,
    /// The newest keep that may have lost spans for want of room. The primary renews this note too.
    given_up: Option<LateKeep>,
    /// The last doubt that was removed for want of room. It matters only if the primary fails before it has an answer.
    lost_doubt: Option<LateKeep>,
}

impl LateKeeps {
    /// Notes a trace, or renews its note.
    pub(crate) fn add(&mut self, keep: &VerdictRecord, at: Lsn, now: UnixNanos) {
        let mark = keep.recall_mark();
        let need = Need {
            recall: mark != Some(RecallMark::Doubted),
            question: mark.is_some(),
            is_pending: mark.is_some(),
        };
        self.insert(keep, Some(at), now, need);
    }

    pub(crate) fn add_doubt(&mut self, keep: &VerdictRecord, now: UnixNanos) {
        let need = Need {
            question: true,
            ..Need::default()
        };
        self.insert(keep, None, now, need);
    }

    fn insert(&mut self, keep: &VerdictRecord, at: Option<Lsn>, now: UnixNanos, need: Need) {
        let key = (keep.tenant.clone(), keep.trace_id);
        let known = self.notes.get(&key);
        let before = known.map_or_else(Need::default, |known| known.need);
        let late = LateKeep {
            record: keep.marked(None),
            at: at.or(known.and_then(|known| known.at)),
            noted_at: now,
            need: Need {
                recall: need.recall || before.recall,
                question: need.question || before.question,
                is_pending: need.is_pending || before.is_pending,
            },
        };
        self.notes.insert(key, late);
        let worth = |(_, late): &(_, &LateKeep)| {
            (late.may_lose_spans(), !late.need.is_slight(), late.noted_at)
        };
        if self.notes.len() > MAX_LATE_KEEPS
            && let Some((least, _)) = self.notes.iter().min_by_key(worth)
            && let Some(least) = self.notes.remove(&least.clone())
        {
            if least.need.is_slight() {
                self.lost_doubt = Some(least);
            } else if least.may_lose_spans() {
                self.give_up(&least.record, least.at, now);
            }
        }
    }

    /// Notes a repeated verdict if it has a mark.
    pub(crate) fn add_repeated(&mut self, record: &VerdictRecord, at: Lsn, now: UnixNanos) {
        match record.recall_mark() {
            _ if record.verdict == Verdict::Drop => {}
            Some(RecallMark::GivenUp) => self.give_up(record, Some(at), now),
            None => {}
            Some(_) => self.add(record, at, now),
        }
    }

    pub(crate) fn give_up(&mut self, keep: &VerdictRecord, at: Option<Lsn>, now: UnixNanos) {
        if self
            .given_up()
            .is_none_or(|known| known.decided_at <= keep.decided_at)
        {
            self.given_up = Some(LateKeep {
                record: keep.marked(None),
                at,
                noted_at: now,
                need: Need::default(),
            });
        }
    }

    pub(crate) fn given_up(&self) -> Option<&VerdictRecord> {
        self.given_up.as_ref().map(|late| &late.record)
    }

    /// The keeps of a tenant whose spans are being recalled.
    pub(crate) fn recalled(&self, tenant: &TenantId) -> impl Iterator<Item = &VerdictRecord> {
        let recalled = self.notes.values().filter(|late| late.need.recall);
        let keeps = recalled.map(|late| &late.record);
        keeps.filter(move |keep| keep.tenant == *tenant)
    }

    /// The time of the newest keep of a tenant for which the primary waits for other nodes.
    pub(crate) fn newest_pending(&self, tenant: &TenantId) -> Option<UnixNanos> {
        let pending = self
            .notes
            .values()
            .filter(|late| late.need.is_pending && late.record.tenant == *tenant);
        pending.map(|late| late.record.decided_at).max()
    }

    /// The first record that a replay needs to find these traces again.
    pub(crate) fn low_water(&self) -> Option<Lsn> {
        self.notes
            .values()
            .chain(&self.given_up)
            .filter_map(|late| late.at)
            .min()
    }

    /// Removes the keeps from before a time. A replay brings them back, however old they are.
    pub(crate) fn forget(&mut self, before: UnixNanos) {
        self.notes
            .retain(|_, late| late.record.decided_at >= before);
    }

    /// A new primary copies the spans of these traces to all replicas. Its predecessor may have waited for a node to tell
    /// whether it has dropped some.
    pub(crate) fn resume(
        &mut self,
        now: UnixNanos,
        recall: &mut Vec<Recall>,
        doubted: &mut Vec<Recall>,
    ) {
        self.expire(now);
        if let Some(lost) = self.lost_doubt.take() {
            self.give_up(&lost.record, None, now);
        }
        for late in self.notes.values() {
            if late.need.recall {
                recall.push(Recall(late.record.clone()));
            }
            // The recall of a keep after a drop waits for every node that may have further spans.
            if late.need.question && !(late.need.recall && late.record.follows_drop()) {
                doubted.push(Recall(late.record.clone()));
            }
        }
    }

    /// This node discards the shard's state. Removes the traces noted because of records after `last`, which may never
    /// be committed. The others stay, but must not make a replay start at or before `applied`: it would restore the
    /// discarded state.
    pub(crate) fn discard(&mut self, last: Lsn, applied: Lsn) {
        self.notes.retain(|_, late| late.at <= Some(last));
        let all = self.notes.values_mut().chain(&mut self.given_up);
        for at in all.flat_map(|late| &mut late.at) {
            *at = (*at).max(applied.next());
        }
    }

    /// Removes the notes that were not renewed for [`LATE_KEEP_MS`]: some primary has copied their spans by then.
    pub(crate) fn expire(&mut self, now: UnixNanos) {
        let age = LATE_KEEP_MS * UnixNanos::PER_MILLI;
        self.lost_doubt
            .take_if(|lost| now.since(lost.noted_at) > age);
        if let Some(late) = &mut self.given_up {
            late.at.take_if(|_| now.since(late.noted_at) > age);
        }
        self.notes.retain(|_, late| now.since(late.noted_at) <= age);
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::Term;
    use spandrel_model::verdict::Trigger;

    use super::*;
    use crate::test_shard::{ERRORS_ONLY, SECOND, TestShard, error_span};

    /// A keep of the second term, whose first spans are of the first.
    fn keep(trigger: Trigger) -> VerdictRecord {
        let mut shard = TestShard::new(ERRORS_ONLY);
        shard.send(1, &[error_span(1, 0)]);
        VerdictRecord {
            trigger,
            input_lsn: Lsn::before_term(Term(2)).next(),
            ..shard.commit().remove(0)
        }
    }

    fn resumed(notes: &mut LateKeeps, now: UnixNanos) -> (usize, usize) {
        let (mut recall, mut doubted) = (Vec::new(), Vec::new());
        notes.resume(now, &mut recall, &mut doubted);
        (recall.len(), doubted.len())
    }

    fn numbered(number: usize, keep: &VerdictRecord) -> VerdictRecord {
        let trace_id = TraceId((number as u128).to_be_bytes());
        VerdictRecord {
            trace_id,
            ..keep.clone()
        }
    }

    #[test]
    fn the_next_primary_asks_again_about_a_pending_keep_that_knows_no_drop() {
        let (keep, mut notes) = (keep(Trigger::EarlyKeep), LateKeeps::default());
        notes.add(&keep, keep.input_lsn, keep.decided_at);
        assert_eq!(resumed(&mut notes, keep.decided_at), (1, 0));
        let keep = keep.marked(Some(RecallMark::Pending));
        notes.add_repeated(&keep, keep.input_lsn, keep.decided_at);
        assert_eq!(resumed(&mut notes, keep.decided_at), (1, 1));
    }

    #[test]
    fn the_next_primary_recalls_no_keep_that_is_only_doubted() {
        for trigger in [Trigger::EarlyKeep, Trigger::LateSpan] {
            let keep = keep(trigger).marked(Some(RecallMark::Doubted));
            let mut notes = LateKeeps::default();
            notes.add_repeated(&keep, keep.input_lsn, keep.decided_at);
            assert_eq!(notes.newest_pending(&keep.tenant), Some(keep.decided_at));
            assert_eq!(resumed(&mut notes, keep.decided_at), (0, 1));
        }
    }

    #[test]
    fn a_keep_that_is_replayed_after_the_window_is_not_recalled() {
        let (keep, mut notes) = (keep(Trigger::LateSpan), LateKeeps::default());
        let restarted_at = keep.decided_at.plus(9_000 * SECOND);
        notes.add(&keep, keep.input_lsn, restarted_at);
        notes.forget(keep.decided_at);
        assert_eq!(resumed(&mut notes, restarted_at), (1, 0));
        notes.forget(keep.decided_at.plus(SECOND));
        assert_eq!(resumed(&mut notes, restarted_at), (0, 0));
    }

    #[test]
    fn a_doubted_drop_leaves_no_work() {
        let drop = VerdictRecord {
            verdict: Verdict::Drop,
            ..keep(Trigger::MaxAge).marked(Some(RecallMark::Doubted))
        };
        let mut notes = LateKeeps::default();
        notes.add_repeated(&drop, drop.input_lsn, drop.decided_at);
        assert_eq!(resumed(&mut notes, drop.decided_at), (0, 0));
    }

    #[test]
    fn notes_of_dropped_spans_go_last_and_that_is_remembered() {
        let (late, early) = (keep(Trigger::LateSpan), keep(Trigger::EarlyKeep));
        let (mut notes, now) = (LateKeeps::default(), late.decided_at);
        let mut add = |number: usize, keep: &VerdictRecord| {
            notes.add(&numbered(number, keep), keep.input_lsn, now);
            notes.given_up().map(|keep| keep.decided_at)
        };
        for number in 0..MAX_LATE_KEEPS {
            assert_eq!(add(number, &late), None);
        }
        assert_eq!(add(MAX_LATE_KEEPS, &early), None);
        assert_eq!(add(MAX_LATE_KEEPS, &late), Some(now));
    }

    #[test]
    fn doubts_beyond_the_limit_matter_only_to_a_primary_that_takes_over_soon() {
        for (seconds, open, is_given_up) in [(30, MAX_LATE_KEEPS, true), (90, 0, false)] {
            let (keep, mut notes) = (keep(Trigger::EarlyKeep), LateKeeps::default());
            for number in 0..=MAX_LATE_KEEPS {
                notes.add_doubt(&numbered(number, &keep), keep.decided_at);
            }
            assert_eq!((notes.given_up(), notes.low_water()), (None, None));
            assert_eq!(
                resumed(&mut notes, keep.decided_at.plus(seconds * SECOND)),
                (0, open)
            );
            assert_eq!(notes.given_up().is_some(), is_given_up);
        }
    }

    #[test]
    fn a_replay_finds_a_given_up_keep_while_the_primary_renews_it() {
        let (keep, mut notes) = (keep(Trigger::EarlyKeep), LateKeeps::default());
        notes.add_repeated(
            &keep.marked(Some(RecallMark::GivenUp)),
            keep.input_lsn,
            keep.decided_at,
        );
        assert_eq!(notes.low_water(), Some(keep.input_lsn));
        assert_eq!(
            resumed(&mut notes, keep.decided_at.plus(90 * SECOND)),
            (0, 0)
        );
        assert_eq!((notes.given_up(), notes.low_water()), (Some(&keep), None));
    }
}
