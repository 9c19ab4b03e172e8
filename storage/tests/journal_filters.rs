//! Tests that the journal finds the frames that may contain an attribute value.

use std::path::Path;
use std::sync::Arc;

use crate::support::{NOW, Numbers, all, batch, dropped, tenant};
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Lsn, ShardId, Term, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::{RawValue, visit_attributes, visit_resource_attributes};
use spandrel_storage::disk::SimulatedDisk;
use spandrel_storage::journal::{
    EncodedFrame, FoundFrame, FrameBuilder, FrameId, Journal, JournalOptions,
};
use spandrel_storage::values::ValueHasher;

fn open(filter_bytes: usize) -> Journal {
    open_on(&SimulatedDisk::new(1), filter_bytes)
}

fn open_on(disk: &SimulatedDisk, filter_bytes: usize) -> Journal {
    let options = JournalOptions {
        filter_bytes,
        ..JournalOptions::default()
    };
    let disk = Arc::new(disk.clone());
    let opened = Journal::open(disk, Path::new("/journal"), options, UnixNanos(NOW));
    opened.unwrap().0
}

fn frame(builder: &mut FrameBuilder, first: u64, batches: &[&SpanBatch]) -> EncodedFrame {
    for (spans, lsn) in batches.iter().zip(first..) {
        let pushed = builder.push_spans(ShardId(1), Term(1), Lsn(lsn), spans, &all(spans));
        pushed.unwrap();
    }
    builder.finish().unwrap()
}

/// The hashes with which a search looks for the attributes of the spans and their resources.
fn wanted(spans: &SpanBatch) -> Vec<u64> {
    let hasher = ValueHasher::new(&spans.tenant);
    let mut hashes = Vec::new();
    let mut add = |key: &str, value: RawValue<'_>| {
        hashes.push(hasher.wanted_key(key));
        hashes.extend(hasher.wanted(Some(key), &value.text().unwrap()));
    };
    for span in &spans.spans {
        visit_attributes(spans.bytes(span.span), &mut add).unwrap();
        let resource = spans.context(span).resource;
        visit_resource_attributes(spans.bytes(resource), &mut add).unwrap();
    }
    hashes
}

fn find(journal: &Journal, hash: u64) -> Vec<FoundFrame> {
    journal.frames_with(&[vec![hash]]).collect()
}

#[test]
fn a_frame_is_found_by_each_of_its_values() {
    let mut numbers = Numbers(1);
    // Two tenants with the same resources, which the frame stores once.
    let (first, other) = (
        batch(&mut Numbers(5), "a", 60),
        batch(&mut Numbers(5), "b", 60),
    );
    let second = batch(&mut numbers, "a", 60);
    let mut builder = FrameBuilder::new(1).unwrap().with_filters();
    let with_filter = frame(&mut builder, 1, &[&first, &other]);
    let verdicts = [dropped(&mut numbers, "a", 1)];
    builder
        .push_verdicts(ShardId(1), Term(1), Lsn(3), &verdicts)
        .unwrap();
    let without_spans = builder.finish().unwrap();
    // As another node sends it.
    let without_filter = frame(&mut FrameBuilder::new(1).unwrap(), 4, &[&second]);
    let journal = open(1 << 20);
    let frames = [with_filter, without_spans, without_filter];
    journal.commit(&frames, UnixNanos(NOW)).unwrap();

    let found = |id: u64, has_filter: bool| FoundFrame {
        id: FrameId(id),
        has_filter,
    };
    for hash in wanted(&first).into_iter().chain(wanted(&other)) {
        assert_eq!(find(&journal, hash), [found(3, false), found(1, true)]);
    }

    // The first search that reads the frame makes its filter.
    journal.add_filter(FrameId(3), &journal.frame(FrameId(3)).unwrap());

    for hash in wanted(&second) {
        assert_eq!(find(&journal, hash).first(), Some(&found(3, true)));
    }
    let unknown = (0..1_000).map(|number| {
        let hash = ValueHasher::new(&tenant("a")).wanted(None, &format!("order-{number}"));
        find(&journal, hash.unwrap()).len()
    });
    let in_vain: usize = unknown.sum();
    assert!(in_vain < 20, "{in_vain} frames for 1,000 unknown values");
}

