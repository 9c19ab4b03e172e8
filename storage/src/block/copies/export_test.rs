#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use spandrel_model::ids::{Bucket, Lsn, NodeId, ShardId, SpanId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::summary::TraceSummary;

use crate::block::block_test::{self, DIR, fetch, open, page, spans, summary, tenant, trace};
use crate::block::*;
use crate::disk::SimulatedDisk;
use crate::page::{FragmentHead, PageBuilder, PageReader, PageSpan};

const BUCKET: Bucket = Bucket(7);

fn write(name: &str, numbers: std::ops::Range<u64>) -> BlockWrite {
    let tenant = tenant(name);
    BlockWrite {
        bucket: BUCKET,
        pages: vec![page(numbers.clone())],
        summaries: numbers.map(|number| summary(number, 7, &tenant)).collect(),
        tenant,
    }
}

/// Copies the fragments of shards 1 and 3 from one store to another; returns the number of parts.
fn copy(from: &BlockStore, to: &BlockStore) -> usize {
    copy_from(NodeId(5), from, to)
}

fn copy_from(node: NodeId, from: &BlockStore, to: &BlockStore) -> usize {
    copy_between((node, from), (NodeId(1), to))
}

fn copy_between((node, from): (NodeId, &BlockStore), (me, to): (NodeId, &BlockStore)) -> usize {
    let wanted = |head: &FragmentHead| [ShardId(1), ShardId(3)].contains(&head.shard);
    let (mut after, mut parts) = (PagePlace::default(), 0);
    loop {
        let part = from.export(BUCKET, &wanted, node, after).unwrap();
        if let Some(write) = part.write {
            let packed = write.pack().unwrap();
            let mut write = BlockWrite::unpack(&packed).unwrap();
            write.prepare().unwrap();
            to.resolve_ids(&mut write, me, &BTreeSet::new()).unwrap();
            to.commit(&write).unwrap();
            parts += 1;
        }
        match part.next {
            Some(next) => after = next,
            None => return parts,
        }
    }
}

fn span_ids(store: &BlockStore, name: &str, number: u64) -> BTreeSet<SpanId> {
    let shard = ShardId(u16::try_from(number % 8).unwrap());
    let mut found = BTreeSet::new();
    for location in store
        .fragments(&tenant(name), shard, trace(number))
        .unwrap()
    {
        let mut note = |_: &RawContext<'_>, id, _: &[u8]| {
            found.insert(id);
        };
        store.visit(&location, &mut note).unwrap();
    }
    found
}

/// The fragment and the copy got one id, and series counted their spans twice. (`replay 6500770`)
#[test]
fn a_fragment_is_copied_once_beside_a_copy_that_has_come_back() {
    let disks = [1, 2, 3].map(SimulatedDisk::new);
    let [source, other, target] = disks.each_ref().map(|disk| open(disk, 1));
    source.commit(&write("a", 1..2)).unwrap();
    copy(&source, &other);
    // It is stored without a comparison.
    let back = other.export(BUCKET, &|_| true, NodeId(6), PagePlace::default());
    source.commit(&back.unwrap().write.unwrap()).unwrap();
    copy(&source, &target);
    for (store, expected) in [(&source, &[3, 3][..]), (&target, &[3])] {
        let fragments = store.fragments(&tenant("a"), ShardId(1), trace(1)).unwrap();
        assert_eq!(
            Vec::from_iter(fragments.iter().map(|one| one.rows)),
            expected
        );
    }
}

/// Stored blocks may have such fragments, and series and `count()` counted their spans twice.
#[test]
fn a_fragment_that_comes_with_each_span_twice_is_stored_with_each_once() {
    let mut write = write("a", 1..4);
    let fragments = &write.pages[0].fragments;
    let joined = write.pages[0].only(&[&fragments[..], &fragments[1..2]].concat());
    write.pages[0] = joined.unwrap();
    assert_eq!(write.pages[0].span_count, 12);
    write.prepare().unwrap();
    let target = open(&SimulatedDisk::new(1), 1);
    target.commit(&write).unwrap();
    (1..4).for_each(|number| assert_eq!(fetch(&target, "a", number), spans(number)));
}

