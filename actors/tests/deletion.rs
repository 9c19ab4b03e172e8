//! Tenants are deleted, and their limit on stored bytes counts archives.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::search::SearchFilter;
use spandrel_model::settings::{ClusterSetting, Kind, StoredSettings};
use spandrel_model::tenancy::{
    ArchivesLeft, Author, DeletedTenant, Limit, NewTokenRequest, Role, SamplersChange,
};
use spandrel_runtime::Clock;
use spandrel_storage::archive::names;
use spandrel_storage::block::{BlockOptions, BlockStore};
use spandrel_storage::disk::RealDisk;

use crate::limits::apply;
use crate::support::cold::{URL, manifests, move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestClock, pass, span, start, trace_id};
use crate::takeover::{from_cold, keep, objects, shop};

#[tokio::test(start_paused = true)]
async fn a_deleted_tenant_loses_everything_and_its_name_is_free_later() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    let (tenants, admin, author) = (node.node.tenants(), node.node.admin(), Author::default());
    let (shop, team) = (shop(), TenantId::default());
    apply(tenants.as_ref(), "tenants: {shop: {queries: 3}}").await;
    for tenant in [&shop, &team] {
        let request = NewTokenRequest {
            name: tenant.to_string(),
            role: Role::Read,
            tenant: Some(tenant.clone()),
            lifetime: None,
        };
        let access = node.node.access("local");
        access.create_token(&author, request).await.unwrap();
        let failed = Sent {
            error: true,
            ..span(1, 1, 0)
        };
        node.send(tenant, &[failed, span(2, 1, 0)]).await;
    }
    let samplers = SamplersChange {
        tenant: shop.clone(),
        allow: vec!["cart".to_owned()],
        disallow: Vec::new(),
    };
    let update = samplers.update(&*admin.settings()).unwrap();
    admin.store(&author, update).await.unwrap();
    pass(15).await;
    node.flush().await;
    node.send(&shop, &[span(3, 1, 0)]).await;

    assert!(tenants.delete(&author, &team, true).await.is_err());
    let unconfirmed = tenants.delete(&author, &shop, false).await;
    assert_eq!(unconfirmed.unwrap_err().code, "loss");
    for _ in 0..2 {
        tenants.delete(&author, &shop, true).await.unwrap();
    }
    let deletion = tenants.deletion(&shop).await.unwrap();
    assert_eq!(deletion.archives, ArchivesLeft::NoStore);
    let state = node.node.cluster();
    assert!(state.texts(Kind::TENANT).is_empty() && state.texts(Kind::TOKEN).len() == 1);
    assert_eq!(state.current(Kind::SAMPLERS).text, "{}");
    assert!(node.node.ingest().tenant(Some("shop")).is_err());
    for trace in 1..=3 {
        assert!(
            node.node
                .query()
                .trace(&shop, trace_id(trace))
                .await
                .is_err()
        );
    }

    clock.jump(HOUR + HOUR / 2);
    pass(30).await;
    let early = admin.create_tenant(&author, shop.clone()).await;
    assert_eq!(early.unwrap_err().code, "tenant_deleted");
    clock.jump(deletion.free_at.since(clock.now()));
    admin.create_tenant(&author, shop.clone()).await.unwrap();
    pass(5).await;
    for trace in 1..=3 {
        assert!(node.find(&shop, trace).await.is_none(), "{trace}");
    }
    let mut request = node.request(&shop, SearchFilter::default());
    request.include_dropped = true;
    assert!(
        node.node
            .query()
            .search(request)
            .await
            .unwrap()
            .traces
            .is_empty()
    );
    let view = tenants.tenant(&shop).await.unwrap();
    let stored = view
        .limits
        .iter()
        .find(|one| one.limit == Limit::StoredBytes);
    assert_eq!(stored.unwrap().now, Some(0.0), "the block is pruned");
    assert!(node.find(&team, 1).await.is_some());
    node.send(&shop, &[span(4, 1, 0)]).await;
    assert!(node.find(&shop, 4).await.is_some());
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_blocks_lose_the_summaries_of_a_deleted_tenant() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    let (tenants, shop, team) = (node.node.tenants(), shop(), TenantId::default());
    apply(tenants.as_ref(), "tenants: {shop: {}}").await;
    keep(&[&node], &shop, 1).await;
    keep(&[&node], &team, 2).await;
    tenants
        .delete(&Author::default(), &shop, true)
        .await
        .unwrap();
    cluster.clock.jump(HOUR + HOUR / 2);
    pass(90).await;
    assert_eq!(node.search(&team, SearchFilter::default()).await.len(), 1);
    drop(tenants);
    node.node.stop().await;

    let (disk, dir) = (Arc::new(RealDisk), cluster.data_dir(1).join("blocks"));
    let options = BlockOptions {
        boot: 90,
        ..BlockOptions::default()
    };
    let blocks = BlockStore::open(disk, &dir, options).unwrap();
    let all = blocks.buckets().unwrap().into_iter();
    let summaries = all.flat_map(|block| blocks.summaries(block.bucket, 0, 10).unwrap());
    let owners = Vec::from_iter(summaries.map(|(_, summary)| summary.tenant.clone()));
    assert_eq!(owners, [team]);
}

