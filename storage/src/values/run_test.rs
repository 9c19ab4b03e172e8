#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use spandrel_model::ids::Bucket;
use xxhash_rust::xxh3::xxh3_64;

use super::limits::HASH_BITS;
use super::merge::{Source, merge};
use super::omissions::Omissions;
use super::run::{Coverage, Description, Layout, OpenRun, RunError};
use super::run_writer::{PageHashes, encode};

type Pages = BTreeMap<u64, Option<Vec<u64>>>;

fn coverage(after: u64, up_to: u64) -> Coverage {
    Coverage {
        bucket: Bucket(7),
        block_id: 0x0123_4567_89ab_cdef,
        after,
        up_to,
    }
}

fn hash(number: u64) -> u64 {
    xxh3_64(&number.to_le_bytes())
}

fn run(coverage: Coverage, number: u64, pages: &Pages) -> (Vec<u8>, Description) {
    let pages = pages.iter().map(|(page, hashes)| PageHashes {
        page: *page,
        hashes: hashes.clone(),
    });
    let encoded = encode(
        (coverage, number),
        super::limits::HASH_BITS,
        &pages.collect::<Vec<_>>(),
        Omissions::default(),
    )
    .unwrap();
    let read = Description::read(&OpenRun::Memory(&encoded.0)).unwrap();
    assert_eq!(read, encoded.1);
    encoded
}

fn find((bytes, description): &(Vec<u8>, Description), hashes: &[u64]) -> BTreeSet<u64> {
    let mut found = Vec::new();
    let run = OpenRun::Memory(bytes);
    run.find(description, hashes, &mut found).unwrap();
    found.into_iter().collect()
}

fn merged(
    runs: &[(Vec<u8>, Description)],
    keep: &dyn Fn(u64) -> bool,
    finished: bool,
) -> (Vec<u8>, Description) {
    let sources = runs.iter().map(|(bytes, description)| Source {
        run: OpenRun::Memory(bytes),
        description,
    });
    merge(&sources.collect::<Vec<_>>(), 99, keep, finished, Vec::new()).unwrap()
}

/// Pages whose hashes repeat within a page and among pages; some cannot be read.
fn pages() -> impl Strategy<Value = Pages> {
    let hashes = vec(prop_oneof![(0..60u64).prop_map(hash), any::<u64>()], 0..40);
    btree_map(1..300u64, proptest::option::weighted(0.9, hashes), 0..25)
}

fn with_hash(pages: &Pages, hash: u64) -> BTreeSet<u64> {
    let pages = pages.iter();
    let with = pages.filter(|(_, hashes)| hashes.as_ref().is_some_and(|all| all.contains(&hash)));
    with.map(|(page, _)| *page).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_page_with_a_hash_is_found_before_and_after_merges(
        parts in vec(pages(), 1..5),
        dropped in 2..9u64,
        finished: bool,
    ) {
        let (mut runs, mut all) = (Vec::new(), Pages::new());
        for (part, number) in parts.iter().zip(0u64..) {
            let base = number * 300;
            let pages: Pages = part.iter().map(|(page, hashes)| (base + page, hashes.clone())).collect();
            runs.push(run(coverage(base, base + 300), number, &pages));
            for hash in (0..70).map(hash) {
                prop_assert_eq!(find(runs.last().unwrap(), &[hash]), with_hash(&pages, hash));
            }
            all.extend(pages);
        }
        let keep = |page: u64| !page.is_multiple_of(dropped);
        all.retain(|page, _| keep(*page));
        let one = merged(&runs, &keep, finished);
        prop_assert_eq!(&Description::read(&OpenRun::Memory(&one.0)).unwrap(), &one.1);
        let unreadable = all.iter().filter(|(_, hashes)| hashes.is_none()).map(|(page, _)| *page);
        prop_assert!(one.1.unreadable.iter().copied().eq(unreadable));
        prop_assert_eq!(one.1.coverage, coverage(0, 300 * parts.len() as u64));
        for hash in (0..70).map(hash) {
            let found = find(&one, &[hash]);
            prop_assert!(with_hash(&all, hash).is_subset(&found));
            prop_assert!(found.iter().all(|page| all.contains_key(page)));
        }
        let two = [hash(1), hash(2)];
        prop_assert!(find(&one, &two).is_superset(&(&with_hash(&all, two[0]) | &with_hash(&all, two[1]))));
    }

    #[test]
    fn a_changed_byte_is_noticed_or_harmless(pages in pages(), at: u32, mask in 1..=u8::MAX) {
        let good = run(coverage(0, 300), 1, &pages);
        let mut bytes = good.0.clone();
        let at = at as usize % bytes.len();
        bytes[at] ^= mask;
        let changed = OpenRun::Memory(&bytes);
        if let Ok(description) = Description::read(&changed) {
            prop_assert_eq!(&description, &good.1);
            for hash in (0..60).map(hash) {
                let mut found = Vec::new();
                match changed.find(&description, &[hash], &mut found) {
                    Ok(()) => prop_assert!(found.into_iter().eq(find(&good, &[hash]))),
                    Err(error) => prop_assert!(matches!(error, RunError::Damaged(_))),
                }
            }
        }
    }

    #[test]
    fn arbitrary_descriptions_cause_no_panic(
        groups: Vec<u8>,
        layout: [u8; 4],
        pages in vec((0..9u64, any::<u64>()), 0..5),
        numbers: (u64, u64),
        tail: Vec<u8>,
        hashes: Vec<u64>,
    ) {
        let [hash_bits, page_bits, group_bits, low_bits] = layout.map(u32::from);
        let (number, longest_group) = numbers;
        let mut page = 0;
        let description = Description {
            coverage: coverage(0, 300),
            number,
            layout: Layout { hash_bits, page_bits, group_bits, low_bits },
            groups_end: groups.len() as u64,
            longest_group,
            pages: pages.iter().map(|(step, entries)| { page += step; (page, *entries) }).collect(),
            unreadable: Vec::new(),
            omissions: Omissions::default(),
        };
        let mut bytes = groups;
        bytes.extend(description.encode());
        for bytes in [bytes, tail] {
            let run = OpenRun::Memory(&bytes);
            if let Ok(description) = Description::read(&run) {
                let _ = run.find(&description, &hashes, &mut Vec::new());
                let _ = run.numbers(&description, number % description.layout.groups(), &mut Vec::new());
            }
        }
    }
}

