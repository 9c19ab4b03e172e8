//! Each archive in `golden/released` has the directories of killed nodes of a released program. `chaos/python/upgrade.py` has
//! recorded them, and says which traces they have.

use std::path::Path;

use futures_util::future::join_all;
use serde_json::Value;
use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::edits::RulesFile;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::TraceLookup;
use spandrel_model::predicate::Test;
use spandrel_model::search::{SearchFilter, TraceState};
use spandrel_model::services::StatisticsRequest;
use spandrel_model::settings::{ClusterSetting, Kind, StoredSettings};
use spandrel_runtime::{Clock, Env};

use super::fill_store;
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, TestNode, pass};

const TRACES: u128 = 30;

/// Starts a node on each directory of an archive.
async fn open(name: &str) -> (Cluster, Vec<TestNode>) {
    let (cluster, root) = (Cluster::new(), Path::new(env!("CARGO_MANIFEST_DIR")));
    let mut tar = std::process::Command::new("tar");
    tar.arg("-xzf")
        .arg(root.join(format!("tests/golden/released/{name}.tar.gz")));
    assert!(
        tar.current_dir(cluster.dir.path())
            .status()
            .unwrap()
            .success()
    );
    let notes = std::fs::read(cluster.dir.path().join("notes.json")).unwrap();
    let notes: Value = serde_json::from_slice(&notes).unwrap();
    let store = cluster.stores.at(notes["store"].as_str().unwrap());
    fill_store(&store, &cluster.dir.path().join("store"));
    cluster
        .clock
        .jump_back(cluster.clock.now().0 - notes["killedAt"].as_u64().unwrap());

    let links = notes["links"].as_array().unwrap().iter().zip(1..);
    let starts = links.map(|(link, number)| {
        let mut options = cluster.options(number, NodeStart::Found);
        link.as_str()
            .unwrap()
            .clone_into(&mut options.addresses.link);
        let env = Env {
            links: cluster.network.links(&options.addresses.link),
            ..cluster.environment(number)
        };
        Node::start(options, env)
    });
    let started = join_all(starts).await.into_iter();
    let nodes = Vec::from_iter(started.map(|node| cluster.test_node(node.unwrap())));
    pass(30).await;
    (cluster, nodes)
}

async fn check_traces(node: &TestNode, tenant: &TenantId) {
    for number in 1..=TRACES {
        let (id, order) = (
            TraceId(number.to_be_bytes()),
            format!("{tenant}-{number:06}"),
        );
        let Ok(TraceLookup::Found(mut found)) = node.node.query().trace(tenant, id).await else {
            panic!("{order} is missing");
        };
        let is_kept = number % 5 != 0;
        let state = if is_kept {
            TraceState::Kept
        } else {
            TraceState::Dropped
        };
        assert_eq!(
            (found.state, &found.missing[..]),
            (state, &[][..]),
            "{order}"
        );
        let mut text = String::new();
        while let Some(piece) = found.reader.next().await.unwrap() {
            text += &String::from_utf8_lossy(&piece);
        }
        assert_eq!(text.matches(&order).count(), 2, "{order}");
        let results = node
            .search(tenant, SearchFilter::of(Test::tag("order", &order)))
            .await;
        let ids = Vec::from_iter(results.iter().map(|trace| trace.trace_id));
        assert_eq!(ids, Vec::from_iter(is_kept.then_some(id)), "{order}");
    }
}

/// The spans that were counted before the last ten traces, whose counts the kill has lost.
async fn counted_spans(node: &TestNode, tenant: &TenantId) -> u64 {
    let request = StatisticsRequest {
        from: UnixNanos(node.clock.now().0 - HOUR),
        ..crate::counts::request(node, tenant)
    };
    let answer = node.node.query().statistics(request).await.unwrap();
    answer
        .series
        .iter()
        .map(|series| series.tally.calls())
        .sum()
}

#[tokio::test(start_paused = true)]
async fn all_that_a_release_has_stored_is_there() {
    for name in [
        "0.1-node",
        "0.1-cluster",
        "0.2-node",
        "0.2-cluster",
        "0.3-node",
        "0.3-cluster",
    ] {
        eprintln!("{name}");
        let (_cluster, nodes) = open(name).await;
        for node in &nodes {
            let state = node.node.cluster();
            let rules = RulesFile::parse("- {key: password, do: drop}").ok();
            assert_eq!(RulesFile::in_force(&*state), rules);
            assert_eq!(state.tenants().len(), 3);
            let limits = state.stored(Kind::TENANT, "bank").unwrap().text;
            assert!(limits.contains(r#""queries":7"#), "{limits}");
        }
        for (node, tenant) in [(nodes.first(), "shop"), (nodes.last(), "bank")] {
            let (node, tenant) = (node.unwrap(), tenant.parse().unwrap());
            check_traces(node, &tenant).await;
            // 0.1 did not count.
            let least = if name.starts_with("0.1") { 0 } else { 40 };
            let counted = counted_spans(node, &tenant).await;
            assert!((least..=60).contains(&counted), "{counted}");
        }
        stop_all(nodes.into_iter().map(|node| node.node)).await;
    }
}
