//! Tests the marks of fragments, and that each span of a snapshot counts once with and without them.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use spandrel_model::ids::{ShardId, TraceId, UnixNanos};

use super::*;
use crate::block::block_test::{open, page, spans, summary, tenant, trace, write};
use crate::block::open_files::Purpose;
use crate::block::write::commit::{begin, put_page};
use crate::block::{BlockStore, BlockWrite};
use crate::disk::SimulatedDisk;
use crate::page::testing::contexts;
use crate::page::{FragmentHead, PageBuilder, PageReader, PageSpan};

/// The probability with which a trace was kept.
fn probability(number: u64) -> u64 {
    CERTAIN >> number
}

/// Commits some of the three spans of a trace, chosen by the bits of `which`. Without `is_marked` the page is stored
/// without marks, as early blocks have it.
fn commit(store: &BlockStore, (bucket, number, id): (u32, u64, u64), which: u8, is_marked: bool) {
    let (all, contexts, mut builder) = (spans(number), contexts(), PageBuilder::new());
    let chosen = (0..3).filter(|at| which >> at & 1 == 1).map(|at| PageSpan {
        context: contexts[0].raw(),
        span: &all[at],
    });
    let mut summary = summary(number, bucket, &tenant("a"));
    (summary.fragment, summary.decision.probability) = (Lsn(id), probability(number));
    let head = FragmentHead {
        shard: summary.shard,
        trace_id: summary.trace_id,
        fragment: summary.fragment,
        received_at: UnixNanos(0),
    };
    builder.push(head, &Vec::from_iter(chosen)).unwrap();
    let write = BlockWrite {
        bucket: Bucket(bucket),
        tenant: tenant("a"),
        pages: Vec::from_iter(builder.finish().unwrap()),
        summaries: vec![summary],
    };
    if !store.commit(&write).unwrap().is_empty() && !is_marked {
        let (file, page) = (store.file(write.bucket).unwrap(), &write.pages[0]);
        let database = store
            .open
            .get(write.bucket, &file.path, Purpose::Write)
            .unwrap();
        let transaction = begin(&database).unwrap();
        put_page(&transaction, 0, file.meta().last_page, page, page.max_start).unwrap();
        transaction.commit().unwrap();
    }
}

fn snapshot(store: &Arc<BlockStore>) -> (BlockSnapshot, Vec<ListedPage>) {
    let mut snapshot = BlockSnapshot::new(Arc::clone(store), tenant("a"));
    let (always, mut pages) = (UnixNanos(0)..=UnixNanos(u64::MAX), Vec::new());
    for block in store.buckets().unwrap() {
        pages.extend(
            snapshot
                .add(block.bucket, &always, &Default::default(), None)
                .unwrap(),
        );
    }
    (snapshot, pages)
}

fn fragments(
    snapshot: &BlockSnapshot,
    page: &ListedPage,
) -> Vec<(PlacedFragment, Option<FragmentMark>)> {
    let read = |reader: &mut PageReader<'_>| {
        let marks = reader.marks().unwrap().unwrap_or_default();
        let fragments = reader.fragments().unwrap().into_iter().enumerate();
        fragments
            .map(|(at, one)| (one, marks.get(at).copied()))
            .collect()
    };
    snapshot.read((page.bucket, page.page), read).unwrap()
}

/// The number of spans that count, by trace and probability.
fn counts((snapshot, pages): &(BlockSnapshot, Vec<ListedPage>)) -> BTreeMap<(TraceId, u64), usize> {
    let mut counts = BTreeMap::new();
    for page in pages {
        let fragments = fragments(snapshot, page);
        let counting = snapshot.counting(page, &fragments).unwrap();
        for ((fragment, _), probability) in fragments.iter().zip(counting.probabilities) {
            let rows = fragment.first_row..fragment.first_row + fragment.rows;
            let count = rows.filter(|row| !counting.repeated.contains(row)).count();
            *counts
                .entry((fragment.head.trace_id, probability))
                .or_default() += count;
        }
    }
    counts
}

#[test]
fn only_a_fragment_that_repeats_a_span_is_no_original_also_after_a_seal() {
    let store = Arc::new(open(&SimulatedDisk::new(1), 1));
    commit(&store, (5, 1, 1), 0b001, true);
    commit(&store, (5, 1, 2), 0b010, true);
    commit(&store, (5, 1, 3), 0b110, true);
    commit(&store, (6, 1, 4), 0b100, true);
    for pages_left in [4, 2] {
        let (snapshot, pages) = snapshot(&store);
        let marks = pages.iter().flat_map(|page| fragments(&snapshot, page));
        let originals: Vec<bool> = marks.map(|(_, mark)| mark.unwrap().is_original).collect();
        assert_eq!(
            (pages.len(), originals),
            (pages_left, vec![true, true, false, false])
        );
        store.seal(Bucket(5)).unwrap();
    }
}

