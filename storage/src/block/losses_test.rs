//! An operator deletes block files, which the store took for hours without traces.

use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::Bucket;

use super::block_test::{DIR, write};
use super::{BlockOptions, BlockStore};
use crate::disk::{Disk, SimulatedDisk};

fn open(disk: &SimulatedDisk) -> BlockStore {
    BlockStore::open(
        Arc::new(disk.clone()),
        Path::new(DIR),
        BlockOptions::default(),
    )
    .unwrap()
}

/// A disk with the blocks of the buckets 1 and 2.
fn two_blocks() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    for bucket in [1, 2] {
        open(&disk).commit(&write(bucket, "a", 0..5)).unwrap();
    }
    disk
}

#[test]
fn a_deleted_block_stays_lost_beside_a_new_one_until_it_is_given_up() {
    let disk = two_blocks();
    let store = open(&disk);
    let mut serials = Vec::new();
    for _ in 0..2 {
        disk.remove(&store.path(Bucket(2))).unwrap();
        store
            .notice_missing(&|bucket| assert_eq!(bucket, Bucket(2)))
            .unwrap();
        store.commit(&write(2, "a", 5..9)).unwrap();
        serials.push(store.lost()[&Bucket(2)]);
    }
    assert_ne!(serials[0], serials[1]);
    drop(store);
    assert_eq!(open(&disk).unopenable(), [Bucket(2)]);

    open(&disk).remove(&|_, version| version.is_none()).unwrap();

    assert_eq!(open(&disk).unopenable(), []);
    assert_eq!(open(&disk).buckets().unwrap().len(), 2);
}

/// Only a start noticed that a file could not be opened, so every fetch failed until then and nothing was repaired.
#[test]
fn a_block_that_is_destroyed_while_the_store_is_open_is_lost() {
    let disk = two_blocks();
    let store = open(&disk);
    store.open.close(Bucket(2));
    assert!(disk.flip(&store.path(Bucket(2)), 0, 0xff));
    assert!(store.view(Bucket(2)).is_err());

    store.notice_missing(&|_| ()).unwrap();
    store.commit(&write(2, "a", 5..9)).unwrap();
    store
        .notice_missing(&|_| panic!("the new file is intact"))
        .unwrap();

    assert_eq!(Vec::from_iter(store.lost().into_keys()), [Bucket(2)]);
}

#[test]
fn a_block_that_is_put_back_is_whole() {
    let disk = two_blocks();
    let (path, elsewhere) = (open(&disk).path(Bucket(1)), Path::new(DIR).join("moved"));
    disk.rename(&path, &elsewhere).unwrap();
    assert_eq!(open(&disk).unopenable(), [Bucket(1)]);
    disk.rename(&elsewhere, &path).unwrap();
    assert_eq!(open(&disk).unopenable(), []);
}

#[test]
fn blocks_of_an_older_version_are_missed_too_but_expired_ones_are_not() {
    let disk = two_blocks();
    disk.remove_dir_all(&Path::new(DIR).with_extension("markers"))
        .unwrap();
    open(&disk)
        .remove(&|bucket, _| bucket == Bucket(1))
        .unwrap();

    disk.remove_dir_all(Path::new(DIR)).unwrap();

    assert_eq!(open(&disk).unopenable(), [Bucket(2)]);
}
