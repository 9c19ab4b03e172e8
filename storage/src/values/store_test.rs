#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::disk::SimulatedDisk;
use crate::values::{PageHashes, ValueHasher};

const DIR: &str = "/data/values";
/// Values that the pages of a test have; each page has about a tenth of them.
const VALUES: u64 = 400;

fn open(disk: &SimulatedDisk) -> ValueIndex {
    let mut index = ValueIndex::open(Arc::new(disk.clone()), Path::new(DIR)).unwrap();
    index.file_bytes = 2_000;
    index
}

fn hash(value: u64) -> u64 {
    xxh3_64(&value.to_le_bytes())
}

fn lookup(lists: Vec<Vec<u64>>) -> Lookup {
    Lookup::under_any_key(ValueHasher { tenant: 0 }, lists)
}

fn hashed(up_to: u64, pages: Vec<PageHashes>) -> HashedPages {
    HashedPages {
        pages,
        up_to,
        ..HashedPages::default()
    }
}

fn has(block_id: u64, page: u64, value: u64) -> bool {
    hash(block_id ^ page << 20 ^ value << 40).is_multiple_of(10)
}

fn page(block_id: u64, page: u64) -> PageHashes {
    let values = (0..VALUES).filter(|value| has(block_id, page, *value));
    PageHashes {
        page,
        hashes: Some(values.map(hash).collect()),
    }
}

/// Adds the next pages of a block, one after another.
fn fill(index: &ValueIndex, bucket: u32, block_id: u64, up_to: u64) {
    let after = index.coverage(Bucket(bucket), block_id).up_to;
    for number in after + 1..=up_to {
        let added = index.add(
            Bucket(bucket),
            block_id,
            hashed(number, vec![page(block_id, number)]),
        );
        added.unwrap();
    }
}

/// Checks that no page with a value is left out, and returns the last page that is covered.
fn check(index: &ValueIndex, bucket: u32, block_id: u64, exists: &dyn Fn(u64) -> bool) -> u64 {
    let covered = index.coverage(Bucket(bucket), block_id).up_to;
    let mut found_pages = 0;
    for value in 0..VALUES {
        let found = index.pages(Bucket(bucket), block_id, &lookup(vec![vec![hash(value)]]));
        assert_eq!(found.covered, covered);
        let pages: BTreeSet<u64> = found.pages.iter().copied().collect();
        let mut with_value =
            (1..=covered).filter(|page| exists(*page) && has(block_id, *page, value));
        assert!(
            with_value.all(|page| pages.contains(&page)),
            "{value}: {found:?}"
        );
        found_pages += pages.len() as u64;
    }
    assert!(
        found_pages <= covered * VALUES / 5,
        "{found_pages} of {covered} pages"
    );
    covered
}

fn files(disk: &SimulatedDisk) -> usize {
    disk.paths().len()
}

#[test]
fn pages_are_found_while_their_runs_are_merged() {
    let disk = SimulatedDisk::new(1);
    let index = open(&disk);
    let mut most_files = 0;
    for up_to in (50..=1_000).step_by(50) {
        fill(&index, 3, 7, up_to);
        most_files = most_files.max(files(&disk));
    }
    assert_eq!(check(&index, 3, 7, &|_| true), 1_000);
    // 200 of them had the size for a file.
    assert!((8..30).contains(&most_files), "{most_files} files");
    assert!(index.bytes() > 40_000);

    let exists = |page: u64| page > 100;
    index.finish(Bucket(3), 7, &exists).unwrap();
    assert_eq!(check(&index, 3, 7, &exists), 1_000);
    let one = ValueCoverage {
        up_to: 1_000,
        is_one_run: true,
    };
    assert_eq!((index.coverage(Bucket(3), 7), files(&disk)), (one, 1));
    drop(index);
    let index = open(&disk);
    assert_eq!(index.coverage(Bucket(3), 7), one);
    check(&index, 3, 7, &exists);
}

#[test]
fn a_page_must_have_a_hash_of_each_list() {
    let index = open(&SimulatedDisk::new(2));
    let pages = vec![
        PageHashes {
            page: 4,
            hashes: Some(vec![hash(1), hash(2)]),
        },
        PageHashes {
            page: 5,
            hashes: None,
        },
        PageHashes {
            page: 6,
            hashes: Some(vec![hash(2), hash(3)]),
        },
    ];
    index.add(Bucket(1), 9, hashed(8, pages)).unwrap();
    let find = |wanted: &[&[u64]]| {
        let hashes = |values: &&[u64]| values.iter().copied().map(hash).collect();
        let wanted: Vec<Vec<u64>> = wanted.iter().map(hashes).collect();
        let found = index.pages(Bucket(1), 9, &lookup(wanted));
        assert_eq!(found.covered, 8);
        found.pages
    };
    // Page 5 could not be read, so it may have every value.
    assert_eq!(find(&[&[2]]), [4, 5, 6]);
    assert_eq!(find(&[&[2], &[1]]), [4, 5]);
    assert_eq!(find(&[&[1, 3]]), [4, 5, 6]);
    assert_eq!(find(&[&[1], &[3]]), [5]);
    assert_eq!(find(&[&[]]), [5]);
    assert_eq!(find(&[]), [4, 5, 6]);
    assert_eq!(
        index.pages(Bucket(1), 8, &lookup(Vec::new())),
        FoundPages::default(),
        "another block"
    );
}

