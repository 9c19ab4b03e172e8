//! A copy of a cluster's directory harms nothing in the store, and `cold adopt` lets it go on.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use spandrel_actors::membership::settings_dir;
use spandrel_model::cold::{AdoptRequest, Lacking};
use spandrel_model::ids::TenantId;
use spandrel_model::ports::{TraceAbsence, TraceLookup};
use spandrel_model::search::SearchFilter;
use spandrel_model::services::MapRequest;
use spandrel_model::settings::{ClusterSetting, OwnRevisions, Retention};
use spandrel_model::tenancy::{Author, Limit, Setting};
use spandrel_raft::StoreClaim;
use spandrel_storage::archive::names;
use spandrel_storage::disk::RealDisk;

use crate::limits::apply as apply_limits;
use crate::support::cold::{URL, finished, move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, TestNode, apply, pass, trace_id};
use crate::takeover::{found, keep, objects, production, shop};

const DAY_S: u64 = 86_400;
/// The number of the directory with the backup.
pub(crate) const COPY: u64 = 9;

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Stops the first node, copies its directory, and starts it again.
pub(crate) async fn back_up(cluster: &Cluster, node: TestNode) -> TestNode {
    node.node.stop().await;
    copy_directory(&cluster.data_dir(1), &cluster.data_dir(COPY));
    cluster.test_node(cluster.restart(1).await)
}

async fn set_retention(node: &TestNode, days: u64) {
    apply::<Retention>(&node.node, &(days * DAY_S).to_string())
        .await
        .unwrap();
    pass(6).await;
}

pub(crate) async fn adopt(node: &TestNode, request: AdoptRequest) -> Result<(), String> {
    let started = node
        .node
        .cold()
        .start_adopt(&Author::default(), request)
        .await;
    started.map_err(|error| error.message)?;
    finished(&node.node).await.error.map_or(Ok(()), Err)
}

async fn is_behind(node: &TestNode) -> bool {
    node.node.cold().status().await.is_behind
}

async fn is_complete(node: &TestNode) -> bool {
    let (query, search) = (
        node.node.query(),
        node.request(&shop(), SearchFilter::default()),
    );
    let map = MapRequest {
        tenant: shop(),
        from: search.filter.from,
        to: search.filter.to,
        service: None,
        scoping: Default::default(),
        timeout_ms: 5_000,
    };
    let missing = query.service_map(map).await.unwrap().receipt.missing;
    let is_complete = query.search(search).await.unwrap().receipt.is_complete();
    assert_eq!(
        missing
            .iter()
            .any(|part| part.reason.contains("cold adopt")),
        !is_complete
    );
    is_complete
}

#[tokio::test(start_paused = true)]
async fn answers_say_that_a_node_has_not_reached_its_store_since_its_start() {
    let (cluster, node, store) = production().await;
    let node = back_up(&cluster, node).await;
    set_retention(&node, 9).await;
    node.node.stop().await;
    let is_unchecked = async |node: &TestNode| {
        let search = node.request(&shop(), SearchFilter::default());
        node.node
            .query()
            .search(search)
            .await
            .unwrap()
            .receipt
            .store_unchecked
    };
    for directory in [COPY, 1] {
        store.is_absent.store(true, Ordering::Relaxed);
        let node = cluster.test_node(cluster.restart(directory).await);
        pass(10).await;
        assert!(is_unchecked(&node).await);
        let fetched = node.node.query().trace(&shop(), trace_id(9)).await;
        assert!(matches!(
            fetched,
            Ok(TraceLookup::Absent(TraceAbsence::Unknown {
                store_unchecked: true,
                ..
            }))
        ));
        store.is_absent.store(false, Ordering::Relaxed);
        pass(30).await;
        assert_eq!(is_complete(&node).await, directory != COPY);
        store.is_absent.store(true, Ordering::Relaxed);
        pass(70).await;
        assert!(!is_unchecked(&node).await);
        node.node.stop().await;
    }
}

