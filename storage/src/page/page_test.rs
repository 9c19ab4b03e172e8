#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use prost::Message;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::visit_context_attributes;
use spandrel_model::predicate::{Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::search::TagCondition;

use super::testing::{
    OwnedContext, OwnedFragment, any_edit, contexts, fragments, legal_edit, text,
};
use super::*;
use crate::values::{FrameFilter, FrameHashes, ValueHasher};

fn encode(builder: &mut PageBuilder, fragments: &[OwnedFragment]) -> EncodedPage {
    let contexts = contexts();
    for fragment in fragments {
        let spans: Vec<PageSpan<'_>> = fragment
            .spans
            .iter()
            .map(|(context, span)| PageSpan {
                context: contexts[*context].raw(),
                span,
            })
            .collect();
        builder.push(fragment.head, &spans).unwrap();
    }
    builder.finish().unwrap().unwrap()
}

fn sorted(mut fragments: Vec<OwnedFragment>) -> Vec<OwnedFragment> {
    fragments.sort_by_key(|fragment| fragment.head.key());
    fragments
}

/// Every span of a page with its stored context.
fn decode(page: &EncodedPage) -> Vec<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut reader = PageReader::open(&page.bytes).unwrap();
    let fragments = reader.fragments().unwrap();
    assert_eq!(fragments, page.fragments);
    let spans_of = |fragment| {
        let mut spans = Vec::new();
        let mut visit = |span: RebuiltSpan<'_>| {
            let context = page
                .contexts
                .iter()
                .find(|known| known.hash == span.context);
            spans.push((context.unwrap().bytes.to_vec(), span.span.to_vec()));
        };
        // A new reader each time, because the position of a fragment's values must not depend on earlier reads.
        let mut reader = PageReader::open(&page.bytes).unwrap();
        reader.visit(fragment, &mut visit).unwrap();
        spans
    };
    fragments.iter().map(spans_of).collect()
}

fn assert_rebuilt(page: &EncodedPage, fragments: Vec<OwnedFragment>) {
    let contexts = contexts();
    let decoded = decode(page);
    let fragments = sorted(fragments);
    assert_eq!(decoded.len(), fragments.len());
    for (decoded, fragment) in decoded.iter().zip(&fragments) {
        assert_eq!(decoded.len(), fragment.spans.len());
        for ((context, span), (number, original)) in decoded.iter().zip(&fragment.spans) {
            assert_eq!(span, original);
            assert_eq!(read_context(context), Some(contexts[*number].raw()));
            if let Ok(original) = Span::decode(original.as_slice()) {
                assert_eq!(Span::decode(span.as_slice()).unwrap(), original);
            }
        }
    }
}

/// The texts with which a search finds a value.
fn naive_texts(value: &Value) -> Vec<String> {
    match value {
        Value::StringValue(text) => vec![text.clone()],
        Value::IntValue(int) => vec![int.to_string()],
        Value::DoubleValue(double) => vec![double.to_string()],
        Value::BoolValue(boolean) => vec![boolean.to_string()],
        Value::ArrayValue(array) => {
            let values = array.values.iter().filter_map(|any| any.value.as_ref());
            values.flat_map(naive_texts).collect()
        }
        _ => Vec::new(),
    }
}

/// The attributes of the contexts that [`contexts`] gives.
const CONTEXTS: [&[(&str, &str)]; 4] = [
    &[("service.name", "a"), ("k", "b")],
    &[("service.name", "b"), ("l", "7")],
    &[],
    &[("m", "d")],
];

/// The texts of all attributes of a span and its context, with their keys; `None` for a value that has no text.
fn naive_attributes(span: &Span, context: usize) -> Vec<(String, Option<String>)> {
    let shared = CONTEXTS[context].iter();
    let shared = shared.map(|(key, text)| ((*key).to_owned(), Some((*text).to_owned())));
    let events = span.events.iter().flat_map(|event| &event.attributes);
    let links = span.links.iter().flat_map(|link| &link.attributes);
    let own = span.attributes.iter().chain(events).chain(links);
    let own = own.flat_map(|pair| {
        let value = pair.value.as_ref().and_then(|any| any.value.as_ref());
        let texts = value.map(naive_texts).unwrap_or_default();
        let texts = texts.into_iter().map(Some).chain([None]);
        texts.map(|text| (pair.key.clone(), text))
    });
    shared.chain(own).collect()
}

