#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation
)]

use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, ShardId};

use super::archive_test::{Hot, Objects, read};
use super::{Catalogue, Head, Manifest, names};
use crate::block::block_test::{tenant, trace};
use crate::disk::{Disk, SimulatedDisk};

/// Hours of three weeks.
const BUCKETS: [u32; 5] = [5, 6, 200, 201, 400];

pub(super) fn catalogue(disk: &SimulatedDisk) -> Catalogue {
    let catalogue = Catalogue::new(Arc::new(disk.clone()), Path::new("/data/cold"));
    catalogue.open().unwrap();
    catalogue
}

fn download_heads(catalogue: &Catalogue, objects: &Objects, manifest: &Manifest) {
    for entry in manifest
        .archives()
        .filter(|entry| !catalogue.has_head(&entry.id).unwrap())
    {
        let bytes = &objects[&names::head(&entry.id)];
        let head = Head::decode(bytes).unwrap();
        let groups = head.id_groups(0, u64::MAX).unwrap().unwrap();
        let pieces = read(objects, &groups.request).unwrap();
        catalogue.add_ids(&head, (0, &pieces), Some(bytes)).unwrap();
    }
}

pub(super) fn download(catalogue: &Catalogue, objects: &Objects, manifest: &Manifest) {
    download_heads(catalogue, objects, manifest);
    catalogue
        .set_hour(manifest.bucket, Some((1, manifest)))
        .unwrap();
}

/// The buckets and parts of a trace.
pub(super) fn locate(catalogue: &Catalogue, name: &str, number: u64) -> Vec<(u32, Vec<usize>)> {
    let wanted = [(ShardId(number as u16 % 8), trace(number))];
    let found = catalogue.locate_all(&tenant(name), &wanted, Bucket(0)..Bucket(u32::MAX));
    let found = found.unwrap().concat().into_iter();
    found
        .map(|(head, parts)| (head.entry.id.bucket.0, parts))
        .collect()
}

fn update(catalogue: &Catalogue) {
    while catalogue.update_directory().unwrap() {}
}

/// In each hour tenant `a` has 20 traces from 100 times its number on, and `b` has the trace 7.
fn hours() -> (Objects, Vec<Manifest>) {
    let (hot, mut objects) = (Hot::new(1), Objects::new());
    let manifests = BUCKETS.map(|bucket| {
        let (first, mut manifest) = (100 * u64::from(bucket), Manifest::empty(Bucket(bucket)));
        hot.store(bucket, "a", first..first + 20);
        hot.store(bucket, "b", 7..8);
        for name in ["a", "b"] {
            manifest.add(hot.archive(bucket, name, &mut objects).entry);
        }
        manifest
    });
    (objects, manifests.into())
}

fn check_all(catalogue: &Catalogue) {
    for bucket in BUCKETS {
        let number = 100 * u64::from(bucket) + 13;
        assert_eq!(locate(catalogue, "a", number), [(bucket, vec![1])]);
        assert_eq!(locate(catalogue, "b", number), []);
    }
    assert_eq!(
        locate(catalogue, "b", 7),
        BUCKETS.map(|bucket| (bucket, vec![0]))
    );
    assert_eq!(locate(catalogue, "a", 7), []);
}

#[test]
fn traces_are_found_whether_or_not_the_directory_has_caught_up() {
    let ((objects, manifests), disk) = (hours(), SimulatedDisk::new(1));
    let first = catalogue(&disk);
    for (manifest, number) in manifests.iter().zip(0..) {
        download(&first, &objects, manifest);
        if number < 3 {
            update(&first);
        }
    }
    check_all(&first);
    update(&first);
    check_all(&first);
    assert_eq!(
        first.tenants().unwrap(),
        ["a", "b"].map(|name| (tenant(name), Bucket(5)))
    );
    assert_eq!(
        first.manifest(Bucket(200)).unwrap(),
        Some((1, manifests[2].clone()))
    );

    // A restart loses the runs of the newest week, which were in memory.
    drop(first);
    let second = catalogue(&disk);
    assert_eq!(second.hours().len(), BUCKETS.len());
    check_all(&second);
    update(&second);
    check_all(&second);
}

#[test]
fn an_archive_is_unknown_until_its_head_is_there_and_gone_with_its_hour() {
    let (objects, manifests) = hours();
    let (catalogue, manifest) = (catalogue(&SimulatedDisk::new(1)), &manifests[0]);
    // Heads whose hour never followed must not count as downloaded.
    download_heads(&catalogue, &objects, manifest);
    update(&catalogue);
    catalogue.set_hour(Bucket(5), Some((1, manifest))).unwrap();
    let lacking = catalogue.lacking(Some(&tenant("a"))).unwrap();
    assert_eq!(lacking, [manifest.of(&tenant("a"))[0].id.clone()]);

    download_heads(&catalogue, &objects, manifest);
    update(&catalogue);
    assert_eq!(catalogue.lacking(None).unwrap(), []);
    assert_eq!(locate(&catalogue, "a", 513), [(5, vec![1])]);

    let mut without = manifest.clone();
    without.tenants.remove(&tenant("a"));
    catalogue.set_hour(Bucket(5), Some((2, &without))).unwrap();
    assert_eq!(locate(&catalogue, "a", 513), []);
    assert_eq!(locate(&catalogue, "b", 7).len(), 1);
    catalogue.set_hour(Bucket(5), None).unwrap();
    update(&catalogue);
    assert_eq!(locate(&catalogue, "b", 7), []);
    assert_eq!(catalogue.tenants().unwrap(), []);
}

#[test]
fn a_damaged_catalogue_begins_again_without_its_old_directory() {
    let ((objects, manifests), disk) = (hours(), SimulatedDisk::new(1));
    let first = catalogue(&disk);
    for manifest in &manifests {
        download(&first, &objects, manifest);
        update(&first);
    }
    drop(first);
    let file = disk.open(Path::new("/data/cold/catalogue.redb")).unwrap();
    file.write(0, &[0x55; 4_096]).unwrap();
    drop(file);

    let second = catalogue(&disk);
    assert!(second.hours().is_empty());
    for manifest in manifests.iter().rev() {
        download(&second, &objects, manifest);
        update(&second);
    }
    check_all(&second);
}
