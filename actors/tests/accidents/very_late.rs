//! A step of a workflow fails, and its healthy root arrives hours later. The journal had forgotten the keep, so the root
//! was dropped as a new trace, and lost after the recovery window.

use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::{SearchFilter, SearchOrder};
use spandrel_model::settings::{ClusterSetting, OwnRevisions, PolicyFile};
use spandrel_model::verdict::UNCHECKED;
use spandrel_storage::archive::names;

use crate::counts::BEGIN;
use crate::late::{assert_none_since, found, primary_of};
use crate::support::cold::{URL, move_now, turn_on};
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestNode, apply, pass, span};

const WORKFLOWS: std::ops::Range<u8> = 1..13;
/// Traces without a root, of which nothing is stored.
const ORPHANS: std::ops::Range<u8> = 20..32;

/// A node whose journal has forgotten the failed first steps.
async fn with_failed_steps(cluster: &Cluster) -> TestNode {
    let node = cluster.test_node(cluster.found().await);
    let policy = format!("decision: {{idle: 1s, max_age: 2s}}\n{ERRORS_ONLY}");
    apply::<PolicyFile>(&node.node, &policy).await.unwrap();
    let steps = WORKFLOWS.map(|trace| Sent {
        error: true,
        ..span(trace, 2, 1)
    });
    node.send(&TenantId::default(), &Vec::from_iter(steps))
        .await;
    forget(&[&node], 100).await;
    node
}

/// Lets three hours pass, with other traffic, so that the journals have nothing from before.
async fn forget(nodes: &[&TestNode], first_probe: u8) {
    pass(8).await;
    for node in nodes {
        node.flush().await;
    }
    let before = nodes[0].node.admin().status().await.journal_since;
    nodes[0].clock.jump(3 * HOUR);
    let probes = (first_probe..first_probe + 16).map(|trace| span(trace, 1, 0));
    nodes[0]
        .send(&TenantId::default(), &Vec::from_iter(probes))
        .await;
    pass(15).await;
    assert!(nodes[0].node.admin().status().await.journal_since > before.plus(HOUR));
}

/// Half of the workflows get their root, and the others another step. The policy keeps some of these on their own.
async fn send_late_spans(node: &TestNode) {
    let late = WORKFLOWS.map(|trace| match trace % 2 {
        0 => Sent {
            before_ms: 4 * 3_600_000,
            ..span(trace, 1, 0)
        },
        _ => Sent {
            error: trace % 4 == 1,
            ..span(trace, 3, 1)
        },
    });
    let spans = late.chain(ORPHANS.map(|trace| span(trace, 3, 1)));
    node.send(&TenantId::default(), &Vec::from_iter(spans))
        .await;
}

