//! A late span changes a call that the map has counted.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_map_adds_a_late_failure_and_names_one_that_it_cannot_take_back() {
    let cluster = cluster();
    let node = cluster.test_node(cluster.found().await);
    // A consumer and its child handle one message. In each tenant another one fails.
    let tenants = ["outer", "inner"].map(|name| name.parse::<TenantId>().unwrap());
    for id in [1, 2] {
        for (failed, tenant) in (1..).zip(&tenants) {
            let consumer = Sent {
                kind: SpanKind::Consumer,
                error: id == failed,
                ..span(1, id, id - 1)
            };
            node.send(tenant, &[consumer]).await;
        }
        pass(70).await;
        node.flush().await;
    }
    for (tenant, named) in tenants
        .into_iter()
        .zip([vec![(BEGIN, BEGIN.plus(HOUR / 60))], vec![]])
    {
        let map = map_of(&node, tenant).await;
        let edges = map
            .edges
            .iter()
            .map(|it| (it.tally.calls(), it.tally.errors()));
        assert_eq!(Vec::from_iter(edges), [(1, 1)]);
        let missing = map.receipt.missing.iter().map(|it| (it.from, it.to));
        assert_eq!(Vec::from_iter(missing), named);
    }
    node.node.stop().await;
}