/// The definition of each test, on the decoded span.
fn naive_test(span: &Span, context: usize, test: &Test) -> bool {
    let attributes = naive_attributes(span, context);
    let any = |holds: &dyn Fn(&str, Option<&str>) -> bool| {
        let mut attributes = attributes.iter();
        attributes.any(|(key, text)| holds(key, text.as_deref()))
    };
    match test {
        Test::Service(service) => {
            ["a", "b", "unknown_service", "unknown_service"][context] == service
        }
        Test::Operation(name) => span.name == *name,
        Test::Status(status) => {
            let code = span.status.as_ref().map_or(0, |status| status.code);
            StatusCode::from_wire(code) == *status
        }
        Test::Kind(kind) => SpanKind::from_wire(span.kind) == *kind,
        Test::Duration { min, max } => {
            let duration = span
                .end_time_unix_nano
                .saturating_sub(span.start_time_unix_nano);
            *min <= duration && duration <= *max
        }
        Test::Tag(tag) => any(&|key, text| key == tag.key && text == Some(&tag.value)),
        Test::Value(wanted) => any(&|_, text| text == Some(wanted)),
        Test::Exists(wanted) => any(&|key, _| key == wanted),
        Test::Pattern(..)
        | Test::Contains(_)
        | Test::IsRoot
        | Test::Field(..)
        | Test::Computed(_) => false,
        Test::Number(condition) => any(&|key, text| {
            let number = text.and_then(|text| text.trim().parse::<f64>().ok());
            let limit = condition.number.get();
            key == condition.key
                && text != Some("true")
                && number.is_some_and(|number| match condition.comparison {
                    Comparison::Less => number < limit,
                    Comparison::AtMost => number <= limit,
                    Comparison::AtLeast => number >= limit,
                    Comparison::Greater => number > limit,
                    Comparison::Equal => number == limit,
                    Comparison::NotEqual => number != limit,
                })
        }),
    }
}

fn naive_match(span: &Span, context: usize, predicate: &Predicate) -> bool {
    match predicate {
        Predicate::All(parts) => parts.iter().all(|part| naive_match(span, context, part)),
        Predicate::Any(parts) => parts.iter().any(|part| naive_match(span, context, part)),
        Predicate::Not(part) => !naive_match(span, context, part),
        Predicate::Test(test) => naive_test(span, context, test),
    }
}

fn tests() -> impl Strategy<Value = Test> {
    let service = prop_oneof![Just("a"), Just("b"), Just("unknown_service"), Just("z")];
    let comparison = prop_oneof![
        Just(Comparison::Less),
        Just(Comparison::AtMost),
        Just(Comparison::AtLeast),
        Just(Comparison::Greater)
    ];
    let number = prop_oneof![Just(7.0), Just(0.5), -1e9..1e9];
    let tag = ("[k-p]", text()).prop_map(|(key, value)| TagCondition { key, value });
    prop_oneof![
        1 => service.prop_map(|service| Test::Service(service.to_owned())),
        1 => text().prop_map(Test::Operation),
        1 => (0..3).prop_map(|status| Test::Status(StatusCode::from_wire(status))),
        1 => (0..6).prop_map(|kind| Test::Kind(SpanKind::from_wire(kind))),
        1 => (0..30u64, 0..60u64).prop_map(|(min, max)| Test::Duration { min, max }),
        3 => tag.prop_map(Test::Tag),
        1 => text().prop_map(Test::Value),
        1 => "[k-p]".prop_map(Test::Exists),
        1 => ("[k-p]", comparison, number).prop_map(|(key, comparison, number)| {
            let number = Number::new(number).unwrap();
            Test::Number(NumberCondition { key, comparison, number })
        }),
    ]
}

fn predicates() -> impl Strategy<Value = Predicate> {
    let tree = tests().prop_map(Predicate::Test);
    tree.prop_recursive(3, 8, 3, |inner| {
        prop_oneof![
            3 => proptest::collection::vec(inner.clone(), 0..4).prop_map(Predicate::All),
            1 => proptest::collection::vec(inner.clone(), 0..4).prop_map(Predicate::Any),
            1 => inner.prop_map(|part| Predicate::Not(Box::new(part))),
        ]
    })
}

fn matching_rows(page: &EncodedPage, condition: &Predicate) -> Vec<u32> {
    let stored = page.contexts.clone();
    let mut contexts = Contexts::new(move |hash| {
        let known = stored.iter().find(|known| known.hash == hash);
        Ok(known.unwrap().bytes.clone())
    });
    let mut reader = PageReader::open(&page.bytes).unwrap();
    let mut rows = PageRows::new(&mut reader, &mut contexts);
    rows.matching(&Condition::new(condition)).unwrap()
}

