//! Tests of the checkpoints.

use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::UnixNanos;
use spandrel_storage::disk::SimulatedDisk;
use spandrel_storage::journal::JournalOptions;

use super::*;

fn journal(disk: &SimulatedDisk) -> Journal {
    let options = JournalOptions::default();
    let opened = Journal::open(
        Arc::new(disk.clone()),
        Path::new("/j"),
        options,
        UnixNanos(1),
    );
    opened.unwrap().0
}

/// Starts shard 0 anew in a term, without own records.
fn resync(checkpoints: &Checkpoints, journal: &Journal, after: u64, term: u64) {
    let (shard, records) = (ShardId(0), (Lsn(0), Lsn(0)));
    checkpoints.discard(shard, Term(term));
    let begun = checkpoints.begin(journal, shard, records, Some(Lsn(after)));
    begun.unwrap();
}

fn needed(checkpoints: &Checkpoints) -> [Lsn; 2] {
    checkpoints.trim_with(|needed| [needed(ShardId(0)), needed(ShardId(1))])
}

#[test]
fn trims_respect_current_and_written_marks() {
    // given a mark that is written to disk
    let disk = SimulatedDisk::new(1);
    let first = journal(&disk);
    let checkpoints = Checkpoints::read(&first, 2);
    checkpoints.raise_mark(ShardId(0), Lsn(10));
    assert_eq!(needed(&checkpoints), [Lsn(1), Lsn(1)], "it is not yet");
    checkpoints.write(&first).unwrap();
    assert_eq!(needed(&checkpoints), [Lsn(11), Lsn(1)]);

    // when earlier records are needed again, then no trim removes them, even before the new mark is written
    checkpoints.lower_mark(ShardId(0), Lsn(4));
    assert_eq!(needed(&checkpoints), [Lsn(5), Lsn(1)]);
    checkpoints.lower_mark(ShardId(0), Lsn(7));
    assert_eq!(checkpoints.mark(ShardId(0)), Lsn(4), "lowered, not raised");

    // and a restart reads the last written mark
    checkpoints.write(&first).unwrap();
    drop(first);
    let again = Checkpoints::read(&journal(&disk), 2);
    assert_eq!(
        [again.mark(ShardId(0)), again.mark(ShardId(1))],
        [Lsn(4), Lsn(0)]
    );
}

#[test]
fn discarded_state_is_complete_once_in_sync_in_a_later_term() {
    // given a shard that started anew in term 3
    let disk = SimulatedDisk::new(1);
    let first = journal(&disk);
    let (checkpoints, shard) = (Checkpoints::read(&first, 1), ShardId(0));
    assert!(checkpoints.is_complete(shard));
    resync(&checkpoints, &first, 70, 3);
    checkpoints.write(&first).unwrap();
    drop(first);

    // when the node restarts with an older shard map, then the shard is not complete
    let second = journal(&disk);
    let checkpoints = Checkpoints::read(&second, 1);
    checkpoints.start_in_term(shard, Term(3));
    for term in [2, 3] {
        checkpoints.in_sync(shard, Term(term));
        assert!(!checkpoints.is_complete(shard), "term {term}");
    }

    // and it is complete once the node is in sync in a later term
    checkpoints.in_sync(shard, Term(4));
    assert!(checkpoints.is_complete(shard));
    checkpoints.write(&second).unwrap();
    drop(second);
    let again = Checkpoints::read(&journal(&disk), 1);
    assert!(again.is_complete(shard));
    assert_eq!(again.complete_after(shard), Lsn(70));
}

#[test]
fn a_resync_leaves_a_gap_after_the_last_committed_record() {
    let journal = journal(&SimulatedDisk::new(1));
    let (checkpoints, shard) = (Checkpoints::read(&journal, 1), ShardId(0));
    let gap = |of: &Checkpoints| of.gap(shard).map(|gap| (gap.first.0, gap.last.0));
    checkpoints.commit(shard, Lsn(10));
    resync(&checkpoints, &journal, 30, 2);
    assert_eq!(gap(&checkpoints), Some((11, 30)));

    // A second resync widens the gap, although later records were committed, and a restart keeps it.
    checkpoints.commit(shard, Lsn(40));
    resync(&checkpoints, &journal, 50, 2);
    checkpoints.write(&journal).unwrap();
    assert_eq!(gap(&Checkpoints::read(&journal, 1)), Some((11, 50)));

    checkpoints.inherited(shard, Lsn(30));
    assert_eq!(gap(&checkpoints), Some((31, 50)));
    checkpoints.inherited(shard, Lsn(50));
    assert_eq!(gap(&checkpoints), None);
}

