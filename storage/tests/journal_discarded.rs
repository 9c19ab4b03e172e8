//! Tests discarded records, and finding the records next to a number: in open slices, in sealed ones, and after
//! reopening the journal.

use std::path::Path;
use std::sync::Arc;

use crate::support::{NOW, Numbers, all, batch};
use spandrel_model::ids::{Lsn, ShardId, Term, UnixNanos};
use spandrel_storage::disk::RealDisk;
use spandrel_storage::journal::{EncodedFrame, FrameBuilder, FrameId, Journal, JournalOptions};

const SHARD: ShardId = ShardId(3);
const OTHER: ShardId = ShardId(4);

fn open(dir: &Path) -> Journal {
    // Each frame fills a slice, which is sealed as soon as the next one exists.
    let options = JournalOptions {
        slice_bytes: 1,
        ..JournalOptions::default()
    };
    let opened = Journal::open(Arc::new(RealDisk), dir, options, UnixNanos(NOW));
    let (journal, corrupt) = opened.unwrap();
    assert_eq!(corrupt, []);
    journal
}

fn frame(records: &[(ShardId, Lsn)]) -> EncodedFrame {
    let mut builder = FrameBuilder::new(1).unwrap();
    let mut numbers = Numbers(7);
    for (shard, lsn) in records {
        let spans = batch(&mut numbers, "default", 2);
        let pushed = builder.push_spans(*shard, lsn.term(), *lsn, &spans, &all(&spans));
        pushed.unwrap();
    }
    builder.finish().unwrap()
}

fn lsn_of(term: u64, record: u64) -> Lsn {
    Lsn(Lsn::before_term(Term(term)).0 + record)
}

/// Commits frames with the shard's records in these ranges.
fn commit(journal: &Journal, ranges: &[(Lsn, Lsn)]) {
    for (first, last) in ranges {
        let records: Vec<(ShardId, Lsn)> =
            (first.0..=last.0).map(|lsn| (SHARD, Lsn(lsn))).collect();
        journal.commit(&[frame(&records)], UnixNanos(NOW)).unwrap();
    }
}

/// Runs `check` on a journal with open slices and on one with sealed slices, each before and after reopening it.
fn in_every_state(make: impl Fn(&Journal), check: impl Fn(&Journal)) {
    for maintained in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let journal = open(dir.path());
        make(&journal);
        if maintained {
            journal.maintain(UnixNanos(NOW)).unwrap();
        }
        check(&journal);
        drop(journal);
        check(&open(dir.path()));
    }
}

#[test]
fn records_next_to_a_number_are_found_across_frames_slices_and_terms() {
    let make = |journal: &Journal| {
        commit(
            journal,
            &[
                (lsn_of(1, 5), lsn_of(1, 7)),
                (lsn_of(1, 8), lsn_of(1, 8)),
                (lsn_of(3, 1), lsn_of(3, 2)),
            ],
        );
        journal
            .commit(&[frame(&[(OTHER, lsn_of(1, 1))])], UnixNanos(NOW))
            .unwrap();
    };
    in_every_state(make, |journal| {
        let from = |lsn| journal.locate_from(SHARD, lsn).unwrap();
        assert_eq!(from(lsn_of(1, 1)), Some((lsn_of(1, 5), FrameId(1))));
        assert_eq!(from(lsn_of(1, 6)), Some((lsn_of(1, 6), FrameId(1))));
        assert_eq!(from(lsn_of(1, 8)), Some((lsn_of(1, 8), FrameId(2))));
        assert_eq!(
            from(lsn_of(1, 9)),
            Some((lsn_of(3, 1), FrameId(3))),
            "the next term"
        );
        assert_eq!(from(lsn_of(3, 3)), None);
        assert_eq!(journal.locate_from(ShardId(9), lsn_of(1, 1)).unwrap(), None);

        let floor = |lsn| journal.floor(SHARD, lsn).unwrap();
        assert_eq!(floor(lsn_of(1, 4)), None);
        assert_eq!(floor(lsn_of(1, 6)), Some(lsn_of(1, 6)));
        assert_eq!(floor(lsn_of(2, 9)), Some(lsn_of(1, 8)));
        assert_eq!(floor(lsn_of(9, 9)), Some(lsn_of(3, 2)));
        assert_eq!(journal.last_valid(SHARD), lsn_of(3, 2));
        assert_eq!(journal.last_valid(OTHER), lsn_of(1, 1));
        assert_eq!(journal.last_valid(ShardId(9)), Lsn(0));
    });
}

