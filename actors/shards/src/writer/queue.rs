//! Records that wait for their numbers.

use std::collections::VecDeque;

use spandrel_model::ids::ShardId;

use super::work::{ForwardedFrame, Part, Record};

/// The queue of the writer.
///
/// Invariant: `bytes` is the sum over `waiting`.
#[derive(Default)]
pub(super) struct Queue {
    /// Each record with its raw bytes, which take a walk over its spans.
    waiting: VecDeque<(Record, usize)>,
    bytes: usize,
    /// A client waits for a record, or one has waited long enough for others.
    pub(super) is_urgent: bool,
    /// Frames of entry nodes. They get their numbers between two builds, whose numbers are lower or higher.
    pub(super) forwarded: Vec<ForwardedFrame>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Raw bytes of the records, about.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, waiting: Record) {
        let bytes = waiting.raw_bytes();
        self.bytes += bytes;
        self.waiting.push_back((waiting, bytes));
    }

    /// Puts records that were deferred back to the head, in their order.
    pub(super) fn push_front(&mut self, records: VecDeque<Record>) {
        for waiting in records.into_iter().rev() {
            let bytes = waiting.raw_bytes();
            self.bytes += bytes;
            self.waiting.push_front((waiting, bytes));
            self.is_urgent = true;
        }
    }

    /// Takes the first record, with its raw bytes.
    pub(super) fn pop(&mut self) -> Option<(Record, usize)> {
        let (waiting, bytes) = self.waiting.pop_front()?;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.is_urgent &= !self.waiting.is_empty();
        Some((waiting, bytes))
    }

    /// Drops the verdicts of a shard that this node no longer leads: should it lead again, others may have decided
    /// meanwhile.
    pub(super) fn drop_verdicts(&mut self, shard: ShardId) {
        self.waiting.retain(|(waiting, bytes)| {
            let is_over = matches!(waiting, Record::Verdicts(of, ..) if *of == shard);
            self.bytes -= if is_over { *bytes } else { 0 };
            !is_over
        });
    }

    /// Takes the spans of clients out, forwarded ones too, to refuse them. Nothing else is left.
    pub(super) fn take_spans(&mut self) -> impl Iterator<Item = Part> + use<> {
        let forwarded = std::mem::take(&mut self.forwarded).into_iter();
        self.bytes = 0;
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let spans = waiting.filter_map(|(record, _)| record.into_spans());
        spans.chain(forwarded.flat_map(|frame| frame.parts))
    }
}