async fn assert_whole(node: &TestNode) {
    let tenant = TenantId::default();
    for trace in WORKFLOWS {
        assert_eq!(node.spans(&tenant, trace).await.len(), 2, "trace {trace}");
        let found = node.find(&tenant, trace).await.unwrap();
        let decision = found.decision.unwrap();
        assert_eq!(decision.policy, "errors");
        let first = node.find(&tenant, 2).await.unwrap().decision.unwrap();
        assert!(
            decision.decided_at < first.decided_at.plus(HOUR),
            "trace {trace}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn very_late_spans_join_their_trace_in_a_block_or_an_archive() {
    for has_moved in [false, true] {
        let cluster = Cluster::new();
        let node = with_failed_steps(&cluster).await;
        if has_moved {
            turn_on(&node.node).await;
            move_now(&node.node).await;
        }
        let other: TenantId = "other".parse().unwrap();
        send_late_spans(&node).await;
        node.send(&other, &[span(WORKFLOWS.start, 3, 1)]).await;
        pass(5).await;
        node.node.stop().await;
        let node = cluster.test_node(cluster.restart(1).await);
        forget(&[&node], 120).await;

        assert_whole(&node).await;
        let found = node
            .search(&TenantId::default(), SearchFilter::default())
            .await;
        assert_eq!(found.len(), WORKFLOWS.len());
        assert_eq!(node.search(&other, SearchFilter::default()).await, []);
        node.node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn late_spans_are_kept_while_the_only_block_of_their_trace_is_away() {
    let cluster = Cluster::new();
    with_failed_steps(&cluster).await.node.stop().await;
    let mut files = std::fs::read_dir(cluster.data_dir(1).join("blocks")).unwrap();
    let (block, away) = (
        files.next().unwrap().unwrap().path(),
        cluster.data_dir(1).join("away"),
    );
    std::fs::rename(&block, &away).unwrap();
    let node = cluster.test_node(cluster.restart(1).await);
    send_late_spans(&node).await;
    pass(10).await;
    forget(&[&node], 120).await;
    node.node.stop().await;

    std::fs::rename(&away, &block).unwrap();

    let node = cluster.test_node(cluster.restart(1).await);
    assert_whole(&node).await;
    node.node.stop().await;
}

/// The store may have their trace in an hour that a restored backup does not know.
#[tokio::test(start_paused = true)]
async fn spans_without_a_root_are_kept_while_the_store_is_ahead() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let node = with_failed_steps(&cluster).await;
    turn_on(&node.node).await;
    let mut revision = OwnRevisions::in_force(&*node.node.cluster())
        .unwrap()
        .newest;
    (revision.number, revision.tag) = (revision.number + 1, 7);
    cluster
        .stores
        .at(URL)
        .objects
        .lock()
        .insert(names::revision(revision), "".into());
    assert!(node.node.cold().status().await.is_behind);

    node.send(&tenant, &[span(ORPHANS.start, 3, 1)]).await;
    pass(10).await;

    let found = node.find(&tenant, ORPHANS.start).await.unwrap();
    assert_eq!(found.decision.unwrap().policy, UNCHECKED);
    node.node.stop().await;
}

/// Three nodes, of which only the first has the first steps, and the others lead some shards.
async fn grown(cluster: &mut Cluster) -> [TestNode; 3] {
    cluster.replication = 1;
    let first = with_failed_steps(cluster).await;
    let [second, third] =
        [cluster.join(2).await, cluster.join(3).await].map(|node| cluster.test_node(node));
    pass(20).await;
    assert!(!led_by_others(&first, WORKFLOWS).is_empty());
    [first, second, third]
}

fn led_by_others(first: &TestNode, traces: std::ops::Range<u8>) -> Vec<u8> {
    traces
        .filter(|trace| primary_of(first, *trace) != NodeId(1))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_asks_the_holder_of_the_first_spans() {
    let mut cluster = Cluster::new();
    let nodes = grown(&mut cluster).await;
    send_late_spans(&nodes[1]).await;
    forget(&nodes.each_ref(), 120).await;

    assert_whole(&nodes[2]).await;
    assert_eq!(
        found(&nodes[0], "{}", SearchOrder::Newest).await.len(),
        WORKFLOWS.len()
    );
    // No node has both spans of some traces, and then no archive has.
    for has_moved in [false, true] {
        if has_moved {
            turn_on(&nodes[0].node).await;
            move_now(&nodes[0].node).await;
        }
        assert_none_since(
            &nodes[1],
            BEGIN.plus(2 * HOUR),
            &format!("moved: {has_moved}"),
        )
        .await;
        for order in [SearchOrder::Newest, SearchOrder::Slowest] {
            let found = found(&nodes[1], "{} | count() > 1", order).await;
            assert_eq!(
                Vec::from_iter(found.iter().map(|trace| trace.1)),
                vec![2; WORKFLOWS.len()],
                "moved: {has_moved}"
            );
        }
    }
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn spans_without_a_root_are_kept_while_the_only_holder_is_silent() {
    let (mut cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = grown(&mut cluster).await;
    let traces = [WORKFLOWS, ORPHANS].map(|traces| led_by_others(&nodes[0], traces)[0]);
    cluster.network.cut_off(&address(1));
    pass(5).await;
    nodes[1]
        .send(&tenant, &traces.map(|trace| span(trace, 3, 1)))
        .await;
    pass(25).await;
    cluster.network.heal(&address(1));
    forget(&nodes.each_ref(), 120).await;

    for (trace, expected) in traces.into_iter().zip([(2, "errors"), (1, UNCHECKED)]) {
        let decision = nodes[0]
            .find(&tenant, trace)
            .await
            .unwrap()
            .decision
            .unwrap();
        assert_eq!(
            (
                nodes[0].spans(&tenant, trace).await.len(),
                &*decision.policy
            ),
            expected
        );
    }
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_very_late_span_is_never_a_trace_of_its_own() {
    for place in ["blocks", "archives", "another node"] {
        let mut cluster = Cluster::new();
        let nodes = match place {
            "another node" => Vec::from(grown(&mut cluster).await),
            _ => vec![with_failed_steps(&cluster).await],
        };
        let node = &nodes[nodes.len() - 1];
        if place == "archives" {
            turn_on(&node.node).await;
            move_now(&node.node).await;
        }
        // The policy keeps those that fail at once, and the others stay open.
        let steps = WORKFLOWS.map(|trace| Sent {
            error: trace % 2 == 0,
            ..span(trace, 3, 1)
        });
        node.send(&TenantId::default(), &Vec::from_iter(steps))
            .await;
        for _ in 0..3 {
            assert_none_since(node, BEGIN.plus(2 * HOUR), place).await;
            let found = found(node, "{}", SearchOrder::Newest).await;
            assert_eq!(found.len(), WORKFLOWS.len(), "{place}");
            // Only a trace with both errors may have two.
            assert!(
                found
                    .iter()
                    .all(|(trace, spans, errors, _)| *errors
                        == if trace % 2 == 0 { *spans } else { 1 }),
                "{place}: {found:?}"
            );
            pass(1).await;
        }
        stop_all(nodes.into_iter().map(|one| one.node)).await;
    }
}
