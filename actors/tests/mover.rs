//! Hours are archived, moved and deleted, and a node removes a block only when the store has its spans. These tests read
//! the store themselves; those of the queries are in `src/query_test`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use spandrel_actors::Node;
use spandrel_model::cold::Lacking;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::settings::{Restore, Retention};
use spandrel_model::tenancy::Author;
use spandrel_runtime::MemoryStore;
use spandrel_storage::archive::names;

use crate::support::cold::{URL, archived_spans, finished, manifests, move_now, try_move, turn_on};
use crate::support::members::{Cluster, join_at, stop_all};
use crate::support::{HOUR, TestNode, apply, pass, span, trace_id};

/// Seconds in which the sweeper seals a block, and the mover then has a round.
const SETTLED_S: u64 = 30;
const DAY_S: u64 = 86_400;

type Spans = BTreeSet<(TraceId, SpanId)>;

async fn one_node() -> (Cluster, TestNode, Arc<MemoryStore>) {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    turn_on(&node.node).await;
    let store = cluster.stores.at(URL);
    (cluster, node, store)
}

/// Sends traces of two spans, and waits until they are in the blocks of the nodes.
async fn keep(nodes: &[&TestNode], tenant: &TenantId, traces: std::ops::Range<u8>) -> Spans {
    let spans = traces.flat_map(|trace| [span(trace, 1, 0), span(trace, 2, 1)]);
    let spans: Vec<_> = spans.collect();
    nodes[0].send(tenant, &spans).await;
    pass(20).await;
    for node in nodes {
        node.flush().await;
    }
    let ids = spans.iter();
    ids.map(|one| (trace_id(one.trace), SpanId([one.id; 8])))
        .collect()
}

async fn has_blocks(node: &Node) -> bool {
    node.admin().status().await.block_bytes > 0
}

async fn hours_later(cluster: &Cluster, hours: u64) {
    cluster.clock.jump(hours * HOUR);
    pass(SETTLED_S).await;
}

