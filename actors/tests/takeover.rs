//! A cluster starts from the store of another one, or takes its own store back after `node recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use spandrel_actors::membership::{NodeStart, settings_dir};
use spandrel_actors::{Node, StartError};
use spandrel_model::cold::Lacking;
use spandrel_model::edits::{AttributeAction, AttributeRule, RulesFile};
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::SearchFilter;
use spandrel_model::settings::{ClusterSetting, ColdTier, Kind, StoredSettings};
use spandrel_model::tenancy::{AccessMode, AccessSetting, Author, NewTokenRequest, Role};
use spandrel_raft::StoreClaim;
use spandrel_runtime::{Env, MemoryStore, StartPhase};
use spandrel_storage::archive::{SavedDocument, SavedSettings, names};
use spandrel_storage::disk::RealDisk;

use crate::limits::apply as apply_limits;
use crate::support::cold::{URL, manifests, move_now, turn_on};
use crate::support::members::{Cluster, join_at, stop_all};
use crate::support::{HOUR, TestNode, apply, pass, span, trace_id};

const TAKE_OVER: bool = false;
const READ_ONLY: bool = true;

pub(crate) fn shop() -> TenantId {
    "shop".parse().unwrap()
}

/// Keeps a trace of one span in the blocks of these nodes.
pub(crate) async fn keep(nodes: &[&TestNode], tenant: &TenantId, trace: u8) {
    nodes[0].send(tenant, &[span(trace, 1, 0)]).await;
    pass(15).await;
    for node in nodes {
        node.flush().await;
    }
}

pub(crate) fn objects(store: &MemoryStore, prefix: &str) -> BTreeMap<String, Bytes> {
    let mut objects = store.objects.lock().clone();
    objects.retain(|name, _| name.starts_with(prefix));
    objects
}

/// A node whose tenant `shop` has the moved traces 1 to 3, each in an hour of another day.
pub(crate) async fn production() -> (Cluster, TestNode, Arc<MemoryStore>) {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    let limits = "tenants: {shop: {retention: 30d}}";
    apply_limits(node.node.tenants().as_ref(), limits).await;
    turn_on(&node.node).await;
    for trace in 1..=3 {
        keep(&[&node], &shop(), trace).await;
        move_now(&node.node).await;
        cluster.clock.jump(24 * HOUR);
    }
    let store = cluster.stores.at(URL);
    (cluster, node, store)
}

/// Starts the node with this number, whose own seed has nothing in common with the store.
async fn start_in(
    cluster: &Cluster,
    (number, env): (u64, Env),
    is_read_only: bool,
) -> Result<TestNode, StartError> {
    let url = URL.to_owned();
    let mut options = cluster.options(number, NodeStart::FromCold { url, is_read_only });
    (options.seed.cluster_id, options.seed.routing_key) = (number, 77);
    options.seed.shards = 16;
    Ok(cluster.test_node(Node::start(options, env).await?))
}

pub(crate) async fn from_cold(cluster: &Cluster, number: u64, is_read_only: bool) -> TestNode {
    let node = (number, cluster.environment(number));
    start_in(cluster, node, is_read_only).await.unwrap()
}

async fn refusal(cluster: &Cluster, number: u64, is_read_only: bool) -> String {
    let node = (number, cluster.environment(number));
    let refused = start_in(cluster, node, is_read_only).await.err();
    refused.unwrap().to_string()
}

fn owner(store: &MemoryStore) -> u64 {
    let text = String::from_utf8(store.objects.lock()[names::OWNER].to_vec()).unwrap();
    u64::from_str_radix(text.trim(), 16).unwrap()
}

