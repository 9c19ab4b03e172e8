//! The columns that an outline adds to the table of spans.

use spandrel_model::batch::StatusCode;
use spandrel_model::meaning::{Failure, ResponseCode, Role};
use spandrel_model::otlp::replaced_placeholders;

use super::labels::Call;
use crate::analysis::cuts::Cuts;
use crate::analysis::spans::{Columns, Name, Names, Span, Table, UnreadableSpans, decode};
use crate::dto::TraceExtent;

/// The spans of a trace, added a piece at a time.
#[derive(Debug, Default)]
pub struct Spans {
    pub(super) table: Table<Outlined>,
    pub(super) names: Names,
    pub(super) labels: Names,
    pub(super) cuts: Cuts,
}

pub(super) type Facts = Span<Outlined>;

#[derive(Debug)]
pub(crate) struct Outlined {
    /// The number of spans that were added before it.
    pub(super) index: usize,
    pub(super) name: Name,
    pub(super) call: Call,
    /// Whether the response of a server or a call reports success, if it has a code.
    pub(super) answers_well: Option<bool>,
    /// One of the times that were sent lies far ahead, and has been replaced.
    pub(super) is_ahead: bool,
    pub(super) is_backwards: bool,
    pub(super) has_events: bool,
    pub(super) has_links: bool,
    pub(super) failure: Option<Box<Failure>>,
    /// An exception that it has recorded without setting its status, as Koa's middleware does.
    pub(super) exception: Option<Box<Failure>>,
    /// The indexes of its further parts.
    parts: Vec<usize>,
}

impl Columns for Outlined {
    fn join(&mut self, part: &Self) {
        self.parts.push(part.index);
        self.has_events |= part.has_events;
        if part.failure.is_some() && !self.failure.as_deref().is_some_and(Failure::has_words) {
            self.failure.clone_from(&part.failure);
        }
    }
}

impl Spans {
    /// Adds the spans of an encoded `TracesData`, in order. Spans beyond the limit of an outline are only counted.
    ///
    /// # Errors
    /// [`UnreadableSpans`]; some of the spans may have been added.
    pub fn add(&mut self, traces_data: &[u8]) -> Result<(), UnreadableSpans> {
        self.cuts.add(traces_data);
        decode(traces_data, |span| {
            let (raw, meaning, index) = (&span.raw, &span.meaning, self.table.spans.len());
            let code = matches!(meaning.role, Role::Serve | Role::Call)
                .then(|| ResponseCode::of(span.message));
            self.table.push(span, || Outlined {
                index,
                name: self.names.number(&String::from_utf8_lossy(raw.name)),
                call: Call::of(span, &mut self.labels),
                answers_well: code.flatten().map(|code| !code.is_error),
                is_ahead: false,
                is_backwards: raw.end < raw.start,
                has_events: raw.has_events,
                has_links: !meaning.links.is_empty(),
                failure: (raw.status == StatusCode::Error)
                    .then(|| Box::new(Failure::of(span.message, meaning))),
                exception: (raw.status == StatusCode::Unset && raw.has_events)
                    .then(|| Failure::of(span.message, meaning))
                    .filter(Failure::has_words)
                    .map(Box::new),
                parts: Vec::new(),
            });
        })
    }

    /// The index of each span that has been sent in parts, with those of the parts that have joined it.
    pub fn parts(&self) -> impl Iterator<Item = (usize, &[usize])> {
        let all = self
            .table
            .spans
            .iter()
            .map(|span| (span.own.index, &span.own.parts[..]));
        all.filter(|(_, parts)| !parts.is_empty())
    }

    /// Leaves one row for each span, and gives spans without a usable time one within the trace. Call it when all spans
    /// are added.
    #[must_use]
    pub fn placed_within(mut self, extent: Option<TraceExtent>) -> Self {
        let key = |span: &Facts| ((span.id, span.kind), span.is_placeholder);
        let replaced = replaced_placeholders(self.table.spans.iter().map(key));
        self.table
            .spans
            .retain(|span| !replaced.contains(&span.own.index));
        self.table.place_untimed();
        if let Some(extent) = extent {
            self.place_ahead(extent);
        }
        self
    }
}
