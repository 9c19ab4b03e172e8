//! Nodes compare their data, and a node that lacks some copies it from another.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, NodeId, SpanId, TenantId, UnixNanos};
use spandrel_model::predicate::Test;
use spandrel_model::search::SearchFilter;
use spandrel_model::settings::Replication;
use spandrel_model::tenancy::Author;
use spandrel_storage::block::{BlockOptions, BlockStore, Inventory, PagePlace, Wanted};
use spandrel_storage::disk::{Disk, SimulatedDisk};

use crate::support::members::{Cluster, stop_all};
use crate::support::{TestNode, apply, pass, span};

const TRACES: std::ops::Range<u8> = 1..40;
/// The node whose block is damaged; it has its own disk.
const VICTIM: u64 = 2;
const BUCKET_S: u64 = 600;
/// Seconds after the end of a bucket after which it is sealed, with some margin.
const SEALED_S: u64 = 640;

fn path(cluster: &Cluster, bucket: Bucket) -> PathBuf {
    let name = format!("bucket-{}.block", bucket.0);
    cluster.data_dir(VICTIM).join("blocks").join(name)
}

/// Opens the blocks of the stopped node.
fn blocks(cluster: &Cluster, boot: u64) -> BlockStore {
    let disk = Arc::new(cluster.disks[&VICTIM].clone());
    let dir = cluster.data_dir(VICTIM).join("blocks");
    let options = BlockOptions {
        boot,
        ..BlockOptions::default()
    };
    BlockStore::open(disk, &dir, options).unwrap()
}

fn count(blocks: &BlockStore, bucket: Bucket) -> Inventory {
    let (mut inventory, mut after) = (Inventory::default(), PagePlace::default());
    while let Some(next) = blocks.count_spans(bucket, after, &mut inventory).unwrap() {
        after = next;
    }
    inventory
}

/// Starts three nodes with the same kept traces in a closed bucket, stops the second one, damages its block with
/// `damage_block`, starts it again, and checks that the block is repaired. `notices`: the node notices the damage at once, and
/// its queries ask other nodes.
async fn check_repair(
    notices: bool,
    damage_block: impl FnOnce(&Cluster, Bucket),
    lacks_at_first: impl FnOnce(usize) -> bool,
) {
    let mut cluster = Cluster::new();
    cluster.bucket_nanos = BUCKET_S * UnixNanos::PER_SECOND;
    cluster.disks.insert(VICTIM, SimulatedDisk::new(VICTIM));
    let [first, second, third] = cluster.three().await;
    let testing = |node| cluster.test_node(node);
    let tenant = TenantId::default();
    let [first, third] = [testing(first), testing(third)];
    for trace in TRACES {
        first
            .send(&tenant, &[span(trace, 1, 0), span(trace, 2, 1)])
            .await;
    }
    pass(60).await;
    let second = testing(second);
    for node in [&first, &second, &third] {
        node.flush().await;
    }
    cluster
        .clock
        .jump((BUCKET_S + SEALED_S) * UnixNanos::PER_SECOND);
    pass(40).await;
    assert_eq!(second.node.admin().status().await.uncompared_buckets, 0);
    let bucket = Bucket(u32::try_from(1_800_000_000 / BUCKET_S).unwrap());
    second.node.stop().await;
    // Closes all files that the process still has open.
    let disk = &cluster.disks[&VICTIM];
    disk.restore(&disk.image());
    damage_block(&cluster, bucket);
    let second = testing(cluster.restart(VICTIM).await);
    let found = complete_traces(&second, &tenant).await;
    assert!(lacks_at_first(found), "{found} traces");
    if notices {
        check_queries_despite_damage(&second, &tenant).await;
    }

    // Some seconds later the node counts its spans and copies the missing ones.
    pass(60).await;
    assert_eq!(complete_traces(&second, &tenant).await, TRACES.len());
    let status = second.node.admin().status().await;
    assert_eq!(
        (status.uncompared_buckets, status.differing_buckets),
        (0, 0)
    );
    let alone = second.node.query_local();
    let found = alone.search(second.request(&tenant, SearchFilter::default()));
    let found = found.await.unwrap();
    assert!(found.receipt.is_complete(), "{:?}", found.receipt);
    assert_eq!(found.traces.len(), TRACES.len());
    assert!(found.traces.iter().all(|found| found.span_count == 2));
    // The block stays complete, also after it was sealed again and an operator starts a repair.
    pass(60).await;
    second.node.admin().repair().await.unwrap();
    assert!(second.node.admin().status().await.uncompared_buckets > 0);
    pass(30).await;
    assert_eq!(second.node.admin().status().await.uncompared_buckets, 0);
    second.node.stop().await;
    disk.restore(&disk.image());
    let inventory = count(&blocks(&cluster, 90), bucket);
    assert_eq!(
        (inventory.spans_read, inventory.damaged.len()),
        (2 * TRACES.len() as u64, 0)
    );
    stop_all([first.node, third.node]).await;
}

