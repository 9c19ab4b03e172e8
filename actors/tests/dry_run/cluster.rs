//! A dry run over several nodes.

use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::{NodeId, TenantId};

use super::{ERRORS, GOLD, failing, file, request, roots, run, send, start, try_file};
use crate::counts::{cluster, settle};
use crate::support::members::{address, join_at, stop_all};
use crate::support::pass;

#[tokio::test(start_paused = true)]
async fn three_nodes_give_the_sum_and_absent_ones_are_named() {
    let (cluster, policy, own) = (cluster(), file(&[ERRORS]), TenantId::default());
    let nodes = [
        start(&cluster, 1, NodeStart::Found, &policy).await,
        start(&cluster, 2, join_at(&[1]), &policy).await,
        start(&cluster, 3, join_at(&[1]), &policy).await,
    ];
    settle(&nodes[0], &[1, 2, 3]).await;
    pass(1).await;
    let failed = |traces, name, tier| roots(traces, name, tier).into_iter().map(failing);
    send(&nodes[0], &own, roots(0..60, "GET /", "gold")).await;
    send(&nodes[1], &own, failed(60..80, "refund", "plain")).await;
    // Two nodes would lose this operation, but the third keeps a trace with it.
    send(&nodes[2], &own, failed(80..100, "charge", "plain")).await;
    send(&nodes[2], &own, failed(100..101, "charge", "gold")).await;
    pass(5).await;

    let tried = file(&[GOLD]);
    for node in &nodes {
        let answer = try_file(node, &tried).await;
        let sums = &answer.sums;
        let kept = (sums.current.traces, sums.tried.traces);
        assert_eq!((sums.traces, kept), (101, (41, 61)));
        assert_eq!((sums.gained.traces, sums.lost_errors.traces), (60, 40));
        assert_eq!(
            (sums.lost.examples.len(), answer.receipt.inspected_spans),
            (10, 101)
        );
        let lost = answer.lost_operations.iter();
        assert_eq!(
            Vec::from_iter(lost.map(|it| (&*it.operation, it.traces))),
            [("refund", 20)]
        );
    }

    cluster.network.cut_off(&address(3));
    let answer = run(&nodes[0], request(&tried)).await.unwrap();
    let missing = &answer.receipt.missing;
    assert_eq!(
        Vec::from_iter(missing.iter().map(|it| it.node)),
        [NodeId(3)]
    );
    assert!(!answer.receipt.is_complete() && (1..101).contains(&answer.sums.traces));
    cluster.network.heal(&address(3));
    stop_all(nodes.map(|node| node.node)).await;
}