#[test]
fn a_lookup_continues_while_its_runs_are_replaced() {
    let disk = SimulatedDisk::new(3);
    let index = open(&disk);
    fill(&index, 1, 2, 30);
    let before = index.block(Bucket(1), 2).unwrap();
    let expected = before.find(&lookup(vec![vec![hash(5)]])).unwrap();
    let old = files(&disk);
    index.finish(Bucket(1), 2, &|_| true).unwrap();
    assert_eq!(files(&disk), old + 1);
    assert_eq!(before.find(&lookup(vec![vec![hash(5)]])).unwrap(), expected);
    drop(before);
    assert_eq!(files(&disk), 1, "removed when the last reader has ended");
}

#[test]
fn the_index_of_a_replaced_block_is_removed() {
    let disk = SimulatedDisk::new(4);
    let index = open(&disk);
    fill(&index, 1, 2, 40);
    index.finish(Bucket(1), 2, &|_| true).unwrap();
    fill(&index, 2, 5, 40);
    assert_eq!(index.coverage(Bucket(1), 3), ValueCoverage::default());
    fill(&index, 1, 3, 1);
    assert_eq!(index.coverage(Bucket(1), 2), ValueCoverage::default());
    assert_eq!(check(&index, 1, 3, &|_| true), 1);
    index.remove(&|bucket| bucket < Bucket(2));
    assert_eq!(index.coverage(Bucket(1), 3), ValueCoverage::default());
    assert_eq!(check(&index, 2, 5, &|_| true), 40);
    index.remove(&|bucket| bucket < Bucket(3));
    assert_eq!((files(&disk), index.bytes()), (0, 0));
}

#[test]
fn a_damaged_run_is_removed_and_built_again() {
    for seed in 0..50_u64 {
        let disk = SimulatedDisk::new(seed);
        let index = open(&disk);
        fill(&index, 1, 2, 40);
        let path = disk.paths()[0].clone();
        let at = hash(seed) % disk.len_of(&path).unwrap();
        let damaged = match seed % 3 {
            0 => disk.spoil(&path, at),
            _ => disk.flip(&path, at, 1 << (seed % 8)),
        };
        assert!(damaged);
        let index = match seed % 2 {
            0 => index,
            _ => open(&disk),
        };
        let exact = |value| (1..=40).filter(move |page| has(2, *page, value));
        for value in 0..VALUES {
            let found = index.pages(Bucket(1), 2, &lookup(vec![vec![hash(value)]]));
            let mut covered = exact(value).take_while(|page| *page <= found.covered);
            assert!(covered.all(|page| found.pages.contains(&page)));
        }
        fill(&index, 1, 2, 41);
        index.finish(Bucket(1), 2, &|_| true).unwrap();
        fill(&index, 1, 2, 41);
        assert_eq!(check(&index, 1, 2, &|_| true), 41, "seed {seed}");
    }
}

/// A lookup removed a damaged index while the next pages were being read. These then counted as the whole index, and
/// searches missed all earlier pages.
#[test]
fn pages_are_not_added_behind_a_gap() {
    let index = open(&SimulatedDisk::new(6));
    let late = HashedPages {
        after: 40,
        ..hashed(41, vec![page(2, 41)])
    };
    index.add(Bucket(1), 2, late).unwrap();
    assert_eq!(index.coverage(Bucket(1), 2).up_to, 0);
}

#[test]
fn a_run_of_an_older_version_is_built_again() {
    let older: [&[u8]; 3] = [
        include_bytes!("../../tests/golden/values-1.bin"),
        include_bytes!("../../tests/golden/values-2.bin"),
        include_bytes!("../../tests/golden/values-3.bin"),
    ];
    for old in older {
        let disk = SimulatedDisk::new(5);
        disk.create_dir_all(Path::new(DIR)).unwrap();
        let path = Path::new(DIR).join("0000000001-0000000000000001.run");
        disk.write_atomically(&path, old).unwrap();
        let index = open(&disk);
        assert_eq!(files(&disk), 0);
        fill(&index, 1, 2, 40);
        assert_eq!(check(&index, 1, 2, &|_| true), 40);
    }
}

#[test]
fn after_a_crash_at_any_point_no_page_is_left_out() {
    let mut kept = 0;
    for seed in 0..25_u64 {
        let disk = SimulatedDisk::new(seed);
        for round in 0..3 {
            let index = open(&disk);
            disk.fail_power_after(hash(seed ^ round << 32) % 60 + 1);
            let run = |step: u64, bucket: Bucket| {
                let next = index.coverage(bucket, 7).up_to + 1;
                index.add(bucket, 7, hashed(next, vec![page(7, next)]))?;
                match step % 25 {
                    24 => index.finish(bucket, 7, &|_| true),
                    _ => Ok(()),
                }
            };
            let mut steps = (0..).flat_map(|step| [(step, Bucket(1)), (step, Bucket(2))]);
            assert!(steps.any(|(step, bucket)| run(step, bucket).is_err()));
            drop(index);
            disk.power_loss();
            let index = open(&disk);
            kept += check(&index, 1, 7, &|_| true) + check(&index, 2, 7, &|_| true);
        }
    }
    assert!(kept > 1_000, "{kept} pages were still covered");
}
