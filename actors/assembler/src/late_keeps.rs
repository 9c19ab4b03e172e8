//! Remembers traces that were kept only after late spans had arrived. Replicas that joined since may lack some of their
//! earlier spans, so the primary fetches them (`actors/shards/src/replication/recall.rs`). If that primary fails first,
//! the next one starts again with the traces noted here. A note lasts a minute, and the primary renews those that it still
//! needs.

use std::collections::BTreeMap;

use spandrel_model::ids::{Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{PENDING_RECALL, Verdict, VerdictRecord};

use super::state::{Effects, Recall};
use crate::limits::{LATE_KEEP_MS, MAX_LATE_KEEPS};

/// A trace that was kept late.
#[derive(Debug)]
struct LateKeep {
    record: VerdictRecord,
    /// The record that caused the note: a replay from there finds the trace again. `None` once the note is only held.
    at: Option<Lsn>,
    noted_at: UnixNanos,
    /// A primary has renewed the note.
    is_pending: bool,
}

impl LateKeep {
    /// Whether only journals may have its earlier spans. Those of other traces are in blocks.
    fn may_lose_spans(&self) -> bool {
        self.is_pending || self.record.follows_drop()
    }
}

/// The latest of these traces.
#[derive(Debug, Default)]
pub(crate) struct LateKeeps {
    notes: BTreeMap<(TenantId, TraceId), LateKeep>,
    /// A primary of 0.2 renews no notes, and gives a recall up after seconds. While one leads, the notes of traces that were
    /// dropped at first are held until their keep has this age, in nanoseconds.
    pub(crate) held_for: Option<u64>,
    /// When the last note was removed for want of room although its trace may lose spans.
    pub(crate) overflowed_at: Option<UnixNanos>,
}

impl LateKeeps {
    /// Notes a trace, or renews its note.
    pub(crate) fn add(&mut self, keep: &VerdictRecord, at: Lsn, now: UnixNanos) {
        let (key, mut record) = ((keep.tenant.clone(), keep.trace_id), keep.clone());
        record.limiters.retain(|reading| *reading != PENDING_RECALL);
        let was_pending = self.notes.get(&key).is_some_and(|late| late.is_pending);
        let late = LateKeep {
            is_pending: was_pending || keep.limiters.contains(&PENDING_RECALL),
            record,
            at: Some(at),
            noted_at: now,
        };
        self.notes.insert(key, late);
        let worth = |(_, late): &(_, &LateKeep)| (late.may_lose_spans(), late.noted_at);
        if self.notes.len() > MAX_LATE_KEEPS
            && let Some((least, late)) = self.notes.iter().min_by_key(worth)
        {
            if late.may_lose_spans() {
                self.overflowed_at = Some(now);
            }
            self.notes.remove(&least.clone());
        }
    }

    /// Notes a repeated verdict if its recall is pending, or may have been given up by a primary of 0.2.
    pub(crate) fn add_repeated(&mut self, record: &VerdictRecord, at: Lsn, now: UnixNanos) {
        if record.limiters.contains(&PENDING_RECALL) || is_held(record, self.held_for, now) {
            self.add(record, at, now);
        }
    }

    pub(crate) fn of(&self, tenant: &TenantId) -> impl Iterator<Item = &VerdictRecord> {
        let keeps = self.notes.values().map(|late| &late.record);
        keeps.filter(move |keep| keep.tenant == *tenant)
    }

    /// The first record that a replay needs to find these traces again.
    pub(crate) fn low_water(&self) -> Option<Lsn> {
        self.notes.values().filter_map(|late| late.at).min()
    }

    /// A new primary copies the spans of these traces to all replicas. Its predecessor may have waited for a node to tell
    /// whether it has dropped some.
    pub(crate) fn resume(&mut self, now: UnixNanos, effects: &mut Effects) {
        self.expire(now);
        for late in self.notes.values() {
            effects.recall.push(Recall(late.record.clone()));
            if late.is_pending && !late.record.follows_drop() {
                effects.doubted.push(Recall(late.record.clone()));
            }
        }
    }

    /// This node discards the shard's state. Removes the traces noted because of records after `last`, which may never
    /// be committed. The others stay, but must not make a replay start at or before `applied`: it would restore the
    /// discarded state.
    pub(crate) fn discard(&mut self, last: Lsn, applied: Lsn) {
        self.notes.retain(|_, late| late.at <= Some(last));
        for at in self.notes.values_mut().flat_map(|late| &mut late.at) {
            *at = (*at).max(applied.next());
        }
    }

    /// Removes the notes that were not renewed for [`LATE_KEEP_MS`]: some primary has copied their spans by then.
    pub(crate) fn expire(&mut self, now: UnixNanos) {
        let age = LATE_KEEP_MS * UnixNanos::PER_MILLI;
        self.notes.retain(|_, late| {
            // A held note must not keep the journal from being trimmed, and lasts its minute under the next primary.
            if now.since(late.noted_at) > age / 2 && is_held(&late.record, self.held_for, now) {
                (late.at, late.noted_at) = (None, now);
            }
            now.since(late.noted_at) <= age
        });
    }
}

/// Whether a keep is young enough to be held, and has replaced the drop of an earlier term.
fn is_held(keep: &VerdictRecord, held_for: Option<u64>, now: UnixNanos) -> bool {
    let first = keep.references.first();
    held_for.is_some_and(|age| now.since(keep.decided_at) < age)
        && keep.verdict == Verdict::Keep
        && keep.follows_drop()
        && first.is_some_and(|first| first.term() < keep.input_lsn.term())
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
        let mut effects = Effects::default();
        notes.resume(now, &mut effects);
        (effects.recall.len(), effects.doubted.len())
    }

    #[test]
    fn a_keep_after_a_drop_is_held_for_the_window_while_an_older_node_leads() {
        for (trigger, held_for, expected) in [
            (Trigger::LateSpan, Some(900 * SECOND), 1),
            (Trigger::LateSpan, None, 0),
            (Trigger::EarlyKeep, Some(900 * SECOND), 0),
        ] {
            let (keep, mut notes) = (
                keep(trigger),
                LateKeeps {
                    held_for,
                    ..LateKeeps::default()
                },
            );
            let after = |seconds| keep.decided_at.plus(seconds * SECOND);
            notes.add_repeated(&keep, keep.input_lsn, after(0));
            assert_eq!(resumed(&mut notes, after(800)), (expected, 0));
            assert_eq!(notes.low_water(), None);
            assert_eq!(resumed(&mut notes, after(1_000)), (0, 0));
        }
    }

    #[test]
    fn the_next_primary_asks_again_about_a_pending_keep_that_knows_no_drop() {
        let (mut keep, mut notes) = (keep(Trigger::EarlyKeep), LateKeeps::default());
        notes.add(&keep, keep.input_lsn, keep.decided_at);
        assert_eq!(resumed(&mut notes, keep.decided_at), (1, 0));
        keep.limiters.push(PENDING_RECALL);
        notes.add_repeated(&keep, keep.input_lsn, keep.decided_at);
        assert_eq!(resumed(&mut notes, keep.decided_at), (1, 1));
    }

    #[test]
    fn notes_of_dropped_spans_go_last_and_that_is_remembered() {
        let (late, early) = (keep(Trigger::LateSpan), keep(Trigger::EarlyKeep));
        let (mut notes, now) = (LateKeeps::default(), late.decided_at);
        let mut add = |number: usize, keep: &VerdictRecord| {
            let trace_id = TraceId((number as u128).to_be_bytes());
            notes.add(
                &VerdictRecord {
                    trace_id,
                    ..keep.clone()
                },
                keep.input_lsn,
                now,
            );
            notes.overflowed_at
        };
        for number in 0..MAX_LATE_KEEPS {
            assert_eq!(add(number, &late), None);
        }
        assert_eq!(add(MAX_LATE_KEEPS, &early), None);
        assert_eq!(add(MAX_LATE_KEEPS, &late), Some(now));
    }
}
