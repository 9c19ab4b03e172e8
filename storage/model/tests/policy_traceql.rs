//! Policies of the type `traceql` decide as a search would find, from the scan alone.

use std::sync::Arc;

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList};
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::batch::{Slice, SpanBatch};
use spandrel_model::edits::RulesFile;
use spandrel_model::evaluate::{MessageRows, TraceQuery};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::{ScanRules, scan_request};
use spandrel_model::policy::{PolicySet, TraceFacts};
use spandrel_model::query::Statement;
use spandrel_model::verdict::Verdict;
use spandrel_model::{splitmix, traceql};
use spandrel_test_spans::{encoded, of_resource, pair, text};

use crate::otlp_support::RECEIVED_AT;

fn file(query: &str) -> String {
    format!("policies:\n  - {{name: a, type: traceql, query: '{query}'}}")
}

fn list(values: impl IntoIterator<Item = Value>) -> Value {
    let values = values.into_iter().map(|it| AnyValue { value: Some(it) });
    Value::ArrayValue(ArrayValue {
        values: values.collect(),
    })
}

fn map(key: &str, value: Value) -> Value {
    let values = vec![pair(key, value)];
    Value::KvlistValue(KeyValueList { values })
}

/// Up to three attributes, also of the forms that other policies do not see.
fn attributes(below: &mut impl FnMut(usize) -> usize) -> Vec<KeyValue> {
    let word = |text: &str| Value::StringValue(text.to_owned());
    let values = [
        word("x"),
        word("7"),
        Value::IntValue(7),
        Value::DoubleValue(7.5),
        Value::BoolValue(true),
        Value::BytesValue(vec![1]),
        list([]),
        list([word("y"), list([word("x")])]),
        list((0..70).map(Value::IntValue)),
        map("b", Value::IntValue(7)),
        list([map("b", map("c", word("x")))]),
    ];
    let attributes = (0..below(4)).map(|_| {
        let key = ["a", "a", "a.b", "n", "service.name"][below(5)];
        pair(key, values[below(values.len())].clone())
    });
    attributes.collect()
}

/// A request with the two spans of each of 150 traces.
fn request(mut seed: u64) -> Bytes {
    let mut below =
        |limit: usize| usize::try_from(splitmix::next(&mut seed) % limit as u64).unwrap();
    let resources = (0..300_u32).map(|number| {
        let mut resource = attributes(&mut below);
        resource.extend((below(2) == 0).then(|| text("service.name", "pay")));
        let span = Span {
            trace_id: u128::from(number / 2 + 1).to_be_bytes().to_vec(),
            span_id: u64::from(number + 1).to_be_bytes().to_vec(),
            parent_span_id: vec![9; 8 * usize::from(number % 3 > 0)],
            name: ["x", "GET"][below(2)].to_owned(),
            kind: [1, 2, 3][below(3)],
            status: (below(3) == 0).then(|| Status {
                code: 2,
                ..Status::default()
            }),
            start_time_unix_nano: RECEIVED_AT,
            end_time_unix_nano: RECEIVED_AT + 100_000_000 * below(4) as u64,
            attributes: attributes(&mut below),
            ..Span::default()
        };
        of_resource(resource, [span])
    });
    encoded(resources).into()
}

/// The batch as a follower has it: without the bytes of spans and resources.
fn without_messages(batch: &SpanBatch) -> SpanBatch {
    let mut scan = batch.clone();
    scan.spans
        .iter_mut()
        .for_each(|it| it.span = Slice::default());
    scan.contexts
        .iter_mut()
        .for_each(|it| it.resource = Slice::default());
    scan
}

fn is_found(search: &TraceQuery, batch: &SpanBatch, rows: [u32; 2]) -> bool {
    let mut messages = MessageRows::default();
    for span in rows.map(|row| &batch.spans[row as usize]) {
        messages.push(
            &batch.context(span).of(&batch.buffer),
            batch.bytes(span.span),
        );
    }
    !search.evaluate(&mut messages).unwrap().is_empty()
}

