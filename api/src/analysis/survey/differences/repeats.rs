//! Finds calls that one trace makes many times, such as a query in a loop. A loop fails nothing, and if every request
//! of a route has it, no comparison shows it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::SpanId;
use spandrel_model::otlp::{RawValue, visit_attributes, visit_spans};

use super::Reading;
use super::attributes::service_of;
use super::narrowing::{Narrowing, of_operation};
use super::plan::Plan;
use super::template::{Template, common, shortened};
use crate::analysis::outline::{SpanMessage, id_number, kind_number};
use crate::dto::{ExampleSpan, RepeatedCall};
use crate::input::time::nanos_to_ms;
use crate::limits::{MAX_DIFFERENCES, MAX_SURVEYED_TRACE_CALLS, MIN_REPEATS, NOTABLE_LOOP_NANOS};

/// The attributes that say what a call asks for, the most telling first. Its name is often only `SELECT` or `GET`.
const STATEMENT_KEYS: [&str; 4] = ["db.query.text", "db.statement", "url.full", "http.url"];

/// Spans with an equal `Call` differ only in ids.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    service: String,
    name: Template,
    key: Option<&'static str>,
    statement: Template,
}

/// The spans of one call in one trace.
pub(super) struct Repeat {
    call: Call,
    /// The statement if it is always the same, or else its template.
    statement: String,
    times: usize,
    /// From the first start to the last end. The span of a query often covers only a small part of its cost.
    nanos: u64,
    first: Made,
}

/// One span of a call.
#[derive(Clone)]
struct Made {
    start: u64,
    end: u64,
    id: u64,
    kind: u8,
    statement: String,
}

/// The longest loops of a trace.
pub(super) fn repeats_of(pieces: &[Bytes], trace_nanos: u64) -> Vec<Repeat> {
    let mut calls: BTreeMap<Call, Vec<Made>> = BTreeMap::new();
    for piece in pieces {
        let mut last: (&[u8], &str) = (&[], service_of(&[]));
        // Stored spans are valid. If not, the spans before the fault are used.
        let _ = visit_spans(piece, &mut |context, span| {
            if !std::ptr::eq(last.0, context.resource) {
                last = (context.resource, service_of(context.resource));
            }
            if let Some((call, made)) = call_of(last.1, span)
                && (calls.len() < MAX_SURVEYED_TRACE_CALLS || calls.contains_key(&call))
            {
                calls.entry(call).or_default().push(made);
            }
        });
    }
    let frequent = calls
        .into_iter()
        .filter(|(_, made)| made.len() >= MIN_REPEATS);
    let repeats = frequent.filter_map(|(call, made)| {
        let first = made.iter().min_by_key(|one| one.start)?.clone();
        let nanos = made
            .iter()
            .map(|one| one.end)
            .max()?
            .saturating_sub(first.start);
        (nanos >= NOTABLE_LOOP_NANOS.min(trace_nanos / 10)).then(|| Repeat {
            statement: common(made.iter().map(|one| &one.statement), &call.statement),
            call,
            times: made.len(),
            nanos,
            first,
        })
    });
    let mut repeats: Vec<Repeat> = repeats.collect();
    repeats.sort_by_key(|one| Reverse(one.nanos));
    repeats.truncate(MAX_DIFFERENCES);
    repeats
}

/// A call is a client span, or a query that an instrumentation records with another kind.
fn call_of(service: &str, encoded: &[u8]) -> Option<(Call, Made)> {
    let mut texts = [None; STATEMENT_KEYS.len()];
    let _ = visit_attributes(encoded, &mut |key, value| {
        let at = STATEMENT_KEYS.iter().position(|known| *known == key);
        if let (Some(at), RawValue::Text(text)) = (at, value) {
            texts[at] = Some((STATEMENT_KEYS[at], text));
        }
    });
    let (key, text) = texts.into_iter().flatten().next().unzip();
    let span = SpanMessage::decode(encoded).ok()?;
    let is_query = key.is_some_and(|key| key.starts_with("db."));
    if SpanKind::from_wire(span.kind) != SpanKind::Client && !is_query {
        return None;
    }
    let call = Call {
        service: shortened(service),
        name: Template::of(&String::from_utf8_lossy(&span.name)),
        key,
        statement: Template::of_statement(text.unwrap_or_default()),
    };
    let made = Made {
        start: span.start,
        end: span.end,
        id: id_number(&span.span_id),
        kind: kind_number(span.kind),
        statement: shortened(text.unwrap_or_default()),
    };
    Some((call, made))
}