/// A backup that was started for a test deleted production's archives by its older, shorter retention.
#[tokio::test(start_paused = true)]
async fn a_restored_backup_deletes_nothing_before_or_after_it_adopts_the_store() {
    let cluster = Cluster::new();
    let (node, store) = (
        cluster.test_node(cluster.found().await),
        cluster.stores.at(URL),
    );
    apply::<Retention>(&node.node, "7200").await.unwrap();
    let limits = "tenants: {shop: {retention: 3h}, bank: {retention: 5h}}";
    apply_limits(node.node.tenants().as_ref(), limits).await;
    turn_on(&node.node).await;
    keep(&[&node], &shop(), 1).await;
    move_now(&node.node).await;
    cluster.clock.jump(HOUR);
    keep(&[&node], &shop(), 2).await;
    let node = back_up(&cluster, node).await;
    let limits = "{tiers: {gold: {retention: 400d}}, tenants: {shop: {retention: 90d}, bank: {retention: 1h}, new: {tier: gold}}}";
    apply_limits(node.node.tenants().as_ref(), limits).await;
    set_retention(&node, 180).await;
    cluster.clock.jump(2 * HOUR);
    keep(&[&node], &shop(), 3).await;
    move_now(&node.node).await;
    node.node.stop().await;
    cluster.clock.jump(12 * HOUR);

    let (before, archives) = (objects(&store, ""), objects(&store, "t="));
    let copy = cluster.test_node(cluster.restart(COPY).await);
    let fetched = copy.node.query().trace(&shop(), trace_id(3)).await;
    assert!(fetched.err().unwrap().message.contains("cold adopt"));
    pass(30).await;
    // A restart and changes while the store is away do not let the copy catch up.
    store.is_absent.store(true, Ordering::Relaxed);
    copy.node.stop().await;
    let copy = cluster.test_node(cluster.restart(COPY).await);
    pass(30).await;
    assert!(!is_complete(&copy).await);
    for days in 3..9 {
        set_retention(&copy, days).await;
    }
    store.is_absent.store(false, Ordering::Relaxed);
    pass(70).await;
    assert!(is_behind(&copy).await && !is_complete(&copy).await);
    assert!(
        copy.node
            .cold()
            .turn_on(&Author::default(), None, None, Lacking::GiveUp)
            .await
            .is_err()
    );
    assert!(copy.node.admin().status().await.block_bytes > 0);
    assert_eq!(objects(&store, ""), before);

    adopt(&copy, AdoptRequest::default()).await.unwrap();
    pass(30).await;
    assert!(is_complete(&copy).await);
    assert_eq!(found(&copy, 1..=4).await, [1, 2, 3]);
    assert_eq!(objects(&store, "t="), archives);
    for (tenant, hours) in [
        ("default", 180 * 24),
        ("shop", 90 * 24),
        ("bank", 5),
        ("new", 400 * 24),
    ] {
        let view = copy
            .node
            .tenants()
            .tenant(&tenant.parse::<TenantId>().unwrap())
            .await
            .unwrap();
        let retention = view.limits.iter().find(|one| one.limit == Limit::Retention);
        assert_eq!(
            retention.unwrap().setting,
            Setting::Of(hours * 3_600),
            "{tenant}"
        );
    }
    copy.node.stop().await;
}

