//! Notes, on a follower, the minutes that a primary of 0.2 counts wrongly.

use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::NodeId;
use spandrel_model::services::{CountedAt, Minute};

use super::AssemblerState;

impl AssemblerState {
    /// The primary of the shard, if it runs an older version.
    pub(super) fn older_primary(&self) -> Option<NodeId> {
        self.connections.cluster.get()?.older_primary(self.shard)
    }

    /// Notes a gap if such a primary counts some of these spans in a wrong minute: it goes by their start, but at most an hour
    /// back.
    pub(super) fn note_misplaced_counts(&self, batch: &SpanBatch, rows: &[u32]) {
        let Some(primary) = self.older_primary() else {
            return;
        };
        let received = Minute::containing(batch.received_at);
        let spans = rows.iter().filter_map(|row| batch.spans.get(*row as usize));
        let minutes = spans.map(|span| {
            [
                Minute::containing(span.start).clamp(received.minus(Minute::PER_HOUR), received),
                CountedAt::of_span((span.start, span.end), received, false).minute,
            ]
        });
        let misplaced = minutes.filter(|[counted, own]| counted != own).flatten();
        // The first minute stands for spans that are too old to count.
        if let Some(first) = misplaced.filter(|minute| *minute > Minute(0)).min() {
            self.shared
                .counts
                .losses
                .note_unread(primary, first.start());
        }
    }
}