#[test]
fn a_trace_twice_in_one_write_has_one_original() {
    let store = Arc::new(open(&SimulatedDisk::new(1), 1));
    let other = Arc::new(open(&SimulatedDisk::new(2), 1));
    commit(&other, (5, 1, 7), 0b011, true);
    commit(&other, (5, 1, 8), 0b110, true);
    let export = other.export(Bucket(5), &|_| true, Default::default(), Default::default());
    store.commit(&export.unwrap().write.unwrap()).unwrap();
    assert_eq!(
        counts(&snapshot(&store)),
        [((trace(1), probability(1)), 3)].into()
    );
}

#[test]
fn a_repaired_page_does_not_count_beside_its_replacement() {
    let store = Arc::new(open(&SimulatedDisk::new(1), 1));
    let write = write(5, "a", 0..2);
    store.commit(&write).unwrap();
    let damaged = snapshot(&store).1[0].page;
    store.commit_over(&write, &[damaged].into()).unwrap();
    let (snapshot, mut pages) = snapshot(&store);
    let at = pages.iter().position(|page| page.page == damaged).unwrap();
    let damaged = pages.remove(at);
    let counting = snapshot.counting(&damaged, &fragments(&snapshot, &damaged));
    assert!(counting.unwrap_err().is_damage());
    assert_eq!(counts(&(snapshot, pages)).values().sum::<usize>(), 6);
}

#[test]
fn a_snapshot_shows_no_later_commit() {
    let store = Arc::new(open(&SimulatedDisk::new(1), 1));
    store.commit(&write(5, "a", 0..2)).unwrap();
    let before = snapshot(&store);
    store.commit(&write(5, "a", 2..4)).unwrap();
    store.seal(Bucket(5)).unwrap();
    assert_eq!(counts(&before).values().sum::<usize>(), 6);
    let found = before
        .0
        .locate((ShardId(3), trace(3)), &(UnixNanos(0)..=UnixNanos(9_000)));
    assert_eq!(found.unwrap(), []);
}

/// The golden file is a page with marks, which all later versions must read.
#[test]
fn the_golden_page_with_marks_is_read_like_a_new_one() {
    let golden = Bytes::from_static(include_bytes!("../../page/testdata/page_v1_marks.bin"));
    let mark = |head: &FragmentHead| FragmentMark {
        probability: probability(head.shard.0.into()),
        is_original: head.shard.0 != 1,
    };
    let page = page(0..3);
    for bytes in [&golden, &page.marked(&mark).unwrap()] {
        let mut reader = PageReader::open(bytes).unwrap();
        let marks = page.fragments.iter().map(|fragment| mark(&fragment.head));
        assert_eq!(reader.marks().unwrap(), Some(marks.collect()));
        let mut rebuilt = Vec::new();
        let all = Vec::from_iter(&page.fragments);
        reader
            .visit_all(&all, &mut |_, span| rebuilt.push(span.span.to_vec()))
            .unwrap();
        assert_eq!(rebuilt, [0, 1, 2].map(spans).concat());
    }

    let mut damaged = golden.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let damaged = Bytes::from(damaged);
    assert_eq!(PageReader::open(&damaged).unwrap().marks().unwrap(), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn each_span_counts_once_with_the_probability_of_its_trace(
        commits in proptest::collection::btree_map((5..7_u32, 0..3_u64, 1..4_u64), (1..8_u8, any::<bool>(), any::<u8>()), 1..9),
        seals in any::<bool>(),
    ) {
        let store = Arc::new(open(&SimulatedDisk::new(1), 1));
        let mut commits = Vec::from_iter(commits);
        commits.sort_by_key(|(_, (.., order))| *order);
        let mut sent: BTreeMap<(TraceId, u64), u8> = BTreeMap::new();
        for (place, (which, is_marked, _)) in &commits {
            commit(&store, *place, *which, *is_marked);
            *sent.entry((trace(place.1), probability(place.1))).or_default() |= which;
        }
        if seals {
            store.seal(Bucket(commits[0].0.0)).unwrap();
        }
        let expected = sent.into_iter().map(|(trace, which)| (trace, which.count_ones() as usize));
        prop_assert_eq!(counts(&snapshot(&store)), expected.collect());
    }
}