/// Checks that queries of the node find everything, although it cannot read its own data.
async fn check_queries_despite_damage(node: &TestNode, tenant: &TenantId) {
    let by_columns = SearchFilter::of(Test::tag("shop.note", "plain"));
    let alone = node.node.query_local();
    let alone = alone.search(node.request(tenant, by_columns.clone()));
    assert!(!alone.await.unwrap().receipt.is_complete());
    for filter in [SearchFilter::default(), by_columns] {
        assert_eq!(node.search(tenant, filter).await.len(), TRACES.len());
    }
    for trace in TRACES {
        assert_eq!(node.spans(tenant, trace).await.len(), 2, "trace {trace}");
    }
    let counted =
        crate::flows::value(node, "{} | count() > 0 | count_over_time() by (trace:id)").await;
    assert_eq!(counted.to_string(), (2 * TRACES.len()).to_string());
}

/// The number of traces of which the node has all spans.
async fn complete_traces(node: &TestNode, tenant: &TenantId) -> usize {
    let both: BTreeSet<SpanId> = [1, 2].map(|id| SpanId([id; 8])).into();
    let mut whole = 0;
    for trace in TRACES {
        let answer = node.try_spans_alone(tenant, trace).await;
        whole += usize::from(answer.as_ref() == Some(&both));
    }
    whole
}

/// Replaces the victim's block by one that holds the wanted fragments as copies from node `from`.
fn rewrite_block(cluster: &Cluster, bucket: Bucket, wanted: Wanted<'_>, from: NodeId) {
    let before = blocks(cluster, 80);
    let (mut copies, mut after) = (Vec::new(), PagePlace::default());
    loop {
        let part = before.export(bucket, wanted, from, after).unwrap();
        copies.extend(part.write);
        match part.next {
            Some(next) => after = next,
            None => break,
        }
    }
    before.remove(&|one, _| one == bucket).unwrap();
    drop(before);
    let anew = blocks(cluster, 81);
    for write in copies {
        anew.commit(&write).unwrap();
    }
    anew.seal(bucket).unwrap();
}

#[tokio::test(start_paused = true)]
async fn lost_traces_are_copied_from_another_node() {
    let removes_traces = |cluster: &Cluster, bucket| {
        rewrite_block(cluster, bucket, &|head| head.shard.0 < 2, NodeId(VICTIM));
    };
    check_repair(false, removes_traces, |found| {
        found > 0 && found < TRACES.len()
    })
    .await;
}

