//! Changes of the cluster's settings while a node runs.

use std::collections::BTreeSet;

use spandrel_model::edits::RulesFile;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{SearchFilter, TagCondition};
use spandrel_model::settings::{
    ClusterSetting, IndexedKeys, Kind, Retention, Scope, Update, invalid,
};
use spandrel_model::tenancy::Author;

use crate::support::members::{Cluster, same_state, stop_all};
use crate::support::{Sent, TestClock, TestNode, apply, pass, span, start, trace_id};

const DAY: u64 = 86_400;

async fn find(node: &TestNode, test: Test) -> BTreeSet<TraceId> {
    let filter = SearchFilter::of(Predicate::Test(test));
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
    let applied = admin.set(&Author::default(), &rules).await.unwrap();
    assert_eq!((applied.version, &applied.text), (2, &rules.render()));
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
    assert_eq!(node.node.admin().settings().current(Kind::RULES), applied);
    node.send(&tenant, &[of_ann(5)]).await;
    assert_eq!(find(&node, note()).await, ids(&[1, 2, 3, 4, 5]));
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_change_of_the_rules_gets_the_next_version() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let (admin, tenant) = (node.node.admin(), TenantId::default());
    let apply = async |yaml: &str| {
        let file = RulesFile::parse(yaml).unwrap();
        let applied = admin.set(&Author::default(), &file).await.unwrap();
        assert_eq!(applied.text, file.render());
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
    // Other settings do not count.
    admin
        .create_tenant(&Author::default(), "shop".parse().unwrap())
        .await
        .unwrap();
    let renaming = "- {key: shop.note, do: {rename: memo}}\n- {add: {team: payments}}";
    assert_eq!((apply(renaming).await, apply(renaming).await), (3, 3));
    node.send(&tenant, &[span(2, 1, 0)]).await;
    assert_eq!(counts().await, [0, 1, 1]);
    assert_eq!(apply("- {key: other, do: hash}").await, 4);
    node.send(&tenant, &[span(3, 1, 0)]).await;
    assert_eq!(counts().await, [1, 1, 1]);
    node.node.stop().await;
}

/// A setting that only this test knows.
#[derive(Debug, PartialEq)]
struct Volume(u8);

impl ClusterSetting for Volume {
    const KIND: Kind = Kind::new("volume", "volume", Scope::Cluster("all"));

    fn parse(text: &str) -> Result<Self, PortError> {
        text.parse().map(Self).map_err(invalid::<Self>)
    }

    fn print(&self) -> String {
        self.0.to_string()
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_setting_is_stored_compared_and_recorded() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    let admin = nodes[0].admin();
    let stale = Update::new(&*admin.settings(), &Volume(3)).unwrap();
    // The link secret was the first change.
    assert_eq!(apply::<Volume>(&nodes[1], "7").await.unwrap().version, 2);
    let refused = admin.store(&Author::default(), stale).await.unwrap_err();
    assert_eq!(
        (refused.class, refused.code),
        (ErrorClass::Unavailable, "settings")
    );
    let state = same_state(&nodes.each_ref()).await;
    assert_eq!(Volume::in_force(&*state), Some(Volume(7)));

    pass(1).await;
    apply::<Volume>(&nodes[0], "11").await.unwrap();
    let state = same_state(&nodes.each_ref()).await;
    let note = state.tenancy.audit.back().unwrap();
    assert_eq!(
        [&note.setting, &note.before, &note.after],
        ["volume", "7", "11"]
    );
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn no_key_is_both_indexed_and_named_by_no_index() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await.node;
    let rules = "[{key: http.route, do: no_index}, {key: '*', do: no_index}]";
    let refused = apply::<RulesFile>(&node, rules).await.unwrap_err();
    assert!(refused.message.contains("index remove http.route"));
    apply::<IndexedKeys>(&node, "[]").await.unwrap();
    apply::<RulesFile>(&node, rules).await.unwrap();
    let refused = apply::<IndexedKeys>(&node, r#"["http.route"]"#).await;
    assert!(refused.unwrap_err().message.contains("rule 1 keeps"));
    apply::<IndexedKeys>(&node, r#"["region"]"#).await.unwrap();
    node.stop().await;
}

/// Spans reach their primary and its followers with the scan of the node that took them.
#[tokio::test(start_paused = true)]
async fn each_replica_finds_all_traces_by_an_added_key() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let (tenant, keys) = (TenantId::default(), r#"["shop.note"]"#);
    pass(30).await;

    let noted = |trace: u8, id: u8, note| Sent {
        note,
        has_event: trace.is_multiple_of(2),
        ..span(trace, id, 0)
    };
    let before = [noted(1, 1, "rare"), noted(2, 1, "rare"), span(3, 1, 0)];
    nodes[1].send(&tenant, &before).await;
    apply::<IndexedKeys>(&nodes[0].node, keys).await.unwrap();
    for (node, trace) in nodes.iter().zip(1..) {
        let after = [span(trace, 2, 1), noted(trace + 3, 1, "rare")];
        node.send(&tenant, &after).await;
    }
    let filter = SearchFilter::of(Test::tag("shop.note", "rare"));
    for seconds in [1, 12, 1] {
        pass(seconds).await;
        for node in &nodes {
            let request = node.request(&tenant, filter.clone());
            let found = node.node.query_local().search(request).await.unwrap();
            let found: BTreeSet<_> = found.traces.iter().map(|one| one.trace_id).collect();
            assert_eq!(found, [1, 2, 4, 5, 6].map(trace_id).into());
            if seconds > 1 {
                node.flush().await;
            }
        }
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_shorter_retention_needs_the_consent_to_the_loss() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let admin = node.node.admin();
    let retention = async || node.node.admin().status().await.retention_seconds;
    let set = async |seconds| admin.set(&Author::default(), &Retention(seconds)).await;
    let before = retention().await;
    let refused = Retention(before - DAY)
        .check_no_loss(&*admin.settings())
        .unwrap_err();
    assert_eq!(refused.code, "loss");
    // Sixty years, and a minute.
    for seconds in [60 * 365 * DAY, 60] {
        let refused = set(seconds).await.unwrap_err();
        assert_eq!(refused.code, "invalid", "{refused}");
    }
    assert_eq!(retention().await, before);
    assert!(
        Retention(before + DAY)
            .check_no_loss(&*admin.settings())
            .is_ok()
    );
    set(before + DAY).await.unwrap();
    assert_eq!(retention().await, before + DAY);
    set(2 * DAY).await.unwrap();
    assert_eq!(retention().await, 2 * DAY);
    node.node.stop().await;
}