pub(crate) async fn found(node: &TestNode, traces: std::ops::RangeInclusive<u8>) -> Vec<u8> {
    let mut found = Vec::new();
    for trace in traces {
        found.extend(node.find(&shop(), trace).await.map(|_| trace));
    }
    found
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_has_the_settings_and_traces_and_the_old_one_keeps_its_blocks() {
    let (cluster, old, store) = production().await;
    let (author, access) = (Author::default(), old.node.access("local"));
    let request = NewTokenRequest {
        name: "reader".to_owned(),
        role: Role::Read,
        tenant: None,
        lifetime: None,
    };
    let token = access.create_token(&author, request).await.unwrap();
    let rules = "- {key: user.email, do: keyed_hash}";
    apply::<RulesFile>(&old.node, rules).await.unwrap();
    let mode = old
        .node
        .admin()
        .set(&author, &AccessSetting::from(AccessMode::Always))
        .await;
    mode.unwrap();
    keep(&[&old], &shop(), 4).await;
    let (before, saved) = (old.node.cluster(), objects(&store, names::SETTINGS));
    let has = |part: &[u8]| {
        saved[names::SETTINGS]
            .windows(part.len())
            .any(|one| one == part)
    };
    assert!(has(b"keyed_hash") && !has(token.id.as_bytes()) && !has(&before.tenancy.secret.0));

    let new = from_cold(&cluster, 7, TAKE_OVER).await;
    assert_eq!(
        (owner(&store), found(&new, 1..=4).await),
        (7, vec![1, 2, 3])
    );
    let after = new.node.cluster();
    for kind in [Kind::POLICY, Kind::RETENTION, Kind::RULES, Kind::ACCESS] {
        assert_eq!(after.current(kind).text, before.current(kind).text);
    }
    assert_eq!(after.texts(Kind::TENANT), before.texts(Kind::TENANT));
    assert!(after.texts(Kind::TOKEN).is_empty());
    assert_eq!(objects(&store, names::MANIFESTS).len(), 3);
    assert_eq!(new.search(&shop(), SearchFilter::default()).await.len(), 3);
    let by_mail = Predicate::Test(Test::tag("user.email", "ann"));
    let request = new.request(&shop(), SearchFilter::of(by_mail));
    let receipt = new.node.query().search(request).await.unwrap().receipt;
    assert!(!receipt.is_complete() && receipt.missing[0].reason.contains("keyed_hash"));

    let archives = objects(&store, "t=");
    cluster.clock.leap(8 * 24 * HOUR, &old.node).await;
    cluster.clock.leap(0, &new.node).await;
    pass(90).await;
    let status = old.node.cold().status().await;
    assert!(status.error.unwrap().contains("belongs to cluster"));
    assert_eq!(found(&old, 1..=4).await, [1, 2, 3, 4]);
    assert_eq!(objects(&store, "t="), archives);

    keep(&[&new], &shop(), 5).await;
    move_now(&new.node).await;
    let joined = cluster.try_start(8, join_at(&[7])).await.unwrap();
    let joined = cluster.test_node(joined);
    pass(10).await;
    assert_eq!(found(&joined, 1..=5).await, [1, 2, 3, 5]);
    stop_all([joined.node, new.node, old.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_continues_a_takeover_and_never_takes_the_store_back() {
    let (cluster, old, store) = production().await;
    old.node.stop().await;
    assert!(
        refusal(&cluster, 1, TAKE_OVER)
            .await
            .contains("was not founded from a store")
    );

    // The store fails for the nodes 6 and 7 as they begin to adopt it.
    for number in [6, 7] {
        let failing = Arc::clone(&store);
        let env = Env {
            start_phase: Arc::new(move |phase| {
                let is_late = matches!(phase, StartPhase::Replaying | StartPhase::Adopting);
                failing.is_absent.store(is_late, Ordering::Relaxed);
            }),
            ..cluster.environment(number)
        };
        let failed = start_in(&cluster, (number, env), TAKE_OVER).await.err();
        assert!(failed.unwrap().reason.contains("continues"));
        store.is_absent.store(false, Ordering::Relaxed);
    }
    assert!(
        refusal(&cluster, 7, READ_ONLY)
            .await
            .contains("--take-over")
    );
    let node = from_cold(&cluster, 7, TAKE_OVER).await;
    assert_eq!(found(&node, 1..=3).await, [1, 2, 3]);
    node.node.stop().await;
    assert!(
        refusal(&cluster, 6, TAKE_OVER)
            .await
            .contains("has taken the store over")
    );

    let later = from_cold(&cluster, 8, TAKE_OVER).await;
    let node = from_cold(&cluster, 7, TAKE_OVER).await;
    pass(30).await;
    assert_eq!(
        (owner(&store), found(&later, 1..=3).await),
        (8, vec![1, 2, 3])
    );
    assert!(!node.node.cold().status().await.is_reachable);
    stop_all([node.node, later.node]).await;
}

#[tokio::test(start_paused = true)]
async fn archives_without_a_manifest_are_found_and_damaged_ones_are_named() {
    let (cluster, old, store) = production().await;
    let hours: Vec<_> = manifests(&old.node, &store).into_values().collect();
    old.node.stop().await;
    let head = |hour: usize| names::head(&hours[hour].of(&shop())[0].id);
    let named: Vec<String> = objects(&store, names::MANIFESTS).into_keys().collect();
    {
        // The first hour has lost its manifest, the second has a damaged head, and the third both.
        let mut objects = store.objects.lock();
        objects.remove(&named[0]);
        objects.remove(&named[2]);
        objects.insert(head(1), Bytes::from_static(b"damaged"));
        objects.insert(head(2), Bytes::from_static(b"damaged"));
    }
    let new = from_cold(&cluster, 7, TAKE_OVER).await;
    let warnings = new.node.cold().status().await.warnings;
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains(&head(1)) && warnings[0].contains("incomplete"));
    assert!(warnings[1].contains(&head(2)) && warnings[1].contains("incomplete"));
    assert_eq!(found(&new, 1..=1).await, [1]);
    assert!(new.node.query().trace(&shop(), trace_id(2)).await.is_err());
    let listed: Vec<_> = manifests(&new.node, &store).into_values().collect();
    assert_eq!(listed[2].of(&shop())[0].id, hours[2].of(&shop())[0].id);
    new.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_changes_nothing_and_follows_the_deletions_of_the_owner() {
    let (cluster, old, store) = production().await;
    pass(30).await;
    let (before, author) = (objects(&store, ""), Author::default());
    let rehearsal = from_cold(&cluster, 7, READ_ONLY).await;
    assert_eq!(found(&rehearsal, 1..=3).await, [1, 2, 3]);
    let cold = rehearsal.node.cold();
    let status = cold.status().await;
    assert!(status.is_read_only && status.is_reachable && status.error.is_none());
    for refused in [
        cold.start_move(&author, 0).await,
        cold.turn_on(&author, None, None, Lacking::Refuse).await,
    ] {
        assert!(refused.unwrap_err().message.contains("--read-only"));
    }
    assert!(cluster.try_start(8, join_at(&[7])).await.is_err());
    keep(&[&rehearsal], &shop(), 4).await;
    cluster.clock.leap(8 * 24 * HOUR, &old.node).await;
    cluster.clock.leap(0, &rehearsal.node).await;
    rehearsal.node.stop().await;
    std::fs::remove_file(cluster.data_dir(7).join("cold/catalogue-2.redb")).unwrap();
    let rehearsal = from_cold(&cluster, 7, READ_ONLY).await;
    pass(30).await;
    assert_eq!(found(&rehearsal, 1..=4).await, [1, 2, 3, 4]);
    assert_eq!(objects(&store, ""), before);

    let shorter = "tenants: {shop: {retention: 228h}}";
    apply_limits(old.node.tenants().as_ref(), shorter).await;
    cluster.clock.jump(HOUR);
    pass(130).await;
    assert_eq!(found(&rehearsal, 1..=4).await, [3, 4]);

    let before = objects(&store, "");
    let tenants = rehearsal.node.tenants();
    tenants.delete(&author, &shop(), true).await.unwrap();
    pass(70).await;
    assert_eq!(objects(&store, ""), before);
    stop_all([rehearsal.node, old.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovered_cluster_takes_its_store_back() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    pass(15).await;
    apply_limits(nodes[0].node.tenants().as_ref(), "tenants: {shop: {}}").await;
    turn_on(&nodes[1].node).await;
    let store = cluster.stores.at(URL);
    assert!(!objects(&store, names::SETTINGS).is_empty());
    keep(&nodes.each_ref(), &shop(), 1).await;
    let moved_before = move_now(&nodes[0].node).await.moved_before;
    cluster.clock.jump(3 * HOUR);
    keep(&nodes.each_ref(), &shop(), 2).await;
    cluster.clock.jump(2 * HOUR);
    pass(30).await;
    stop_all(nodes.into_iter().rev().map(|one| one.node)).await;

    let (dir, lost) = (settings_dir(&cluster.data_dir(1)), [2, 3].map(NodeId));
    spandrel_raft::recover(
        &RealDisk,
        &dir,
        9,
        &BTreeSet::from(lost),
        StoreClaim::TakeOver,
    )
    .unwrap();
    let node = cluster.test_node(cluster.restart(1).await);
    pass(15).await;
    let tier = ColdTier::in_force(&*node.node.cluster()).unwrap();
    assert_eq!((owner(&store), tier.owner), (9, 9));
    let status = node.node.cold().status().await;
    assert_eq!((status.moved_before, status.error), (moved_before, None));
    assert_eq!(move_now(&node.node).await.archived.spans, 2);
    assert_eq!(found(&node, 1..=2).await, [1, 2]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_golden_settings_found_a_cluster() {
    let document = |kind: &str, name: &str, text: &str| SavedDocument {
        kind: kind.to_owned(),
        name: name.to_owned(),
        text: text.to_owned(),
    };
    let settings = SavedSettings {
        routing_key: 0x0102_0304_0506_0708,
        shards: 8,
        replication: 3,
        retention_seconds: 30 * 86_400,
        is_enabled: true,
        after_seconds: 86_400,
        policy_yaml: "policies:\n  - {name: all, type: always_sample}\n".to_owned(),
        legacy_rules: vec![AttributeRule {
            key: "db.*".to_owned(),
            action: AttributeAction::Truncate { max_bytes: 64 },
        }],
        tenants: vec![TenantId::default(), shop()],
        documents: vec![
            document("access", "mode", "\"always\""),
            document("link", "required_version", "5"),
            document("tenant", "shop", "{\"retention\":7200}"),
        ],
    };
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../storage/tests/golden/settings-1.bin"
    );
    #[allow(clippy::disallowed_methods)] // asks for a new golden file
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, settings.encode()).unwrap();
    }
    let golden = std::fs::read(path).unwrap();
    assert_eq!(SavedSettings::decode(&golden).unwrap(), settings);
    assert!((0..golden.len()).all(|end| SavedSettings::decode(&golden[..end]).is_err()));

    let cluster = Cluster::new();
    assert!(
        refusal(&cluster, 7, TAKE_OVER)
            .await
            .contains("no object `owner`")
    );
    let store = cluster.stores.at(URL);
    let owner = (names::OWNER, b"00000000000000ff\n".to_vec());
    let objects = [owner, (names::SETTINGS, golden[1..].to_vec())];
    let objects = objects.map(|(name, bytes)| (name.to_owned(), bytes.into()));
    store.objects.lock().extend(objects);
    let refused = refusal(&cluster, 7, TAKE_OVER).await;
    assert!(refused.contains("`settings`") && refused.contains("put it back"));
    let intact = (names::SETTINGS.to_owned(), golden.into());
    store.objects.lock().extend([intact]);
    let node = from_cold(&cluster, 7, TAKE_OVER).await.node;
    assert_ne!(node.cluster().policy.yaml, KEEP_ALL_POLICY);
    // The new cluster writes the settings that it has got.
    store.objects.lock().remove(names::SETTINGS);
    turn_on(&node).await;
    let written = SavedSettings::decode(&store.objects.lock()[names::SETTINGS]);
    assert_eq!(written.unwrap(), settings);
    node.stop().await;
}

/// The leader's round wrote other settings before the command had read its own back, and `cold on` failed.
#[tokio::test(start_paused = true)]
async fn settings_that_another_write_has_replaced_are_written_again() {
    let cluster = Cluster::new();
    let (node, store) = (cluster.found().await, cluster.stores.at(URL));
    let limits = "tenants: {shop: {retention: 30d}}";
    apply_limits(node.tenants().as_ref(), limits).await;
    let other = (names::SETTINGS.to_owned(), Bytes::from("earlier settings"));
    store.overtaking.lock().extend([other]);
    turn_on(&node).await;
    assert!(store.overtaking.lock().is_empty());
    let written = SavedSettings::decode(&store.objects.lock()[names::SETTINGS]);
    assert!(written.unwrap().tenants.contains(&shop()));
    node.stop().await;
}
