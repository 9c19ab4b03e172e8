//! P4 of a cluster: it receives far more than its nodes have memory for, in traces that stay open. One node is paused
//! for a while and catches up again, while memory is short on all nodes. The anonymous memory of each process stays
//! under its bound, and no trace with an error is dropped.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::pressure::{LOOK_MS, MEMORY, MEMORY_BYTES, POLICY, Totals, push};
use spandrel_chaos::cluster_process::{ClusterOptions, ClusterProcess, Wiring};
use spandrel_chaos::history::History;
use spandrel_chaos::http::Metrics;
use spandrel_chaos::limits::DECIDED_DEADLINE;
use spandrel_chaos::node_process::MachineOptions;
use spandrel_chaos::observe::{fetch_all, wait_until_decided};
use spandrel_chaos::oracle::{Stage, judge_traces};
use spandrel_chaos::workload::Padding;

const NODES: usize = 3;
/// The paused node, which gets no exports.
const VICTIM: usize = 2;
/// Volume to send, as a multiple of a node's credit. Every node has a replica of all of it.
const TIMES_THE_CREDIT: u64 = 8;
/// Small spans: the number of open traces fills the memory.
const PADDING: Padding = Padding::Repeated {
    attributes: 1,
    bytes: 700,
};
/// Concurrent exports, distributed over the other nodes.
const TASKS: usize = 24;
/// The part of the volume after which the node is paused, and the length of the pause: much more than it can hold
/// arrives meanwhile.
const PAUSE_AFTER: f64 = 0.3;
const PAUSE: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_of_every_node_stays_bounded_while_one_catches_up() {
    let _turn = crate::turn::alone().await;
    // given
    let options = ClusterOptions {
        nodes: NODES,
        seeds: &["--replication=3", "--shards=16"],
        arguments: &[MEMORY],
        policy: POLICY,
        wiring: Wiring::Direct,
        machine: MachineOptions::default(),
    };
    let cluster = ClusterProcess::start(options).await.unwrap();
    let client = cluster.client(0).await.unwrap();
    let capacity = client.status().await.unwrap().credit_capacity_bytes;
    let volume = capacity * TIMES_THE_CREDIT;

    // when
    let totals = Arc::new(Totals::default());
    let mut tasks = tokio::task::JoinSet::new();
    for task in 0..TASKS {
        let exporter = cluster.node(task % VICTIM).exporter().await.unwrap();
        tasks.spawn(push(
            exporter,
            task as u64,
            PADDING,
            volume,
            Arc::clone(&totals),
        ));
    }
    let (mut errors, mut most_bytes) = (History::default(), [0; NODES]);
    let mut look = tokio::time::interval(Duration::from_millis(LOOK_MS));
    let mut measure = || {
        for (place, most) in most_bytes.iter_mut().enumerate() {
            *most = cluster.node(place).anonymous_bytes().unwrap().max(*most);
        }
    };
    let mut paused_since = None;
    while !tasks.is_empty() {
        tokio::select! {
            Some(history) = tasks.join_next() => errors.merge(history.unwrap()),
            _ = look.tick() => {}
        }
        measure();
        let sent = totals.sent_bytes.load(Ordering::Relaxed) as f64;
        match paused_since {
            None if sent > volume as f64 * PAUSE_AFTER => {
                cluster.node(VICTIM).pause().unwrap();
                paused_since = Some((Instant::now(), true));
            }
            Some((since, true)) if since.elapsed() > PAUSE => {
                cluster.node(VICTIM).resume().unwrap();
                paused_since = Some((since, false));
            }
            _ => {}
        }
    }
    if matches!(paused_since, Some((_, true))) {
        cluster.node(VICTIM).resume().unwrap();
    }
    let mut settled = std::pin::pin!(cluster.wait_until_settled(0, NODES));
    loop {
        measure();
        tokio::select! {
            done = &mut settled => break done.unwrap(),
            _ = look.tick() => {}
        }
    }

    // then
    let refused = totals.refused_attempts.load(Ordering::Relaxed);
    let traces = totals.acknowledged_traces.load(Ordering::Relaxed);
    eprintln!("{traces} traces acknowledged, {refused} attempts refused, capacity {capacity}");
    let mut early = 0.0;
    for (place, most) in most_bytes.into_iter().enumerate() {
        let http = cluster.node(place).ports().http;
        let metrics = Metrics::read(http).await.unwrap();
        early += metrics.sum("spandrel_traces_decided_total", "trigger=\"pressure\"");
        let uncovered = metrics.sum("spandrel_credit_uncovered_bytes_total", "");
        eprintln!("place {place}: {} MiB, uncovered {uncovered}", most >> 20);
        assert!(most <= MEMORY_BYTES, "place {place}: {most} bytes");
    }
    assert!(
        paused_since.is_some(),
        "no node was paused: the test proves nothing"
    );
    assert!(
        early > 0.0,
        "nothing was decided early: the test proves nothing"
    );

    // and: every trace with an error is kept. A verdict follows the acknowledgement, but long before the trace is idle.
    let answers = fetch_all(&client, &errors).await.unwrap();
    let decided = wait_until_decided(&client, &answers, DECIDED_DEADLINE);
    decided.await.unwrap();
    let answers = fetch_all(&client, &errors).await.unwrap();
    let violations = judge_traces(&errors, &answers, Stage::Decided);
    assert_eq!(violations, [], "of {} traces", errors.traces().count());
}
