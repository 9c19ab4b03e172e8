//! Policies that a node refuses, and those that need all nodes upgraded.

use spandrel_actors::Node;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::settings::{Kind, PolicyFile};

use crate::support::{TestClock, apply, environment, options, start};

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
