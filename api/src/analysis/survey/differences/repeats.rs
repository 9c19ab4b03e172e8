//! Finds calls that one trace makes many times, such as a query in a loop. A loop fails nothing, and if every request
//! of a route has it, no comparison shows it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::SpanId;
use spandrel_model::meaning::{Endpoint, Request, authority};
use spandrel_model::template::{Template, common, shortened};

use super::Reading;
use super::narrowing::{Narrowing, of_endpoint, of_operation};
use super::plan::Plan;
use crate::analysis::spans::{Columns, Decoded, Span, Table, decode};
use crate::dto::{ExampleSpan, RepeatedCall};
use crate::input::time::nanos_to_ms;
use crate::limits::{MAX_DIFFERENCES, MAX_SURVEYED_TRACE_CALLS, MIN_REPEATS, NOTABLE_LOOP_NANOS};

/// Spans with an equal `Call` differ only in ids.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    service: String,
    name: Template,
    key: Option<String>,
    /// The service that answers, or else the host.
    peer: String,
    /// It is empty if a service answers, because that may have many addresses.
    endpoint: Endpoint,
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
    /// The sum of their durations, which tells the costly call of a loop from the others in it.
    busy_nanos: u64,
    first_id: u64,
    kind: u8,
}

/// The column of a span that is a call.
struct Made {
    /// The number of its [`Call`] in the trace.
    call: usize,
    statement: String,
}

impl Columns for Option<Made> {}

/// The longest loops of a trace.
pub(super) fn repeats_of(pieces: &[Bytes], trace_nanos: u64) -> Vec<Repeat> {
    let (table, distinct) = read(pieces);
    let tree = table.tree();
    let mut calls: BTreeMap<Call, Vec<(&Span<_>, &String)>> = BTreeMap::new();
    for (node, callee) in tree.iter().zip(table.callees(&tree)) {
        if let Some(span) = table.span(node)
            && let Some(made) = &span.own
        {
            let mut call = distinct[&made.call].clone();
            if let Some(callee) = callee {
                call.peer = shortened(table.services.text(callee));
                call.endpoint = Endpoint::default();
            }
            if calls.len() < MAX_SURVEYED_TRACE_CALLS || calls.contains_key(&call) {
                calls.entry(call).or_default().push((span, &made.statement));
            }
        }
    }
    let frequent = calls
        .into_iter()
        .filter(|(_, made)| made.len() >= MIN_REPEATS);
    let repeats = frequent.filter_map(|(call, made)| {
        let (first, _) = made.iter().min_by_key(|(span, _)| span.start)?;
        let nanos = made
            .iter()
            .map(|(span, _)| span.end)
            .max()?
            .saturating_sub(first.start);
        (nanos >= NOTABLE_LOOP_NANOS.min(trace_nanos / 10)).then(|| Repeat {
            statement: common(made.iter().map(|(_, text)| *text), &call.statement),
            call,
            times: made.len(),
            nanos,
            busy_nanos: made
                .iter()
                .map(|(span, _)| span.end.saturating_sub(span.start))
                .fold(0, u64::saturating_add)
                .min(nanos),
            first_id: first.id,
            kind: first.kind as u8,
        })
    });
    let mut repeats: Vec<Repeat> = repeats.collect();
    repeats.sort_by_key(|one| Reverse(one.busy_nanos));
    repeats.truncate(MAX_DIFFERENCES);
    repeats
}

/// The spans of a trace, and its distinct calls by their numbers.
fn read(pieces: &[Bytes]) -> (Table<Option<Made>>, BTreeMap<usize, Call>) {
    let (mut table, mut numbers) = (Table::default(), BTreeMap::new());
    for piece in pieces {
        // Stored spans are valid. If not, the spans before the fault are used.
        let _ = decode(piece, |span| {
            table.push(span, || {
                let ((call, statement), next) = (call_of(span)?, numbers.len());
                let has_room = next < MAX_SURVEYED_TRACE_CALLS || numbers.contains_key(&call);
                let call = has_room.then(|| *numbers.entry(call).or_insert(next))?;
                Some(Made { call, statement })
            });
        });
    }
    table.place_untimed();
    let calls = numbers.into_iter().map(|(call, number)| (number, call));
    (table, calls.collect())
}

/// A call is a client span, or a query that an instrumentation records with another kind.
fn call_of(span: &Decoded<'_>) -> Option<(Call, String)> {
    let request = Request::of(span.message);
    if span.raw.kind != SpanKind::Client && request.statement.is_none() {
        return None;
    }
    let (key, text) = request.statement.or(request.url).unzip();
    let call = Call {
        service: shortened(span.service),
        name: Template::of(&String::from_utf8_lossy(span.raw.name)),
        key: key.map(str::to_owned),
        peer: shortened(&authority(&span.host(), span.meaning.port)),
        endpoint: Endpoint::of(span.message, &span.meaning),
        statement: Template::of_statement(text.unwrap_or_default()),
    };
    Some((call, shortened(text.unwrap_or_default())))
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
    typical.sort_by_key(|(_, (_, repeat), _)| Reverse(repeat.busy_nanos));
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
                    .as_ref()
                    .map(|key| call.statement.condition(&format!("span.{key}"))),
            );
            all.extend(of_endpoint(&call.endpoint));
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
                    span_id: SpanId(repeat.first_id.to_be_bytes()).to_string(),
                    kind: repeat.kind,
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

    /// SQLAlchemy connects before each statement, and the connections were named as the loop.
    #[test]
    fn the_call_that_takes_the_time_comes_first() {
        let spans = (0..25).map(|number| {
            let (text, nanos) = if number % 2 == 0 {
                ("connect", 1)
            } else {
                ("select", 90)
            };
            Span {
                start_time_unix_nano: 100 * number,
                end_time_unix_nano: 100 * number + nanos,
                ..span(&[("db.statement", text)])
            }
        });
        assert_eq!(
            repeats_of(&[process(&[], spans.collect())], 0)[0].statement,
            "select"
        );
    }

    /// A gateway that asked twelve services once each was reported as a loop.
    #[test]
    fn calls_to_different_hosts_are_no_loop() {
        for (hosts, expected) in [(1, 1), (12, 0)] {
            let spans = (0..12).map(|number| Span {
                kind: 3,
                ..span(&[("url.full", &format!("http://10.0.0.{}/a", number % hosts))])
            });
            assert_eq!(
                repeats_of(&[process(&[], spans.collect())], 0).len(),
                expected
            );
        }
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
