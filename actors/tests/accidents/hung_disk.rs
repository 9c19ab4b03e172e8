//! A node whose disk does not respond counts as down until it does, and no other node waits for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::support::members::{Cluster, state_of_node, stop_all, until};
use crate::support::{TestNode, span};
use spandrel_actors::Node;
use spandrel_model::cluster::{ClusterView, NodeUse};
use spandrel_model::ids::{NodeId, TenantId};
use tokio::time::{Instant, sleep, sleep_until};

/// Time for which the disk does not respond.
const HANG: Duration = Duration::from_secs(30);
/// Default timeout of exporters.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The end of the hang, if there is one.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Mutex<Option<Instant>>>);

impl Disk {
    pub(crate) fn give_to(&self, cluster: &mut Cluster, node: u64) {
        let disk = self.clone();
        cluster
            .disk_times
            .insert(node, Arc::new(move || disk.takes()));
    }

    pub(crate) fn hang(&self) -> Instant {
        let end = Instant::now() + HANG;
        *self.0.lock() = Some(end);
        end
    }

    fn takes(&self) -> Duration {
        let end = *self.0.lock();
        end.map_or(Duration::ZERO, |end| {
            end.saturating_duration_since(Instant::now())
        })
    }
}

fn leads(view: &ClusterView, node: u64) -> u32 {
    let node = view.nodes.iter().find(|one| one.node == NodeId(node));
    node.unwrap().primary_shards
}

/// Sends a span like a client: retries after the hinted time.
async fn send(node: &TestNode, trace: u8) {
    let tenant = TenantId::default();
    while let Err(error) = node.try_send(&tenant, &[span(trace, 1, 0)]).await {
        let wait = error.retry_after_ms.expect("a hint");
        sleep(Duration::from_millis(wait)).await;
    }
}

async fn cluster_continues_without(hung: u64) {
    let (mut cluster, disk) = (Cluster::new(), Disk::default());
    cluster.replication = 2;
    disk.give_to(&mut cluster, hung);
    let testing = |node: Node| cluster.test_node(node);
    let nodes = cluster.three().await.map(testing);
    let at = usize::try_from(hung).unwrap() - 1;
    let other = &nodes[(at + 1) % 3];
    let is_well = |view: &ClusterView| {
        state_of_node(view, hung) == Some(NodeUse::Up)
            && view.lacking.is_empty()
            && leads(view, hung) > 0
    };
    until(&other.node, is_well).await;
    send(other, 1).await;

    let end = disk.hang();
    let began = Instant::now();
    for trace in 2..=60 {
        send(other, trace).await;
    }
    assert!(began.elapsed() < EXPORT_TIMEOUT, "{:?}", began.elapsed());
    let view = until(&other.node, |view| {
        state_of_node(view, hung) == Some(NodeUse::Down)
    })
    .await;
    assert_eq!(leads(&view, hung), 0);
    let status = nodes[at].node.admin().status().await;
    assert!(!status.ready && status.not_ready_because.contains("disk"));

    sleep_until(end).await;
    until(&other.node, is_well).await;
    assert!(nodes[at].node.admin().status().await.ready);
    for node in &nodes {
        for trace in 1..=60 {
            let spans = node.spans(&TenantId::default(), trace).await;
            assert_eq!(spans.len(), 1, "trace {trace}");
        }
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_continues_without_a_node_whose_disk_hangs() {
    cluster_continues_without(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_continues_when_the_disk_of_the_leader_hangs() {
    cluster_continues_without(1).await;
}
