//! Policies that a node refuses, and those that need all nodes upgraded.

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::settings::{Kind, PolicyFile, VERSION_0_1, VERSION_0_2};
use spandrel_runtime::required_version;

use crate::support::members::{Cluster, address, same_state, stop_all};
use crate::support::{TestClock, apply, environment, options, pass, start};

const BY_TIER: &str = "policies: [{name: premium, type: tier, values: [premium]}]";

/// A policy that only drops would keep no trace at all. A node that belongs to a cluster ignores such a file and
/// starts.
#[tokio::test(start_paused = true)]
async fn a_new_policy_that_keeps_nothing_is_refused() {
    const DROP_ONLY: &str =
        "policies: [{name: probes, type: drop, drop_sub_policy: [{type: trace_flags}]}]";
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let founded = Node::start(options(dir.path(), DROP_ONLY), environment(&clock)).await;
    let refused = founded.err().expect("refused").to_string();
    assert!(refused.contains("no trace is ever kept"), "{refused}");
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let applied = apply::<PolicyFile>(&node.node, DROP_ONLY).await;
    let refused = applied.unwrap_err();
    assert!(refused.message.contains("type: always_sample"), "{refused}");
    node.node.stop().await;
    let node = start(dir.path(), &clock, DROP_ONLY).await;
    assert_eq!(
        node.node.admin().settings().current(Kind::POLICY).text,
        KEEP_ALL_POLICY
    );
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_policy_with_tiers_or_traceql_waits_for_the_upgrade_of_all_nodes() {
    let cluster = Cluster::new();
    cluster.network.set_version(&address(3), VERSION_0_1);
    let nodes = cluster.three().await;
    let by_priority = format!("{KEEP_ALL_POLICY}priorities: {{tiers: {{free: low}}}}");
    let by_query = "policies: [{name: all, type: traceql, query: '{}'}]";
    for yaml in [BY_TIER, &by_priority, by_query] {
        let refused = apply::<PolicyFile>(&nodes[0], yaml).await.unwrap_err();
        assert_eq!(refused.code, "older_nodes");
    }
    let by_tenant = BY_TIER.replace("tier", "tenant");
    apply::<PolicyFile>(&nodes[0], &by_tenant).await.unwrap();
    let state = same_state(&nodes.each_ref()).await;
    assert_eq!(required_version(&state), VERSION_0_1);

    cluster.network.set_version(&address(3), VERSION_0_2);
    pass(1).await;
    apply::<PolicyFile>(&nodes[0], BY_TIER).await.unwrap();
    let state = same_state(&nodes.each_ref()).await;
    assert_eq!(required_version(&state), VERSION_0_2);
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_founded_with_tiers_in_its_policy_requires_newer_nodes() {
    // The second start has a used directory, and ignores its policy.
    for (policies, is_required) in [
        ([BY_TIER, KEEP_ALL_POLICY], true),
        ([KEEP_ALL_POLICY, BY_TIER], false),
    ] {
        let cluster = Cluster::new();
        for policy in policies {
            let mut options = cluster.options(1, NodeStart::Found);
            options.seed.policy_yaml = policy.to_owned();
            let node = Node::start(options, cluster.environment(1)).await.unwrap();
            assert_eq!(
                required_version(&node.cluster()) == VERSION_0_2,
                is_required
            );
            node.stop().await;
        }
    }
}
