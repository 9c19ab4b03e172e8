use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use spandrel_model::evaluate::SpanRows;
use spandrel_model::ids::{Lsn, TraceId};
use spandrel_model::meaning::UNTIMED_KEY;
use spandrel_model::otlp::{CUT_KEY, RawContext};
use spandrel_test_spans::{of_service, text};

use super::*;
use crate::page::{EncodedPage, FragmentHead, FragmentMark, PageBuilder, PageSpan};

const GOLDEN: &[u8] = include_bytes!("../../../tests/golden/sums-1.bin");
const SECOND: u64 = UnixNanos::PER_SECOND;

/// Two traces, each of a root and a failed child.
fn page(is_original: bool, change_child: impl Fn(&mut Span)) -> EncodedPage {
    let (resource, mut builder) = (
        of_service("shop", []).resource.unwrap().encode_to_vec(),
        PageBuilder::new(),
    );
    let context = RawContext {
        resource: &resource,
        ..RawContext::default()
    };
    for trace in 1..=2_u8 {
        let span = |id: u8, name: &str, kind, start| Span {
            trace_id: vec![trace; 16],
            span_id: vec![id; 8],
            name: name.to_owned(),
            kind,
            start_time_unix_nano: start,
            end_time_unix_nano: start + 100 * u64::from(id * trace),
            ..Span::default()
        };
        let mut child = Span {
            parent_span_id: vec![1; 8],
            status: Some(Status {
                code: 2,
                ..Status::default()
            }),
            ..span(3, "charge", 3, u64::from(1 + trace) * SECOND + 1)
        };
        change_child(&mut child);
        let spans = [span(1, "order", 2, SECOND), child].map(|one| one.encode_to_vec());
        let head = FragmentHead {
            shard: ShardId(trace.into()),
            trace_id: TraceId([trace; 16]),
            fragment: Lsn(1),
            received_at: UnixNanos(1),
        };
        builder
            .push(
                head,
                &spans.each_ref().map(|span| PageSpan { context, span }),
            )
            .unwrap();
    }
    let mut page = builder.finish().unwrap().unwrap();
    page.bytes = page
        .marked(&|_| FragmentMark {
            probability: CERTAIN / 2,
            is_original,
        })
        .unwrap();
    page
}

#[test]
fn the_golden_sums_are_written_and_read() {
    assert_eq!(
        encode_sums(&page(true, |_| {}), GOLDEN.len()).unwrap(),
        GOLDEN
    );
    let bytes = Bytes::from(GOLDEN);
    let sums = PageSums::open(&bytes).unwrap();
    assert_eq!(sums.shards, [(ShardId(1), 2), (ShardId(2), 2)]);
    let spans = sums.spans(&[0, 1]).unwrap();
    assert_eq!(spans.starts, [3 * SECOND, 3 * SECOND + 1, SECOND, SECOND]);
    assert_eq!(spans.durations, [300, 600, 100, 200]);
    assert!(spans.probabilities().eq([CERTAIN / 2; 4]));
}

#[test]
fn durations_are_left_out_first_if_the_room_is_short() {
    let bytes = Bytes::from(encode_sums(&page(true, |_| {}), GOLDEN.len() - 1).unwrap());
    let sums = PageSums::open(&bytes).unwrap();
    assert_eq!(sums.cells(&[0, 1]).unwrap().spans, [1, 1, 2]);
    assert!(sums.spans(&[1]).is_none());
    assert!(encode_sums(&page(true, |_| {}), bytes.len() - 1).is_none());
}

#[test]
fn a_page_has_none_if_a_span_does_not_count_as_its_mark_says() {
    for page in [
        page(false, |_| {}),
        page(true, |span| span.trace_state = "ot=th:8".to_owned()),
        page(true, |span| span.attributes.push(text(CUT_KEY, "spans"))),
        page(true, |span| {
            span.attributes.push(text(UNTIMED_KEY, "start"))
        }),
    ] {
        assert!(encode_sums(&page, usize::MAX).is_none());
    }
}

#[test]
fn changed_bytes_give_whole_columns_or_none() {
    for (at, bit) in (0..GOLDEN.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut bytes = GOLDEN.to_vec();
        bytes[at] ^= 1 << bit;
        let bytes = Bytes::from(bytes);
        if let Some(sums) = PageSums::open(&bytes)
            && let Some(mut spans) = sums.spans(&[0, 1])
        {
            for field in &*rows::FIELDS {
                assert_eq!(
                    spans.column(field).unwrap().indexes.len(),
                    spans.durations.len()
                );
            }
        }
    }
}
