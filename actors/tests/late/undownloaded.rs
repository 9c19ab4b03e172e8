//! Late spans reach nodes that could not download the lists of the archives with their traces.

use bytes::Bytes;
use spandrel_model::ids::TenantId;
use spandrel_model::survey::SurveyRequest;
use spandrel_runtime::Clock;

use super::joined::{
    CREDIT_BYTES, TRACES, assert_whole, first, grow, jobs, roots, single_copies, start_first,
};
use super::{assert_none_since, request, send};
use crate::counts::{BEGIN, sums};
use crate::support::cold::{URL, move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, TestNode, pass, span};

/// Parts of the names of heads and of manifests, each with the hours that pass, and whether the journal forgets the roots. A
/// query reads the day before its range too.
const CASES: [(&str, u64, bool); 3] = [
    (".head", 8, false),
    ("hours/", 8, true),
    (".head", 56, true),
];

/// A node that has archived the roots, and the objects that have been taken out of the store.
async fn archived(
    cluster: &Cluster,
    (hidden, hours, forgets): (&str, u64, bool),
) -> (TestNode, Vec<(String, Bytes)>) {
    let first = first(cluster, true).await;
    turn_on(&first.node).await;
    move_now(&first.node).await;
    cluster.clock.leap(hours * HOUR, &first.node).await;
    if forgets {
        let others = Vec::from_iter((100..116).map(|trace| span(trace, 1, 0)));
        first.send(&TenantId::default(), &others).await;
    }
    pass(70).await;
    let since = first.node.admin().status().await.journal_since;
    assert_eq!(since > BEGIN.plus(HOUR), forgets);
    let store = cluster.stores.at(URL);
    let objects = Vec::from_iter(
        store
            .objects
            .lock()
            .extract_if(.., |name, _| name.contains(hidden)),
    );
    (first, objects)
}

/// Sends the jobs, and asserts that each answer is right or incomplete, and right once the objects are back.
async fn assert_honest(
    cluster: &Cluster,
    nodes: &[TestNode],
    objects: Vec<(String, Bytes)>,
    what: &str,
) {
    let (query, recently) = (nodes[0].node.query(), cluster.clock.now().minus(HOUR));
    nodes[0].send(&TenantId::default(), &jobs(false)).await;
    pass(1).await;
    for place in ["open", "kept", "stored"] {
        // A search may show a very late span only once it is idle.
        let whole = if place == "open" {
            "{}"
        } else {
            "{} | count() = 2"
        };
        for (text, is_recent) in [("{}", true), ("{}", false), (whole, false)] {
            let (mut search, mut expected) = (request(&nodes[0], text), TRACES.len());
            if is_recent {
                (search.filter.from, expected) = (recently, 0);
            }
            let what = format!("{what}, {place}, {text}, recent: {is_recent}");
            let counted = query.survey(SurveyRequest::of(&search)).await.unwrap();
            if counted.receipt.is_complete() {
                let count = counted
                    .survey
                    .durations
                    .buckets()
                    .fold(0.0, |sum, one| sum + one.stored);
                assert_eq!(count.to_string(), expected.to_string(), "{what}");
            }
            let found = query.search(search).await.unwrap();
            if found.receipt.is_complete() {
                assert_eq!(found.traces.len(), expected, "{what}");
            }
        }
        // Spans without a root are decided at `max_age`.
        pass(if place == "open" { 90 } else { 1 }).await;
        for node in nodes.iter().filter(|_| place == "kept") {
            node.flush().await;
        }
    }
    cluster.stores.at(URL).objects.lock().extend(objects);
    pass(130).await;
    for node in nodes {
        assert_whole(node, false, what).await;
        assert_none_since(node, recently, what).await;
    }
}

async fn without_catalogue(cluster: &Cluster, node: TestNode) -> TestNode {
    node.node.stop().await;
    std::fs::remove_file(cluster.data_dir(1).join("cold/catalogue-2.redb")).unwrap();
    let node = start_first(cluster, 8 * CREDIT_BYTES).await;
    pass(5).await;
    node
}

#[tokio::test(start_paused = true)]
async fn joined_nodes_take_no_archived_trace_for_a_new_one() {
    for case in CASES {
        let cluster = single_copies();
        let (first, objects) = archived(&cluster, case).await;
        let (nodes, _) = grow(&cluster, first).await;
        assert_honest(&cluster, &nodes, objects, &format!("{case:?}")).await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_catalogue_takes_no_archived_trace_for_a_new_one() {
    for case in CASES {
        let cluster = single_copies();
        let (first, objects) = archived(&cluster, case).await;
        let nodes = [without_catalogue(&cluster, first).await];
        assert_honest(&cluster, &nodes, objects, &format!("{case:?}")).await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn statistics_say_that_such_a_node_cannot_recognise_repeated_spans() {
    let cluster = single_copies();
    let (first, _) = archived(&cluster, CASES[0]).await;
    let node = without_catalogue(&cluster, first).await;
    let counted = async || {
        let mut request = crate::counts::request(&node, &TenantId::default());
        request.from = BEGIN.minus(HOUR);
        let answer = node.node.query().statistics(request).await.unwrap();
        (sums(&answer)[0].1, answer.receipt.is_complete())
    };
    assert_eq!(counted().await, (TRACES.len() as u64, true));
    send(&node, &roots(true)).await;
    pass(60).await;
    assert!(!counted().await.1);
    node.node.stop().await;
}
