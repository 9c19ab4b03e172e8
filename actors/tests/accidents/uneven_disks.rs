//! A new node got no old hours, so it did not help a cluster whose disks were full.

use std::time::Duration;

use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_model::ids::TenantId;
use spandrel_model::predicate::Test;
use spandrel_model::search::SearchFilter;
use spandrel_storage::disk::SimulatedDisk;
use tokio::time::Instant;

use crate::support::members::{Cluster, join_at, stop_all};
use crate::support::{HOUR, Sent, TestNode, pass, span};

const HOURS: u8 = 9;
const RESERVE_BYTES: u64 = 256 << 10;

async fn start(cluster: &Cluster, number: u64) -> TestNode {
    let start = match number {
        1 => NodeStart::Found,
        _ => join_at(&[1]),
    };
    let options = NodeOptions {
        disk_reserve_bytes: Some(RESERVE_BYTES),
        ..cluster.options(number, start)
    };
    let node = Node::start(options, cluster.environment(number)).await;
    cluster.test_node(node.unwrap())
}

/// Each hour gets the root of one trace, and a late span of the trace before it.
async fn fill_hours(cluster: &Cluster, nodes: &[TestNode]) {
    for hour in 1..=HOURS + 1 {
        let late = Sent {
            note: "late",
            ..span(hour - 1, 2, 1)
        };
        let spans = [(hour <= HOURS, span(hour, 1, 0)), (hour > 1, late)];
        let spans = Vec::from_iter(spans.into_iter().filter_map(|(is, one)| is.then_some(one)));
        nodes[0].send(&TenantId::default(), &spans).await;
        pass(4).await;
        for node in nodes {
            node.flush().await;
        }
        cluster.clock.jump(HOUR / 2);
        pass(2).await;
    }
}

async fn block_bytes(node: &TestNode) -> u64 {
    node.node.admin().status().await.block_bytes
}

#[tokio::test(start_paused = true)]
async fn a_new_node_takes_hours_from_full_disks_and_ingest_resumes() {
    let (mut cluster, tenant) = (Cluster::new(), TenantId::default());
    cluster.bucket_nanos = HOUR / 2;
    let disks = (1..=4).map(|number| (number, SimulatedDisk::new(number)));
    cluster.disks.extend(disks);
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(start(&cluster, number).await);
    }
    pass(10).await;
    fill_hours(&cluster, &nodes).await;
    cluster.clock.jump(2 * HOUR);
    pass(60).await;
    let before = block_bytes(&nodes[0]).await;
    for disk in cluster.disks.values().take(3) {
        disk.set_capacity(disk.used_bytes() + RESERVE_BYTES - 1);
    }
    pass(3).await;
    let new = [span(100, 1, 0)];
    assert!(nodes[0].try_send(&tenant, &new).await.is_err());

    nodes.push(start(&cluster, 4).await);
    let mut percent = 0;
    let mut is_moving = async || {
        let view = nodes[0].node.admin().cluster().await;
        let moving = view.nodes[3].copying.filter(|it| it.is_move);
        moving.inspect(|it| percent = it.percent).is_some()
    };
    for wanted in [true, false] {
        let deadline = Instant::now() + Duration::from_secs(600);
        while is_moving().await != wanted {
            assert!(Instant::now() < deadline, "moving is not {wanted}");
            pass(1).await;
        }
    }
    assert!(percent >= 90, "the move ended at {percent} %");
    // A block stays for a minute after its node has withdrawn.
    pass(65).await;

    for node in &nodes[..3] {
        assert!(block_bytes(node).await <= before * 4 / 5);
    }
    for trace in 1..=HOURS {
        let mut copies = [0, 0];
        for node in &nodes {
            let held = node.try_spans_alone(&tenant, trace).await;
            for id in held.unwrap_or_default() {
                copies[usize::from(id.0[0] - 1)] += 1;
            }
        }
        // A span that was repeated for a replica lies in two hours.
        assert!(copies.iter().all(|it| *it >= 3), "{trace}: {copies:?}");
    }
    let state = nodes[0].node.cluster();
    for (hour, records) in state.holders.iter().take(usize::from(HOURS) + 1) {
        let has_three = records.values().all(|holders| holders.len() == 3);
        assert!(has_three, "{hour:?}: {records:?}");
    }
    // No single span meets both conditions, and the two may now lie on different nodes.
    let notes = ["plain", "late"].map(|note| Test::tag("shop.note", note));
    for node in &nodes {
        let found = node.search(&tenant, SearchFilter::default()).await;
        assert_eq!(found.len(), usize::from(HOURS));
        assert!(found.iter().all(|one| one.span_count == 2), "{found:?}");
        for note in notes.clone() {
            let found = node.search(&tenant, SearchFilter::of(note)).await;
            assert_eq!(found.len(), usize::from(HOURS));
        }
        let both =
            r#"{ span.shop.note = "plain" } > { span.shop.note = "late" } | count_over_time()"#;
        assert_eq!(crate::flows::value(node, both).await, f64::from(HOURS));
    }
    nodes[0].send(&tenant, &new).await;
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}
