//! Cuts the spans of a trace into pieces.

use std::collections::VecDeque;

use bytes::Bytes;
use spandrel_model::otlp::{RawContext, TracesDataWriter};

use crate::limits::TRACE_PIECE_BYTES;

/// Collects spans into pieces of about [`TRACE_PIECE_BYTES`]. A piece exceeds that by less than one span.
///
/// Invariant: the spans in `ready` come before those in `writer`, and no piece is empty.
#[derive(Default)]
pub(crate) struct PieceWriter {
    ready: VecDeque<Bytes>,
    writer: TracesDataWriter,
}

impl PieceWriter {
    pub(crate) fn push(&mut self, context: &RawContext<'_>, span: &[u8]) {
        self.writer.push(context, span);
        if self.writer.len() >= TRACE_PIECE_BYTES {
            self.cut();
        }
    }

    pub(crate) fn has_piece(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Lets other tasks run if a piece is ready. A caller that renders many pieces in a row would otherwise keep the node
    /// from answering its peers.
    pub(crate) async fn pause_if_ready(&self) {
        if self.has_piece() {
            tokio::task::yield_now().await;
        }
    }

    /// The next full piece.
    pub(crate) fn next(&mut self) -> Option<Bytes> {
        self.ready.pop_front()
    }

    /// The next piece, when there are no more spans to add.
    pub(crate) fn rest(&mut self) -> Option<Bytes> {
        if !self.writer.is_empty() {
            self.cut();
        }
        self.next()
    }

    fn cut(&mut self) {
        let writer = std::mem::take(&mut self.writer);
        self.ready.push_back(writer.finish());
    }
}
