//! The columns that the doctor adds to the table of spans.

use spandrel_model::batch::SpanKind;
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MIN_TIME_NANOS;
use spandrel_model::meaning::has_remote_parent;
use spandrel_model::otlp::link_targets;

use super::address::Address;
use crate::analysis::spans::{Columns, Span, Table, UnreadableSpans, decode};
use crate::limits::{MAX_EXAMINED_NAME_BYTES, MAX_EXAMINED_NAMES, MAX_EXAMINED_SPANS};

pub(super) type Facts = Span<Examined>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Examined {
    pub(super) address: Address,
    pub(super) has_link: bool,
    pub(super) has_remote_parent: bool,
    /// It is a consumer that has got a message.
    pub(super) handles: bool,
    pub(super) needs_sender: bool,
}

impl Columns for Examined {
    const MAX_SPANS: usize = MAX_EXAMINED_SPANS;
    const MAX_NAMES: usize = MAX_EXAMINED_NAMES;
    const MAX_SERVICE_BYTES: usize = MAX_EXAMINED_NAME_BYTES;
}

impl Facts {
    /// Whether the start is a time of this age, and not absent or in another unit.
    pub(super) fn has_time(&self) -> bool {
        self.start >= MIN_TIME_NANOS && !self.is_untimed
    }
}

/// The spans of a trace, added a piece at a time.
#[derive(Debug)]
pub(super) struct TraceSpans {
    pub(super) trace_id: TraceId,
    pub(super) table: Table<Examined>,
    /// A limit has rejected spans of it.
    pub(super) is_cut: bool,
}

impl TraceSpans {
    pub(super) fn new(trace_id: TraceId) -> Self {
        Self {
            trace_id,
            table: Table::default(),
            is_cut: false,
        }
    }

    /// Adds the spans of an encoded `TracesData`.
    pub(super) fn add(&mut self, piece: &[u8]) -> Result<(), UnreadableSpans> {
        decode(piece, |span| {
            let (raw, meaning) = (&span.raw, &span.meaning);
            self.is_cut |= meaning.is_placeholder;
            self.table.push(span, || Examined {
                address: Address::of(span),
                has_link: link_targets(meaning.links.of(span.message))
                    .next()
                    .is_some(),
                has_remote_parent: has_remote_parent(raw.flags) == Some(true),
                handles: raw.kind == SpanKind::Consumer
                    && meaning.role.consumes()
                    && !meaning.is_poll,
                needs_sender: meaning.needs_sender(raw.kind),
            });
        })
    }

    /// Whether it has more spans or names than are examined.
    pub(super) fn is_too_large(&self) -> bool {
        self.table.left_out > 0
    }

    pub(super) fn service(&self, span: &Facts) -> &str {
        self.table.services.text(span.service)
    }
}
