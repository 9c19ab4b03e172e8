//! A block of a moved hour has late spans that the archives lack, because a replica without them has archived the hour first.

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::survey::SurveyRequest;
use spandrel_runtime::Clock;

use super::request;
use crate::support::cold::{move_now, try_move, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, Sent, pass, span};

#[tokio::test(start_paused = true)]
async fn a_survey_leaves_out_a_trace_that_only_its_archived_part_would_match() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let mut node = cluster.test_node(cluster.found().await);
    turn_on(&node.node).await;
    let hour = Bucket::containing(cluster.clock.now(), HOUR).0;
    let path = cluster
        .data_dir(1)
        .join(format!("blocks/bucket-{hour}.block"));
    let root = Sent {
        name: "root",
        duration_ms: 5_000,
        ..span(1, 1, 0)
    };
    let child = Sent {
        name: "child",
        ..span(1, 2, 1)
    };
    let mut blocks = Vec::new();
    for sent in [child, root] {
        node.send(&tenant, &[sent]).await;
        pass(90).await;
        node.flush().await;
        node.node.stop().await;
        blocks.push(std::fs::read(&path).unwrap());
        std::fs::write(&path, &blocks[0]).unwrap();
        // The index would show that the file is an older copy.
        std::fs::remove_dir_all(cluster.data_dir(1).join("index")).unwrap();
        node = cluster.test_node(cluster.restart(1).await);
    }
    move_now(&node.node).await;
    node.node.stop().await;
    std::fs::write(&path, &blocks[1]).unwrap();
    let node = cluster.test_node(cluster.restart(1).await);
    pass(10).await;

    for (query, expected) in [
        ("{ trace:duration < 2s }", 0.0),
        ("{ trace:rootName = `child` }", 0.0),
        ("{ trace:rootName = `root` }", 1.0),
    ] {
        let asked = SurveyRequest::of(&request(&node, query));
        let survey = node.node.query().survey(asked).await.unwrap().survey;
        let counted: f64 = survey.outcomes.iter().map(|one| one.traces).sum();
        assert_eq!(
            (counted, survey.is_approximate),
            (expected, false),
            "{query}"
        );
    }
    node.node.stop().await;
}

/// After two minutes, queries took a whole trace in memory for late spans that wait for their lookup, and showed its archive.
#[tokio::test(start_paused = true)]
async fn a_replica_that_missed_a_move_shows_the_late_spans_of_its_unwritten_traces() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    turn_on(&first.node).await;
    pass(30).await;
    let roots = Vec::from_iter((1..40).map(|trace| span(trace, 1, 0)));
    first.send(&tenant, &roots).await;
    pass(15).await;
    third.node.stop().await;
    pass(10).await;
    assert!(try_move(&first.node).await.error.is_some());
    let nodes = [first, second, cluster.test_node(cluster.restart(3).await)];
    pass(150).await;

    let late = (1..40).map(|trace| Sent {
        name: "late",
        ..span(trace, 2, 1)
    });
    nodes[0].send(&tenant, &Vec::from_iter(late)).await;
    pass(20).await;

    for node in &nodes {
        let mut search = request(node, "{ name = `late` }");
        search.limit = 100;
        let found = node.node.query().search(search).await.unwrap();
        assert_eq!(found.traces.len(), 39);
        assert!(found.traces.iter().all(|one| one.span_count == 2));
    }
    stop_all(nodes.map(|one| one.node)).await;
}
