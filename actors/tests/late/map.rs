//! A late span changes a call that the map has counted.

use super::*;

const ERRORS_ONLY: &str = "policies: [{name: errors, type: status_code, status_codes: [ERROR]}]";

#[tokio::test(start_paused = true)]
async fn the_map_follows_a_new_span_of_an_old_trace_whatever_comes_before_its_lookup() {
    let cases = ["nothing", "flush", "restart"].map(|then| [(0, then), (3, then)]);
    for (hours, then) in cases.into_iter().flatten() {
        let (cluster, tenant) = (cluster(), TenantId::default());
        let mut node = cluster.test_node(cluster.found().await);
        apply::<PolicyFile>(&node.node, ERRORS_ONLY).await.unwrap();
        // A consumer and its child handle one message, and only the child tells whether that has failed.
        let consumer = |trace, id, error| Sent {
            kind: SpanKind::Consumer,
            error,
            ..span(trace, id, id - 1)
        };
        let orphan = Sent {
            kind: SpanKind::Server,
            service: "pay",
            error: true,
            ..span(3, 3, 2)
        };
        let early = [
            consumer(1, 1, true),
            consumer(2, 1, true),
            span(3, 1, 0),
            orphan,
        ];
        node.send(&tenant, &early).await;
        pass(70).await;
        node.flush().await;
        node.clock.jump(hours * HOUR);
        pass(70).await;
        node.send(
            &tenant,
            &[consumer(1, 2, false), consumer(2, 2, true), span(3, 2, 1)],
        )
        .await;
        pass(1).await;
        match then {
            "flush" => node.flush().await,
            "restart" => {
                node.node.stop().await;
                node = cluster.test_node(cluster.restart(1).await);
            }
            _ => {}
        }
        pass(140).await;
        let map = map_of(&node, tenant).await;
        let edges = map
            .edges
            .iter()
            .map(|it| (&*it.from.name, it.tally.calls(), it.tally.errors()));
        let what = format!("{hours} hours, {then}");
        assert_eq!(
            Vec::from_iter(edges),
            [("(unnamed)", 2, 1), ("shop", 1, 1)],
            "{what}"
        );
        assert_eq!(map.receipt.missing, [], "{what}");
        node.node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_relates_new_spans_to_those_on_other_nodes() {
    let (cluster, tenant) = (
        Cluster {
            replication: 1,
            ..cluster()
        },
        TenantId::default(),
    );
    let first = cluster.test_node(cluster.found().await);
    let consumers = |id| {
        Vec::from_iter((1..=TRACES).map(|trace| Sent {
            kind: SpanKind::Consumer,
            ..span(trace, id, id - 1)
        }))
    };
    first.send(&tenant, &consumers(1)).await;
    pass(15).await;
    first.flush().await;
    first.clock.jump(3 * HOUR);
    pass(70).await;
    let second = cluster.join(2).await;
    pass(20).await;
    assert!((1..=TRACES).any(|trace| primary_of(&first, trace) == NodeId(2)));
    first.send(&tenant, &consumers(2)).await;
    second.stop().await;
    let second = cluster.restart(2).await;
    pass(140).await;
    let receipt = map_of(&first, tenant).await.receipt;
    assert_eq!(
        (receipt.inspected_spans, receipt.missing),
        (u64::from(TRACES), vec![])
    );
    stop_all([first.node, second]).await;
}
