//! The requests with which nodes archive and move an hour, when the store takes its time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_model::cold::Lacking;
use spandrel_model::ids::UnixNanos;
use spandrel_model::tenancy::Author;
use spandrel_runtime::{
    ColdStore, ColdStores, Env, ListedObject, MemoryStore, StoreAddress, StoreError,
};
use xxhash_rust::xxh3::xxh3_64;

use super::cluster::support::cold::{URL, archived_spans, manifests, turn_on};
use super::cluster::support::members::{Cluster, join_at, stop_all, until, voters};
use super::cluster::support::{HOUR, Sent, TestNode, pass, span};
use super::cluster::tenant;
use super::cold::settle;
use crate::Node;
use crate::membership::NodeStart;

const TRACES: u8 = 8;

/// One kind of request for the objects of archives.
#[derive(Default)]
struct Requests {
    delay: Duration,
    by_name: BTreeMap<String, usize>,
    running: usize,
    most_at_once: usize,
}

/// One node's way to the store.
#[derive(Clone)]
struct Slow {
    store: Arc<MemoryStore>,
    puts: Arc<Mutex<Requests>>,
    gets: Arc<Mutex<Requests>>,
}

fn is_of_archive(name: &str) -> bool {
    name.starts_with("t=")
}

async fn delay(requests: &Mutex<Requests>, name: &str) {
    if !is_of_archive(name) {
        return;
    }
    let delay = {
        let mut requests = requests.lock();
        *requests.by_name.entry(name.to_owned()).or_default() += 1;
        requests.running += 1;
        requests.most_at_once = requests.most_at_once.max(requests.running);
        requests.delay
    };
    tokio::time::sleep(delay).await;
    requests.lock().running -= 1;
}

impl ColdStores for Slow {
    fn open(&self, _: StoreAddress<'_>) -> Result<Arc<dyn ColdStore>, StoreError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl ColdStore for Slow {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        delay(&self.puts, name).await;
        self.store.put(name, bytes).await
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        delay(&self.gets, name).await;
        self.store.get(name, most_bytes).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.store.get_range(name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        self.store.list(folder).await
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.store.folders(folder).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.store.delete(name).await
    }
}

fn delayed(millis: u64) -> Requests {
    Requests {
        delay: Duration::from_millis(millis),
        ..Requests::default()
    }
}

/// Three replicas of traces with random notes of so many bytes. Reads take 30 ms.
async fn three(cluster: &Cluster, put_ms: u64, note_bytes: u64) -> (Vec<TestNode>, Vec<Slow>) {
    let (mut nodes, mut stores) = (Vec::new(), Vec::new());
    for (number, start) in (1..).zip([NodeStart::Found, join_at(&[1]), join_at(&[1])]) {
        let store = Slow {
            store: cluster.stores.at(URL),
            puts: Arc::new(Mutex::new(delayed(put_ms))),
            gets: Arc::new(Mutex::new(delayed(30))),
        };
        let env = Env {
            stores: Arc::new(store.clone()),
            ..cluster.environment(number)
        };
        let node = Node::start(cluster.options(number, start), env).await;
        nodes.push(cluster.test_node(node.unwrap()));
        stores.push(store);
    }
    until(&nodes[0].node, |view| voters(view) == [1, 2, 3]).await;
    turn_on(&nodes[0].node).await;
    pass(20).await;
    let spans = (1..=TRACES).map(|trace| {
        let words =
            (0..note_bytes / 16).map(|at| xxh3_64(&(at << 8 | u64::from(trace)).to_le_bytes()));
        let note = Vec::from_iter(words.map(|word| format!("{word:016x}"))).concat();
        Sent {
            note: note.leak(),
            ..span(trace, 1, 0)
        }
    });
    nodes[0].send(&tenant(), &Vec::from_iter(spans)).await;
    settle(&Vec::from_iter(&nodes)).await;
    (nodes, stores)
}

/// Each holder read every object twice, and one after the other.
#[tokio::test(start_paused = true)]
async fn each_holder_reads_each_object_once_and_several_at_a_time() {
    let cluster = Cluster::new();
    let (nodes, stores) = three(&cluster, 30, 8_000).await;
    cluster.clock.jump(3 * HOUR);
    pass(30).await;
    let uploads = stores.iter().map(|store| store.puts.lock().most_at_once);
    assert!(uploads.max() > Some(1));

    let store = cluster.stores.at(URL);
    let names = Vec::from_iter(store.objects.lock().keys().cloned());
    let names = names.into_iter().filter(|name| is_of_archive(name));
    let once = BTreeMap::from_iter(names.map(|name| (name, 1)));
    for store in &stores {
        *store.gets.lock() = delayed(30);
    }
    let pool = &nodes[2].node.shared.pool;
    let taken = pool.try_take(pool.capacity() / 2).unwrap();
    let (cold, author) = (nodes[0].node.cold(), Author::default());
    let moving = cold.turn_on(&author, None, Some(3_600), Lacking::Refuse);
    moving.await.unwrap();
    pass(20).await;
    for (node, store) in nodes.iter().zip(&stores) {
        assert_eq!(node.node.admin().status().await.block_bytes, 0);
        assert_eq!(store.gets.lock().by_name, once);
    }
    let has_several = stores
        .iter()
        .map(|store| store.gets.lock().most_at_once > 1);
    assert_eq!(Vec::from_iter(has_several), [true, true, false]);
    let archived = archived_spans(&nodes[0].node, &store, &tenant());
    assert_eq!(archived.len(), usize::from(TRACES));
    drop(taken);
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn the_other_holders_wait_while_the_first_one_makes_progress() {
    // The body and the head take 38 s, and the turn of the second holder comes after 15 s.
    let mut cluster = Cluster::new();
    cluster.bucket_nanos = 30 * UnixNanos::PER_SECOND;
    let (nodes, stores) = three(&cluster, 19_000, 16).await;
    cluster.clock.jump(HOUR / 5);
    pass(75).await;
    assert_eq!(manifests(&nodes[0].node, &cluster.stores.at(URL)).len(), 1);
    let uploaders = stores
        .iter()
        .filter(|store| store.puts.lock().most_at_once > 0);
    assert_eq!(uploaders.count(), 1);
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}
