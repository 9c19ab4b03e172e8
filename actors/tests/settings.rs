//! Changes of the cluster's settings while a node runs.

use std::collections::BTreeSet;

use spandrel_link::VERSION_0_2;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::RulesFile;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{SearchFilter, TagCondition};
use spandrel_runtime::required_version;

use crate::support::members::{Cluster, address, same_state, stop_all};
use crate::support::{Sent, TestClock, TestNode, pass, span, start, trace_id};

const DAY: u64 = 86_400;

async fn find(node: &TestNode, test: Test) -> BTreeSet<TraceId> {
    let filter = SearchFilter {
        also: Predicate::Test(test),
        ..SearchFilter::default()
    };
    let found = node.search(&TenantId::default(), filter).await;
    found.into_iter().map(|trace| trace.trace_id).collect()
}

/// Rules change the spans that arrive after them: neither a live trace nor a stored one shows the value then.
#[tokio::test(start_paused = true)]
async fn attribute_rules_apply_to_spans_that_arrive_later() {
    let (dir, clock, tenant) = (
        tempfile::tempdir().unwrap(),
        TestClock::new(),
        TenantId::default(),
    );
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let note = || {
        Test::Tag(TagCondition {
            key: "shop.note".to_owned(),
            value: "ann@example.com".to_owned(),
        })
    };
    let of_ann = |trace: u8| Sent {
        note: "ann@example.com",
        has_event: trace.is_multiple_of(2),
        ..span(trace, 1, 0)
    };
    node.send(&tenant, &[of_ann(1), of_ann(2)]).await;
    let admin = node.node.admin();
    let rules = RulesFile::parse("- {key: shop.*, do: hash}").unwrap();
    let applied = admin.apply_rules(rules.clone()).await.unwrap();
    assert_eq!((applied.version, &applied.yaml), (2, &rules.render()));
    node.send(&tenant, &[of_ann(3), of_ann(4)]).await;

    let ids = |traces: &[u8]| {
        traces
            .iter()
            .copied()
            .map(trace_id)
            .collect::<BTreeSet<_>>()
    };
    for _ in 0..2 {
        // A hashed value is found by its clear text.
        assert_eq!(find(&node, note()).await, ids(&[1, 2, 3, 4]));
        let has_key = Test::Exists("shop.note".to_owned());
        assert_eq!(find(&node, has_key).await, ids(&[1, 2, 3, 4]));
        pass(12).await;
        node.flush().await;
    }
    node.node.stop().await;

    // They are part of the settings.
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    assert_eq!(node.node.admin().rules().await, applied);
    node.send(&tenant, &[of_ann(5)]).await;
    assert_eq!(find(&node, note()).await, ids(&[1, 2, 3, 4, 5]));
    node.node.stop().await;
}

/// Rules that older versions do not know replace simple ones, and simple ones replace them.
#[tokio::test(start_paused = true)]
async fn rules_of_both_kinds_replace_each_other() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let (admin, tenant) = (node.node.admin(), TenantId::default());
    let apply = async |yaml: &str| {
        let file = RulesFile::parse(yaml).unwrap();
        let applied = admin.apply_rules(file.clone()).await.unwrap();
        assert_eq!(applied.yaml, file.render());
        applied.version
    };
    let has = |key: &str| Test::Exists(key.to_owned());
    let counts = async || {
        let found = |key| find(&node, has(key));
        [
            found("shop.note").await.len(),
            found("memo").await.len(),
            found("team").await.len(),
        ]
    };
    assert_eq!(apply("- {key: shop.note, do: drop}").await, 2);
    node.send(&tenant, &[span(1, 1, 0)]).await;
    assert_eq!(counts().await, [0, 0, 0]);
    // Versions jumped with the kind of the rules, and with other settings.
    admin.create_tenant("shop".parse().unwrap()).await.unwrap();
    let renaming = "- {key: shop.note, do: {rename: memo}}\n- {add: {team: payments}}";
    assert_eq!((apply(renaming).await, apply(renaming).await), (3, 3));
    node.send(&tenant, &[span(2, 1, 0)]).await;
    assert_eq!(counts().await, [0, 1, 1]);
    assert_eq!(apply("- {key: other, do: hash}").await, 4);
    node.send(&tenant, &[span(3, 1, 0)]).await;
    assert_eq!(counts().await, [1, 1, 1]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rules_that_an_older_node_would_ignore_wait_for_its_upgrade() {
    let cluster = Cluster::new();
    cluster.network.set_version(&address(3), VERSION_0_2 - 1);
    let nodes = cluster.three().await;
    let admin = nodes[0].admin();
    let apply = async |yaml: &str| admin.apply_rules(RulesFile::parse(yaml).unwrap()).await;
    let mask = "- {key: url.full, do: {mask: 'token=[^&]+'}}";

    // The older node gets the rules that it knows, also while it is down.
    cluster.network.cut_off(&address(3));
    pass(1).await;
    assert_eq!(apply("- {key: a, do: drop}").await.unwrap().version, 2);
    cluster.network.heal(&address(3));
    pass(1).await;
    assert_eq!(
        apply("- {key: a, do: keyed_hash}").await.unwrap().version,
        3
    );
    for unknown in [mask, "- {key: otel.status_description, do: drop}"] {
        let refused = apply(unknown).await.unwrap_err();
        assert_eq!(refused.code, "older_nodes");
        assert!(refused.message.contains("version: 3."), "{refused}");
    }
    let state = same_state(&nodes.each_ref()).await;
    assert_eq!(required_version(&state), VERSION_0_2 - 1);
    assert_eq!(
        (state.attributes.rules.len(), state.tenancy.audit.len()),
        (0, 1)
    );

    cluster.network.set_version(&address(3), VERSION_0_2);
    pass(1).await;
    assert_eq!(apply(mask).await.unwrap().version, 4);
    let state = same_state(&nodes.each_ref()).await;
    assert_eq!(required_version(&state), VERSION_0_2);
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_shorter_retention_needs_the_consent_to_the_loss() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let admin = node.node.admin();
    let retention = async || node.node.admin().status().await.retention_seconds;
    let before = retention().await;
    let refused = admin.set_retention(before - DAY, false).await.unwrap_err();
    assert_eq!(refused.code, "loss");
    // Sixty years, and a minute.
    for seconds in [60 * 365 * DAY, 60] {
        let refused = admin.set_retention(seconds, true).await.unwrap_err();
        assert_eq!(refused.code, "invalid", "{refused}");
    }
    assert_eq!(retention().await, before);
    admin.set_retention(before + DAY, false).await.unwrap();
    assert_eq!(retention().await, before + DAY);
    admin.set_retention(2 * DAY, true).await.unwrap();
    assert_eq!(retention().await, 2 * DAY);
    node.node.stop().await;
}
