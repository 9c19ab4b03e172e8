use std::path::Path;
use std::sync::Arc;

use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use redb::ReadableTableMetadata;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::traceql;

use super::*;
use crate::block::block_test::{DIR, open, scan, tenant, write};
use crate::block::schema::SUMS;
use crate::block::{BlockSnapshot, BlockStore};
use crate::disk::{Backend, Disk, SimulatedDisk};
use crate::guard::GuardedWrites;
use crate::page::{PageBuilder, PageSpan};

const BUCKET: Bucket = Bucket(5);

fn filter(text: &str) -> Predicate {
    match traceql::parse(text) {
        Ok(Statement::Search(Spansets::Filter(predicate))) => predicate,
        other => panic!("{text} is {other:?}"),
    }
}

/// A block whose three pages have ten values of `n` each, after a change of its file.
fn three_pages(change: impl FnOnce(&WriteTransaction)) -> BlockStore {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    for start in [0, 10, 20] {
        store.commit(&write(5, "a", start..start + 10)).unwrap();
    }
    drop(store);
    let backend = Backend(disk.open(&Path::new(DIR).join("bucket-5.block")).unwrap());
    let database = redb::Builder::new().create_with_backend(backend).unwrap();
    let transaction = database.begin_write().unwrap();
    change(&transaction);
    transaction.commit().unwrap();
    drop(database);
    open(&disk, 2)
}

/// Commits a page with one span that has so many keys of its own.
fn commit_keys(store: &BlockStore, number: u64, keys: u64) {
    let mut write = write(5, "a", number..number + 1);
    let attribute = |key| spandrel_test_spans::int(&format!("key.{number}.{key:020}"), key);
    let span = Span {
        attributes: (0..keys).map(attribute).collect(),
        ..Span::default()
    };
    let (context, span) = (RawContext::default(), &span.encode_to_vec());
    let (mut builder, head) = (PageBuilder::new(), write.pages[0].fragments[0].head);
    builder.push(head, &[PageSpan { context, span }]).unwrap();
    write.pages = Vec::from_iter(builder.finish().unwrap());
    store.commit(&write).unwrap();
}

fn traces_and_pages(store: &BlockStore, text: &str) -> (usize, usize) {
    let (found, pages) = scan(store, 5, "a", &filter(text));
    (found.len(), pages.len())
}

/// The number of keys, and the pages that are opened for them.
fn keys_and_pages(store: &BlockStore) -> (usize, Vec<u64>) {
    let mut keys = std::collections::BTreeSet::new();
    store
        .attribute_keys(BUCKET, &tenant("a"), Scope::Unscoped, &mut |scope, key| {
            keys.extend([(key.to_owned(), scope)])
        })
        .unwrap();
    let mut pages = Vec::from_iter(store.pages(BUCKET).unwrap());
    visit_listed_keys(&store.view(BUCKET).unwrap(), 0, &mut pages, &mut |_, _| {}).unwrap();
    (keys.len(), pages)
}

#[test]
fn searches_and_series_read_only_the_pages_that_a_range_touches() {
    let store = Arc::new(three_pages(|_| {}));
    for (text, traces, pages) in [
        ("{ span.n > 29 }", 0, 0),
        ("{ .n >= 29 }", 1, 1),
        ("{ any.n < 10.5 }", 11, 2),
        ("{ span.n = 15 || span.n < 1 }", 2, 2),
        ("{ span.n > 19 && status = error }", 10, 1),
        ("{ span.n > 29 || status = error }", 30, 3),
        ("{ !(span.n > 29) }", 30, 3),
        ("{ span.absent > 0 }", 0, 0),
        ("{ duration > 899ns || duration < 897ns }", 0, 0),
        ("{ duration >= 899ns }", 30, 3),
    ] {
        assert_eq!(traces_and_pages(&store, text), (traces, pages), "{text}");
        let mut snapshot = BlockSnapshot::new(Arc::clone(&store), tenant("a"));
        let always = UnixNanos(0)..=UnixNanos(u64::MAX);
        let listed = snapshot.add(BUCKET, &always, &filter(text), None);
        assert_eq!(listed.unwrap().len(), pages, "{text}");
    }
}

#[test]
fn a_block_without_digests_gives_the_same_answers_and_its_new_pages_get_digests() {
    let store = three_pages(|transaction| {
        assert!(transaction.delete_table(BOUNDS).unwrap());
        assert!(transaction.delete_table(KEYS).unwrap());
    });
    assert_eq!(traces_and_pages(&store, "{ .n > 28 }"), (1, 3));
    assert_eq!(keys_and_pages(&store), (4, vec![1, 2, 3]));
    commit_keys(&store, 30, 2);
    assert_eq!(traces_and_pages(&store, "{ .n > 28 }"), (1, 3));
    assert_eq!(keys_and_pages(&store), (6, vec![1, 2, 3]));
}

