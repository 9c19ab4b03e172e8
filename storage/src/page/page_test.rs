#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use prost::Message;
use spandrel_model::evaluate::{Accumulator, MessageRows, SpanRows};
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::query::Field;
use spandrel_model::series::{CostBy, CostRequest, SeriesRequest};

use super::testing::{
    Edit, OwnedContext, OwnedFragment, any_edit, contexts, edited, fragments, legal_edit,
};
use super::*;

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
    let mut reader = PageReader::open(&page.bytes).unwrap();
    let sizes = decoded.iter().flatten().map(|(_, span)| span.len());
    assert_eq!(reader.span_sizes().unwrap(), Vec::from_iter(sizes));
    assert_eq!(reader.head.disk_bytes(), page.bytes.len());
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

/// The values of a field, row by row.
fn values(rows: &mut dyn SpanRows, field: &Field) -> Vec<spandrel_model::query::Value> {
    let column = rows.column(field).unwrap();
    (0..rows.len())
        .map(|row| column.value(row).clone())
        .collect()
}

/// The spans and bytes of each attribute key, if every third row does not count.
fn key_sizes(rows: &mut dyn SpanRows) -> BTreeMap<spandrel_model::query::Value, (f64, f64)> {
    let request = SeriesRequest::from(CostRequest {
        spans: Default::default(),
        tenant: TenantId::default(),
        by: CostBy::Key,
        from: UnixNanos(0),
        to: UnixNanos(u64::MAX),
        timeout_ms: 1,
        options: Default::default(),
    });
    let mut sums = Accumulator::new(request.query.aggregations()[0], request.steps, 0);
    let weights = Vec::from_iter((1..=rows.len()).map(|row| f64::from(row % 3 > 0)));
    sums.add(rows, weights.iter().copied().collect(), &|_| {
        TraceId([0; 16])
    })
    .unwrap();
    let rows = sums.into_costs().unwrap().rows.into_iter();
    rows.map(|(key, cost)| (key, (cost.spans, cost.bytes)))
        .collect()
}

/// Checks that queries find in the columns what they find in the messages.
fn assert_columns(page: &EncodedPage, fragments: Vec<OwnedFragment>) {
    let (fragments, contexts) = (sorted(fragments), contexts());
    let mut messages = MessageRows::default();
    for (context, span) in fragments.iter().flat_map(|fragment| &fragment.spans) {
        messages.push(&contexts[*context].raw(), span);
    }
    let stored = page.contexts.clone();
    let mut stored = Contexts::new(move |hash| {
        Ok(stored
            .iter()
            .find(|known| known.hash == hash)
            .unwrap()
            .bytes
            .clone())
    });
    let mut reader = PageReader::open(&page.bytes).unwrap();
    let mut rows = PageRows::new(&mut reader, &mut stored);
    let attributes = messages.attribute_fields().unwrap();
    assert_eq!(&rows.attribute_fields().unwrap(), &attributes);
    let intrinsics = Field::intrinsics().map(|(_, field)| field);
    for field in intrinsics
        .chain(attributes)
        .filter(|field| !field.needs_trace())
    {
        assert_eq!(
            values(&mut rows, &field),
            values(&mut messages, &field),
            "{}",
            field
        );
    }
    assert_eq!(key_sizes(&mut rows), key_sizes(&mut messages));
}