/// The loops of all traces that were read, by root operation, the longest first.
pub(super) fn repeated_calls(
    plan: &Plan,
    readings: &[Reading],
    narrowing: &Narrowing,
) -> Vec<RepeatedCall> {
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for reading in readings {
        let trace = &plan.traces[reading.number];
        for repeat in &reading.repeats {
            alike
                .entry((trace.root, &repeat.call))
                .or_default()
                .push((&trace.found, repeat));
        }
    }
    let typical = alike.into_iter().map(|((root, _), mut members)| {
        members.sort_by_key(|(_, repeat)| repeat.nanos);
        (root, members[(members.len() - 1) / 2], members)
    });
    let mut typical: Vec<_> = typical.collect();
    typical.sort_by_key(|(_, (_, repeat), _)| Reverse(repeat.nanos));
    typical.truncate(MAX_DIFFERENCES);
    let rows = typical
        .into_iter()
        .map(|(number, (trace, repeat), members)| {
            let (root, call) = (&plan.roots.all[number], &repeat.call);
            let of_root = readings
                .iter()
                .filter(|one| plan.traces[one.number].root == number);
            let mut all = vec![of_operation(&call.service, &call.name)];
            all.extend(
                call.key
                    .map(|key| call.statement.condition(&format!("span.{key}"))),
            );
            RepeatedCall {
                root_service: root.service.clone(),
                root_operation: root.name.as_str().to_owned(),
                service: call.service.clone(),
                operation: call.name.as_str().to_owned(),
                statement: common(
                    members.iter().map(|(_, one)| &one.statement),
                    &call.statement,
                ),
                found_in: members.len() as u64,
                read: of_root.count() as u64,
                times: repeat.times as u64,
                duration_ms: nanos_to_ms(repeat.nanos.min(trace.duration)),
                trace_duration_ms: nanos_to_ms(trace.duration),
                example: ExampleSpan {
                    trace_id: trace.trace_id.to_string(),
                    span_id: SpanId(repeat.first.id.to_be_bytes()).to_string(),
                    kind: repeat.first.kind,
                },
                query: narrowing.to(&format!(
                    "{{ {} }} | count() >= {MIN_REPEATS}",
                    all.join(" && ")
                )),
            }
        });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;

    use super::super::test_support::{process, span};
    use super::*;

    /// The loops among twelve queries of a nanosecond each.
    fn loops(trace_nanos: u64, statement: impl Fn(u8) -> String) -> Vec<(usize, String)> {
        let spans = (0..12).map(|number| Span {
            start_time_unix_nano: number.into(),
            end_time_unix_nano: u64::from(number) + 1,
            ..span(&[("db.statement", &statement(number))])
        });
        let repeats = repeats_of(&[process(&[], spans.collect())], trace_nanos);
        repeats
            .into_iter()
            .map(|one| (one.times, one.statement))
            .collect()
    }

    #[test]
    fn a_loop_has_one_statement_and_takes_a_notable_time() {
        assert_eq!(
            loops(20, |id| format!("id = {id}")),
            [(12, "id = …".to_owned())]
        );
        assert_eq!(
            loops(20, |_| "id = $1".to_owned()),
            [(12, "id = $1".to_owned())]
        );
        assert_eq!(
            loops(20, |at| format!("FROM {}", char::from(b'a' + at % 2))),
            []
        );
        assert_eq!(loops(1_000, |id| format!("id = {id}")), []);
    }
}
