//! Series read the large pages of archives by their columns.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::series::{SeriesAnswer, SeriesRequest};
use spandrel_runtime::MemoryStore;
use spandrel_storage::archive::Request;
use spandrel_storage::archive::limits::PAGE_FRONT_BYTES;
use spandrel_test_spans::{int, text};
use xxhash_rust::xxh3::xxh3_128;

use crate::query_test::cluster::support::TestNode;
use crate::query_test::cluster::support::cold::{manifests, move_now};
use crate::query_test::cluster::{tenant, uncached};
use crate::query_test::cold::settle;
use crate::query_test::series::{assert_spans, complete, instant, raw, send_raw, sum};
use crate::query_test::series_cold::one_node;

const SPANS: u32 = 2_000;
/// The least stored bytes of a column with [`noise`] in each span.
const NOISE_BYTES: u64 = 48 * SPANS as u64;

/// 48 bytes that do not compress, in hexadecimal.
fn noise(key: &str, number: u32) -> String {
    let hash = |at| xxh3_128(format!("{key} {number} {at}").as_bytes());
    format!("{:032x}{:032x}{:032x}", hash(0), hash(1), hash(2))
}

/// A span with noise in four columns. A trace has ten.
fn wide(number: u32) -> Span {
    let noisy = |key| text(key, noise(key, number));
    Span {
        attributes: vec![
            noisy("first"),
            int("code", (number % 4).into()),
            noisy("last"),
        ],
        events: vec![Event {
            attributes: vec![noisy("stack")],
            ..Event::default()
        }],
        links: vec![Link {
            trace_id: vec![255; 16],
            span_id: vec![1; 8],
            attributes: vec![noisy("cause")],
            ..Link::default()
        }],
        ..raw(
            u8::try_from(1 + number / 10).unwrap(),
            (1 + number % 10).into(),
        )
    }
}

async fn ask(node: &TestNode, text: &str) -> SeriesAnswer {
    let request = SeriesRequest {
        exemplars: 10,
        ..instant(text)
    };
    complete(&*uncached(node), request).await
}

/// The request for the only page in the store.
fn only_page(node: &TestNode, store: &MemoryStore) -> Request {
    let (_, manifest) = manifests(&node.node, store).pop_first().unwrap();
    let head = node
        .node
        .shared
        .cold
        .catalogue
        .head(&manifest.of(&tenant())[0].id);
    let head = head.unwrap().unwrap();
    assert_eq!(head.parts.len(), 1);
    head.page_request(0..=0, 0).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_series_reads_the_columns_that_it_names() {
    // The spans that each query counts, and the columns with noise that it can skip.
    let cases = [
        ("{}", "", SPANS, 4),
        (
            "{ duration > 1ns }",
            "by (name, kind, status, resource.service.name)",
            SPANS,
            4,
        ),
        ("{ nestedSetParent < 0 }", "", SPANS / 10, 4),
        ("{ span.code + 1 > 3 }", "", SPANS / 4, 4),
        ("{}", "by (span.code)", SPANS, 4),
        (r#"{ span.last =~ ".+" }"#, "", SPANS, 3),
        ("{ event.stack != nil }", "", SPANS, 3),
        ("{ link.cause != nil }", "by (event:name)", SPANS, 2),
        ("{ .code > 1 }", "", SPANS / 2, 2),
        ("{ span:size > 1 }", "", SPANS, 0),
        ("{} > {}", "", SPANS / 10 * 9, 0),
    ];
    let cases = cases.map(|(filter, by, spans, skipped)| {
        (format!("{filter} | count_over_time() {by}"), spans, skipped)
    });
    let others = [
        "{} | sum_over_time(span.code)",
        "{} | compare({ span.code = 1 })",
    ];
    let (_cluster, node, store) = one_node(KEEP_ALL_POLICY).await;
    send_raw(&node, (0..SPANS).map(wide)).await;
    settle(&[&node]).await;
    let mut hot = BTreeMap::new();
    for text in cases.iter().map(|case| case.0.as_str()).chain(others) {
        hot.insert(text, ask(&node, text).await.series);
    }

    move_now(&node.node).await;
    for (text, series) in hot {
        assert_eq!(ask(&node, text).await.series, series, "{text}");
    }
    let whole = only_page(&node, &store).bytes();
    for (text, spans, skipped) in cases {
        let answer = ask(&node, &text).await;
        assert_eq!(sum(&answer), f64::from(spans), "{text}");
        let reads = answer.receipt.cold.unwrap();
        if skipped == 0 {
            assert_eq!((reads.requests, reads.bytes), (1, whole), "{text}");
        }
        let most = whole - skipped * NOISE_BYTES + PAGE_FRONT_BYTES as u64;
        // A condition on an attribute first asks the value index for its key.
        let lookups = u64::from(text.starts_with("{ .code"));
        assert!(
            reads.bytes <= most && reads.requests <= 4 + lookups,
            "{text}: {reads:?} of {whole}"
        );
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn spans_that_large_pages_share_with_other_places_count_once() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    send_raw(&node, (0..1_505).map(wide)).await;
    settle(&[&node]).await;
    move_now(&node.node).await;
    send_raw(&node, (500..SPANS).map(wide)).await;
    assert_spans(&*uncached(&node), SPANS, "in the journal").await;
    settle(&[&node]).await;
    assert_spans(&*uncached(&node), SPANS, "in a block").await;
    move_now(&node.node).await;
    assert_spans(&*uncached(&node), SPANS, "in another archive").await;
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_byte_is_named_or_does_not_matter() {
    let (_cluster, node, store) = one_node(KEEP_ALL_POLICY).await;
    send_raw(&node, (0..SPANS).map(wide)).await;
    settle(&[&node]).await;
    move_now(&node.node).await;
    let Request { object, range, .. } = only_page(&node, &store);
    let text = "{} | count_over_time() by (resource.service.name, span.code)";
    let (expected, mut named) = (ask(&node, text).await.series, 0);
    let intact = store.objects.lock()[&object].clone();
    let ends = (range.start..range.start + 40).chain(range.end - 100..range.end);
    for at in ends.chain(range.step_by(1_000)) {
        let mut bytes = intact.to_vec();
        bytes[usize::try_from(at).unwrap()] ^= 1;
        store.objects.lock().insert(object.clone(), bytes.into());
        let request = SeriesRequest {
            exemplars: 10,
            ..instant(text)
        };
        let answer = node.node.query().series(request).await.unwrap();
        match &answer.receipt.missing[..] {
            [] => assert_eq!(answer.series, expected, "byte {at}"),
            [missing] if missing.reason.contains("wrong bytes") => named += 1,
            other => panic!("byte {at}: {other:?}"),
        }
    }
    assert!(named >= 40, "the directory is always read");
    node.node.stop().await;
}