/// A primary told its predecessor to keep a record that only that one had, and its spans counted twice.
#[test]
fn the_numbers_between_the_terms_of_a_frame_are_no_records() {
    let records = [(1, 1), (1, 2), (3, 1), (4, 1)].map(|(term, at)| (SHARD, lsn_of(term, at)));
    for has_discarded in [false, true] {
        let make = |journal: &Journal| {
            if has_discarded {
                commit(journal, &[(lsn_of(1, 1), lsn_of(1, 3))]);
                journal.discard_after(SHARD, Lsn(0), lsn_of(1, 3)).unwrap();
            }
            journal.commit(&[frame(&records)], UnixNanos(NOW)).unwrap();
            commit(journal, &[(lsn_of(4, 2), lsn_of(4, 2))]);
        };
        in_every_state(make, |journal| {
            let floor = |lsn| journal.floor(SHARD, lsn).unwrap();
            for (_, lsn) in records {
                assert_eq!(floor(lsn), Some(lsn));
            }
            assert_eq!(floor(lsn_of(1, 3)), Some(lsn_of(1, 2)));
            assert_eq!(floor(lsn_of(2, 1)), Some(lsn_of(1, 2)));
            assert_eq!(floor(lsn_of(3, 2)), Some(lsn_of(3, 1)));
            assert_eq!(journal.is_discarded(SHARD, lsn_of(1, 3)), has_discarded);
        });
    }
}

#[test]
fn discarded_records_stay_discarded_and_later_ones_are_found() {
    let make = |journal: &Journal| {
        commit(journal, &[(lsn_of(1, 1), lsn_of(1, 9))]);
        journal
            .commit(&[frame(&[(OTHER, lsn_of(1, 7))])], UnixNanos(NOW))
            .unwrap();
        journal
            .discard_after(SHARD, lsn_of(1, 6), lsn_of(1, 9))
            .unwrap();
        // There are no records after it, so nothing is discarded.
        journal
            .discard_after(OTHER, lsn_of(1, 7), lsn_of(1, 7))
            .unwrap();
        commit(journal, &[(lsn_of(2, 1), lsn_of(2, 3))]);
        journal
            .discard_after(SHARD, lsn_of(2, 2), lsn_of(2, 3))
            .unwrap();
    };
    in_every_state(make, |journal| {
        let discarded = (1..=9).filter(|record| journal.is_discarded(SHARD, lsn_of(1, *record)));
        assert_eq!(discarded.collect::<Vec<_>>(), [7, 8, 9]);
        assert!(
            !journal.is_discarded(SHARD, lsn_of(2, 2)) && journal.is_discarded(SHARD, lsn_of(2, 3))
        );
        assert!(!journal.is_discarded(OTHER, lsn_of(1, 7)));
        assert_eq!(journal.locate(SHARD, lsn_of(1, 7)).unwrap(), None);
        assert_eq!(
            journal.floor(SHARD, lsn_of(1, 9)).unwrap(),
            Some(lsn_of(1, 6))
        );
        assert_eq!(journal.last_lsn(SHARD), lsn_of(2, 3));
        assert_eq!(journal.last_valid(SHARD), lsn_of(2, 2));
    });
}

#[test]
fn a_discarded_record_that_is_committed_again_is_valid() {
    // A follower had records that its next primary did not have, and discarded them. The primary after that had them
    // and sent them again. The follower acknowledged them as durable, but skipped them after a restart.
    let make = |journal: &Journal| {
        commit(journal, &[(lsn_of(1, 1), lsn_of(1, 9))]);
        journal
            .discard_after(SHARD, lsn_of(1, 4), lsn_of(1, 9))
            .unwrap();
        commit(journal, &[(lsn_of(1, 5), lsn_of(1, 6))]);
    };
    in_every_state(make, |journal| {
        let discarded = (1..=9).filter(|record| journal.is_discarded(SHARD, lsn_of(1, *record)));
        assert_eq!(discarded.collect::<Vec<_>>(), [7, 8, 9]);
        assert_eq!(journal.last_valid(SHARD), lsn_of(1, 6));
        assert!(journal.locate(SHARD, lsn_of(1, 5)).unwrap().is_some());
        assert_eq!(
            journal.floor(SHARD, lsn_of(1, 9)).unwrap(),
            Some(lsn_of(1, 6))
        );
    });
}

#[test]
fn records_after_a_discarded_range_are_kept() {
    // A node discarded records while it became the primary itself; its own first records, which it wrote meanwhile,
    // must be kept.
    let make = |journal: &Journal| {
        commit(
            journal,
            &[(lsn_of(1, 1), lsn_of(1, 9)), (lsn_of(2, 1), lsn_of(2, 4))],
        );
        journal
            .discard_after(SHARD, lsn_of(1, 6), lsn_of(1, 9))
            .unwrap();
    };
    in_every_state(make, |journal| {
        assert!(!(1..=4).any(|record| journal.is_discarded(SHARD, lsn_of(2, record))));
        assert_eq!(journal.last_valid(SHARD), lsn_of(2, 4));
    });
}