/// The value hashes of a page with its contexts, and the filter of a frame with the same spans.
fn hashes(
    page: &EncodedPage,
    fragments: &[OwnedFragment],
    hasher: &ValueHasher,
) -> (Vec<u64>, FrameFilter) {
    let rules = spandrel_model::otlp::IndexRules::default();
    let mut in_page = crate::values::PageValues::new(*hasher, &rules);
    let mut in_frame = FrameHashes::default();
    let mut reader = PageReader::open(&page.bytes).unwrap();
    let spans = reader.spans_by_column().unwrap();
    reader.attribute_hashes(&spans, &mut in_page).unwrap();
    let contexts = contexts();
    for (number, context) in (0..).zip(&contexts) {
        let context = context.raw();
        let visited = visit_context_attributes(&context, &mut |key, value| {
            in_page.add_attribute(key, value);
        });
        visited.unwrap();
        in_frame.add_span(hasher, (number, &context), &[]);
    }
    for (number, span) in fragments.iter().flat_map(|fragment| &fragment.spans) {
        let context = (u32::try_from(*number).unwrap(), &contexts[*number].raw());
        in_frame.add_span(hasher, context, span);
    }
    (in_page.into_hashes().unwrap(), in_frame.finish().unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn spans_are_rebuilt_byte_for_byte(first in fragments(any_edit()), second in fragments(any_edit())) {
        let mut builder = PageBuilder::new();
        let page = encode(&mut builder, &first);
        assert_rebuilt(&page, first);
        // The builder reuses its memory, but not the content.
        let page = encode(&mut builder, &second);
        assert_rebuilt(&page, second.clone());
        prop_assert_eq!(page, encode(&mut PageBuilder::new(), &second));
    }

    #[test]
    fn columns_give_the_same_matches_as_decoded_spans(
        fragments in fragments(legal_edit()),
        conditions in proptest::collection::vec(predicates(), 8),
    ) {
        let page = encode(&mut PageBuilder::new(), &fragments);
        let fragments = sorted(fragments);
        let spans: Vec<(usize, Span)> = fragments
            .iter()
            .flat_map(|fragment| &fragment.spans)
            .map(|(context, span)| (*context, Span::decode(span.as_slice()).unwrap()))
            .collect();
        for condition in &conditions {
            let expected: Vec<u32> = (0u32..)
                .zip(&spans)
                .filter(|(_, (context, span))| naive_match(span, *context, condition))
                .map(|(row, _)| row)
                .collect();
            prop_assert_eq!(matching_rows(&page, condition), &expected[..], "{:?}", condition);
            // and: the messages of the spans give the same matches
            let prepared = Condition::new(condition);
            let contexts = contexts();
            let contexts = contexts.iter().map(|context| prepared.match_context(&context.raw()));
            let contexts: Vec<_> = contexts.collect();
            let spans = fragments.iter().flat_map(|fragment| &fragment.spans);
            let matching = (0u32..).zip(spans).filter(|(_, (context, span))| {
                prepared.match_span(span, &contexts[*context]).unwrap()
            });
            let matching: Vec<u32> = matching.map(|(row, _)| row).collect();
            prop_assert_eq!(&matching, &expected, "{:?}", condition);
            // and: the value index finds the page, and a frame with the same spans
            let hasher = ValueHasher::new(&TenantId::default());
            let wanted = crate::values::Lookup::of(condition, &hasher).into_hashes();
            let (in_page, in_frame) = hashes(&page, &fragments, &hasher);
            let is_in_page = |list: &Vec<u64>| list.iter().any(|hash| in_page.contains(hash));
            prop_assert!(expected.is_empty() || wanted.iter().all(is_in_page), "{:?}", condition);
            prop_assert!(expected.is_empty() || in_frame.may_contain(&wanted), "{:?}", condition);
        }
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(PageReader::open(&Bytes::from(bytes)).is_err());
    }
}

/// A page with fixed content that has every kind of column.
fn sample() -> (EncodedPage, Vec<OwnedFragment>) {
    let mut fragments = Vec::new();
    for trace in 1..=3u8 {
        let mut spans = Vec::new();
        for number in 1..=4u64 {
            let span = sample_span(trace, number);
            let mut bytes = span.encode_to_vec();
            if number == 4 {
                bytes.extend_from_slice(&[0xf8, 0x06, 0x05]);
            }
            spans.push((usize::from(trace) % 3, bytes));
        }
        let head = FragmentHead {
            shard: spandrel_model::ids::ShardId(u16::from(trace)),
            trace_id: spandrel_model::ids::TraceId([trace; 16]),
            fragment: spandrel_model::ids::Lsn(100 + u64::from(trace)),
            received_at: spandrel_model::ids::UnixNanos(1_700_000_000_000_000_000),
        };
        fragments.push(OwnedFragment { head, spans });
    }
    (encode(&mut PageBuilder::new(), &fragments), fragments)
}

fn sample_span(trace: u8, number: u64) -> Span {
    use opentelemetry_proto::tonic::trace::v1::{Status, span};
    use spandrel_test_spans::pair;
    let start = 1_700_000_000_000_000_000 + number * 1_000;
    Span {
        trace_id: vec![trace; 16],
        span_id: number.to_be_bytes().to_vec(),
        parent_span_id: if number == 1 {
            vec![]
        } else {
            (number / 2).to_be_bytes().to_vec()
        },
        name: format!("operation {}", number % 2),
        kind: 2,
        start_time_unix_nano: start,
        end_time_unix_nano: start + 500,
        attributes: vec![
            pair("http.route", Value::StringValue("/cart".to_owned())),
            pair("http.response.status_code", Value::IntValue(200)),
            pair("ratio", Value::DoubleValue(0.25)),
            pair("cached", Value::BoolValue(number == 2)),
            pair("bytes", Value::BytesValue(vec![1, 2])),
        ],
        events: vec![span::Event {
            name: "event".to_owned(),
            ..span::Event::default()
        }],
        status: (number == 3).then(|| Status {
            message: "failed".to_owned(),
            code: 2,
        }),
        flags: 1,
        ..Span::default()
    }
}

#[test]
fn each_changed_byte_is_detected() {
    let (page, fragments) = sample();
    let everything = |bytes: &Bytes| -> Result<(), PageError> {
        let mut reader = PageReader::open(bytes)?;
        for fragment in &reader.fragments()? {
            reader.visit(fragment, &mut |_| {})?;
        }
        Ok(())
    };
    assert!(everything(&page.bytes).is_ok());
    assert_eq!(fragments.len(), 3);
    for at in 0..page.bytes.len() {
        let mut changed = page.bytes.to_vec();
        changed[at] ^= 0x10;
        assert!(
            matches!(
                everything(&Bytes::from(changed)),
                Err(PageError::Corrupt(_))
            ),
            "byte {at} of {}",
            page.bytes.len()
        );
    }
    for len in 0..page.bytes.len() {
        assert!(everything(&page.bytes.slice(..len)).is_err());
    }
}

/// The golden file is a page of version 1, which all later versions must read.
#[test]
fn the_golden_page_can_be_read_and_written() {
    let golden = include_bytes!("testdata/page_v1.bin");
    let (page, fragments) = sample();
    let stored = EncodedPage {
        bytes: Bytes::from_static(golden),
        ..page.clone()
    };
    assert_rebuilt(&stored, fragments);
    assert_eq!(
        page.bytes,
        golden.as_slice(),
        "the encoder writes another form: is it a new version?"
    );
}

#[test]
fn large_fragments_with_repeated_ids_find_their_parents() {
    let spans = (0..5_000u64).map(|number| {
        let mut span = sample_span(1, 1 + number % 1_000);
        span.parent_span_id = (1 + (number * 7) % 1_200).to_be_bytes().to_vec();
        span.attributes[0].value = Some(opentelemetry_proto::tonic::common::v1::AnyValue {
            value: Some(Value::StringValue(format!("value {number}"))),
        });
        (0, span.encode_to_vec())
    });
    let (_, fragments) = sample();
    let fragment = OwnedFragment {
        head: fragments[0].head,
        spans: spans.collect(),
    };
    let page = encode(&mut PageBuilder::new(), std::slice::from_ref(&fragment));
    assert_rebuilt(&page, vec![fragment]);
}

#[test]
fn spans_with_more_keys_than_columns_are_kept() {
    let mut spans = Vec::new();
    for number in 0..100u64 {
        let mut span = sample_span(1, number + 1);
        for attribute in 0..60 {
            let mut pair = span.attributes[0].clone();
            pair.key = format!("key {number} {attribute}");
            span.attributes.push(pair);
        }
        spans.push((0, span.encode_to_vec()));
    }
    let (_, fragments) = sample();
    let fragment = OwnedFragment {
        head: fragments[0].head,
        spans,
    };
    let page = encode(&mut PageBuilder::new(), std::slice::from_ref(&fragment));
    assert_rebuilt(&page, vec![fragment]);
}

#[test]
fn fragments_with_the_same_key_are_joined_and_a_full_page_is_refused() {
    let (_, fragments) = sample();
    let mut builder = PageBuilder::new();
    let context = OwnedContext::default();
    let spans: Vec<PageSpan<'_>> = fragments[0]
        .spans
        .iter()
        .map(|(_, span)| PageSpan {
            context: context.raw(),
            span,
        })
        .collect();
    builder.push(fragments[0].head, &spans[..1]).unwrap();
    builder.push(fragments[0].head, &spans[1..]).unwrap();
    let page = builder.finish().unwrap().unwrap();
    assert_eq!((page.fragments.len(), page.fragments[0].rows), (1, 4));
    assert!(builder.finish().unwrap().is_none());

    let many = vec![
        PageSpan {
            context: context.raw(),
            span: b""
        };
        limits::MAX_PAGE_SPANS as usize + 1
    ];
    assert_eq!(
        builder.push(fragments[0].head, &many),
        Err(PageFull {
            what: "spans",
            value: 200_001,
            limit: 200_000
        })
    );
}
