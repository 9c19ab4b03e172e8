//! Describes the spans of a result.

use std::collections::{BTreeMap, BTreeSet};

use super::{Spanset, TraceQuery};
use crate::batch::StatusCode;
use crate::evaluate::{Column, MessageRows, RowsError, SpanRows, TraceRows};
use crate::ids::UnixNanos;
use crate::limits::{
    MAX_RESULT_SPANS, MAX_RESULT_SPANSETS, MAX_RESULT_VALUE_BYTES, UNKNOWN_SERVICE,
};
use crate::query::{Field, Value};
use crate::search::{FoundSpan, FoundSpanset, ServiceCount, SpanDetails};

impl TraceQuery {
    /// Describes the first [`MAX_RESULT_SPANSETS`] of the sets that [`Self::evaluate`] has left of these rows, each by
    /// its earliest `spans_per_set` spans, within [`MAX_RESULT_SPANS`] and [`MAX_RESULT_VALUE_BYTES`].
    ///
    /// # Errors
    /// When a column cannot be read.
    pub fn details(
        &self,
        rows: &mut MessageRows<'_>,
        sets: &[Spanset],
        spans_per_set: usize,
    ) -> Result<SpanDetails, RowsError> {
        let sets = &sets[..sets.len().min(MAX_RESULT_SPANSETS)];
        let spans_per_set = spans_per_set.min(MAX_RESULT_SPANS / sets.len().max(1));
        let mut room = MAX_RESULT_VALUE_BYTES;
        let (services, statuses) = (
            rows.column(&Field::service())?,
            rows.column(&Field::Status)?,
        );
        let (names, ids) = (rows.column(&Field::Name)?, rows.span_ids()?.to_vec());
        let (starts, ends) = rows.times()?;
        let describe = |row: usize| {
            let span = FoundSpan {
                span_id: ids[row],
                service: service(&services, row).to_owned(),
                name: text(names.value(row)).unwrap_or_default().to_owned(),
                status: status(&statuses, row),
                start: UnixNanos(starts[row]),
                duration: ends[row].saturating_sub(starts[row]),
                fields: Vec::new(),
            };
            (row, span)
        };
        let earliest = |set: &Spanset| -> Vec<(usize, FoundSpan)> {
            let mut shown: Vec<usize> = set.rows.iter().map(|row| *row as usize).collect();
            shown.sort_unstable_by_key(|row| (starts[*row], ids[*row]));
            shown
                .into_iter()
                .take(spans_per_set)
                .map(describe)
                .collect()
        };
        let mut shown: Vec<Vec<(usize, FoundSpan)>> = sets.iter().map(earliest).collect();
        for field in &self.fields {
            let column = rows.column(field)?;
            for (row, span) in shown.iter_mut().flatten() {
                let value = Some(column.value(*row)).filter(|value| **value != Value::Nil);
                span.fields
                    .extend(value.map(|value| (field.clone(), within(value, &mut room))));
            }
        }
        let spansets = sets.iter().zip(shown).map(|(set, spans)| FoundSpanset {
            spans: spans.into_iter().map(|(_, span)| span).collect(),
            matched: u32::try_from(set.rows.len()).unwrap_or(u32::MAX),
            attributes: Vec::from_iter(
                set.attributes
                    .iter()
                    .map(|one| (one.0.to_string(), within(&one.1, &mut room))),
            ),
        });
        Ok(SpanDetails {
            spansets: spansets.collect(),
            services: service_counts(&services, &statuses, &rows.replaced_placeholders()),
        })
    }
}

/// A copy of a value that uses up some room; an ellipsis replaces the rest. Values are cut while they are copied, because
/// a resource's large value would otherwise be allocated for each span.
fn within(value: &Value, room: &mut usize) -> Value {
    *room = room.saturating_sub(size_of::<Value>());
    match value {
        Value::Text(text) => {
            let kept = &text[..text.floor_char_boundary(*room)];
            *room -= kept.len();
            let rest = if kept.len() < text.len() { "…" } else { "" };
            Value::Text([kept, rest].concat())
        }
        Value::List(elements) => {
            let mut kept = Vec::new();
            for element in elements {
                if *room == 0 {
                    kept.push(Value::from("…"));
                    break;
                }
                kept.push(within(element, room));
            }
            Value::List(kept)
        }
        other => other.clone(),
    }
}

fn service_counts(
    services: &Column,
    statuses: &Column,
    left_out: &BTreeSet<usize>,
) -> Vec<ServiceCount> {
    let mut counts: BTreeMap<&str, (u32, u32)> = BTreeMap::new();
    for row in (0..services.indexes.len()).filter(|row| !left_out.contains(row)) {
        let (spans, errors) = counts.entry(service(services, row)).or_default();
        *spans += 1;
        *errors += u32::from(status(statuses, row) == StatusCode::Error);
    }
    let counts = counts.into_iter();
    let counts = counts.map(|(service, (spans, errors))| ServiceCount {
        service: service.to_owned(),
        spans,
        errors,
    });
    counts.collect()
}

fn text(value: &Value) -> Option<&str> {
    match value {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

fn service(services: &Column, row: usize) -> &str {
    text(services.value(row)).unwrap_or(UNKNOWN_SERVICE)
}

fn status(statuses: &Column, row: usize) -> StatusCode {
    match statuses.value(row) {
        Value::Status(status) => *status,
        _ => StatusCode::Unset,
    }
}
