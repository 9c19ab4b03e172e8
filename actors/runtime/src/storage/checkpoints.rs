//! The data of each shard that a restart needs: the start of the replay, the commit position, and whether the replay
//! yields the complete state. Held in memory with its current value, and on disk with the last written one.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use spandrel_model::ids::{Lsn, ShardId, Term, UnixNanos};
use spandrel_storage::journal::{Journal, JournalError, LsnRange};

/// The checkpoints of all shards.
///
/// Invariant: no record after the lower of a shard's two marks (current and written) is trimmed.
#[derive(Debug)]
pub struct Checkpoints {
    /// The current values.
    current: Vec<Current>,
    /// The values in the journal's checkpoint file. Locked while the file is written and while the journal is trimmed.
    written: Mutex<Vec<Checkpoint>>,
    has_lost_blocks: Mutex<bool>,
}

/// The current values of a shard.
#[derive(Debug)]
struct Current {
    mark: AtomicU64,
    committed: AtomicU64,
    complete_after: AtomicU64,
    discarded: AtomicU64,
    complete_until: AtomicU64,
    unbroken_since: AtomicU64,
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
    /// The journal has received or inherited all records of the shard up to this one. It lacks those between this one and
    /// `complete_after`.
    complete_until: Lsn,
    /// The node has been in sync in this term, and has lost nothing since. So once it has resumed, it has the kept traces of
    /// all later terms too. 0 if there is no such term.
    unbroken_since: Term,
}

/// The last five fields, big endian.
type Data = [u8; 40];

impl Checkpoint {
    /// Reads the data of a checkpoint. Older files hold fewer fields: the others then get their worst value.
    fn read(mark: Lsn, data: &[u8]) -> Self {
        let number = |at: usize| {
            let bytes = data.get(at..at + 8)?;
            bytes.try_into().ok().map(u64::from_be_bytes)
        };
        let mut read = Self {
            mark,
            committed: Lsn(number(0).unwrap_or_default()),
            complete_after: Lsn(number(8).unwrap_or(u64::MAX)),
            discarded: Term(number(16).unwrap_or(u64::MAX)),
            complete_until: Lsn(number(24).unwrap_or_default()),
            unbroken_since: Term(number(32).unwrap_or_default()),
        };
        // In an older file, the uncommitted records from before a resync that has just begun may still await their discard.
        let has_just_begun = read.discarded != Term(0) && read.committed < read.complete_after;
        if data.len() < size_of::<Data>() && has_just_begun {
            read.complete_after = Lsn(u64::MAX);
        }
        read
    }

    fn data(&self) -> Data {
        let numbers = [
            self.committed.0,
            self.complete_after.0,
            self.discarded.0,
            self.complete_until.0,
            self.unbroken_since.0,
        ];
        let mut data = [0; 40];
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
            complete_until: AtomicU64::new(written.complete_until.0),
            unbroken_since: AtomicU64::new(written.unbroken_since.0),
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
            complete_until: Lsn(self.complete_until.load(Ordering::Acquire)),
            unbroken_since: Term(self.unbroken_since.load(Ordering::Relaxed)),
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
            has_lost_blocks: Mutex::new(false),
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

    /// The records from before this node's last resync that it has yet to inherit. Lost records are no gap: readers report
    /// them as damage.
    pub fn gap(&self, shard: ShardId) -> Option<LsnRange> {
        let now = self.current(shard).now();
        let (until, last) = (now.complete_until, now.complete_after);
        (until < last && last != Lsn(u64::MAX)).then(|| LsnRange {
            shard,
            first: until.next(),
            last,
        })
    }

    /// Reports that the journal has all records of the shard up to `last`.
    pub fn inherited(&self, shard: ShardId, last: Lsn) {
        let until = &self.current(shard).complete_until;
        until.fetch_max(last.0, Ordering::Release);
    }

    /// The record after which a replay starts. A late keep can need earlier records than the shard's last resync has
    /// repeated, but the entries that these records once belonged to are gone.
    pub fn replay_after(&self, shard: ShardId) -> Lsn {
        if self.is_complete(shard) {
            self.mark(shard).max(self.complete_after(shard))
        } else {
            self.mark(shard)
        }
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
        self.current(shard)
            .unbroken_since
            .store(0, Ordering::Relaxed);
    }

    /// Begins with a primary: discards the journal's records after `keep` up to `last`, unless they are known to be
    /// committed. In a resync the shard then receives the records after `resync_after`, and has a gap before them.
    ///
    /// The gap opens only after the discard. An inheritance restores the discarded records that were committed after all,
    /// and no later discard takes them again.
    pub fn begin(
        &self,
        journal: &Journal,
        shard: ShardId,
        (keep, last): (Lsn, Lsn),
        resync_after: Option<Lsn>,
    ) -> Result<(), JournalError> {
        let _one_at_a_time = self.written.lock();
        let committed = self.committed(shard);
        let earlier = Some(self.complete_after(shard)).filter(|lsn| *lsn != Lsn(u64::MAX));
        // Committed records stay readable although the primary lacks them, because it joined later.
        let certain = committed.max(earlier.unwrap_or_default());
        journal.discard_after(shard, certain.max(keep), last)?;
        if let Some(after) = resync_after {
            if earlier.is_some() && self.gap(shard).is_none() {
                self.inherited(shard, committed);
            }
            // An outdated beginning may end after its successor.
            let after = after.max(earlier.unwrap_or_default());
            let complete_after = &self.current(shard).complete_after;
            complete_after.store(after.0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reports when the shard starts anew.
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
        let has_lost_blocks = self.has_lost_blocks.lock();
        if self.is_complete(shard) && !*has_lost_blocks && self.unbroken_since(shard).is_none() {
            self.current(shard)
                .unbroken_since
                .store(term.0, Ordering::Relaxed);
        }
    }

    /// The term since which the node has lost nothing of a shard.
    pub fn unbroken_since(&self, shard: ShardId) -> Option<Term> {
        Some(self.current(shard).now().unbroken_since).filter(|term| term.0 > 0)
    }

    /// Reports that the node may have lost spans of any shard.
    pub fn break_terms(&self) {
        for current in &self.current {
            current.unbroken_since.store(0, Ordering::Relaxed);
        }
    }

    /// Reports whether the node misses blocks. No term is unbroken meanwhile.
    pub fn note_lost_blocks(&self, has_lost_blocks: bool) {
        let mut known = self.has_lost_blocks.lock();
        *known = has_lost_blocks;
        if has_lost_blocks {
            self.break_terms();
        }
    }

    /// Reports that records of unknown shards were lost.
    pub fn lose_records(&self) {
        self.break_terms();
        for current in &self.current {
            current.complete_after.store(u64::MAX, Ordering::Relaxed);
            current.discarded.store(u64::MAX, Ordering::Relaxed);
            current.complete_until.store(0, Ordering::Relaxed);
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
#[path = "checkpoints_test.rs"]
mod tests;