/// Pages with this many hashes that no other page has, and 300 that all of them have.
fn large(pages: std::ops::Range<u64>, own: u64) -> Pages {
    let hashes = |page: u64| (0..300).chain((page + 1) << 32..((page + 1) << 32) + own);
    pages
        .map(|page| (page, Some(hashes(page).map(hash).collect())))
        .collect()
}

#[test]
fn a_lookup_reads_as_little_when_a_block_is_ten_times_as_large() {
    let finished = |count: u64| {
        let runs = (0..count).map(|at| {
            let pages = large(at * 8 + 1..at * 8 + 9, 5_000);
            run(coverage(at * 8, at * 8 + 8), at, &pages)
        });
        merged(&runs.collect::<Vec<_>>(), &|_| true, true)
    };
    let (small, large) = (finished(1), finished(10));
    for (bytes, description) in [&small, &large] {
        // A span has about 5.5 values that its page does not have yet, and may take 12 bytes.
        let entries: u64 = description.pages.iter().map(|(_, entries)| entries).sum();
        let entries = usize::try_from(entries).unwrap();
        assert!(
            bytes.len() * 55 < entries * 120,
            "{} bytes, {entries} entries",
            bytes.len()
        );
    }
    assert!(small.1.longest_group < 5_000, "{}", small.1.longest_group);
    // The 300 common values have ten times as many pages.
    assert!(large.1.longest_group < 7_000, "{}", large.1.longest_group);
    assert_eq!(
        find(&large, &[hash((71 << 32) + 4_999)]),
        BTreeSet::from([70])
    );
    assert_eq!(find(&large, &[hash(299)]).len(), 80);
    let unknown = (0..10_000).map(|number| find(&large, &[hash(number << 48 | 77)]).len());
    let in_vain: usize = unknown.sum();
    assert!(in_vain < 500, "{in_vain} pages for 10,000 unknown values");
    assert_eq!(small.1.layout.hash_bits + 3, large.1.layout.hash_bits);
    assert!(large.1.layout.hash_bits < HASH_BITS);
}

#[test]
fn a_run_is_merged_with_a_much_larger_one() {
    // Two entries are sorted by seven bits; the merged run has 512 groups.
    let small = Pages::from([(1, Some(vec![1 << 56, 1]))]);
    let large = Pages::from([(2, Some((0..600_000).map(hash).collect()))]);
    let runs = [
        run(coverage(0, 1), 1, &small),
        run(coverage(1, 2), 2, &large),
    ];
    let merged = merged(&runs, &|_| true, false);
    assert_eq!(merged.1.layout.group_bits, 9);
    for hash in [1, 1 << 56] {
        assert_eq!(find(&merged, &[hash]), BTreeSet::from([1]));
    }
}
