//! Properties of the generated stream.

use std::collections::{BTreeMap, BTreeSet};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use spandrel_model::edits::RuleEngine;
use spandrel_model::ids::{TenantId, UnixNanos};

use super::{Batch, Generator, Grouping, Shape, release};

const START: UnixNanos = UnixNanos(1_790_000_000_000_000_000);

fn shape(grouping: Grouping) -> Shape {
    Shape {
        seed: 7,
        batch_spans: 512,
        grouping,
        errors: 0.02,
        errors_before: 0.02,
        slow: 0.02,
        breaks_propagation: false,
        repeated_keys: 0.0,
        late_spans: 0.0,
        nanos_per_span: Some(100_000.0),
        record: true,
    }
}

fn stream(grouping: Grouping, batches: usize) -> (Vec<Batch>, Generator) {
    let mut generator = Generator::new(shape(grouping), 0, START);
    let mut made: Vec<Batch> = (0..batches).map(|_| generator.next_batch(START)).collect();
    made.extend(generator.drain());
    (made, generator)
}

fn decode(batch: &Batch) -> Vec<(String, Span)> {
    let request = ExportTraceServiceRequest::decode(batch.request.clone()).unwrap();
    let mut spans = Vec::new();
    for resource_spans in request.resource_spans {
        let resource = resource_spans.resource.unwrap();
        let service = format!("{:?}", resource.attributes[0].value);
        for scope_spans in resource_spans.scope_spans {
            assert!(!scope_spans.scope.unwrap().name.is_empty());
            spans.extend(
                scope_spans
                    .spans
                    .into_iter()
                    .map(|span| (service.clone(), span)),
            );
        }
    }
    spans
}

fn by_trace(batches: &[Batch]) -> BTreeMap<Vec<u8>, Vec<Span>> {
    let mut traces: BTreeMap<Vec<u8>, Vec<Span>> = BTreeMap::new();
    for (_, span) in batches.iter().flat_map(decode) {
        traces.entry(span.trace_id.clone()).or_default().push(span);
    }
    traces
}

