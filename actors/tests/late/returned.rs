//! A replica left a shard within a term, came back later and copied the kept data. It then took itself for a node with all
//! dropped traces of that term, so a count lacked some of them under a complete receipt.

use std::ops::Range;

use spandrel_model::ids::TenantId;
use spandrel_model::search::SearchRequest;
use spandrel_model::settings::PolicyFile;
use spandrel_model::survey::SurveyRequest;

use super::{request, send};
use crate::support::members::{Cluster, stop_all};
use crate::support::{ERRORS_ONLY, Sent, TestNode, apply, pass, span};

const TRACES: u8 = 60;

/// For a survey and for a search: whether it has all traces, and whether its receipt says so.
async fn coverage(node: &TestNode) -> [(bool, bool); 2] {
    let search = SearchRequest {
        include_dropped: true,
        limit: 2 * usize::from(TRACES),
        ..request(node, "{}")
    };
    let query = node.node.query();
    let counted = query.survey(SurveyRequest::of(&search)).await.unwrap();
    let found = query.search(search).await.unwrap();
    let count: f64 = counted.survey.outcomes.iter().map(|one| one.traces).sum();
    [
        (count >= f64::from(TRACES), counted.receipt.is_complete()),
        (
            found.traces.len() == usize::from(TRACES),
            found.receipt.is_complete(),
        ),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_away_knows_that_it_lacks_dropped_traces() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let first = cluster.test_node(cluster.found().await);
    apply::<PolicyFile>(&first.node, ERRORS_ONLY).await.unwrap();
    let second = cluster.test_node(cluster.join(2).await);
    pass(20).await;
    let third = cluster.test_node(cluster.join(3).await);
    pass(20).await;
    let spans = (1..=TRACES).map(|trace| Sent {
        error: trace % 3 == 0,
        ..span(trace, 1, 0)
    });
    send(&first, &Vec::from_iter(spans)).await;
    pass(15).await;
    stop_all([third.node]).await;
    pass(900).await;
    for node in [&first, &second] {
        assert_eq!(coverage(node).await, [(true, true); 2]);
    }
    stop_all([first.node, second.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_away_still_knows_the_terms_that_it_served_to_their_end() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    pass(60).await;
    let rootless = |traces: Range<u8>| Vec::from_iter(traces.map(|trace| span(trace, 2, 1)));
    send(&first, &rootless(1..TRACES)).await;
    pass(15).await;
    stop_all([second.node]).await;
    pass(60).await;
    send(&first, &rootless(TRACES..2 * TRACES)).await;
    pass(15).await;
    for trace in TRACES..2 * TRACES {
        let found = third.find(&TenantId::default(), trace).await.unwrap();
        assert_eq!(found.missing, []);
    }
    stop_all([first.node, third.node]).await;
}
