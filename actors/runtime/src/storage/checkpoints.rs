//! The data of each shard that a restart needs: the start of the replay, the commit position, and whether the replay
//! yields the complete state. Held in memory with its current value, and on disk with the last written one.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use spandrel_model::ids::{Lsn, ShardId, Term, UnixNanos};
use spandrel_storage::journal::{Journal, JournalError};

/// The checkpoints of all shards.
///
/// Invariant: no record after the lower of a shard's two marks (current and written) is trimmed.
#[derive(Debug)]
pub struct Checkpoints {
    /// The current values.
    current: Vec<Current>,
    /// The values in the journal's checkpoint file. Locked while the file is written and while the journal is trimmed.
    written: Mutex<Vec<Checkpoint>>,
}

/// The current values of a shard.
#[derive(Debug)]
struct Current {
    mark: AtomicU64,
    committed: AtomicU64,
    complete_after: AtomicU64,
    discarded: AtomicU64,
    /// When the shard last started anew in this process; 0 if it has not. It is not written.
    reset_time: AtomicU64,
}

/// The checkpoint of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Checkpoint {
    /// The entries of the shard need only records after this one.
    mark: Lsn,
    /// The last record that this node knows to be committed.
    committed: Lsn,
    /// The journal received all records of the shard after this one.
    complete_after: Lsn,
    /// The term in which this node discarded the shard's state or started it anew, until the node is in sync in a later
    /// term. 0 if the state covers all records.
    discarded: Term,
}

/// The last three fields, big endian.
type Data = [u8; 24];

impl Checkpoint {
    /// Reads the data of a checkpoint. Older files hold only the commit position, or nothing: the other fields then get
    /// their worst value.
    fn read(mark: Lsn, data: &[u8]) -> Self {
        let number = |at: usize| {
            let bytes = data.get(at..at + 8)?;
            bytes.try_into().ok().map(u64::from_be_bytes)
        };
        Self {
            mark,
            committed: Lsn(number(0).unwrap_or_default()),
            complete_after: Lsn(number(8).unwrap_or(u64::MAX)),
            discarded: Term(number(16).unwrap_or(u64::MAX)),
        }
    }

    fn data(&self) -> Data {
        let numbers = [self.committed.0, self.complete_after.0, self.discarded.0];
        let mut data = Data::default();
        for (bytes, number) in data.chunks_exact_mut(8).zip(numbers) {
            bytes.copy_from_slice(&number.to_be_bytes());
        }
        data
    }
}

impl Current {
    fn new(written: &Checkpoint) -> Self {
        Self {
            mark: AtomicU64::new(written.mark.0),
            committed: AtomicU64::new(written.committed.0),
            complete_after: AtomicU64::new(written.complete_after.0),
            discarded: AtomicU64::new(written.discarded.0),
            reset_time: AtomicU64::new(0),
        }
    }

    fn now(&self) -> Checkpoint {
        Checkpoint {
            // Loaded first: a discard from before the mark was raised is then visible too.
            mark: Lsn(self.mark.load(Ordering::Acquire)),
            committed: Lsn(self.committed.load(Ordering::Relaxed)),
            complete_after: Lsn(self.complete_after.load(Ordering::Relaxed)),
            discarded: Term(self.discarded.load(Ordering::Relaxed)),
        }
    }
}

impl Checkpoints {
    /// Reads the checkpoints of the journal. A shard without one needs all its records, and has them.
    pub(crate) fn read(journal: &Journal, shards: u16) -> Self {
        let shards = (0..shards).map(ShardId);
        let read = shards.map(|shard| match journal.checkpoint(shard) {
            Ok(Some((lsn, data))) => Checkpoint::read(lsn, &data),
            Ok(None) => Checkpoint::default(),
            Err(_) => Checkpoint::read(Lsn(0), &[]),
        });
        let written: Vec<Checkpoint> = read.collect();
        Self {
            current: written.iter().map(Current::new).collect(),
            written: Mutex::new(written),
        }
    }

    fn current(&self, shard: ShardId) -> &Current {
        &self.current[usize::from(shard.0)]
    }

    /// The last record that this node knows to be committed.
    pub fn committed(&self, shard: ShardId) -> Lsn {
        self.current(shard).now().committed
    }

    /// The shard's records up to `lsn` are committed.
    pub fn commit(&self, shard: ShardId, lsn: Lsn) {
        self.current(shard)
            .committed
            .fetch_max(lsn.0, Ordering::Relaxed);
    }

    /// The journal received all records of the shard after this one. The oldest may have been trimmed.
    pub fn complete_after(&self, shard: ShardId) -> Lsn {
        self.current(shard).now().complete_after
    }

    /// Whether the journal may lack records of a term: since it began, this node has left the shard or started it anew.
    pub fn is_interrupted(&self, shard: ShardId, term: Term) -> bool {
        let now = self.current(shard).now();
        now.complete_after > Lsn::before_term(term) || (1..=term.0).contains(&now.discarded.0)
    }

    /// Whether the shard's state covers all its records. After a loss of records it does only after a resync.
    pub fn is_complete(&self, shard: ShardId) -> bool {
        let now = self.current(shard).now();
        now.discarded == Term(0) && now.complete_after != Lsn(u64::MAX)
    }

