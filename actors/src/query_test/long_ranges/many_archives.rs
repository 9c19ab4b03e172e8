//! Queries over thousands of archives, and over archives with large heads.

use std::sync::atomic::Ordering::Relaxed;

use spandrel_model::error::PortError;
use spandrel_model::search::Receipt;
use spandrel_model::tenancy::{Author, Consent};
use spandrel_model::varint::put_varint;
use spandrel_query::limits::QUERY_CREDIT_BYTES;
use spandrel_storage::archive::{Head, names};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::Node;
use crate::query_test::cluster::support::cold::move_now;
use crate::query_test::cluster::support::members::Cluster;
use crate::query_test::cluster::support::{HOUR, TestNode};
use crate::query_test::cluster::{id, tenant, uncached};
use crate::query_test::cold::{Watched, keep, next_hour, one_node};
use crate::query_test::series::{BEGIN, complete, instant, sum};
use crate::query_test::traceql::search_for;

const ORDER: &str = r#"{ span.shop.note = "order-70001" }"#;

fn varints(numbers: &[u64]) -> Vec<u8> {
    let mut bytes = Vec::new();
    numbers.iter().for_each(|one| put_varint(&mut bytes, *one));
    bytes
}

fn replace(bytes: &mut Vec<u8>, old: &[u8], new: &[u8]) {
    let at = bytes.windows(old.len()).position(|one| one == old).unwrap();
    bytes.splice(at..at + old.len(), new.iter().copied());
}

/// Turns the head of an archive with one trace into that of another archive with the same body. Its further parts start
/// before any query's range. `docs/internals/formats.md` describes the bytes.
fn varied_head(original: &[u8], body: &[u8], (number, parts): (u64, u64)) -> Vec<u8> {
    let head = Head::decode(original).unwrap();
    let mut bytes = original[..original.len() - size_of::<u64>()].to_vec();
    let tally = head.entry.tallies.values().next().unwrap();
    replace(
        &mut bytes,
        &tally.hashes.to_le_bytes(),
        &number.to_le_bytes(),
    );
    let object = |hash: u128, parts| {
        [
            hash.to_le_bytes().to_vec(),
            varints(&[body.len() as u64, parts]),
        ]
        .concat()
    };
    replace(
        &mut bytes,
        &object(xxh3_128(body), 1),
        &object(number.into(), parts),
    );

    let end_of_part = varints(&[head.parts[0].latest_end.0, head.parts[0].longest_nanos, 0]);
    let (mut further, early) = (end_of_part.clone(), BEGIN.minus(48 * HOUR).0);
    for part in 1..parts {
        further.extend(varints(&[100 + part]));
        further.extend([0; 22]);
        further.extend(varints(&[early, HOUR, early, HOUR, early, HOUR, 0]));
    }
    replace(&mut bytes, &end_of_part, &further);
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

/// A node with so many archives, of which the oldest has the order. All but two are generated, with so many parts.
async fn with_archives(archives: u64, parts: u64) -> (Cluster, TestNode, Watched) {
    let (cluster, node, store) = one_node().await;
    for trace in [1, 2] {
        keep(&node, trace..trace + 1).await;
        next_hour(&node).await;
    }
    move_now(&node.node).await;
    let catalogue = &node.node.shared.cold.catalogue;
    let hour = *catalogue.hours().keys().next_back().unwrap();
    let (name, mut manifest) = catalogue.manifest(hour).unwrap().unwrap();
    let mut objects = store.store.objects.lock();
    let body_name = |head: &Head| head.objects().next().unwrap().name;
    let original = objects[&names::head(&manifest.of(&tenant())[0].id)].clone();
    let body = objects[&body_name(&Head::decode(&original).unwrap())].clone();
    for number in 2..archives {
        let bytes = varied_head(&original, &body, (number, parts));
        let head = Head::decode(&bytes).unwrap();
        objects.insert(body_name(&head), body.clone());
        let ids = head.id_groups(0, u64::MAX).unwrap().unwrap().request;
        let [start, end] = [ids.range.start, ids.range.end].map(|at| usize::try_from(at).unwrap());
        let groups = ids.split(body.slice(start..end)).unwrap();
        catalogue
            .add_ids(&head, (0, &groups), Some(&bytes))
            .unwrap();
        manifest
            .tenants
            .get_mut(&tenant())
            .unwrap()
            .push(head.entry);
    }
    drop(objects);
    catalogue.set_hour(hour, Some((name, &manifest))).unwrap();
    while catalogue.update_directory().unwrap() {}
    store.delay_ms.store(30, Relaxed);
    (cluster, node, store)
}

/// Searches for the order, which must be found exactly if the answer is complete.
async fn search_order(node: &TestNode) -> Receipt {
    let mut request = search_for(ORDER, 20);
    (request.filter.from, request.timeout_ms) = (BEGIN.minus(HOUR), 3_000);
    let answer = uncached(node).search(request).await.unwrap();
    let found = answer.traces.iter().map(|one| one.trace_id);
    assert!(
        found.eq(answer.receipt.is_complete().then_some(id(1))),
        "{answer:?}"
    );
    answer.receipt
}

async fn limit_requests(node: &Node, requests: u64) -> Result<(), PortError> {
    let limit = [("cold_requests".to_owned(), requests.to_string())];
    let (tenants, author, tenant) = (node.tenants(), Author::default(), tenant());
    let set = tenants.set_limits(&author, &tenant, &limit, &[], Consent::Change);
    set.await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn an_order_is_found_in_3300_archives_unless_the_tenant_has_a_lower_limit() {
    let (_cluster, node, store) = with_archives(3_300, 1).await;
    let receipt = search_order(&node).await;
    assert!(receipt.is_complete(), "{receipt:?}");
    // A group of each value run, and the summaries and the page of the order.
    assert_eq!(receipt.cold.unwrap().requests, 3_300 + 2);
    assert_eq!(store.most_at_once.load(Relaxed), 128);

    limit_requests(&node.node, 500).await.unwrap();
    let receipt = search_order(&node).await;
    assert_eq!(receipt.cold.unwrap().requests, 500);
    assert!(receipt.missing[0].reason.contains("cold_requests"));
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn heads_of_21600_parts_stay_within_the_credit() {
    let (_cluster, node, _) = with_archives(18, 21_600).await;
    let (pool, catalogue) = (&node.node.shared.pool, &node.node.shared.cold.catalogue);
    let hour = *catalogue.hours().keys().next_back().unwrap();
    let (_, manifest) = catalogue.manifest(hour).unwrap().unwrap();
    let entry = manifest.archives().last().unwrap();
    let (head_bytes, idle) = (entry.head_memory_bytes() as u64, pool.used());
    assert!(16 * head_bytes > pool.capacity());
    let [one, other] = [(); 2].map(|()| catalogue.head(&entry.id).unwrap().unwrap());
    assert!(
        std::sync::Arc::ptr_eq(&one, &other),
        "a head in use is shared"
    );

    let taken = pool.try_take(pool.capacity() / 2).unwrap();
    assert!(search_order(&node).await.is_complete());
    let count = instant(&format!("{ORDER} | count_over_time()"));
    assert_eq!(sum(&complete(&*uncached(&node), count).await), 1.0);
    drop(taken);
    assert_eq!(pool.used(), idle);

    // This leaves enough for a search, but not for a head beside it.
    let left = QUERY_CREDIT_BYTES + head_bytes / 2;
    let taken = pool.try_take(pool.capacity() - pool.used() - left).unwrap();
    let receipt = search_order(&node).await;
    assert!(receipt.missing[0].reason.contains("no memory"));
    drop(taken);
    node.node.stop().await;
}