/// `cold on` made an empty mount point the backup's store, where its revisions passed those of production. Once the real
/// store was mounted, the backup took it for its own and deleted the archives.
#[tokio::test(start_paused = true)]
async fn a_backup_cannot_catch_up_in_another_store() {
    let cluster = Cluster::new();
    let (node, store) = (
        cluster.test_node(cluster.found().await),
        cluster.stores.at(URL),
    );
    turn_on(&node.node).await;
    let node = back_up(&cluster, node).await;
    apply_limits(
        node.node.tenants().as_ref(),
        "tenants: {shop: {retention: 90d}}",
    )
    .await;
    keep(&[&node], &shop(), 1).await;
    move_now(&node.node).await;
    let revision = |node: &TestNode| {
        OwnRevisions::in_force(&*node.node.cluster())
            .unwrap()
            .newest
            .number
    };
    let reached = revision(&node);
    node.node.stop().await;
    let real = std::mem::take(&mut *store.objects.lock());
    let copy = cluster.test_node(cluster.restart(COPY).await);
    turn_on(&copy.node).await;
    for days in 10..20 {
        set_retention(&copy, days).await;
    }
    assert!(revision(&copy) > reached);

    store.objects.lock().clone_from(&real);
    pass(70).await;

    assert!(is_behind(&copy).await);
    assert_eq!(objects(&store, ""), real);
    adopt(&copy, AdoptRequest::default()).await.unwrap();
    assert_eq!(found(&copy, 1..=2).await, [1]);
    copy.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn of_two_equal_copies_the_first_to_write_goes_on_until_the_other_adopts() {
    let (cluster, node, store) = production().await;
    let node = back_up(&cluster, node).await;
    let copy = cluster.test_node(cluster.restart(COPY).await);
    assert!(!is_behind(&node).await && !is_behind(&copy).await);
    set_retention(&copy, 50).await;
    assert!(is_behind(&node).await && !is_behind(&copy).await);

    store.objects.lock().remove(names::SETTINGS);
    let refused = adopt(&node, AdoptRequest::default()).await;
    assert!(refused.unwrap_err().contains("--i-accept-loss"));
    let request = AdoptRequest {
        accepts_loss: true,
        ..AdoptRequest::default()
    };
    adopt(&node, request).await.unwrap();
    assert!(!is_behind(&node).await && is_behind(&copy).await);
    keep(&[&node], &shop(), 4).await;
    assert_eq!(move_now(&node.node).await.archived.spans, 4);
    stop_all([node.node, copy.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_a_revision_adopts_the_store_by_its_url() {
    let cluster = Cluster::new();
    let node = back_up(&cluster, cluster.test_node(cluster.found().await)).await;
    turn_on(&node.node).await;
    keep(&[&node], &TenantId::default(), 1).await;
    move_now(&node.node).await;
    node.node.stop().await;

    let copy = cluster.test_node(cluster.restart(COPY).await);
    let refused = copy
        .node
        .cold()
        .turn_on(&Author::default(), Some(URL), None, Lacking::Refuse)
        .await;
    assert!(refused.unwrap_err().message.contains("cold adopt"));
    let request = AdoptRequest {
        url: Some(URL.to_owned()),
        ..AdoptRequest::default()
    };
    adopt(&copy, request).await.unwrap();
    assert!(copy.find(&TenantId::default(), 1).await.is_some());
    copy.node.stop().await;
}

/// `cold on` refused an old copy of the store, but `cold adopt` took the copy, and the later traces were out of reach.
#[tokio::test(start_paused = true)]
async fn an_old_copy_of_the_store_is_adopted_only_with_consent() {
    const OLD: &str = "memory://old";
    let (cluster, node, store) = production().await;
    let copy_store = || *cluster.stores.at(OLD).objects.lock() = store.objects.lock().clone();
    let request = |url: &str, accepts_loss| AdoptRequest {
        url: Some(url.to_owned()),
        accepts_loss,
        ..AdoptRequest::default()
    };
    copy_store();
    keep(&[&node], &shop(), 4).await;
    move_now(&node.node).await;

    let refused = adopt(&node, request(OLD, false)).await;
    assert!(refused.unwrap_err().contains("--i-accept-loss"));
    assert_eq!(found(&node, 1..=4).await, [1, 2, 3, 4]);
    copy_store();
    adopt(&node, request(OLD, false)).await.unwrap();
    assert_eq!(found(&node, 1..=4).await, [1, 2, 3, 4]);
    node.node.stop().await;
}

/// A drill of `node recover` took production's store, and production could not get it back.
#[tokio::test(start_paused = true)]
async fn a_recovered_copy_takes_the_store_only_on_request_and_can_lose_it_again() {
    let (cluster, node, store) = production().await;
    let node = back_up(&cluster, node).await;
    keep(&[&node], &shop(), 4).await;
    move_now(&node.node).await;
    let (dir, before) = (settings_dir(&cluster.data_dir(COPY)), objects(&store, ""));
    spandrel_raft::recover(&RealDisk, &dir, 99, &BTreeSet::new(), StoreClaim::Leave).unwrap();
    let drill = cluster.test_node(cluster.restart(COPY).await);
    pass(15).await;
    assert!(!is_complete(&drill).await);
    assert_eq!(objects(&store, ""), before);

    for next in [&drill, &node] {
        let refused = adopt(next, AdoptRequest::default()).await;
        assert!(refused.unwrap_err().contains("--take-over"));
        let request = AdoptRequest {
            takes_over: true,
            ..AdoptRequest::default()
        };
        adopt(next, request).await.unwrap();
        assert_eq!(found(next, 1..=4).await, [1, 2, 3, 4]);
        move_now(&next.node).await;
    }
    stop_all([node.node, drill.node]).await;
}

#[tokio::test(start_paused = true)]
async fn own_writes_put_no_node_behind() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let store = cluster.stores.at(URL);
    turn_on(&nodes[0].node).await;
    pass(10).await;
    let earlier = objects(&store, "");
    assert!(!objects(&store, names::REVISIONS).is_empty());

    // The store looks as if the write of the newest revision was lost.
    set_retention(&nodes[1], 50).await;
    *store.objects.lock() = earlier;
    for node in &nodes {
        assert!(!is_behind(node).await);
    }
    pass(60).await;
    let own = OwnRevisions::in_force(&*nodes[0].node.cluster())
        .unwrap()
        .newest;
    assert!(store.objects.lock().contains_key(&names::revision(own)));

    // A copy has written the same number at the same time.
    let other = format!(
        "revisions/{}-{:016x}-ffffffffffffffff",
        own.number, own.cluster
    );
    store.objects.lock().insert(other, "".into());
    assert!(is_behind(&nodes[2]).await);
    adopt(&nodes[1], AdoptRequest::default()).await.unwrap();
    move_now(&nodes[2].node).await;
    stop_all(nodes.map(|node| node.node)).await;
}