#[test]
fn a_trace_is_kept_if_and_only_if_a_search_finds_it() {
    let (request, tenant) = (request(1), TenantId::default());
    for query in [
        r#"{ span.a = "x" }"#,
        r#"{ resource.a != "x" }"#,
        "{ span.a = 69 }",
        "{ span.a > 7 || resource.n = true }",
        "{ span.a != nil && resource.a = nil }",
        "{ span.a.b = 7 }",
        r#"{ resource.a.b.c =~ "x|y" }"#,
        r#"{ span.a !~ "y" }"#,
        r#"{ resource.service.name = "unknown_service" && span.service.name != nil }"#,
        r#"{ resource.service.name =~ "p.*" && name != "GET" && kind = server }"#,
        "{ span.a + 1 > resource.a || span.a = name || span.n = resource.service.name }",
        "{ duration > 200ms && !(status = error) }",
        r#"{ span:parentID = "0" && kind != server }"#,
        "{ duration * 2 = 200ms }",
        "{ kind = client } && ({ status = error } || { span.n != nil })",
        "({ kind = client } && { kind = server } && {}) || { false }",
    ] {
        let set = Arc::new(PolicySet::parse(&file(query), 1).unwrap());
        let interests = Interests::new(["a"], set.keys()).with_whole(set.whole_keys());
        let (policy, rules) = (set.bind(&interests), ScanRules::new(Arc::new(interests)));
        let scanned = scan_request(
            request.clone(),
            tenant.clone(),
            UnixNanos(RECEIVED_AT),
            &rules,
        );
        let batch = scanned.unwrap().batch;
        let Ok(Statement::Search(search)) = traceql::parse(query) else {
            panic!("{query}");
        };
        let (search, scan, mut kept) = (TraceQuery::new(&search), without_messages(&batch), 0);
        for rows in (0..150).map(|trace| [2 * trace, 2 * trace + 1]) {
            let first = policy.observe_filters(&scan, &rows[..1], 0);
            let facts = TraceFacts {
                tenant: &tenant,
                trace_id: batch.spans[rows[0] as usize].trace_id,
                bits: first | policy.observe_filters(&scan, &rows[1..], first),
                start: UnixNanos(0),
                end: UnixNanos(0),
                span_count: 2,
                bytes: 0,
                error: false,
                upstream: None,
                pressure: 0,
                keys: &[],
                budget: None,
                context_bytes: 0,
                contexts: None,
            };
            assert_eq!(policy.observe_filters(&scan, &rows, 0), facts.bits);
            let is_kept = set.recompute(&facts, &[]).verdict == Verdict::Keep;
            assert_eq!(
                is_kept,
                is_found(&search, &batch, rows),
                "{query}: {rows:?}"
            );
            assert_eq!(set.keep_is_final(&facts), is_kept);
            kept += usize::from(is_kept);
        }
        assert!((1..150).contains(&kept), "{query}: {kept}");
    }
}

#[test]
fn what_a_scan_cannot_answer_is_refused_with_its_place() {
    for (query, place, advice) in [
        ("{ .a = 1 }", 3, "write span.a or resource.a"),
        ("{ any.a = 1 }", 3, "write span.a or resource.a"),
        ("{ kind = server && event.a = 1 }", 20, "not event.a"),
        (r#"{ .* = "x" }"#, 3, "not .*"),
        (r#"{ contains("x") }"#, 3, "write a pattern"),
        (r#"{ statusMessage = "x" }"#, 3, "not statusMessage"),
        ("{ nestedSetParent < 0 }", 3, "not nestedSetParent"),
        ("{ traceDuration > 1s }", 3, "`latency`"),
        ("{} >> { status = error }", 4, "each span alone"),
        ("{} | count() > 2", 4, "`span_count`"),
        ("{} | rate()", 4, "only filters"),
        ("{} with(most_recent=true)", 4, "remove with"),
        ("{ span.a == 1 }", 10, "write ="),
    ] {
        let error = PolicySet::parse(&file(query), 1).unwrap_err();
        assert_eq!((error.line, error.field.as_str()), (2, "policies[0].query"));
        let start = format!("at character {place} of the query: ");
        assert!(
            error.message.starts_with(&start) && error.message.contains(advice),
            "{error}"
        );
    }
    let unquoted = PolicySet::parse(&file("{ kind = server }").replace('\'', ""), 1);
    assert!(unquoted.unwrap_err().message.starts_with("needs quotes"));
}

#[test]
fn filters_count_towards_the_limits_of_a_file() {
    let refusal = |count: usize, query: &dyn Fn(usize) -> String| {
        let policy = |it| {
            format!(
                "  - {{name: p{it}, type: traceql, query: '{}'}}\n",
                query(it)
            )
        };
        let yaml = format!("policies:\n{}", String::from_iter((0..count).map(policy)));
        PolicySet::parse(&yaml, 1).unwrap_err().message
    };
    let filters = refusal(65, &|it| {
        format!("{{ span.a = {it} }} || {{ span.b = {it} }}")
    });
    assert!(filters.contains("more than 128 distinct conditions"));
    let patterns = refusal(65, &|_| r#"{ name =~ "a" && name !~ "b" }"#.to_owned());
    assert!(patterns.contains("more than 128 regular expressions"));
    let keys = refusal(3, &|it| format!("{{ span.k{it}{} = 1 }}", ".a".repeat(400)));
    assert!(keys.contains("more than 1024 keys"));
}

#[test]
fn a_scan_with_whole_attributes_is_told_from_others() {
    let plain = Interests::new([], ["a"]);
    let whole = Interests::new([], []).with_whole(["a"]);
    assert_ne!(plain.fingerprint(), whole.fingerprint());
    assert_eq!(plain.fingerprint(), plain.with_whole([]).fingerprint());
}

#[test]
fn rules_warn_of_a_key_that_a_filter_reads() {
    let rules = RulesFile::parse("- {key: user.id, do: drop}").unwrap();
    let warnings = rules.warnings_in_cluster(&[], &file("{ span.user.id = 1 }"));
    assert!(
        warnings
            .concat()
            .contains("the sampling policy reads `user.id`")
    );
}
