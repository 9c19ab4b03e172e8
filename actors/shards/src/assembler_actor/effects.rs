//! Performs what the state asks for: verdicts to the writer, lookups in the journal.

use std::sync::atomic::Ordering;

use ractor::ActorRef;
use spandrel_model::ids::Lsn;
use spandrel_model::verdict::{Trigger, Verdict, VerdictRecord};
use spandrel_runtime::{AssemblerMessage, ShardRole};

use super::AssemblerState;
use crate::limits::{MANY_REFERENCES, RECORD_VERDICTS, UNPAGED_PER_WAITING_KEEP};
use crate::verdict_records::verdict_records;
use crate::writer::{Ticket, WriterMessage};

impl AssemblerState {
    /// Performs the effects other than verdicts: news for the linker, repeated keeps, and lookups.
    pub(super) fn perform(&mut self, myself: &ActorRef<AssemblerMessage>) {
        if let Some(news) = self.state.take_flow_news() {
            self.shared.flows.add(news);
        }
        let Some(writer) = self.connections.writer.get().cloned() else {
            return;
        };
        for keeps in verdict_records(std::mem::take(&mut self.effects.repeated)) {
            // Nothing waits for the commit. If this node loses the shard first, the next primary repeats the keeps.
            let (ticket, _) = Ticket::new(1);
            let _ = writer.cast(WriterMessage::RepeatedVerdicts(self.shard, keeps, ticket));
        }
        self.look_up(myself);
        self.check_traces(myself);
        self.read_histories(myself);
        // A follower that catches up asks about every trace, and nothing waits for the answers.
        let leads = self.role == ShardRole::Primary;
        let late = self.reopenings.backlog() + usize::from(leads) * self.lookups.backlog();
        let gauge = &self.shared.gauges.late_traces[usize::from(self.shard.0)];
        gauge.store(late as u64, Ordering::Relaxed);
    }

    /// Sends the verdicts of a shard that is led here to the writer.
    pub(super) fn send_verdicts(&mut self) {
        self.pending_verdicts = 0;
        let (Some(writer), ShardRole::Primary) = (self.connections.writer.get(), self.role) else {
            return;
        };
        let mut verdicts = std::mem::take(&mut self.effects.verdicts);
        for record in verdicts
            .iter_mut()
            .filter(|it| it.verdict == Verdict::Drop && it.references.len() > MANY_REFERENCES)
        {
            self.forget_trimmed(record);
        }
        let checkpoints = &self.shared.storage.checkpoints;
        // A keep that replaces a drop needs records that the journal could trim at any moment.
        let needs_again = |record: &VerdictRecord| {
            let first = record.references.first();
            record.verdict == Verdict::Keep
                && first.is_some_and(|first| *first <= checkpoints.mark(self.shard))
        };
        if verdicts.iter().any(needs_again) {
            checkpoints.lower_mark(self.shard, self.low_mark());
        }
        for record in verdict_records(verdicts) {
            // The cast fails if the node is stopping: the replay then decides again.
            let _ = writer.cast(WriterMessage::Verdicts(self.shard, self.generation, record));
        }
    }

    /// Removes the records of this term that the journal has trimmed from a drop, or each drop of an endless trace would be
    /// longer than the one before. The first one stays, and shows that spans are gone.
    fn forget_trimmed(&self, drop: &mut VerdictRecord) {
        let slices = self.shared.storage.journal.slices();
        let mut ranges = slices.iter().flat_map(|slice| &slice.shards);
        let Some(first) = ranges
            .find(|range| range.shard == self.shard)
            .map(|range| range.first)
        else {
            return;
        };
        let is_trimmed = |lsn: &Lsn| *lsn < first && lsn.term() == drop.input_lsn.term();
        let oldest = drop.references.iter().copied().find(is_trimmed);
        drop.references
            .retain(|lsn| !is_trimmed(lsn) || Some(*lsn) == oldest);
    }

    /// Whether verdicts can wait for the next tick. Early keeps can: the verdicts of one tick share a record, which
    /// costs each replica as much as a record with a single verdict.
    pub(super) fn verdicts_can_wait(&mut self) -> bool {
        let verdicts = &self.effects.verdicts;
        let can_wait = |record: &VerdictRecord| record.trigger == Trigger::EarlyKeep;
        // Under pressure, kept traces need their pages soon, unless the pager has many others to write first.
        let (unpaged, ..) = self.state.unpaged();
        let is_urgent = self.shared.pressure.level() >= 2
            && verdicts.len() * UNPAGED_PER_WAITING_KEEP >= unpaged;
        let waits = verdicts.len() < RECORD_VERDICTS
            && !is_urgent
            && verdicts.iter().skip(self.pending_verdicts).all(can_wait);
        self.pending_verdicts = verdicts.len();
        waits
    }
}
