//! Series from the sums of pages agree with the sent spans and with a scan of the pages.

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::series::{SeriesRequest, Steps};
use spandrel_test_spans::text;
use xxhash_rust::xxh3::xxh3_128;

use super::series_cached::ERRORS_AND_A_QUARTER;
use crate::query_test::cluster::support::members::stop_all;
use crate::query_test::cluster::support::{HOUR, TestNode, pass};
use crate::query_test::cluster::uncached;
use crate::query_test::cold::settle;
use crate::query_test::series::{BEGIN, complete, instant, raw, send_raw, sum};
use crate::query_test::series_cold::{one_node, three_nodes};

const SECOND: u64 = UnixNanos::PER_SECOND;
const COUNT: &str = "{} | count_over_time()";

/// A span that every sampler keeps. Some start exactly at the end of a second.
fn span(trace: u8, id: u64) -> Span {
    let hash = |at| xxh3_128(format!("{trace} {id} {at}").as_bytes());
    let start = BEGIN.0 + u64::from(trace % 7) * SECOND / 2 + id % 2;
    Span {
        name: format!("step {}", id % 3),
        kind: 2 + i32::from(id > 4),
        status: (id > 10 || (id == 3 && trace.is_multiple_of(5))).then(|| Status {
            code: 2,
            ..Status::default()
        }),
        start_time_unix_nano: start,
        end_time_unix_nano: start + u64::try_from(hash(0) % 1_000_000).unwrap(),
        trace_state: "ot=rv:ffffffffffffff".to_owned(),
        attributes: vec![text(
            "noise",
            String::from_iter((1..7).map(|at| format!("{:x}", hash(at)))),
        )],
        ..raw(trace, id)
    }
}

/// Stores 2,400 spans in so many waves.
async fn fill(nodes: &[&TestNode], waves: usize) -> Vec<Span> {
    let sent = Vec::from_iter((1..=240).flat_map(|trace| (1..=10).map(move |id| span(trace, id))));
    for wave in sent.chunks(sent.len() / waves) {
        send_raw(nodes[0], wave.to_vec()).await;
        settle(nodes).await;
    }
    sent
}

/// Returns the bytes of pages that were read for steps of whole seconds.
async fn check(node: &TestNode, sent: &[Span], weight: fn(&Span) -> f64) -> u64 {
    type Selects = fn(&Span) -> bool;
    let conditions: [(&str, Selects); 4] = [
        ("resource.service.name != nil", |_| true),
        ("status = error", |span| span.status.is_some()),
        ("nestedSetParent < 0 && true", |span| {
            span.parent_span_id.is_empty()
        }),
        (r#"(kind = server || name =~ ".*2")"#, |span| {
            span.kind == 2 || span.name == "step 2"
        }),
    ];
    let (port, mut bytes) = (uncached(node), 0);
    for (first, step) in [
        (0, SECOND),
        (2 * SECOND, SECOND),
        (SECOND / 2, SECOND),
        (0, 700_000_000),
    ] {
        let steps = Steps {
            first: BEGIN.plus(first),
            step,
            count: 3,
        };
        let ask = async |text: String| {
            complete(
                &*port,
                SeriesRequest {
                    steps,
                    ..instant(&text)
                },
            )
            .await
        };
        for (condition, selects) in conditions {
            for (end, count) in &ask(format!("{{ {condition} }} | count_over_time()"))
                .await
                .series[0]
                .samples
            {
                let counts = |span: &&Span| {
                    selects(span) && (end.0 - step + 1..=end.0).contains(&span.start_time_unix_nano)
                };
                assert_eq!(
                    *count,
                    sent.iter().filter(counts).map(weight).sum::<f64>(),
                    "{condition} {steps:?}"
                );
            }
            for function in [
                "rate() by (resource.service.name, kind, status)",
                "quantile_over_time(duration, .5, 1) by (name)",
                "histogram_over_time(duration)",
                "avg_over_time(duration)",
            ] {
                let summed = ask(format!("{{ {condition} }} | {function}")).await;
                let scanned = ask(format!(
                    "{{ {condition} && span.noise != nil }} | {function}"
                ))
                .await;
                assert!(scanned.receipt.inspected_bytes > 0);
                assert_eq!(
                    (summed.series, summed.notes),
                    (scanned.series, scanned.notes),
                    "{condition} {function}"
                );
                bytes += summed.receipt.inspected_bytes
                    * u64::from((first + step).is_multiple_of(SECOND));
            }
        }
    }
    bytes
}

#[tokio::test(start_paused = true)]
async fn replicas_open_no_page_and_count_late_and_repeated_spans_once() {
    let (_cluster, nodes) = three_nodes().await;
    let mut sent = fill(&nodes.each_ref(), 1).await;
    assert_eq!(check(&nodes[1], &sent, |_| 1.0).await, 0);
    sent.extend((1..=240).map(|trace| span(trace, 11)));
    send_raw(&nodes[0], sent.clone()).await;
    assert_eq!(
        sum(&complete(&*uncached(&nodes[2]), instant(COUNT)).await),
        2_640.0
    );
    settle(&nodes.each_ref()).await;
    check(&nodes[2], &sent, |_| 1.0).await;
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_weight_and_expiry_reach_the_sums() {
    fn weight(span: &Span) -> f64 {
        if span.trace_id[15].is_multiple_of(5) {
            1.0
        } else {
            4.0
        }
    }
    let (_cluster, node, _) = one_node(ERRORS_AND_A_QUARTER).await;
    let mut sent = fill(&[&node], 2).await;
    assert_eq!(check(&node, &sent, weight).await, 0);
    sent.push(span(2, 11));
    send_raw(&node, [span(2, 11)]).await;
    settle(&[&node]).await;
    check(&node, &sent, |span| {
        if span.trace_id[15] == 2 {
            1.0
        } else {
            weight(span)
        }
    })
    .await;
    node.clock.leap(400 * 24 * HOUR, &node.node).await;
    pass(60).await;
    assert_eq!(sum(&complete(&*uncached(&node), instant(COUNT)).await), 0.0);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_page_that_is_opened_for_an_exemplar_counts_once() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    let sent = fill(&[&node], 4).await;
    let ask = async |text: &str| {
        complete(
            &*uncached(&node),
            SeriesRequest {
                exemplars: 1,
                ..instant(text)
            },
        )
        .await
    };
    let duration = |span: &&Span| span.end_time_unix_nano - span.start_time_unix_nano;
    for (function, span) in [
        ("min", sent.iter().min_by_key(duration)),
        ("max", sent.iter().max_by_key(duration)),
    ] {
        let extreme = format!("{{}} | {function}_over_time(duration)");
        assert_eq!(
            ask(&extreme).await.series[0].exemplars[0].trace_id.0[..],
            span.unwrap().trace_id
        );
        assert_eq!(
            sum(&ask(&format!("({COUNT}) + ({extreme}) * 0")).await),
            2_400.0
        );
    }
    assert_eq!(ask(COUNT).await.series[0].exemplars.len(), 1);
    node.node.stop().await;
}