fn objects(store: &MemoryStore, prefix: &str) -> Vec<String> {
    let names = store.objects.lock().keys().cloned().collect::<Vec<_>>();
    names
        .into_iter()
        .filter(|name| name.starts_with(prefix))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn an_hour_is_archived_then_moved_and_then_deleted() {
    let (cluster, node, store) = one_node().await;
    let (tenant, author) = (TenantId::default(), Author::default());
    let cold = node.node.cold();
    cold.turn_on(&author, None, Some(DAY_S), Lacking::Refuse)
        .await
        .unwrap();
    // Only the cold tier allows a retention that is longer than the records of holders can last.
    apply::<Retention>(&node.node, &(3_650 * DAY_S).to_string())
        .await
        .unwrap();
    let sent = keep(&[&node], &tenant, 1..30).await;
    assert_eq!(objects(&store, "t="), [""; 0]);

    hours_later(&cluster, 2).await;
    assert_eq!(archived_spans(&node.node, &store, &tenant), sent);
    let status = cold.status().await;
    assert_eq!((status.archived.spans, status.own.waiting_hours), (58, 0));
    assert!(has_blocks(&node.node).await);

    hours_later(&cluster, 24).await;
    assert!(!has_blocks(&node.node).await);
    assert_eq!(node.node.admin().status().await.index_bytes, 0);
    let (bucket, _) = manifests(&node.node, &store).pop_first().unwrap();
    assert!(!node.node.cluster().holders.contains_key(&bucket));
    assert_eq!(archived_spans(&node.node, &store, &tenant), sent);

    // An interrupted upload has left an object in a day without archives.
    let earlier = spandrel_model::ids::Bucket(bucket.0 - 48);
    let remains = format!(
        "{}/{}-{:032x}.0",
        names::day_folder(&tenant, earlier),
        earlier.0,
        1
    );
    store.objects.lock().insert(remains, "spans".into());

    cluster.clock.leap(3_648 * 24 * HOUR, &node.node).await;
    pass(SETTLED_S).await;
    assert_eq!(archived_spans(&node.node, &store, &tenant), sent);
    hours_later(&cluster, 24).await;
    assert_eq!(objects(&store, "t="), [""; 0]);
    assert_eq!(objects(&store, names::MANIFESTS), [""; 0]);
    assert_eq!(cold.status().await.archived.archives, 0);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn blocks_stay_while_the_store_is_absent_or_not_ours() {
    let (cluster, node, store) = one_node().await;
    let (tenant, cold) = (TenantId::default(), node.node.cold());
    let sent = keep(&[&node], &tenant, 1..9).await;
    let owner = store.objects.lock()[names::OWNER].clone();

    store.is_absent.store(true, Ordering::Relaxed);
    hours_later(&cluster, 2).await;
    let status = cold.status().await;
    assert_eq!((status.is_reachable, status.own.waiting_hours), (false, 1));
    assert!(status.error.unwrap().contains("cannot be reached"));
    assert_eq!((status.other_owner, status.command_error), (None, None));

    store.is_absent.store(false, Ordering::Relaxed);
    for (other, reason) in [
        (None, "mounted"),
        (Some("00000000000000f"), "`owner` is damaged"),
        (Some("00000000000000ff"), "cluster 00000000000000ff"),
    ] {
        store.objects.lock().clear();
        store
            .objects
            .lock()
            .extend(other.map(|id| (names::OWNER.to_owned(), id.into())));
        pass(70).await;
        let refused = cold.start_move(&Author::default(), 0).await.unwrap_err();
        assert!(refused.message.contains(reason), "{refused}");
        assert_eq!(store.objects.lock().len(), usize::from(other.is_some()));
        assert!(has_blocks(&node.node).await);
    }
    assert_eq!(cold.status().await.other_owner, Some(0xff));

    // The advice for a damaged object names its right content.
    store
        .objects
        .lock()
        .insert(names::OWNER.to_owned(), "?".into());
    let refused = cold
        .turn_on(&Author::default(), None, None, Lacking::Refuse)
        .await;
    let line = std::str::from_utf8(&owner).unwrap().trim();
    assert!(refused.unwrap_err().message.contains(line));

    store.objects.lock().insert(names::OWNER.to_owned(), owner);
    move_now(&node.node).await;
    assert_eq!(archived_spans(&node.node, &store, &tenant), sent);
    assert!(!has_blocks(&node.node).await);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_archive_that_lacks_an_object_is_written_again_before_its_block_goes() {
    for ending in [".0", ".head"] {
        let (cluster, node, store) = one_node().await;
        let tenant = TenantId::default();
        let sent = keep(&[&node], &tenant, 1..9).await;
        hours_later(&cluster, 2).await;
        store
            .objects
            .lock()
            .retain(|name, _| !name.ends_with(ending));

        apply::<Retention>(&node.node, &(30 * DAY_S).to_string())
            .await
            .unwrap();
        cluster.clock.leap(7 * 24 * HOUR, &node.node).await;
        pass(SETTLED_S).await;
        assert!(!has_blocks(&node.node).await);
        assert_eq!(archived_spans(&node.node, &store, &tenant), sent);
        node.node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn spans_that_follow_a_move_get_an_archive_of_their_own() {
    let (_cluster, node, store) = one_node().await;
    let (tenant, other) = (TenantId::default(), "..".parse().unwrap());
    node.node
        .admin()
        .create_tenant(&Author::default(), TenantId::clone(&other))
        .await
        .unwrap();
    let mut sent = keep(&[&node], &tenant, 1..9).await;
    let others = keep(&[&node], &other, 50..53).await;
    move_now(&node.node).await;
    let first = objects(&store, "t=");
    move_now(&node.node).await;
    assert_eq!(objects(&store, "t="), first);

    sent.extend(keep(&[&node], &tenant, 9..20).await);
    assert!(has_blocks(&node.node).await);
    let status = move_now(&node.node).await;
    assert_eq!((status.archived.archives, status.archived.spans), (3, 44));
    assert_eq!(archived_spans(&node.node, &store, &tenant), sent);
    assert_eq!(archived_spans(&node.node, &store, &other), others);
    assert_eq!(objects(&store, names::MANIFESTS).len(), 1);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_of_three_replicas_archives_and_all_remove_their_blocks() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let (tenant, store) = (TenantId::default(), cluster.stores.at(URL));
    let refused = nodes[0]
        .node
        .cold()
        .turn_on(&Author::default(), None, None, Lacking::Refuse)
        .await;
    assert_eq!(refused.unwrap_err().class, ErrorClass::Invalid);
    turn_on(&nodes[1].node).await;
    pass(20).await;
    let mut sent = keep(&nodes.each_ref(), &tenant, 1..30).await;
    hours_later(&cluster, 2).await;
    assert_eq!(archived_spans(&nodes[0].node, &store, &tenant), sent);

    sent.extend(keep(&nodes.each_ref(), &tenant, 30..60).await);
    let status = move_now(&nodes[2].node).await;
    assert_eq!((status.archived.archives, status.archived.spans), (2, 118));
    assert_eq!(status.others.len(), 2);
    assert_eq!(archived_spans(&nodes[0].node, &store, &tenant), sent);
    for node in &nodes {
        assert!(!has_blocks(&node.node).await);
    }

    // A node that is down may have spans that the others lack, so the move has not succeeded.
    let [first, second, third] = nodes;
    third.node.stop().await;
    pass(5).await;
    let error = try_move(&first.node).await.command_error.unwrap();
    assert!(error.contains("node 3: it does not answer"), "{error}");
    stop_all([first.node, second.node]).await;
}

#[tokio::test(start_paused = true)]
async fn another_store_must_have_every_archive() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    let (tenant, author, cold) = (TenantId::default(), Author::default(), node.node.cold());
    cold.turn_on(&author, None, None, Lacking::Refuse)
        .await
        .unwrap();
    let refused = cluster.try_start(2, join_at(&[1])).await.err().unwrap();
    assert!(refused.reason.contains("data directory"), "{refused}");
    let sent = keep(&[&node], &tenant, 1..9).await;
    move_now(&node.node).await;

    let own = cluster
        .stores
        .at(&cluster.data_dir(1).join("cold/store").to_string_lossy());
    let (all, copy) = (own.objects.lock().clone(), cluster.stores.at(URL));
    let needed = |name: &&String| !name.starts_with(names::REVISIONS) && *name != names::SETTINGS;
    for lacking in all.keys().filter(needed) {
        *copy.objects.lock() = all.clone();
        copy.objects.lock().remove(lacking);
        let refused = cold
            .turn_on(&author, Some(URL), None, Lacking::Refuse)
            .await
            .unwrap_err();
        assert!(refused.message.contains(lacking), "{refused}");
    }
    // An object that both stores lack cannot be copied, and must not tie the cluster to the old one.
    own.objects.lock().retain(|name, _| !name.ends_with(".0"));
    *copy.objects.lock() = own.objects.lock().clone();
    turn_on(&node.node).await;
    *copy.objects.lock() = all;
    let second = cluster.join(2).await;
    pass(5).await;
    assert_eq!(second.cold().status().await.archived.spans, 16);
    assert_eq!(archived_spans(&second, &copy, &tenant), sent);
    stop_all([node.node, second]).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_keeps_copies_until_its_end() {
    let (cluster, node, _) = one_node().await;
    let (author, cold) = (Author::default(), node.node.cold());
    keep(&[&node], &TenantId::default(), 1..9).await;
    let restore = |from| Restore {
        from: UnixNanos(from),
        to: UnixNanos(u64::MAX),
        tenant: None,
        until: UnixNanos(0),
    };
    let has_copies = || {
        std::fs::read_dir(cluster.data_dir(1).join("cold/restored"))
            .unwrap()
            .count()
            > 0
    };
    let refused = cold.start_restore(&author, restore(0), 3_600).await;
    assert_eq!(refused.unwrap_err().class, ErrorClass::Invalid);
    move_now(&node.node).await;
    let refused = cold
        .start_restore(&author, restore(u64::MAX - 1), 3_600)
        .await;
    assert_eq!(refused.unwrap_err().class, ErrorClass::Invalid);

    cold.start_restore(&author, restore(0), 3_600)
        .await
        .unwrap();
    let status = finished(&node.node).await;
    assert_eq!((status.error, status.restores.len()), (None, 1));
    assert!(has_copies());
    hours_later(&cluster, 1).await;
    assert!(!has_copies());
    assert_eq!(cold.status().await.restores, []);
    node.node.stop().await;
}
