//! P4: a node receives far more than it has memory for, in traces that stay open. Its credit and the anonymous memory
//! of its process stay under their bounds, requests wait for memory, no trace with an error is dropped, and every trace
//! is accounted for.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::pressure::{LOOK_MS, MEMORY, MEMORY_BYTES, POLICY, Totals, push};
use spandrel_chaos::history::History;
use spandrel_chaos::http::Metrics;
use spandrel_chaos::node_process::NodeProcess;
use spandrel_chaos::observe::{fetch_all, wait_until};
use spandrel_chaos::oracle::{Stage, judge_traces};
use spandrel_chaos::workload::Padding;

/// Volume to send, as a multiple of the node's credit.
const TIMES_THE_CREDIT: u64 = 12;
/// Concurrent exports. A request holds credit for its bytes while it is processed: together they need a multiple of the
/// credit.
const TASKS: u64 = 48;
/// Large requests: 2 MB each. A value of 2,000 bytes is within the limit of an attribute.
const PADDING: Padding = Padding::Repeated {
    attributes: 4,
    bytes: 2_000,
};
/// Generous, for a debug build on a busy machine.
const DEADLINE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stays_bounded_and_every_trace_is_accounted_for() {
    let _turn = crate::turn::alone().await;
    // given
    let node = NodeProcess::start(&[MEMORY], Some(POLICY)).await.unwrap();
    let client = node.client().await.unwrap();
    let capacity = client.status().await.unwrap().credit_capacity_bytes;
    let volume = capacity * TIMES_THE_CREDIT;

    // when
    let totals = Arc::new(Totals::default());
    let mut tasks = Vec::new();
    for seed in 0..TASKS {
        let exporter = node.exporter().await.unwrap();
        let totals = Arc::clone(&totals);
        tasks.push(tokio::spawn(push(exporter, seed, PADDING, volume, totals)));
    }
    let mut errors = History::default();
    let mut most_bytes = 0;
    let mut look = tokio::time::interval(Duration::from_millis(LOOK_MS));
    for task in tasks {
        let mut task = std::pin::pin!(task);
        let history = loop {
            tokio::select! {
                history = &mut task => break history.unwrap(),
                _ = look.tick() => most_bytes = most_bytes.max(node.anonymous_bytes().unwrap()),
            }
        };
        errors.merge(history);
    }

    // then: every acknowledged trace is kept, dropped by policy, or open
    let acknowledged = totals.acknowledged_traces.load(Ordering::Relaxed) as f64;
    let http = node.ports().http;
    wait_until("every trace is accounted for", DEADLINE, async || {
        let metrics = Metrics::read(http).await?;
        let decided = metrics.sum("spandrel_traces_decided_total", "");
        let open = metrics.sum("spandrel_open_traces", "");
        eprintln!("{acknowledged} acknowledged, {decided} decided, {open} open");
        Ok(decided + open == acknowledged)
    })
    .await
    .unwrap();

    // and: every refused attempt is counted
    let metrics = Metrics::read(http).await.unwrap();
    let refused = totals.refused_attempts.load(Ordering::Relaxed);
    assert_eq!(
        metrics.sum("spandrel_spans_received_total", ""),
        acknowledged
    );
    assert_eq!(
        metrics.sum("spandrel_requests_refused_total", ""),
        refused as f64
    );

    // and: memory was short, and the bound held
    let peak = metrics.sum("spandrel_credit_peak_bytes", "");
    eprintln!(
        "capacity {} MiB, peak {} MiB, sent {} MiB, refused {refused} attempts, anonymous at most {} MiB",
        capacity >> 20,
        peak / f64::from(1 << 20),
        totals.sent_bytes.load(Ordering::Relaxed) >> 20,
        most_bytes >> 20
    );
    let uncovered = metrics.sum("spandrel_credit_uncovered_bytes_total", "");
    eprintln!("growth of entries that no credit covered: {uncovered} bytes");
    for verdict in ["keep", "drop"] {
        let label = format!("verdict=\"{verdict}\"");
        eprintln!(
            "{verdict}: {}",
            metrics.sum("spandrel_traces_decided_total", &label)
        );
    }
    assert_eq!(
        metrics.sum("spandrel_credit_capacity_bytes", ""),
        capacity as f64
    );
    assert!(
        peak <= capacity as f64,
        "peak {peak} over capacity {capacity}"
    );
    assert!(
        most_bytes <= MEMORY_BYTES,
        "{most_bytes} bytes of anonymous memory"
    );
    let waited = metrics.sum("spandrel_credit_wait_seconds_count", "");
    assert!(waited > 0.0, "no request waited: the test proves nothing");
    let early = metrics.sum("spandrel_traces_decided_total", "trigger=\"pressure\"");
    assert!(
        early > 0.0,
        "nothing was decided early: the test proves nothing"
    );

    // and: the status says so
    let bounds = client.status().await.unwrap().bounds;
    let named = bounds.iter().find(|bound| bound.shortage == "credit");
    let enough = spandrel_model::amount::parse_size(&named.unwrap().enough).unwrap();
    assert!(enough > MEMORY_BYTES, "{bounds:?}");

    // and: every trace with an error is kept
    eprintln!("{} traces with an error", errors.traces().count());
    let answers = fetch_all(&client, &errors).await.unwrap();
    let violations = judge_traces(&errors, &answers, Stage::Decided);
    assert_eq!(violations, [], "of {} traces", errors.traces().count());
}