/// Clients and servers of Zipkin share span ids.
#[test]
fn different_spans_with_one_id_stay_in_their_fragment() {
    let (mut write, mut builder) = (write("a", 1..2), PageBuilder::new());
    let sent = [spans(1).remove(0), spans(2).remove(0)];
    let contexts = crate::page::testing::contexts();
    for span in sent.iter().chain(&sent[..1]) {
        let (head, context) = (write.pages[0].fragments[0].head, contexts[1].raw());
        builder.push(head, &[PageSpan { context, span }]).unwrap();
    }
    write.pages[0] = builder.finish().unwrap().unwrap();
    write.prepare().unwrap();
    let target = open(&SimulatedDisk::new(1), 1);
    target.commit(&write).unwrap();
    assert_eq!(fetch(&target, "a", 1), sent);
}

/// A store whose fragment of trace 1 has these of its spans, on a page with the whole trace 3.
fn with_spans(disk: &SimulatedDisk, rows: std::ops::Range<u32>) -> BlockStore {
    let (store, mut write) = (open(disk, 1), write("a", 1..4));
    let mut fragments = write.pages[0].fragments.clone();
    (fragments[0].first_row, fragments[0].rows) = (rows.start, rows.end - rows.start);
    write.pages[0] = write.pages[0].only(&fragments).unwrap();
    store.commit(&write).unwrap();
    store
}

/// The number of spans in each fragment of a trace, which must have a summary of its own.
fn rows_of(store: &BlockStore, number: u16) -> Vec<u32> {
    let found = store.fragments(&tenant("a"), ShardId(number), trace(number.into()));
    let rows = found.unwrap().into_iter().map(|one| {
        let summary = store.summary_at(BUCKET, one.sequence).unwrap();
        assert_eq!(summary.fragment, one.fragment);
        one.rows
    });
    rows.collect()
}

/// The copies from nodes 5 and 69 had one id, so the second was skipped.
#[test]
fn copies_with_one_id_and_other_spans_are_both_stored() {
    let disks = [1, 2, 3].map(SimulatedDisk::new);
    let (first, second) = (with_spans(&disks[0], 0..1), with_spans(&disks[1], 1..3));
    let target = open(&disks[2], 1);
    for _ in 0..2 {
        copy_from(NodeId(5), &first, &target);
        copy_from(NodeId(69), &second, &target);
        assert_eq!(fetch(&target, "a", 1), spans(1));
        assert_eq!([1, 3].map(|it| rows_of(&target, it)), [&[1, 2][..], &[3]]);
    }
}

#[test]
fn a_copy_stores_only_the_spans_that_the_fragments_of_its_trace_lack() {
    let disks = [1, 2, 3, 4].map(SimulatedDisk::new);
    let (whole, end) = (with_spans(&disks[0], 0..3), with_spans(&disks[1], 1..3));
    let (divided, short) = (with_spans(&disks[2], 0..1), with_spans(&disks[3], 1..2));
    copy_from(NodeId(6), &end, &divided);
    for target in [&divided, &short] {
        // A copy that was cut short begins again at another holder.
        copy_from(NodeId(5), &whole, target);
        copy_from(NodeId(7), &whole, target);
        assert_eq!([1, 3].map(|it| rows_of(target, it)), [&[1, 2][..], &[3]]);
        assert_eq!(span_ids(target, "a", 1), span_ids(&whole, "a", 1));
    }
}

/// The id of a fragment must not stand for other spans.
#[test]
fn the_rest_of_a_copy_does_not_hide_the_whole() {
    let disks = [1, 2, 3, 4].map(SimulatedDisk::new);
    let whole = with_spans(&disks[0], 0..3);
    let (first, second) = (with_spans(&disks[1], 0..2), with_spans(&disks[2], 0..1));
    let taker = open(&disks[3], 1);
    let take = |node, holder: &BlockStore, wanted: Wanted<'_>| {
        let part = holder.export(BUCKET, wanted, node, PagePlace::default());
        taker.commit(&part.unwrap().write.unwrap()).unwrap();
        span_ids(&taker, "a", 1).len()
    };
    for (node, holder, spans) in [(NodeId(2), first, 1), (NodeId(3), second, 2)] {
        copy_between((NodeId(5), &whole), (node, &holder));
        // The holder fails before it has sent its own fragment.
        assert_eq!(
            take(node, &holder, &|head| head.fragment.is_copied()),
            spans
        );
    }
    assert_eq!(take(NodeId(5), &whole, &|_| true), 3);
}