#[test]
fn every_discarded_record_of_a_resync_lies_in_its_gap() {
    // given a killed primary that has heard of the commit of 10 of its 12 records
    let journal = journal(&SimulatedDisk::new(1));
    let (checkpoints, shard) = (Checkpoints::read(&journal, 1), ShardId(0));
    checkpoints.commit(shard, Lsn(10));
    let begin = |last, after| {
        let begun = checkpoints.begin(&journal, shard, (Lsn(1), Lsn(last)), Some(Lsn(after)));
        begun.unwrap();
        let discarded = (0..60).filter(|lsn| journal.is_discarded(shard, Lsn(*lsn)));
        let gap = checkpoints.gap(shard).unwrap();
        (Vec::from_iter(discarded), gap.first.0..=gap.last.0)
    };

    // then nothing is inherited while its assembler is emptied
    checkpoints.discard(shard, Term(2));
    assert!(checkpoints.gap(shard).is_none());
    assert_eq!(begin(12, 30), (vec![11, 12], 11..=30));

    // and a second resync discards no record of the first gap, which is not inherited again
    checkpoints.inherited(shard, Lsn(30));
    assert_eq!(begin(32, 50), (vec![11, 12, 31, 32], 31..=50));

    // and the first beginning changes nothing if it ends late
    assert_eq!(begin(12, 30), (vec![11, 12, 31, 32], 31..=50));
}

#[test]
fn terms_are_unbroken_from_the_first_one_in_sync_until_a_loss() {
    let journal = journal(&SimulatedDisk::new(1));
    let (checkpoints, shard) = (Checkpoints::read(&journal, 1), ShardId(0));
    let in_sync = |term| {
        checkpoints.in_sync(shard, Term(term));
        checkpoints.unbroken_since(shard).map(|term| term.0)
    };
    assert_eq!([in_sync(2), in_sync(3)], [Some(2); 2]);
    resync(&checkpoints, &journal, 9, 3);
    assert_eq!([in_sync(3), in_sync(4)], [None, Some(4)]);
    checkpoints.note_lost_blocks(true);
    assert_eq!(in_sync(5), None);
    checkpoints.note_lost_blocks(false);
    assert_eq!(in_sync(6), Some(6));
}

/// Version 0.3 wrote three numbers, and inherited nothing.
#[test]
fn a_replica_of_the_release_lacks_the_records_before_its_resync() {
    let journal = journal(&SimulatedDisk::new(1));
    let data = [90_u64, 70, 0].map(u64::to_be_bytes).concat();
    let shard = ShardId(0);
    journal.write_checkpoint(shard, Lsn(80), &data).unwrap();
    let gap = Checkpoints::read(&journal, 1).gap(shard).unwrap();
    assert_eq!((gap.first, gap.last), (Lsn(1), Lsn(70)));
}

/// Checkpoint files of earlier versions lack two fields.
#[test]
fn a_checkpoint_of_an_older_version_is_complete_after_a_resync() {
    let disk = SimulatedDisk::new(1);
    let journal = journal(&disk);
    let (shard, committed) = (ShardId(0), 9u64.to_be_bytes());
    journal
        .write_checkpoints(&[(shard, Lsn(5), &committed)])
        .unwrap();
    let checkpoints = Checkpoints::read(&journal, 1);
    assert_eq!(
        (checkpoints.mark(shard), checkpoints.committed(shard)),
        (Lsn(5), Lsn(9))
    );
    assert_eq!(checkpoints.complete_after(shard), Lsn(u64::MAX));
    checkpoints.start_in_term(shard, Term(7));
    for term in [7, 8] {
        checkpoints.in_sync(shard, Term(term));
        assert!(!checkpoints.is_complete(shard), "term {term}");
    }
    resync(&checkpoints, &journal, 20, 8);
    checkpoints.in_sync(shard, Term(9));
    assert!(checkpoints.is_complete(shard));
}

#[test]
fn a_resync_that_release_0_3_has_just_begun_discards_its_uncommitted_records() {
    // given a checkpoint with 10 committed records, of a resync after record 30 in term 2
    let (journal, shard) = (journal(&SimulatedDisk::new(1)), ShardId(0));
    let data = [10u64, 30, 2].map(u64::to_be_bytes).concat();
    let written = journal.write_checkpoints(&[(shard, Lsn(5), &data)]);
    written.unwrap();

    // when the node begins again, with 12 records in its journal
    let checkpoints = Checkpoints::read(&journal, 1);
    let begun = checkpoints.begin(&journal, shard, (Lsn(1), Lsn(12)), Some(Lsn(40)));
    begun.unwrap();

    // then
    let discarded = (0..60).filter(|lsn| journal.is_discarded(shard, Lsn(*lsn)));
    assert_eq!(Vec::from_iter(discarded), [11, 12]);
    let gap = checkpoints.gap(shard).unwrap();
    assert_eq!((gap.first, gap.last), (Lsn(1), Lsn(40)));
}

#[test]
fn no_shard_is_complete_after_lost_records() {
    let disk = SimulatedDisk::new(1);
    let (checkpoints, shard) = (Checkpoints::read(&journal(&disk), 1), ShardId(0));
    checkpoints.lose_records();
    checkpoints.start_in_term(shard, Term(4));
    for term in [4, 5] {
        checkpoints.in_sync(shard, Term(term));
        assert!(!checkpoints.is_complete(shard), "term {term}");
    }
    assert_eq!(checkpoints.complete_after(shard), Lsn(u64::MAX));
}