#[test]
fn the_newest_filters_stay_in_memory() {
    let mut numbers = Numbers(2);
    let mut builder = FrameBuilder::new(1).unwrap().with_filters();
    let journal = open(8 << 10);
    for lsn in 1..=40 {
        let spans = batch(&mut numbers, "a", 60);
        let frames = [frame(&mut builder, lsn, &[&spans])];
        journal.commit(&frames, UnixNanos(NOW)).unwrap();
    }
    let hash = ValueHasher::new(&tenant("a")).wanted_key("http.route");
    let found = find(&journal, hash);
    assert_eq!(found.len(), 40);
    let filters = found.iter().take_while(|found| found.has_filter).count();
    assert!((2..20).contains(&filters), "{filters} filters");
    assert!(found.iter().skip(filters).all(|found| !found.has_filter));
    // A filter that would be removed at once is not made.
    journal.add_filter(FrameId(1), &journal.frame(FrameId(1)).unwrap());
    assert_eq!(find(&journal, hash), found);

    // An overloaded node needs their memory. The frames are still found, and afterwards get filters up to the usual bound.
    let with_filters = || {
        find(&journal, hash)
            .into_iter()
            .filter(|found| found.has_filter)
            .count()
    };
    journal.limit_filters(0);
    assert_eq!((find(&journal, hash).len(), with_filters()), (40, 0));
    journal.limit_filters(usize::MAX);
    for id in (1..=40).map(FrameId) {
        journal.add_filter(id, &journal.frame(id).unwrap());
    }
    assert!((2..20).contains(&with_filters()));
}

#[test]
fn a_frame_from_another_node_has_a_filter() {
    let spans = batch(&mut Numbers(3), "a", 60);
    let interests = Interests::default();
    let mut builder = FrameBuilder::new(1).unwrap().with_filters();
    builder.scanned_with(&interests);
    let sent = frame(&mut builder, 1, &[&spans]).to_send();
    let scanned = EncodedFrame::parse_scanned(sent.bytes.clone(), &sent.scan, &interests);
    let (scanned, _) = scanned.unwrap().unwrap();
    let filters = [
        // The filter came with the frame.
        (scanned.clone().with_sent_filter(&sent.filter), true),
        // None came. A frame that has to be opened anyway gets one then.
        (scanned.clone().with_sent_filter(&[]), false),
        (EncodedFrame::parse(sent.bytes.clone()).unwrap(), true),
        (scanned.with_sent_filter(&[9, 9]), false),
    ];
    for (received, has_filter) in filters {
        let journal = open(1 << 20);
        journal.commit(&[received], UnixNanos(NOW)).unwrap();
        for hash in wanted(&spans) {
            let found = FoundFrame {
                id: FrameId(1),
                has_filter,
            };
            assert_eq!(find(&journal, hash), [found]);
        }
    }
}

#[test]
fn frames_of_an_earlier_start_get_filters_newest_first() {
    let disk = SimulatedDisk::new(2);
    let mut numbers = Numbers(4);
    let mut builder = FrameBuilder::new(1).unwrap().with_filters();
    let mut commit = |journal: &Journal, lsn: u64| {
        let frames = [frame(&mut builder, lsn, &[&batch(&mut numbers, "a", 60)])];
        journal.commit(&frames, UnixNanos(NOW)).unwrap();
    };
    let journal = open_on(&disk, 1 << 20);
    (1..=20).for_each(|lsn| commit(&journal, lsn));
    drop(journal);
    let journal = open_on(&disk, 1 << 20);
    commit(&journal, 21);
    let hash = ValueHasher::new(&tenant("a")).wanted_key("http.route");
    let with_filter = || -> usize {
        let found = find(&journal, hash);
        let with_filter = found.iter().take_while(|found| found.has_filter).count();
        assert!(found[with_filter..].iter().all(|found| !found.has_filter));
        with_filter
    };
    let mut seen = vec![with_filter()];
    for _ in 0..4 {
        journal.fill_filters(8);
        seen.push(with_filter());
    }
    assert_eq!(seen, [1, 8, 16, 21, 21]);
}