#[test]
fn one_known_span_is_stored_again_for_a_summary_that_tells_more() {
    let changes: [fn(&mut TraceSummary); 5] = [
        |stored| stored.span_count -= 1,
        |stored| stored.start.0 += 1,
        |stored| stored.end.0 -= 1,
        |stored| stored.truncated = false,
        |stored| stored.decision.probability -= 1,
    ];
    for change in changes {
        let [source, target] = [1, 2].map(|seed| open(&SimulatedDisk::new(seed), 1));
        let mut write = write("a", 1..4);
        write.summaries[0].truncated = true;
        source.commit(&write).unwrap();
        change(&mut write.summaries[0]);
        target.commit(&write).unwrap();
        copy(&source, &target);
        assert_eq!([1, 3].map(|it| rows_of(&target, it)), [&[3, 1][..], &[3]]);
    }
}

/// A node gave its own fragment the id of a copy that it held, and exported only one of them.
#[test]
fn a_fragment_is_exported_beside_a_copy_with_its_id_and_other_spans() {
    for is_one_page in [false, true] {
        let disks = [1, 2, 3].map(SimulatedDisk::new);
        let (source, other) = (with_spans(&disks[0], 0..1), with_spans(&disks[1], 1..3));
        copy_from(NodeId(69), &other, &source);
        if is_one_page {
            source.seal(BUCKET).unwrap();
        }
        let part = source.export(BUCKET, &|_| true, NodeId(5), PagePlace::default());
        assert_eq!(part.unwrap().block_pages == 1, is_one_page);
        let target = open(&disks[2], 1);
        for _ in 0..2 {
            copy_from(NodeId(5), &source, &target);
            assert_eq!(fetch(&target, "a", 1), spans(1));
            assert_eq!([1, 3].map(|it| rows_of(&target, it)), [&[1, 2][..], &[3]]);
        }
    }
}

#[test]
fn fragments_of_selected_shards_are_copied_with_their_summaries() {
    let (source, target) = (SimulatedDisk::new(1), SimulatedDisk::new(2));
    let (source, target) = (open(&source, 1), open(&target, 1));
    for (name, numbers) in [("a", 0..40), ("b", 40..60), ("a", 60..90)] {
        source.commit(&write(name, numbers)).unwrap();
    }
    target.commit(&write("b", 41..42)).unwrap();
    assert!(copy(&source, &target) >= 2, "one part a tenant at least");
    for number in 0..90 {
        let name = if (40..60).contains(&number) { "b" } else { "a" };
        let copied = [1, 3].contains(&(number % 8));
        let spans = span_ids(&target, name, number);
        assert_eq!(spans.len(), if copied { 3 } else { 0 }, "trace {number}");
        let shard = ShardId(u16::try_from(number % 8).unwrap());
        let found = target
            .summary_of(&tenant(name), shard, trace(number))
            .unwrap();
        assert_eq!(found.map(|found| found.span_count), copied.then_some(3));
    }
    // A fragment that the target already had under its own id is not stored again.
    let own = target
        .fragments(&tenant("b"), ShardId(1), trace(41))
        .unwrap();
    assert_eq!(own.len(), 1);
    // Copying again changes nothing, even after a seal of the source.
    let before = target.buckets().unwrap()[0].spans;
    copy(&source, &target);
    source.seal(BUCKET).unwrap();
    copy(&source, &target);
    assert_eq!(target.buckets().unwrap()[0].spans, before);
    // A copy of a copy has the same ids.
    let third = SimulatedDisk::new(3);
    let third = open(&third, 1);
    copy(&target, &third);
    let numbers = |store: &BlockStore| -> Vec<Lsn> {
        let found = store.fragments(&tenant("a"), ShardId(1), trace(1)).unwrap();
        found.iter().map(|found| found.fragment).collect()
    };
    assert_eq!(numbers(&third), numbers(&target));
}

/// Each page was decoded and encoded again, which took most of the time of a repair.
#[test]
fn a_page_whose_fragments_are_all_wanted_only_gets_new_ids() {
    let (source, target) = (SimulatedDisk::new(1), SimulatedDisk::new(2));
    let (source, target) = (open(&source, 1), open(&target, 1));
    let written = [write("a", 0..40), write("a", 40..90)];
    for write in &written {
        source.commit(write).unwrap();
    }
    let part = source.export(BUCKET, &|_| true, NodeId(5), PagePlace::default());
    let part = part.unwrap();
    assert_eq!((part.pages_read, part.block_pages, part.next), (2, 2, None));
    let copy = BlockWrite::unpack(&part.write.unwrap().pack().unwrap()).unwrap();
    assert_eq!((copy.pages.len(), copy.summaries.len()), (2, 90));
    for (page, written) in copy.pages.iter().zip(&written) {
        assert_eq!(
            PageReader::open(&page.bytes).unwrap().marks().unwrap(),
            None
        );
        let ids = written.pages[0].fragments.iter();
        let ids = ids.map(|one| one.head.fragment.copied_from(NodeId(5)).unwrap());
        assert!(page.fragments.iter().map(|one| one.head.fragment).eq(ids));
    }
    target.commit(&copy).unwrap();
    (0..90).for_each(|number| assert_eq!(fetch(&target, "a", number), spans(number)));
    // The marks of the target must be found behind the columns.
    let again = target.export(BUCKET, &|_| true, NodeId(6), PagePlace::default());
    assert_eq!(again.unwrap().write.unwrap().pages, copy.pages);
}