    /// Reports the term of the shard when the process started: earlier processes discarded its state in this term at
    /// the latest.
    pub fn start_in_term(&self, shard: ShardId, term: Term) {
        let discarded = &self.current(shard).discarded;
        discarded.fetch_min(term.0, Ordering::Relaxed);
    }

    /// Reports that the state of the shard is discarded in this term. To be called before the state is discarded.
    pub fn discard(&self, shard: ShardId, term: Term) {
        let discarded = &self.current(shard).discarded;
        discarded.store(term.0, Ordering::Relaxed);
    }

    /// Reports that the shard starts anew in this term and receives the records after `from`. To be called before it
    /// does.
    pub fn reset(&self, shard: ShardId, from: Lsn, term: Term) {
        let current = self.current(shard);
        current.complete_after.store(from.0, Ordering::Relaxed);
        self.discard(shard, term);
    }

    /// Reports the time of a [`Self::reset`].
    pub fn set_reset_time(&self, shard: ShardId, now: UnixNanos) {
        let time = &self.current(shard).reset_time;
        time.store(now.0, Ordering::Relaxed);
    }

    /// When the shard last started anew; `None` if it has not in this process.
    pub fn reset_time(&self, shard: ShardId) -> Option<UnixNanos> {
        let time = self.current(shard).reset_time.load(Ordering::Relaxed);
        (time > 0).then_some(UnixNanos(time))
    }

    /// Reports that the node is in sync with the shard in this term. If the state was discarded in an earlier term, a
    /// resync has completed it.
    pub fn in_sync(&self, shard: ShardId, term: Term) {
        let discarded = &self.current(shard).discarded;
        if term.0 > discarded.load(Ordering::Relaxed) {
            discarded.store(0, Ordering::Relaxed);
        }
    }

    /// Reports that records of unknown shards were lost.
    pub fn lose_records(&self) {
        for current in &self.current {
            current.complete_after.store(u64::MAX, Ordering::Relaxed);
            current.discarded.store(u64::MAX, Ordering::Relaxed);
        }
    }

    /// The entries of the shard need only records after this one.
    pub fn mark(&self, shard: ShardId) -> Lsn {
        self.current(shard).now().mark
    }

    /// The entries of the shard need only records after `lsn` from now on.
    pub fn raise_mark(&self, shard: ShardId, lsn: Lsn) {
        self.current(shard).mark.store(lsn.0, Ordering::Release);
    }

    /// The shard needs the records after `lsn` again. Waits for a running trim.
    pub fn lower_mark(&self, shard: ShardId, lsn: Lsn) {
        let _no_trim = self.written.lock();
        self.current(shard).mark.fetch_min(lsn.0, Ordering::Relaxed);
    }

    /// Writes the changed checkpoints in one transaction.
    pub fn write(&self, journal: &Journal) -> Result<(), JournalError> {
        let mut written = self.written.lock();
        let shards = (0u16..).map(ShardId).zip(&self.current);
        let changed: Vec<(ShardId, Checkpoint, Data)> = shards
            .map(|(shard, current)| (shard, current.now()))
            .filter(|(shard, now)| written[usize::from(shard.0)] != *now)
            .map(|(shard, now)| (shard, now, now.data()))
            .collect();
        if changed.is_empty() {
            return Ok(());
        }
        let rows = changed.iter();
        let rows: Vec<(ShardId, Lsn, &[u8])> = rows
            .map(|(shard, now, data)| (*shard, now.mark, &data[..]))
            .collect();
        journal.write_checkpoints(&rows)?;
        for (shard, now, _) in changed {
            written[usize::from(shard.0)] = now;
        }
        Ok(())
    }

    /// Runs a trim while no mark can be lowered. `trim` gets the first record that each shard may still need.
    pub fn trim_with<T>(&self, trim: impl FnOnce(&dyn Fn(ShardId) -> Lsn) -> T) -> T {
        let written = self.written.lock();
        trim(&|shard| {
            let written = written.get(usize::from(shard.0));
            let needed = written.map(|written| written.mark.min(self.mark(shard)).next());
            needed.unwrap_or_default()
        })
    }
}

#[cfg(test)]
mod tests {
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
        checkpoints.reset(shard, Lsn(70), Term(3));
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
    fn a_term_is_interrupted_if_the_node_left_in_it_or_started_anew_after_its_beginning() {
        let checkpoints = Checkpoints::read(&journal(&SimulatedDisk::new(1)), 1);
        let shard = ShardId(0);
        let interrupted = || [2, 3, 4, 5].map(|term| checkpoints.is_interrupted(shard, Term(term)));
        assert_eq!(interrupted(), [false; 4]);
        checkpoints.discard(shard, Term(3));
        assert_eq!(interrupted(), [false, true, true, true]);
        checkpoints.reset(shard, Lsn::before_term(Term(4)).next(), Term(4));
        checkpoints.in_sync(shard, Term(5));
        assert_eq!(interrupted(), [true, true, true, false]);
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
        checkpoints.reset(shard, Lsn(20), Term(8));
        checkpoints.in_sync(shard, Term(9));
        assert!(checkpoints.is_complete(shard));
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
}