/// Flips a byte that damages a page but not the database.
fn damage(cluster: &Cluster, bucket: Bucket) {
    let (disk, path) = (&cluster.disks[&VICTIM], path(cluster, bucket));
    let len = disk.len_of(&path).unwrap();
    let before = disk.image();
    let damages = |at: &u64| {
        disk.restore(&before);
        assert!(disk.flip(&path, *at, 1));
        let rotten = disk.image();
        let blocks = blocks(cluster, 82);
        let is_open = blocks.unopenable().is_empty();
        let (mut inventory, first) = (Inventory::default(), PagePlace::default());
        let counted = blocks.count_spans(bucket, first, &mut inventory);
        drop(blocks);
        disk.restore(&rotten);
        is_open && counted.is_ok() && !inventory.damaged.is_empty()
    };
    let found = (4_096..len).step_by(97).find(damages);
    assert!(found.is_some(), "nothing in {len} bytes is a page");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_page_is_replaced() {
    check_repair(true, damage, |found| found < TRACES.len()).await;
}

/// Copies from other nodes keep their numbers when they are replaced.
#[tokio::test(start_paused = true)]
async fn a_damaged_page_of_copies_is_replaced() {
    let damages_copies = |cluster: &Cluster, bucket: Bucket| {
        // As sent by the first node, which built the pages: they carry its numbers.
        rewrite_block(cluster, bucket, &|_| true, NodeId(1));
        damage(cluster, bucket);
    };
    check_repair(true, damages_copies, |found| found < TRACES.len()).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_block_is_rebuilt() {
    let removes_block = |cluster: &Cluster, bucket: Bucket| {
        cluster.disks[&VICTIM]
            .remove(&path(cluster, bucket))
            .unwrap();
    };
    check_repair(true, removes_block, |found| found == 0).await;
}

/// Two nodes with one replica, of which the second has a damaged page.
async fn with_damaged_last_copy(cluster: &mut Cluster) -> [TestNode; 2] {
    cluster.replication = 1;
    cluster.bucket_nanos = BUCKET_S * UnixNanos::PER_SECOND;
    cluster.disks.insert(VICTIM, SimulatedDisk::new(VICTIM));
    let first = cluster.test_node(cluster.found().await);
    let second = cluster.test_node(cluster.join(VICTIM).await);
    pass(60).await;
    let spans = Vec::from_iter(TRACES.map(|trace| span(trace, 1, 0)));
    first.send(&TenantId::default(), &spans).await;
    pass(60).await;
    second.flush().await;
    let sealed_nanos = (BUCKET_S + SEALED_S) * UnixNanos::PER_SECOND;
    cluster.clock.jump(sealed_nanos);
    pass(40).await;
    second.node.stop().await;
    let disk = &cluster.disks[&VICTIM];
    disk.restore(&disk.image());
    damage(
        cluster,
        Bucket(u32::try_from(1_800_000_000 / BUCKET_S).unwrap()),
    );
    let second = cluster.test_node(cluster.restart(VICTIM).await);
    // It ends between two ticks of the comparer.
    pass(22).await;
    [first, second]
}

/// The damaged blocks and the lacking copies that a node shows.
async fn damage_and_lack(node: &TestNode) -> (Vec<u64>, bool) {
    let view = node.node.admin().cluster().await;
    let damaged = view.nodes.iter().map(|one| one.damaged_blocks);
    (damaged.collect(), view.lacking_copies > 0)
}

/// It reported that all was well, because there was nothing to compare.
#[tokio::test(start_paused = true)]
async fn a_repair_finds_the_damage_in_the_last_copy() {
    let mut cluster = Cluster::new();
    let nodes = with_damaged_last_copy(&mut cluster).await;
    let admin = nodes[1].node.admin();
    admin.repair().await.unwrap();
    assert!(admin.status().await.uncompared_buckets > 0);
    pass(5).await;
    assert_eq!(admin.status().await.uncompared_buckets, 0);
    assert_eq!(damage_and_lack(&nodes[0]).await, (vec![0, 1], false));
    stop_all(nodes.map(|one| one.node)).await;
}

/// The copy was tried forever, and nothing said why.
#[tokio::test(start_paused = true)]
async fn a_second_replica_names_the_damage_that_it_waits_for_until_that_is_given_up() {
    let mut cluster = Cluster::new();
    let [first, second] = with_damaged_last_copy(&mut cluster).await;
    apply::<Replication>(&first.node, "2").await.unwrap();
    pass(60).await;
    assert_eq!(damage_and_lack(&first).await, (vec![0, 1], true));

    let bucket = Bucket(u32::try_from(1_800_000_000 / BUCKET_S).unwrap());
    second.node.stop().await;
    let disk = &cluster.disks[&VICTIM];
    disk.remove(&path(&cluster, bucket)).unwrap();
    let second = cluster.test_node(cluster.restart(VICTIM).await);
    pass(30).await;
    let admin = second.node.admin();
    admin.give_up_lost_blocks(&Author::default()).await.unwrap();
    pass(90).await;
    assert_eq!(damage_and_lack(&first).await, (vec![0, 0], false));
    stop_all([first.node, second.node]).await;
}
