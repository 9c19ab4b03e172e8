//! Span messages as rows.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::column::Column;
use super::fields::{AttributeFields, Intrinsic, Nested, context_value, value_among};
use super::key_sizes::KeySizes;
use super::probe::{Message, Probe};
use super::rows::{RowsError, SpanRows, pick};
use super::trace::{TraceColumns, TraceRows};
use crate::ids::SpanId;
use crate::meaning::Meaning;
use crate::otlp::parts::pairs;
use crate::otlp::{RawContext, number, replaced_placeholders};
use crate::query::{Field, Scope, Value};

/// `Span` messages with their contexts. Only what a query asks for is read.
#[derive(Debug, Default)]
pub struct MessageRows<'a> {
    spans: Vec<Message<'a>>,
    /// The distinct contexts, and the index of each row's.
    contexts: Vec<RawContext<'a>>,
    row_contexts: Vec<u32>,
    /// The index of each resource and scope.
    known: HashMap<(&'a [u8], &'a [u8]), u32, FixedState>,
    /// These four have the first rows, and are completed when they are asked for.
    starts: Vec<u64>,
    ends: Vec<u64>,
    span_ids: Vec<SpanId>,
    parent_ids: Vec<SpanId>,
    given: TraceColumns,
}

impl<'a> MessageRows<'a> {
    /// Adds a row.
    pub fn push(&mut self, context: &RawContext<'a>, span: &'a [u8]) {
        // Fits: there are far fewer than 2^32 rows.
        let next = u32::try_from(self.contexts.len()).unwrap_or(u32::MAX);
        let last = self.row_contexts.last().copied();
        let index = match last {
            Some(last) if self.contexts.get(last as usize) == Some(context) => last,
            _ => *(self.known.entry((context.resource, context.scope))).or_insert(next),
        };
        if index == next {
            self.contexts.push(*context);
        }
        self.row_contexts.push(index);
        self.spans.push(Message::new(span));
    }

    fn of_spans(&self, value: impl Fn(&Message<'a>) -> Value) -> Column {
        self.spans.iter().map(value).collect()
    }

    /// Completes times and ids.
    fn read_heads(&mut self) {
        for span in self.spans.iter().skip(self.starts.len()) {
            let head = span.head();
            self.starts.push(head.start);
            self.ends.push(head.end);
            self.span_ids.push(span_id(head.span_id));
            self.parent_ids.push(span_id(head.parent_id));
        }
    }
}

/// The id in a field; zero if it has another length.
pub(super) fn span_id(bytes: &[u8]) -> SpanId {
    SpanId(bytes.try_into().unwrap_or_default())
}

impl SpanRows for MessageRows<'_> {
    fn len(&self) -> usize {
        self.spans.len()
    }

    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError> {
        if field.needs_trace() {
            return self.given.get(field, self.len());
        }
        if field.is_of_context() {
            let contexts = self.contexts.iter();
            return Ok(Column {
                values: contexts.map(|one| context_value(field, one)).collect(),
                indexes: self.row_contexts.clone(),
            });
        }
        Ok(match (Nested::of(field), field) {
            (Some(nested), _) => self.of_spans(|span| {
                let messages = nested.messages(span.bytes);
                Value::joined(messages.map(|one| nested.value(field, one, span.head().start)))
            }),
            (None, Field::Attribute(Scope::Span, key)) => {
                self.of_spans(|span| value_among(key, pairs(span.bytes, number::SPAN_ATTRIBUTES)))
            }
            (None, Field::Size) => self.of_spans(|span| Value::of_size(span.bytes.len())),
            (None, _) => self.of_spans(|span| {
                Intrinsic::of_span(field, span.head()).map_or(Value::Nil, Intrinsic::value)
            }),
        })
    }

    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError> {
        self.read_heads();
        Ok((&self.starts, &self.ends))
    }

    fn span_ids(&mut self) -> Result<&[SpanId], RowsError> {
        self.read_heads();
        Ok(&self.span_ids)
    }

    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError> {
        self.read_heads();
        Ok(&self.parent_ids)
    }

    fn trace_states(&mut self) -> Result<Column, RowsError> {
        Ok(self.of_spans(|span| match span.head().trace_state {
            [] => Value::Nil,
            state => Intrinsic::Text(state).value(),
        }))
    }

    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError> {
        let mut fields = AttributeFields::default();
        self.contexts.iter().for_each(|one| fields.add_context(one));
        self.spans.iter().for_each(|one| fields.add_span(one.bytes));
        Ok(fields.finish())
    }

    fn contexts_of(&mut self, wanted: &[u32]) -> Result<Vec<u32>, RowsError> {
        Ok(pick(&self.row_contexts, wanted))
    }

    fn visit_context(
        &mut self,
        number: u32,
        visit: &mut dyn FnMut(&RawContext<'_>),
    ) -> Result<(), RowsError> {
        self.contexts
            .get(number as usize)
            .into_iter()
            .for_each(visit);
        Ok(())
    }

    fn add_key_sizes(&mut self, sizes: &mut KeySizes) -> Result<(), RowsError> {
        for (row, span) in self.spans.iter().enumerate() {
            sizes.add_span(row, span.bytes, 0.0);
        }
        Ok(())
    }

    fn passing(&mut self, probe: &Probe, wanted: &[bool]) -> Result<Vec<bool>, RowsError> {
        let mut known = vec![None; self.contexts.len()];
        let mut passes_context = |index: u32| {
            let found = known
                .get_mut(index as usize)
                .zip(self.contexts.get(index as usize));
            found
                .is_some_and(|(known, one)| *known.get_or_insert_with(|| probe.passes_context(one)))
        };
        let rows = self.spans.iter().zip(&self.row_contexts).zip(wanted);
        let passes = rows.map(|((span, context), is_wanted)| {
            *is_wanted && (passes_context(*context) || probe.passes_message(span))
        });
        Ok(passes.collect())
    }
}

impl TraceRows for MessageRows<'_> {
    fn trace_columns(&mut self) -> &mut TraceColumns {
        &mut self.given
    }

    fn replaced_placeholders(&self) -> BTreeSet<usize> {
        let spans = self.spans.iter().map(Message::head);
        replaced_placeholders(spans.map(|span| ((span.span_id, span.kind), span.is_placeholder)))
    }

    fn untimed(&self) -> BTreeSet<usize> {
        let spans = self.spans.iter().enumerate();
        // They have no duration, which is faster to check.
        let untimed = spans.filter(|(_, span)| {
            span.head().start == span.head().end && Meaning::of(span.bytes).is_untimed
        });
        untimed.map(|(row, _)| row).collect()
    }
}
