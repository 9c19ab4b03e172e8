//! A dry run works on credit, one at a time, and ends when it is in the way or no longer wanted.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::TenantId;
use tokio::time::{Instant, sleep, timeout};

use super::{ERRORS, GOLD, file, request, roots, run, send, start};
use crate::support::members::Cluster;
use crate::support::{TestNode, pass};

/// A node with a journal of some megabytes, and the time that each piece of blocking work takes on it from now on.
async fn slow_node(takes: Duration) -> (Cluster, TestNode) {
    let (mut cluster, time) = (
        crate::counts::cluster(),
        Arc::new(Mutex::new(Duration::ZERO)),
    );
    let read = Arc::clone(&time);
    cluster.replication = 1;
    cluster.disk_times.insert(1, Arc::new(move || *read.lock()));
    let node = start(&cluster, 1, NodeStart::Found, &file(&[ERRORS])).await;
    let filler = "x".repeat(8_000);
    for second in 0..10 {
        let spans = roots(second * 50..second * 50 + 50, "GET /", &filler);
        send(&node, &TenantId::default(), spans).await;
        pass(1).await;
    }
    pass(10).await;
    *time.lock() = takes;
    (cluster, node)
}

/// The credit of requests, queries and dry runs.
fn credit_in_use(node: &TestNode) -> u64 {
    let credit = node.node.credit();
    credit.used - credit.held_by_entries - credit.held_by_counts - credit.held_by_linker
}

#[tokio::test(start_paused = true)]
async fn a_run_shows_progress_and_returns_its_credit_also_when_it_is_abandoned() {
    let (_cluster, node) = slow_node(Duration::from_millis(300)).await;
    let (port, seen) = (node.node.dry_runs(), Mutex::new(Vec::new()));
    let note = |done| seen.lock().push((done, credit_in_use(&node)));
    let answer = port.run(request(&file(&[GOLD])), &note).await.unwrap();
    assert_eq!(answer.sums.traces, 500);
    let (progress, credit): (Vec<f64>, Vec<u64>) = seen.lock().iter().copied().unzip();
    assert!(progress.is_sorted() && progress.iter().any(|done| (0.1..0.9).contains(done)));
    assert!(credit.iter().any(|bytes| *bytes > 650_000), "{credit:?}");
    sleep(Duration::from_millis(10)).await;
    assert_eq!(credit_in_use(&node), 0);

    let mut abandoned = Box::pin(run(&node, request(&file(&[GOLD]))));
    assert!(
        timeout(Duration::from_secs(1), &mut abandoned)
            .await
            .is_err()
    );
    assert!(credit_in_use(&node) > 0);
    drop(abandoned);
    sleep(Duration::from_millis(10)).await;
    assert_eq!(credit_in_use(&node), 0);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_replays_one_run_at_a_time_and_refuses_too_many() {
    let (_cluster, node) = slow_node(Duration::from_millis(300)).await;
    let begun = Instant::now();
    let timed = async || (run(&node, request(&file(&[GOLD]))).await, begun.elapsed());
    let mut ended = join_all([timed(), timed(), timed()]).await;
    ended.sort_by_key(|(_, elapsed)| *elapsed);
    assert_eq!(ended[0].0.as_ref().unwrap_err().code, "busy");
    assert!(ended[1].0.is_ok() && ended[2].0.is_ok());
    assert!(
        ended[2].1 > ended[1].1 + Duration::from_secs(1),
        "{ended:?}"
    );
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pressure_ends_a_run() {
    let (_cluster, node) = slow_node(Duration::from_millis(900)).await;
    let mut running = Box::pin(run(&node, request(&file(&[GOLD]))));
    assert!(timeout(Duration::from_secs(3), &mut running).await.is_err());
    let (ingest, mut requests) = (node.node.ingest(), Vec::new());
    while node.node.credit().used < node.node.credit().capacity / 100 * 82 {
        let tenant = format!("tenant-{}", requests.len()).parse().unwrap();
        requests.push(
            ingest
                .admit(&tenant, 256 << 10, Duration::ZERO)
                .await
                .unwrap(),
        );
    }
    let error = running.await.unwrap_err();
    assert!(
        error.code == "pressure" && error.retry_after_ms.is_some(),
        "{error:?}"
    );
    drop(requests);
    pass(10).await;
    assert_eq!(credit_in_use(&node), 0);
    assert!(run(&node, request(&file(&[GOLD]))).await.is_ok());
    node.node.stop().await;
}