#[test]
fn bytes_depend_on_the_seed_only() {
    for grouping in [Grouping::Trace, Grouping::Service] {
        let (first, _) = stream(grouping, 20);
        let (second, _) = stream(grouping, 20);
        let bytes = |batches: &[Batch]| {
            batches
                .iter()
                .map(|batch| batch.request.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(bytes(&first), bytes(&second));
        let other = Shape {
            seed: 8,
            ..shape(grouping)
        };
        let other = Generator::new(other, 0, START).next_batch(START);
        assert_ne!(other.request, first[0].request);
        let stream = Generator::new(shape(grouping), 1, START).next_batch(START);
        assert_ne!(stream.request, first[0].request);
    }
}

#[test]
fn the_stated_share_of_spans_repeats_a_key() {
    for (repeated_keys, percent) in [(0.0, 0..=0), (0.33, 30..=36)] {
        let shape = Shape {
            repeated_keys,
            ..shape(Grouping::Trace)
        };
        let mut generator = Generator::new(shape, 0, START);
        let spans = Vec::from_iter((0..20).flat_map(|_| decode(&generator.next_batch(START))));
        let repeating = spans.iter().filter(|(_, span)| {
            let keys = BTreeSet::from_iter(span.attributes.iter().map(|pair| &pair.key));
            keys.len() < span.attributes.len()
        });
        let found = (repeating.count() * 100).div_ceil(spans.len());
        assert!(percent.contains(&found), "{found}");
    }
}

#[test]
fn traces_and_spans_have_the_stated_size() {
    for grouping in [Grouping::Trace, Grouping::Service] {
        let (batches, generator) = stream(grouping, 200);
        let bytes: usize = batches.iter().map(|batch| batch.request.len()).sum();
        let spans: usize = batches.iter().map(|batch| decode(batch).len()).sum();
        assert_eq!(spans as u64, generator.spans());
        assert_eq!(
            spans as u64,
            batches
                .iter()
                .map(|batch| u64::from(batch.spans))
                .sum::<u64>()
        );
        let per_trace = spans as f64 / generator.traces() as f64;
        assert!(
            (11.0..=12.5).contains(&per_trace),
            "{per_trace} spans a trace"
        );
        let per_span = bytes as f64 / spans as f64;
        eprintln!("{grouping:?}: {per_trace} spans a trace, {per_span} bytes a span");
        // A process sends its resource once for many spans.
        let least = if grouping == Grouping::Trace {
            850.0
        } else {
            750.0
        };
        assert!(
            (least..=950.0).contains(&per_span),
            "{per_span} bytes a span, {grouping:?}"
        );
    }
}

#[test]
fn every_trace_is_a_tree_in_time() {
    let (batches, _) = stream(Grouping::Service, 100);
    for (trace_id, spans) in by_trace(&batches) {
        assert_eq!(trace_id.len(), 16);
        let by_id: BTreeMap<&[u8], &Span> = spans
            .iter()
            .map(|span| (span.span_id.as_slice(), span))
            .collect();
        assert_eq!(by_id.len(), spans.len(), "span ids are distinct");
        assert_eq!(
            spans
                .iter()
                .filter(|span| span.parent_span_id.is_empty())
                .count(),
            1
        );
        for span in &spans {
            assert!(span.start_time_unix_nano < span.end_time_unix_nano);
            for event in &span.events {
                assert!(event.time_unix_nano >= span.start_time_unix_nano);
                assert!(event.time_unix_nano <= span.end_time_unix_nano + 1_024);
            }
            if span.parent_span_id.is_empty() {
                continue;
            }
            let parent = by_id[span.parent_span_id.as_slice()];
            assert!(span.start_time_unix_nano > parent.start_time_unix_nano);
            if span.kind != 5 {
                assert!(
                    span.end_time_unix_nano < parent.end_time_unix_nano,
                    "{}",
                    span.name
                );
            }
        }
    }
}

#[test]
fn stream_has_errors_slow_traces_links_and_varying_texts() {
    let (batches, _) = stream(Grouping::Trace, 200);
    let traces = by_trace(&batches);
    let failed = traces
        .values()
        .filter(|spans| spans.iter().any(is_error))
        .count();
    let slow = traces
        .values()
        .filter(|spans| duration(spans) > 1_000_000_000)
        .count();
    let share = |count: usize| count as f64 / traces.len() as f64;
    assert!(
        (0.01..0.03).contains(&share(failed)),
        "{failed} of {}",
        traces.len()
    );
    assert!(
        (0.01..0.03).contains(&share(slow)),
        "{slow} of {}",
        traces.len()
    );
    let spans = || traces.values().flatten();
    assert!(
        spans().filter(|span| is_error(span)).all(|span| !span
            .status
            .as_ref()
            .unwrap()
            .message
            .is_empty())
    );
    assert!(spans().any(|span| span.events.iter().any(|event| event.name == "exception")));
    let linked: BTreeSet<&[u8]> = spans()
        .flat_map(|span| &span.links)
        .map(|link| link.trace_id.as_slice())
        .collect();
    assert!(linked.iter().filter(|id| traces.contains_key(**id)).count() > 20);
    let attributes = spans().map(|span| span.attributes.len()).sum::<usize>();
    let mean = attributes as f64 / spans().count() as f64;
    assert!((14.0..19.0).contains(&mean), "{mean} attributes a span");
}

/// Pages and indexes cost as much as they have distinct values, so benchmarks need as many as real traffic has.
#[test]
fn attributes_are_as_varied_as_those_of_real_traffic() {
    const SPANS: usize = 5_000;
    let (batches, _) = stream(Grouping::Trace, 12);
    let spans: Vec<Span> = batches
        .iter()
        .flat_map(decode)
        .map(|(_, span)| span)
        .take(SPANS)
        .collect();
    assert_eq!(spans.len(), SPANS);
    let mut attributes = BTreeSet::new();
    let mut values = BTreeSet::new();
    let mut missing = 0;
    for attribute in spans.iter().flat_map(|span| &span.attributes) {
        let value = format!("{:?}", attribute.value);
        missing += usize::from(value.contains("IntValue(404)"));
        attributes.insert((&attribute.key, value.clone()));
        values.insert(value);
    }
    let of_a_span = |count: usize| count as f64 / SPANS as f64;
    let (attributes, values) = (of_a_span(attributes.len()), of_a_span(values.len()));
    eprintln!("distinct for each span: {attributes} attributes, {values} values");
    assert!(
        (5.0..=6.0).contains(&values),
        "{values} distinct values a span"
    );
    assert!(
        (0.005..=0.05).contains(&of_a_span(missing)),
        "{missing} of status 404"
    );
}

/// The notification of an order is a trace of its own for some orders. A search for the order finds both.
#[test]
fn linked_traces_have_the_same_order() {
    let (batches, _) = stream(Grouping::Trace, 50);
    let traces = by_trace(&batches);
    let order = |spans: &[Span]| {
        let attributes = spans.iter().flat_map(|span| &span.attributes);
        let mut orders = attributes.filter(|attribute| attribute.key == "app.order.id");
        orders.next().map(|order| format!("{:?}", order.value))
    };
    let mut linked = 0;
    for spans in traces.values().filter(|spans| spans.len() < 8) {
        let notification = spans.iter().find(|span| span.parent_span_id.is_empty());
        let Some([link]) = notification.map(|span| span.links.as_slice()) else {
            continue;
        };
        let Some(producer) = traces.get(&link.trace_id) else {
            continue;
        };
        assert_eq!(order(spans), order(producer));
        linked += 1;
    }
    assert!(linked > 20, "{linked}");
}

#[test]
fn a_linked_notification_waits_and_either_side_may_fail_alone() {
    let shape = Shape {
        errors: 0.3,
        errors_before: 0.3,
        ..shape(Grouping::Trace)
    };
    let mut generator = Generator::new(shape, 0, START);
    let mut batches = Vec::from_iter((0..16).map(|_| generator.next_batch(START)));
    batches.extend(generator.drain());
    let (traces, now) = (by_trace(&batches), batches.last().unwrap().due);
    let mut outcomes = BTreeSet::new();
    for spans in traces.values() {
        assert!(spans.iter().all(|span| span.end_time_unix_nano <= now.0));
        let Some(consumer) = spans.iter().find(|span| span.links.len() == 1) else {
            continue;
        };
        let (link, has_failed) = (&consumer.links[0], spans.iter().any(is_error));
        let checkout = &traces[&link.trace_id];
        let producer = checkout.iter().find(|span| span.span_id == link.span_id);
        let wait = consumer.start_time_unix_nano - producer.unwrap().end_time_unix_nano;
        assert!((800_000_000..2_300_000_000).contains(&wait), "{wait}");
        outcomes.insert((checkout.iter().any(is_error), has_failed));
    }
    let expected = [(false, false), (false, true), (true, false)];
    assert_eq!(Vec::from_iter(outcomes), expected);
}

#[test]
fn grouping_by_trace_gives_whole_traces_except_late_spans() {
    let (batches, _) = stream(Grouping::Trace, 50);
    let parts: Vec<_> = batches.iter().flat_map(|batch| &batch.traces).collect();
    let whole = parts
        .iter()
        .filter(|part| part.spans.len() == part.trace_spans as usize)
        .count();
    assert!(whole * 100 > parts.len() * 97, "{whole} of {}", parts.len());
    assert!(whole < parts.len(), "some spans are late");
}

#[test]
fn grouping_by_service_gives_one_process_per_request() {
    let (batches, _) = stream(Grouping::Service, 100);
    for batch in &batches {
        let request = ExportTraceServiceRequest::decode(batch.request.clone()).unwrap();
        assert_eq!(request.resource_spans.len(), 1);
    }
    let mut requests: BTreeMap<_, (usize, UnixNanos, UnixNanos)> = BTreeMap::new();
    for batch in &batches {
        for part in &batch.traces {
            let seen = requests
                .entry(part.trace_id)
                .or_insert((0, batch.due, batch.due));
            *seen = (seen.0 + 1, seen.1.min(batch.due), seen.2.max(batch.due));
        }
    }
    let mean = requests.values().map(|seen| seen.0).sum::<usize>() as f64 / requests.len() as f64;
    assert!(mean > 2.0, "{mean} requests a trace");
    assert!(
        requests
            .values()
            .any(|seen| seen.2.since(seen.1) > 2_000_000_000)
    );
}

#[test]
fn record_matches_the_request() {
    let (batches, _) = stream(Grouping::Service, 60);
    for batch in &batches {
        let spans = decode(batch);
        let listed: BTreeSet<_> = batch
            .traces
            .iter()
            .flat_map(|part| {
                part.spans
                    .iter()
                    .map(|span| (part.trace_id.0.to_vec(), span.0.to_vec()))
            })
            .collect();
        let sent: BTreeSet<_> = spans
            .iter()
            .map(|(_, span)| (span.trace_id.clone(), span.span_id.clone()))
            .collect();
        assert_eq!(listed, sent);
        for part in &batch.traces {
            let error = spans
                .iter()
                .any(|(_, span)| span.trace_id == part.trace_id.0 && is_error(span));
            assert_eq!(part.error, error);
        }
    }
}

#[test]
fn paced_streams_are_due_at_their_pace() {
    let mut generator = Generator::new(shape(Grouping::Trace), 0, START);
    let mut sent = 0;
    for _ in 0..50 {
        let batch = generator.next_batch(START);
        sent += u64::from(batch.spans);
        let expected = sent as f64 * 100_000.0;
        let actual = batch.due.since(START) as f64;
        assert!(
            (0.9..1.1).contains(&(actual / expected)),
            "{actual} {expected}"
        );
    }
}

fn is_error(span: &Span) -> bool {
    span.status.as_ref().is_some_and(|status| status.code == 2)
}

fn duration(spans: &[Span]) -> u64 {
    let start = spans
        .iter()
        .map(|span| span.start_time_unix_nano)
        .min()
        .unwrap();
    let end = spans
        .iter()
        .map(|span| span.end_time_unix_nano)
        .max()
        .unwrap();
    end - start
}

/// Varying texts must be filled in attributes of events too. Otherwise marker characters, which are control characters,
/// would reach the terminal.
#[test]
fn every_text_is_printable_and_an_order_has_one_id() {
    let (batches, _) = stream(Grouping::Service, 40);
    let mut orders = 0;
    for spans in by_trace(&batches).values() {
        let mut ids = BTreeSet::new();
        for span in spans {
            let events = span.events.iter();
            let attributes = events.clone().flat_map(|event| &event.attributes);
            for attribute in span.attributes.iter().chain(attributes) {
                // Debug output escapes control characters. No other text of the shop has escapes.
                let shown = format!("{attribute:?}");
                assert!(!shown.contains("\\u{"), "{shown}");
                if attribute.key == "app.order.id" {
                    ids.insert(format!("{:?}", attribute.value));
                }
            }
            let status = span.status.iter().map(|status| &status.message);
            let names = events.map(|event| &event.name).chain([&span.name]);
            for text in names.chain(status) {
                assert!(!text.chars().any(char::is_control), "{text:?}");
            }
        }
        assert!(ids.len() <= 1, "{ids:?}");
        orders += ids.len();
    }
    assert!(orders > 0);
}

/// A trace with a payment.
struct Paid {
    at: UnixNanos,
    has_failed: bool,
    /// Whether the new release handled the payment.
    is_new: bool,
    /// Whether the payment used the second provider.
    is_second: bool,
    /// The duration of the payment service's server span; 0 without one.
    payment_nanos: u64,
}

/// Most failures must have one cause that can be found: a version of one service, from some minute on.
#[test]
fn new_release_is_slower_and_fails_with_one_provider() {
    let shape = Shape {
        nanos_per_span: Some(4_000_000.0),
        ..shape(Grouping::Trace)
    };
    let mut generator = Generator::new(shape, 0, START);
    let released = START.plus(release::AFTER_NANOS);
    let text = |attributes: &[KeyValue], key: &str| {
        let found = attributes.iter().find(|attribute| attribute.key == key);
        found.map(|attribute| format!("{:?}", attribute.value))
    };
    let mut traces: BTreeMap<Vec<u8>, Paid> = BTreeMap::new();
    loop {
        let batch = generator.next_batch(START);
        let request = ExportTraceServiceRequest::decode(batch.request.clone()).unwrap();
        for process in request.resource_spans {
            let resource = process.resource.unwrap().attributes;
            let service = text(&resource, "service.name").unwrap();
            let version = text(&resource, "service.version").unwrap();
            let is_new = service.contains("payment") && version.contains(release::NEW_VERSION);
            for span in process
                .scope_spans
                .into_iter()
                .flat_map(|scope| scope.spans)
            {
                let provider = text(&span.attributes, "payment.provider");
                let is_second = provider.is_some_and(|provider| provider.contains("psp-b"));
                let trace = traces.entry(span.trace_id.clone());
                let trace = trace.or_insert(Paid {
                    at: batch.due,
                    has_failed: false,
                    is_new: false,
                    is_second: false,
                    payment_nanos: 0,
                });
                trace.has_failed |= is_error(&span);
                trace.is_new |= is_new;
                trace.is_second |= is_second;
                if span.name == "POST /payments" {
                    trace.payment_nanos = span.end_time_unix_nano - span.start_time_unix_nano;
                }
            }
        }
        if batch.due > released.plus(release::AFTER_NANOS) {
            break;
        }
    }
    let count =
        |which: &dyn Fn(&Paid) -> bool| traces.values().filter(|trace| which(trace)).count();
    assert_eq!(count(&|trace| trace.at < released && trace.is_new), 0);
    let failed = count(&|trace| trace.at > released && trace.has_failed);
    let by_release = count(&|trace| trace.at > released && trace.has_failed && trace.is_new);
    assert!(by_release * 10 > failed * 7, "{by_release} of {failed}");
    let healthy = count(&|trace| trace.at > released && !trace.has_failed);
    let on_release = count(&|trace| trace.at > released && !trace.has_failed && trace.is_new);
    assert!((1..=25).contains(&(on_release * 100 / healthy)));
    assert_eq!(
        count(&|trace| trace.is_new && trace.is_second && !trace.has_failed),
        0
    );
    let [old, new] = [false, true].map(|is_new| {
        let paid = traces.values().filter(|trace| trace.is_new == is_new);
        let mut nanos: Vec<u64> = paid.map(|trace| trace.payment_nanos).collect();
        nanos.retain(|nanos| *nanos > 0);
        nanos.sort_unstable();
        nanos[nanos.len() / 2]
    });
    assert!(new * 2 > old * 3, "medians of {old} and {new} ns");
    let share = count(&|trace| trace.has_failed) as f64 / traces.len() as f64;
    assert!((0.01..0.03).contains(&share), "{share}");
}

#[test]
fn the_built_in_rules_find_no_credential() {
    let (engine, tenant) = (RuleEngine::default(), TenantId::default());
    let mut keys = BTreeSet::new();
    for batch in stream(Grouping::Service, 40).0 {
        let mut note = |key: &[u8], _| keys.extend([String::from_utf8_lossy(key).into_owned()]);
        let edited = engine.remove_credentials(&batch.request, &tenant, &mut note);
        assert!(edited.is_none(), "{keys:?}");
    }
}
