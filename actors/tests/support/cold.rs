//! The cold tier in tests: a store in memory, and commands that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_model::cold::{ColdStatus, Lacking};
use spandrel_model::ids::{Bucket, SpanId, TenantId, TraceId};
use spandrel_model::settings::{ClusterSetting, ColdDay};
use spandrel_model::tenancy::Author;
use spandrel_runtime::MemoryStore;
use spandrel_storage::archive::{Head, Manifest, names, shards_to_read};
use spandrel_storage::page::PageReader;

/// The URL of the store: `cluster.stores.at(URL)` has its objects.
pub const URL: &str = "memory://cold";

/// Turns the cold tier on. Hours move after a week, or on request.
pub async fn turn_on(node: &Node) {
    let cold = node.cold();
    let author = Author::default();
    cold.turn_on(&author, Some(URL), None, Lacking::Refuse)
        .await
        .unwrap();
}

/// Moves all hours on all nodes, and expects success.
pub async fn move_now(node: &Node) -> ColdStatus {
    let status = try_move(node).await;
    assert_eq!(status.error, None);
    status
}

/// Starts to move all hours, and returns the status at the end.
pub async fn try_move(node: &Node) -> ColdStatus {
    node.cold().start_move(&Author::default(), 0).await.unwrap();
    finished(node).await
}

/// Waits for the end of a move or restore.
pub async fn finished(node: &Node) -> ColdStatus {
    loop {
        let status = node.cold().status().await;
        if status.progress.is_none() {
            return status;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The manifests that are in force, as the store has them.
pub fn manifests(node: &Node, store: &MemoryStore) -> BTreeMap<Bucket, Manifest> {
    let (days, objects) = (ColdDay::all::<u32>(&*node.cluster()), store.objects.lock());
    let read = |(bucket, number)| {
        let bytes = &objects[&names::manifest(bucket, number)];
        (bucket, Manifest::decode(bytes, bucket).unwrap())
    };
    days.into_values().flat_map(|day| day.0).map(read).collect()
}

/// The spans of a tenant that the archives in force give a reader, without a node's help.
pub fn archived_spans(
    node: &Node,
    store: &MemoryStore,
    tenant: &TenantId,
) -> BTreeSet<(TraceId, SpanId)> {
    let (manifests, mut spans) = (manifests(node, store), BTreeSet::new());
    let objects = store.objects.lock();
    for archives in manifests.values().map(|manifest| manifest.of(tenant)) {
        for (entry, shards) in archives.iter().zip(shards_to_read(archives)) {
            let head = Head::decode(&objects[&names::head(&entry.id)]).unwrap();
            for part in 0..head.parts.len() {
                let request = head.page_request(part..=part, 0).unwrap();
                let at = |at| usize::try_from(at).unwrap();
                let bytes =
                    objects[&request.object].slice(at(request.range.start)..at(request.range.end));
                let page = head.decode_page(&request.split(bytes).unwrap()[0]).unwrap();
                let mut reader = PageReader::open(&page.bytes).unwrap();
                for fragment in page
                    .fragments
                    .iter()
                    .filter(|one| shards.contains(one.head.shard))
                {
                    let ids = reader.ids_of(fragment).unwrap().into_iter();
                    spans.extend(ids.map(|id| (fragment.head.trace_id, id)));
                }
            }
        }
    }
    spans
}
