#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, ShardId};

use crate::block::block_test::{open, tenant, trace, write};
use crate::block::store::BlockStore;
use crate::disk::SimulatedDisk;
use crate::values::{IndexPolicy, Lookup, ValueHasher, ValueIndex};

const BUCKET: Bucket = Bucket(5);

fn index(disk: &SimulatedDisk) -> ValueIndex {
    ValueIndex::open(Arc::new(disk.clone()), Path::new("/data/values")).unwrap()
}

/// Adds all new pages, a few at a time, as the indexer does. Returns the number of steps.
fn catch_up(store: &BlockStore, index: &ValueIndex) -> usize {
    let block = store.block(BUCKET).unwrap().unwrap();
    for step in 0.. {
        let covered = index.coverage(BUCKET, block.block_id);
        if covered.up_to == block.last_page {
            let pages = store.pages(BUCKET).unwrap();
            let finished = index.finish(BUCKET, block.block_id, &|page| pages.contains(&page));
            finished.unwrap();
            return step;
        }
        let keys = index.key_chooser(BUCKET, block.block_id);
        let hashed = store
            .attribute_hashes(BUCKET, covered.up_to, 1, &|_| IndexPolicy::default(), keys)
            .unwrap();
        let added = index.add(BUCKET, block.block_id, hashed);
        added.unwrap();
    }
    unreachable!()
}

/// The pages that may have an attribute; all of them must be covered.
fn find(store: &BlockStore, index: &ValueIndex, name: &str, key: &str, text: &str) -> Vec<u64> {
    let block = store.block(BUCKET).unwrap().unwrap();
    let hasher = ValueHasher::new(&tenant(name));
    let wanted = vec![vec![hasher.wanted(Some(key), text).unwrap()]];
    let found = index.pages(
        BUCKET,
        block.block_id,
        &Lookup::under_any_key(hasher, wanted),
    );
    assert_eq!(found.covered, block.last_page);
    found.pages
}

fn page_of(store: &BlockStore, name: &str, number: u64) -> u64 {
    let shard = ShardId(u16::try_from(number % 8).unwrap());
    let found = store.fragments(&tenant(name), shard, trace(number));
    found.unwrap()[0].page
}

#[test]
fn values_are_found_on_their_pages_before_and_after_a_seal() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    for first in (0..60).step_by(10) {
        let name = ["a", "b"][usize::from(first >= 40)];
        store
            .commit(&write(BUCKET.0, name, first..first + 10))
            .unwrap();
    }
    let values = index(&disk);
    assert_eq!(catch_up(&store, &values), 6);
    let check = |values: &ValueIndex| {
        let mut in_vain = 0;
        for number in 0..60 {
            let (name, other) = [("a", "b"), ("b", "a")][usize::from(number >= 40)];
            // The attribute `n` of the spans, an integer.
            let text = number.to_string();
            let found = find(&store, values, name, "n", &text);
            assert!(found.contains(&page_of(&store, name, number)));
            in_vain += found.len() - 1 + find(&store, values, other, "n", &text).len();
        }
        assert!(in_vain < 12, "{in_vain} pages lack the value");
        let pages: BTreeSet<u64> = (0..40).map(|number| page_of(&store, "a", number)).collect();
        // An attribute of a resource on every page.
        let found: BTreeSet<u64> = find(&store, values, "a", "k", "b").into_iter().collect();
        assert!(found.is_superset(&pages));
    };
    check(&values);

    let before = store.block(BUCKET).unwrap().unwrap().last_page;
    store.seal(BUCKET).unwrap();
    assert_eq!(catch_up(&store, &values), 2, "a page for each tenant");
    assert_eq!(
        store.pages(BUCKET).unwrap(),
        BTreeSet::from([before + 1, before + 2])
    );
    check(&values);
    let block = store.block(BUCKET).unwrap().unwrap();
    assert!(values.coverage(BUCKET, block.block_id).is_one_run);

    // A block of an earlier release has no index yet.
    drop(values);
    for path in disk.paths() {
        if path.starts_with("/data/values") {
            crate::disk::Disk::remove(&disk, &path).unwrap();
        }
    }
    let values = index(&disk);
    assert_eq!(values.coverage(BUCKET, block.block_id).up_to, 0);
    assert_eq!(catch_up(&store, &values), 2);
    check(&values);
}

#[test]
fn a_damaged_page_is_always_found() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    store.commit(&write(BUCKET.0, "a", 0..10)).unwrap();
    store.commit(&write(BUCKET.0, "a", 10..20)).unwrap();
    drop(store);
    crate::block::block_life_test::damage_first_page(&disk);

    let (store, values) = (open(&disk, 2), index(&disk));
    catch_up(&store, &values);

    assert_eq!(find(&store, &values, "a", "n", "13"), [1, 2]);
    assert!(find(&store, &values, "a", "n", "3").contains(&1));
}
