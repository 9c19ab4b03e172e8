//! One journal inherits records from another.

use spandrel_model::ids::{Lsn, ShardId, Term, UnixNanos};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_storage::disk::SimulatedDisk;
use spandrel_storage::journal::{FrameBuilder, FrameId, Journal, JournalError, LsnRange};

use crate::support::workload::open;
use crate::support::{NOW, Numbers, all, batch, dropped};

const SHARD: ShardId = ShardId(3);
const OTHER: ShardId = ShardId(4);
const MINUTE: u64 = 60 * UnixNanos::PER_SECOND;

/// Commits the record of each shard with this number, so many minutes after [`NOW`].
fn commit_spans(journal: &Journal, number: u64) {
    let mut builder = FrameBuilder::new(1).unwrap();
    for shard in [SHARD, OTHER] {
        let spans = batch(&mut Numbers(number), "a", 2);
        builder
            .push_spans(shard, Term(0), Lsn(number), &spans, &all(&spans))
            .unwrap();
    }
    journal
        .commit(
            &[builder.finish().unwrap()],
            UnixNanos(NOW + number * MINUTE),
        )
        .unwrap();
}

fn commit_verdict(journal: &Journal, number: u64, verdict: &VerdictRecord) {
    let mut builder = FrameBuilder::new(1).unwrap();
    builder
        .push_verdicts(SHARD, Term(0), Lsn(number), std::slice::from_ref(verdict))
        .unwrap();
    journal
        .commit(
            &[builder.finish().unwrap()],
            UnixNanos(NOW + number * MINUTE),
        )
        .unwrap();
}

/// Copies the records of a shard up to `last`, without finishing.
pub(crate) fn copy(
    from: &Journal,
    to: &Journal,
    shard: ShardId,
    last: u64,
) -> Result<(), JournalError> {
    let wanted = [LsnRange {
        shard,
        first: Lsn(1),
        last: Lsn(last),
    }];
    let ids = from.frames_to_export(&wanted, FrameId::OLDEST).0;
    let frames = Vec::from_iter(ids.filter_map(|id| from.export(id, &wanted).unwrap()));
    to.begin_inheritance();
    frames.chunks(3).try_for_each(|frames| to.inherit(frames))
}

fn inherit(from: &Journal, to: &Journal, last: u64) {
    copy(from, to, SHARD, last).unwrap();
    to.finish_inheritance(from.dropped_since()).unwrap();
}

/// The numbers of the shard's records in all frames, sorted. Each must be located in its frame.
fn records(journal: &Journal, shard: ShardId) -> Vec<u64> {
    let mut numbers = Vec::new();
    for found in journal.frames_with(&[]) {
        for head in journal
            .frame(found.id)
            .unwrap()
            .records()
            .iter()
            .filter(|head| head.shard == shard)
        {
            assert_eq!(journal.locate(shard, head.lsn).unwrap(), Some(found.id));
            numbers.push(head.lsn.0);
        }
    }
    numbers.sort_unstable();
    numbers
}

fn with_spans(numbers: impl IntoIterator<Item = u64>) -> (SimulatedDisk, Journal) {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk).unwrap();
    numbers
        .into_iter()
        .for_each(|number| commit_spans(&journal, number));
    (disk, journal)
}

#[test]
fn a_journal_inherits_each_record_that_it_lacks_once_and_passes_all_on() {
    let (_, giver) = with_spans(1..=20);
    let (disk, taker) = with_spans([1, 2, 9, 10, 19, 20]);
    taker.discard_after(SHARD, Lsn(9), Lsn(10)).unwrap();
    inherit(&giver, &taker, 18);
    inherit(&giver, &taker, 18);
    drop(taker);

    let (taker, (_, next)) = (open(&disk).unwrap(), with_spans([]));
    inherit(&taker, &next, 20);
    for journal in [&taker, &next] {
        assert_eq!(records(journal, SHARD), Vec::from_iter(1..=20));
    }
    assert_eq!(records(&next, OTHER), [0; 0]);
    assert_eq!(
        taker.walk(None).count(),
        6,
        "a replay reads no inherited frame"
    );
}

#[test]
fn an_inherited_verdict_replaces_an_older_one_of_the_journal_itself() {
    let first = dropped(&mut Numbers(5), "a", 1);
    let keep = VerdictRecord {
        verdict: Verdict::Keep,
        input_lsn: Lsn(3),
        ..first.clone()
    };
    let [(_, giver), (_, taker)] = [with_spans([1]), with_spans([1])];
    for journal in [&giver, &taker] {
        commit_verdict(journal, 2, &first);
    }
    commit_spans(&giver, 3);
    commit_verdict(&giver, 4, &keep);
    commit_spans(&taker, 5);
    inherit(&giver, &taker, 4);
    let newest = taker.verdict(SHARD, &keep.tenant, keep.trace_id).unwrap();
    assert_eq!(newest.map(|newest| newest.verdict), Some(Verdict::Keep));
}

#[test]
fn an_unfinished_inheritance_shows_nothing_and_a_restart_removes_it() {
    let ((_, giver), (disk, taker)) = (with_spans(1..=12), with_spans([13]));
    let inherited_files = || {
        let paths = disk.paths().into_iter();
        paths
            .filter(|path| path.to_string_lossy().contains("inherit"))
            .count()
    };
    copy(&giver, &taker, SHARD, 12).unwrap();
    assert!(inherited_files() > 0);
    assert_eq!(records(&taker, SHARD), [13]);
    drop(taker);
    assert_eq!(records(&open(&disk).unwrap(), SHARD), [13]);
    assert_eq!(inherited_files(), 0);
}

#[test]
fn inherited_slices_are_trimmed_by_the_time_of_their_first_commit_elsewhere() {
    let ((_, giver), (disk, taker)) = (with_spans(1..=12), with_spans([13]));
    inherit(&giver, &taker, 12);
    let now = UnixNanos(NOW + 71 * MINUTE);
    let trim = |needed| {
        taker
            .trim(&|_| Lsn(needed), 60 * MINUTE, u64::MAX, now)
            .unwrap()
    };
    trim(7);
    assert_eq!(records(&taker, SHARD), Vec::from_iter(6..=13));
    trim(14);
    assert_eq!(records(&taker, SHARD), [11, 12, 13]);
    drop(taker);
    assert_eq!(
        open(&disk).unwrap().dropped_since(),
        UnixNanos(NOW + 10 * MINUTE)
    );
}