/// A part had one page of spans, so that the other node made a commit for each.
#[test]
fn the_wanted_fragments_of_several_pages_fill_the_pages_of_one_part() {
    let options = BlockOptions {
        full_page_spans: 120,
        ..BlockOptions::default()
    };
    let source =
        BlockStore::open(Arc::new(SimulatedDisk::new(1)), Path::new(DIR), options).unwrap();
    for first in (0..240).step_by(40) {
        source.commit(&write("a", first..first + 40)).unwrap();
    }
    let wanted = |head: &FragmentHead| head.shard < ShardId(4);
    let part = source.export(BUCKET, &wanted, NodeId(5), PagePlace::default());
    let part = part.unwrap();
    assert_eq!(part.next, None);
    let copy = part.write.unwrap();
    let spans = copy.pages.iter().map(|page| page.span_count);
    assert_eq!(Vec::from_iter(spans), [120; 3]);
    let target = open(&SimulatedDisk::new(2), 1);
    target.commit(&copy).unwrap();
    for number in 0..240 {
        let expected = (number % 8 < 4).then(|| block_test::spans(number));
        assert_eq!(fetch(&target, "a", number), expected.unwrap_or_default());
    }
}

/// Every block was asked about every trace of a copy.
#[test]
fn a_copy_asks_only_the_blocks_of_its_time_and_those_with_divided_traces() {
    let (disk, name) = (SimulatedDisk::new(1), tenant("a"));
    let store = open(&disk, 1);
    for (bucket, first) in (0..20).zip((0..).step_by(10)) {
        let write = crate::block::block_test::write(bucket, "a", first..first + 10);
        store.commit(&write).unwrap();
    }
    let divided = ContinuedTrace {
        shard: ShardId(7),
        trace_id: trace(175),
        start: UnixNanos(175_000),
        probability: 1,
        is_divided: true,
        is_reweighed: false,
    };
    store.add_continued(Bucket(17), &name, &[divided]).unwrap();
    drop(store);
    let store = open(&disk, 2);
    let traces = [(ShardId(3), trace(43)), (ShardId(7), trace(175))];
    let times = [0, 1].map(|_| UnixNanos(43_000)..=UnixNanos(43_900));
    let found = store.fragments_of_copies(&name, &traces, &times).unwrap();
    let buckets = Vec::from_iter(found.concat().iter().map(|one| one.bucket.0));
    assert_eq!(buckets, [4, 17]);
    // A filter is built when its block is first asked.
    let files = store.newest_first(Bucket(0));
    let asked = files.iter().filter(|file| file.filter_bytes() > 0);
    assert_eq!(Vec::from_iter(asked.map(|file| file.bucket.0)), [17, 4]);
}

#[test]
fn a_missing_block_exports_nothing() {
    let store = SimulatedDisk::new(1);
    let store = open(&store, 1);
    let first = PagePlace::default();
    let part = store.export(BUCKET, &|_| true, NodeId(5), first).unwrap();
    assert!(part.write.is_none() && part.next.is_none());
    // But a block that disappears during a copy causes an error.
    let later = PagePlace { tenant: 0, page: 3 };
    assert!(store.export(BUCKET, &|_| true, NodeId(5), later).is_err());
}

proptest! {
    #[test]
    fn a_damaged_packed_write_is_refused(at in any::<proptest::sample::Index>(), bit in 0..8u8, cut in any::<bool>()) {
        let packed = write("a", 0..5).pack().unwrap();
        let unpacked = BlockWrite::unpack(&packed).unwrap();
        prop_assert_eq!((unpacked.pages, unpacked.summaries), (write("a", 0..5).pages, write("a", 0..5).summaries));
        let mut bytes = packed.to_vec();
        let at = at.index(bytes.len());
        if cut { bytes.truncate(at); } else { bytes[at] ^= 1 << bit; }
        prop_assert!(BlockWrite::unpack(&bytes.into()).is_err());
    }
}