#[test]
fn digests_follow_a_seal_and_the_removal_of_a_tenant() {
    let store = three_pages(|_| {});
    store.commit(&write(5, "b", 40..50)).unwrap();
    store.seal(BUCKET).unwrap();
    store
        .remove_tenants(BUCKET, &|name| *name == tenant("b"))
        .unwrap();
    assert_eq!(traces_and_pages(&store, "{ .n > 28 }"), (1, 1));
    assert_eq!(traces_and_pages(&store, "{ .n > 29 }"), (0, 0));
    assert_eq!(keys_and_pages(&store), (4, vec![]));
    let view = store.view(BUCKET).unwrap();
    for table in [BOUNDS, KEYS] {
        assert_eq!(view.table(table).unwrap().len().unwrap(), 1);
    }
}

#[test]
fn a_misplaced_row_hides_nothing() {
    let store = three_pages(|transaction| {
        let mut bounds = transaction.open_table(BOUNDS).unwrap();
        let first = bounds.get((0, 1)).unwrap().unwrap().value().to_vec();
        bounds.put((0, 3), &*first).unwrap();
        let mut lists = transaction.open_table(KEYS).unwrap();
        lists.put((0, 1), &*first).unwrap();
    });
    commit_keys(&store, 30, 2);
    assert_eq!(traces_and_pages(&store, "{ .n > 28 }"), (1, 1));
    assert_eq!(keys_and_pages(&store), (6, vec![1, 2, 3]));
}

#[test]
fn keys_beyond_the_room_of_a_list_are_found() {
    let store = three_pages(|_| {});
    for (number, keys) in [(30, 700), (31, 700), (32, 2_000), (33, 1)] {
        commit_keys(&store, number, keys);
    }
    assert_eq!(keys_and_pages(&store), (4 + 3_401, vec![6]));
}

#[test]
fn the_golden_rows_are_written_and_each_changed_byte_is_detected() {
    let bounds: &[u8] = include_bytes!("../../../tests/golden/bounds-1.bin");
    let keys: &[u8] = include_bytes!("../../../tests/golden/keys-1.bin");
    let store = three_pages(|_| {});
    let view = store.view(BUCKET).unwrap();
    for (table, kind, golden) in [(BOUNDS, OF_BOUNDS, bounds), (KEYS, OF_KEYS, keys)] {
        let row = view
            .table(table)
            .unwrap()
            .get_owned((0, 1))
            .unwrap()
            .unwrap();
        assert_eq!(row.value(), golden);
        for at in 0..golden.len() {
            let mut changed = golden.to_vec();
            changed[at] ^= 1;
            assert!(open_row(kind, (0, 1), &changed).is_none());
        }
    }
}

/// For each page of a tenant, the spans in its sums.
fn summed(store: &BlockStore, name: &str) -> Vec<Option<u32>> {
    let mut snapshot = BlockSnapshot::new(store, tenant(name));
    let pages = snapshot
        .add(
            BUCKET,
            &(UnixNanos(0)..=UnixNanos(u64::MAX)),
            &filter("{}"),
            None,
        )
        .unwrap();
    let spans = |page| snapshot.read_sums(page, |sums| sums.shards.iter().map(|it| it.1).sum());
    pages.iter().map(spans).collect()
}

#[test]
fn sums_follow_seals_repairs_and_deletions() {
    let store = open(&SimulatedDisk::new(1), 1);
    let rows = || {
        store
            .view(BUCKET)
            .unwrap()
            .table(SUMS)
            .unwrap()
            .len()
            .unwrap()
    };
    for (name, traces) in [("a", 0..800), ("a", 800..810), ("b", 0..800)] {
        store.commit(&write(5, name, traces)).unwrap();
    }
    assert_eq!(summed(&store, "a"), [Some(2_400), None]);
    store.seal(BUCKET).unwrap();
    assert_eq!((summed(&store, "a"), rows()), (vec![Some(2_430)], 2));
    store
        .remove_tenants(BUCKET, &|name| *name == tenant("a"))
        .unwrap();
    assert_eq!((summed(&store, "b"), rows()), (vec![Some(2_400)], 1));
    store
        .commit_over(&write(5, "b", 0..10), &[3].into())
        .unwrap();
    assert_eq!(rows(), 0);
}