/// Merges the fragments of some pages for which `chosen` has a bit, and returns them too. There is at least one.
fn merged(pages: &[Vec<OwnedFragment>], mut chosen: u32) -> (EncodedPage, Vec<OwnedFragment>) {
    let (mut merger, mut all) = (PageMerger::default(), Vec::new());
    for (fragments, number) in pages.iter().zip(0..) {
        let page = encode(&mut PageBuilder::new(), fragments);
        let mut wanted = Vec::new();
        for (mut placed, owned) in page
            .fragments
            .iter()
            .copied()
            .zip(sorted(fragments.clone()))
        {
            chosen = chosen.rotate_right(1);
            if chosen & 1 == 1
                || (all.is_empty() && placed.first_row + placed.rows == page.span_count)
            {
                placed.head.fragment.0 += 10 * number;
                wanted.push(placed);
                all.push(OwnedFragment {
                    head: placed.head,
                    ..owned
                });
            }
        }
        let context_of = |hash| {
            let known = page.contexts.iter().find(|known| known.hash == hash);
            Ok(known.unwrap().bytes.clone())
        };
        let mut reader = PageReader::open(&page.bytes).unwrap();
        assert!(merger.has_room_for(&reader));
        merger.add(&mut reader, &wanted, &context_of).unwrap();
    }
    (merger.finish().unwrap().unwrap(), all)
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
    fn columns_have_the_values_of_messages_in_any_encoding(fragments in fragments(legal_edit())) {
        let page = encode(&mut PageBuilder::new(), &fragments);
        assert_columns(&page, fragments);
    }

    #[test]
    fn a_merged_page_has_the_chosen_spans_and_only_their_contexts(
        pages in proptest::collection::vec(fragments(any_edit()), 1..4),
        chosen in any::<u32>(),
    ) {
        let (page, fragments) = merged(&pages, chosen);
        let used = fragments.iter().flat_map(|one| &one.spans).map(|(context, _)| *context);
        prop_assert_eq!(page.contexts.len(), BTreeSet::from_iter(used).len());
        assert_rebuilt(&page, fragments);
    }

    #[test]
    fn a_merged_page_has_the_columns_of_the_chosen_spans(
        pages in proptest::collection::vec(fragments(legal_edit()), 1..4),
        chosen in any::<u32>(),
    ) {
        let (page, fragments) = merged(&pages, chosen);
        assert_columns(&page, fragments);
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
    let mut builder = PageBuilder::new();
    (encode(&mut builder, &fragments), fragments)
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
fn the_golden_page_of_version_1_is_read() {
    let golden = include_bytes!("testdata/page_v1.bin");
    let (page, fragments) = sample();
    let stored = EncodedPage {
        bytes: Bytes::from_static(golden),
        ..page.clone()
    };
    assert_rebuilt(&stored, fragments);
}

fn has_raw_spans(page: &EncodedPage) -> bool {
    let reader = PageReader::open(&page.bytes).unwrap();
    reader.head.place(field::RAW).is_some()
}

#[test]
fn the_golden_page_of_version_2_keeps_only_odd_fields_raw() {
    let (_, mut fragments) = sample();
    let mut span = sample_span(1, 3);
    span.attributes.extend_from_within(..2);
    let edits = [Edit::UnknownInnerFields, Edit::PaddedLengths];
    fragments[0]
        .spans
        .extend(edits.map(|edit| (0, edited(&span, edit))));
    let mut page = encode(&mut PageBuilder::new(), &fragments);
    assert_eq!(page.bytes, include_bytes!("testdata/page_v2.bin")[..]);
    page.bytes = page.marked(&|_| FragmentMark::default()).unwrap();
    assert!(!has_raw_spans(&page));
    assert_rebuilt(&page, fragments);
}

/// A span that repeated a key was stored as raw bytes, which made every scan of its page several times slower.
#[test]
fn a_repeated_key_has_columns_up_to_the_limit() {
    let head = sample().1[0].head;
    for times in [2, limits::MAX_KEY_COLUMNS, limits::MAX_KEY_COLUMNS + 1] {
        let mut span = sample_span(1, 1);
        span.attributes
            .extend((0..times as u64).map(|n| spandrel_test_spans::int("n", n)));
        let spans = vec![(0, span.encode_to_vec()); 2];
        let fragments = vec![OwnedFragment { head, spans }];
        let page = encode(&mut PageBuilder::new(), &fragments);
        assert_eq!(has_raw_spans(&page), times > limits::MAX_KEY_COLUMNS);
        assert_rebuilt(&page, fragments);
    }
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

/// A dictionary would be wasted on the values of `unique`, and `secret` is in no chosen span.
#[test]
fn a_merged_page_is_as_small_as_one_that_is_encoded_and_has_no_other_values() {
    let fragment = |trace: u8, key: &str| {
        let spans = (1..=600).map(|number| {
            let mut span = sample_span(trace, number);
            let text = format!("{key} {trace} {number}");
            span.attributes
                .push(spandrel_test_spans::pair(key, Value::StringValue(text)));
            (0, span.encode_to_vec())
        });
        OwnedFragment {
            head: FragmentHead {
                trace_id: TraceId([trace; 16]),
                ..sample().1[0].head
            },
            spans: spans.collect(),
        }
    };
    let pages = [1, 3].map(|trace| vec![fragment(trace, "unique"), fragment(trace + 1, "secret")]);
    let (page, fragments) = merged(&pages, 0b1010);
    let encoded = encode(&mut PageBuilder::new(), &fragments);
    let [reader, direct] = [&page, &encoded].map(|it| PageReader::open(&it.bytes).unwrap());
    assert_eq!(reader.raw_bytes(), direct.raw_bytes());
    assert!(
        reader
            .attribute_columns()
            .all(|column| column.key != b"secret")
    );
    assert_eq!(page.span_count, 1_200);
    assert_rebuilt(&page, fragments);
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