#[tokio::test(start_paused = true)]
async fn the_store_loses_all_objects_of_a_deleted_tenant() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    pass(15).await;
    let (tenants, author) = (nodes[2].node.tenants(), Author::default());
    let (shop, store) = (shop(), cluster.stores.at(URL));
    let shops: TenantId = "shops".parse().unwrap();
    apply(tenants.as_ref(), "tenants: {shop: {}, shops: {}}").await;
    turn_on(&nodes[0].node).await;
    keep(&nodes.each_ref(), &shop, 1).await;
    keep(&nodes.each_ref(), &shops, 1).await;
    move_now(&nodes[0].node).await;
    keep(&nodes.each_ref(), &shop, 2).await;
    let unnamed = format!("{}/5-{:032x}.0", names::day_folder(&shop, Bucket(5)), 1);
    let leave_object = || store.objects.lock().insert(unnamed.clone(), Bytes::new());
    leave_object();

    store.is_absent.store(true, Ordering::Relaxed);
    tenants.delete(&author, &shop, true).await.unwrap();
    pass(10).await;
    let deletion = tenants.deletion(&shop).await.unwrap();
    assert!(deletion.archives == ArchivesLeft::Deleting && deletion.error.is_some());
    store.is_absent.store(false, Ordering::Relaxed);
    pass(20).await;
    let deletion = tenants.deletion(&shop).await.unwrap();
    assert_eq!(deletion.archives, ArchivesLeft::Deleted);
    move_now(&nodes[0].node).await;
    assert!(objects(&store, "t=shop/").is_empty());
    let listed = manifests(&nodes[0].node, &store);
    assert!(listed.values().all(|hour| hour.of(&shop).is_empty()));

    leave_object();
    cluster.clock.jump(24 * HOUR);
    pass(15).await;
    assert!(objects(&store, "t=shop/").is_empty());
    stop_all(nodes.map(|one| one.node)).await;

    let new = from_cold(&cluster, 7, false).await;
    assert!(DeletedTenant::of(&*new.node.cluster(), &shop).is_some());
    assert_eq!(
        DeletedTenant::all::<TenantId>(&*new.node.cluster()).len(),
        1
    );
    assert!(new.find(&shops, 1).await.is_some());
    new.node.stop().await;
}

#[tokio::test(start_paused = true)]
#[allow(clippy::cast_precision_loss)] // a few kilobytes
async fn the_limit_on_stored_bytes_counts_each_moved_hour_once() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    let (tenants, shop, store) = (node.node.tenants(), shop(), cluster.stores.at(URL));
    turn_on(&node.node).await;
    apply(tenants.as_ref(), "tenants: {shop: {retention: 365d}}").await;
    for trace in 1..=4 {
        cluster.clock.leap(30 * 24 * HOUR, &node.node).await;
        let note = crate::retention::noise;
        let spans = (1..=20).map(|id| Sent {
            note: note(u64::from(trace) << 8 | u64::from(id)),
            ..span(trace, id, 0)
        });
        node.send(&shop, &spans.collect::<Vec<_>>()).await;
        pass(15).await;
        move_now(&node.node).await;
    }
    pass(15).await;
    let all: usize = objects(&store, "t=").values().map(Bytes::len).sum();
    let view = tenants.tenant(&shop).await.unwrap();
    let stored = view
        .limits
        .iter()
        .find(|one| one.limit == Limit::StoredBytes);
    assert_eq!(stored.unwrap().now, Some(all as f64));

    let kept_with = async |bytes: usize| {
        let limits = format!("tenants: {{shop: {{retention: 365d, stored_bytes: {bytes}B}}}}");
        apply(tenants.as_ref(), &limits).await;
        pass(70).await;
        let mut kept = Vec::new();
        for trace in 1..=4 {
            kept.extend(node.find(&shop, trace).await.map(|_| trace));
        }
        kept
    };
    assert_eq!(kept_with(all * 6 / 10).await, [3, 4]);
    assert_eq!(kept_with(all * 9 / 10).await, [2, 3, 4]);
    cluster.clock.jump(HOUR);
    pass(70).await;
    assert_eq!(manifests(&node.node, &store).len(), 3);
    node.node.stop().await;
}
