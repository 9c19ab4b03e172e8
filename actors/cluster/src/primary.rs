//! The primary's side of one shard: numbers records and knows up to where every replica has them. Pure: the caller
//! decides what a committed record (`W`) causes.
//!
//! States of a follower, as its primary sees it ([`ReplicaPhase`]):
//! - Detached: it gets nothing. Every follower is detached at the start of a term. Each attachment has a number, its
//!   attempt.
//! - Attaching: it gets the records that it lacks from the journal, and with each part the commit position, so that
//!   committed records do not wait in its memory. It becomes live when it has every numbered record. If more keep
//!   coming, writes are paused for the last part.
//! - Live: it gets every frame as soon as it is built, until it refuses one.
//!
//! Commits do not wait for a joining replica until it has caught up, which may take long. Once it was complete they
//! always wait for it, even when it is lost again: it may be in the in-sync set of a newer map that has not arrived
//! here. For the same reason it then catches up like an in-sync replica and is never emptied, unless it holds discarded
//! records. Otherwise a primary could acknowledge records that the next one lacks
//! (`simulation/regressions/full-copy-lost-and-let-in.txt`).

use std::collections::VecDeque;

use smallvec::SmallVec;
use spandrel_model::ids::{Lsn, NodeId, Term};
use spandrel_raft::state::ShardRecord;

/// The followers that get new records directly, ascending.
pub type LiveSet = SmallVec<[NodeId; 4]>;

/// How far a follower is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaPhase {
    /// The primary has not begun the term with it, or it has refused records: [`PrimaryShard::next_attachment`] is due.
    Detached,
    /// It is catching up.
    Attaching,
    /// It gets every record as it is numbered.
    Live,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    pub node: NodeId,
    /// It is joining: it has the records after [`Replica::joined_at`] and those that a resync sends again, no others.
    pub joining: bool,
    pub phase: ReplicaPhase,
    /// The last record up to which everything is durable on it.
    pub acked: Lsn,
    /// The commit position that it was last notified of.
    pub notified: Lsn,
    /// Joining replicas: the last record before the first one that it received.
    pub joined_at: Lsn,
    /// Joining replicas: it has everything that the shard held when it joined, because it resumed, or because a resync
    /// has sent all of that and it is committed.
    pub complete: bool,
    /// Joining replicas: it was complete once, so a newer map that has not arrived here may have it in the in-sync set.
    pub was_complete: bool,
    /// Joining replicas: it is complete, and has inherited the earlier records of the recovery window too.
    pub has_history: bool,
    /// Joining replicas: a resync is running.
    pub resyncing: bool,
    /// It holds records that were never committed, so it needs a resync.
    pub diverged: bool,
    /// The current or last attempt to attach it.
    pub attempt: u64,
}

impl Replica {
    /// Whether commits wait for this replica. They do not wait for a joining one until it has caught up, which may take
    /// long. Once it was complete they always do: a newer map may have it in the in-sync set.
    fn must_acknowledge(&self) -> bool {
        !self.joining || self.was_complete || self.phase == ReplicaPhase::Live
    }

    /// Whether the replica needs a resync unless it reports that it can resume. A replica that was complete catches up
    /// like an in-sync one: a resync would empty it, and it may have entered the in-sync set meanwhile.
    fn needs_resync(&self) -> bool {
        self.joining && (!self.was_complete || self.diverged)
    }

    fn set_complete(&mut self, complete: bool) {
        self.complete = complete;
        self.has_history = false;
        self.was_complete |= complete;
    }
}

/// A follower to attach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextAttachment {
    pub node: NodeId,
    /// It is joining: it gets a resync unless it can resume.
    pub may_resync: bool,
    /// The number of the attempt within this term.
    pub attempt: u64,
    /// The last record before the first uncommitted one. A joining follower needs all records after it.
    pub settled: Lsn,
    /// The last record that was numbered or inherited. It may not be durable on this node yet.
    pub last: Lsn,
}

/// A primary's state of one shard: its records, its followers, and the work (`W`) that waits for a commit.
///
/// Invariants (see [`PrimaryShard::check`]): `commit <= last`; `commit` never decreases; this node and every replica
/// that commits wait for have all records up to `commit`; `pending` is ascending and after `commit`.
#[derive(Debug)]
pub struct PrimaryShard<W> {
    pub term: Term,
    /// The last record number in use, of this term or an earlier one.
    pub last: Lsn,
    /// The last record that is durable on this node.
    pub local: Lsn,
    /// The commit position.
    pub commit: Lsn,
    /// The followers, sorted by node.
    pub replicas: Vec<Replica>,
    /// Replicas that a commit needs, including this node.
    least_replicas: usize,
    pending: VecDeque<(Lsn, W)>,
    /// Attempts to attach followers in this term.
    attempts: u64,
    /// The oldest pending record at the last call of [`Self::has_stalled`].
    oldest_pending: Option<Lsn>,
    /// The last record that this node had when the term began. Earlier records may be uncommitted until every in-sync
    /// replica has them.
    inherited: Lsn,
}

impl<W> PrimaryShard<W> {
    /// The shard at the start of a term, or of a process that is the only node. Records up to `local` are durable here;
    /// those up to `last` are being written.
    pub fn new(
        me: NodeId,
        record: &ShardRecord,
        (local, last): (Lsn, Lsn),
        least_replicas: usize,
    ) -> Self {
        let mut shard = Self {
            term: record.term,
            last,
            local,
            commit: if record.nodes().all(|node| node == me) {
                local
            } else {
                Lsn(0)
            },
            replicas: Vec::new(),
            least_replicas,
            pending: VecDeque::new(),
            attempts: 0,
            oldest_pending: None,
            inherited: last,
        };
        shard.adopt(me, record, least_replicas);
        shard
    }

    /// Begins the next term with the same primary. Pending records are committed when the followers of the new term
    /// have them.
    pub fn next_term(&mut self, me: NodeId, record: &ShardRecord, least_replicas: usize) {
        self.term = record.term;
        self.replicas.clear();
        self.attempts = 0;
        self.inherited = self.last;
        self.adopt(me, record, least_replicas);
    }

    /// Applies a newer record of the same term. Commits stop waiting for replicas that it no longer names.
    pub fn adopt(&mut self, me: NodeId, record: &ShardRecord, least_replicas: usize) {
        debug_assert_eq!(record.term, self.term, "another term is another primary");
        self.least_replicas = least_replicas;
        let named = record.isr.iter().map(|node| (*node, false));
        let named = named.chain(record.joining.iter().map(|node| (*node, true)));
        let before = std::mem::take(&mut self.replicas);
        self.replicas = named
            .filter(|(node, _)| *node != me)
            .map(|(node, joining)| {
                let same = |replica: &&Replica| replica.node == node && replica.joining == joining;
                before.iter().find(same).cloned().unwrap_or(Replica {
                    node,
                    joining,
                    phase: ReplicaPhase::Detached,
                    acked: Lsn(0),
                    notified: Lsn(0),
                    joined_at: Lsn(0),
                    complete: false,
                    was_complete: false,
                    has_history: false,
                    resyncing: false,
                    diverged: false,
                    attempt: 0,
                })
            })
            .collect();
        self.replicas.sort_by_key(|replica| replica.node);
    }

    /// Whether the shard accepts spans. With too few replicas it accepts none, because they could not be acknowledged.
    pub fn accepts_spans(&self) -> bool {
        let replicas = self
            .replicas
            .iter()
            .filter(|replica| replica.must_acknowledge());
        replicas.count() + 1 >= self.least_replicas
    }

    /// Assigns the next record number to `work`.
    pub fn number(&mut self, work: W) -> Lsn {
        let first = Lsn::before_term(self.term);
        self.last = self.last.max(first).next();
        self.pending.push_back((self.last, work));
        self.last
    }

    /// The followers that get new records directly.
    pub fn live(&self) -> LiveSet {
        let live = self.replicas.iter();
        let live = live.filter(|replica| replica.phase == ReplicaPhase::Live);
        live.map(|replica| replica.node).collect()
    }

    /// Records up to `lsn` are durable on this node.
    pub fn durable_here(&mut self, lsn: Lsn) {
        self.local = self.local.max(lsn);
    }

    /// Whether all records that this node had at the start of the term are durable here. Only then does the shard know
    /// every verdict among them and may decide.
    pub fn inherited_is_durable(&self) -> bool {
        self.local >= self.inherited
    }

    /// Whether all records that this node had at the start of the term are committed, and spans are accepted.
    pub fn is_settled(&self) -> bool {
        self.accepts_spans() && self.commit >= self.inherited
    }

    /// A live follower has acknowledged all records up to `lsn`.
    pub fn acked(&mut self, node: NodeId, lsn: Lsn) {
        let live = |replica: &&mut Replica| replica.phase == ReplicaPhase::Live;
        if let Some(replica) = self.replica_mut(node).filter(live) {
            replica.acked = replica.acked.max(lsn);
        }
    }

    /// A follower has all records after `from` up to `lsn`, and if it `resumed`, all earlier ones too. Returns true if
    /// it has caught up and is live.
    pub fn attached(&mut self, node: NodeId, from: Lsn, lsn: Lsn, resumed: bool) -> bool {
        let last = self.last;
        let Some(replica) = self.replica_mut(node) else {
            return false;
        };
        replica.joined_at = from;
        replica.acked = lsn;
        let caught_up = replica.acked == last;
        if caught_up {
            replica.phase = ReplicaPhase::Live;
            replica.set_complete(replica.joining && resumed);
            // The follower ignores commit positions that arrive before it has begun.
            replica.notified = Lsn(0);
        }
        caught_up
    }

    /// Whether this attempt to attach a follower is still running.
    pub fn is_attaching(&self, node: NodeId, attempt: u64) -> bool {
        let mut replicas = self.replicas.iter();
        replicas.any(|replica| {
            replica.node == node
                && replica.attempt == attempt
                && replica.phase == ReplicaPhase::Attaching
        })
    }

    /// A follower has refused records or could not be attached.
    pub fn detach(&mut self, node: NodeId) {
        if let Some(replica) = self.replica_mut(node) {
            replica.phase = ReplicaPhase::Detached;
            replica.set_complete(false);
            replica.resyncing = false;
        }
    }

    /// Chooses the next follower to attach and marks it as attaching.
    ///
    /// A resync waits until the in-sync replicas have all records of earlier terms, because the joining one is told
    /// that these are settled. If `may_be_admitted`, a change that admits a once complete replica may be under way, so
    /// that replica gets no resync.
    pub fn next_attachment(&mut self, may_be_admitted: bool) -> Option<NextAttachment> {
        let in_sync = self.replicas.iter().filter(|replica| !replica.joining);
        let in_sync = in_sync
            .map(|replica| replica.acked)
            .fold(self.local, Lsn::min);
        let resyncs = in_sync >= self.inherited;
        let last = self.last;
        let first = self.pending.front();
        let settled = first.map_or(last, |(lsn, _)| Lsn(lsn.0.saturating_sub(1)));
        let mut replicas = self.replicas.iter_mut();
        let is_due = |replica: &&mut Replica| {
            let waits =
                replica.needs_resync() && (!resyncs || (replica.was_complete && may_be_admitted));
            replica.phase == ReplicaPhase::Detached && !waits
        };
        let replica = replicas.find(is_due)?;
        replica.phase = ReplicaPhase::Attaching;
        self.attempts += 1;
        replica.attempt = self.attempts;
        Some(NextAttachment {
            node: replica.node,
            may_resync: replica.needs_resync(),
            attempt: replica.attempt,
            settled,
            last,
        })
    }

    /// Joining followers that need a resync, with their attempts. It can start because all records before they joined
    /// are committed.
    pub fn take_unsynced(&mut self) -> Vec<(NodeId, u64)> {
        let commit = self.commit;
        let mut joined = Vec::new();
        for replica in &mut self.replicas {
            let due = replica.joining
                && replica.phase == ReplicaPhase::Live
                && !replica.complete
                && !replica.resyncing;
            if due && replica.joined_at <= commit {
                replica.resyncing = true;
                joined.push((replica.node, replica.attempt));
            }
        }
        joined
    }

    /// A resync to the followers that joined in these attempts has ended; `done` if it succeeded.
    pub fn resynced(&mut self, joined: &[(NodeId, u64)], done: bool) {
        for one in &mut self.replicas {
            // A replica that was attached again meanwhile has got only the end of the resync.
            if one.phase == ReplicaPhase::Live && joined.contains(&(one.node, one.attempt)) {
                one.resyncing = done;
                one.set_complete(done);
            }
        }
    }

    /// The complete replicas that are not known to have the history, with their attempts.
    pub fn without_history(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let waiting = self
            .replicas
            .iter()
            .filter(|it| it.complete && !it.has_history);
        waiting.map(|replica| (replica.node, replica.attempt))
    }

    /// A replica has reported that it has the history. A later attempt may have left it a new gap.
    pub fn has_history(&mut self, node: NodeId, attempt: u64) {
        if let Some(replica) = self.replica_mut(node) {
            replica.has_history |= replica.complete && replica.attempt == attempt;
        }
    }

    /// Updates the commit position and returns the newly committed records in order.
    pub fn advance(&mut self) -> Vec<(Lsn, W)> {
        let waited_for = self.replicas.iter().filter(|one| one.must_acknowledge());
        let reached = waited_for.map(|one| one.acked).fold(self.local, Lsn::min);
        if self.accepts_spans() {
            self.commit = self.commit.max(reached);
        }
        let ready = self.pending.iter();
        let ready = ready.take_while(|(lsn, _)| *lsn <= self.commit).count();
        self.pending.drain(..ready).collect()
    }

    /// Returns the uncommitted records at the end of the term. The next primary decides whether they are committed.
    pub fn take_uncommitted(&mut self) -> Vec<(Lsn, W)> {
        self.pending.drain(..).collect()
    }

    /// Whether the oldest pending record is still the one of the last call.
    pub fn has_stalled(&mut self) -> bool {
        let waits = self.pending.front().map(|(lsn, _)| *lsn);
        let before = std::mem::replace(&mut self.oldest_pending, waits);
        waits.is_some() && waits == before
    }

    /// Whether no record is uncommitted.
    pub fn is_all_committed(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether a joining follower has all records and gets new ones directly.
    pub fn is_complete(&self, node: NodeId) -> bool {
        let mut replicas = self.replicas.iter();
        replicas.any(|replica| replica.node == node && replica.complete)
    }

    /// Whether one of these nodes is a follower of the shard.
    pub fn has_follower_among(&self, nodes: &[NodeId]) -> bool {
        self.replicas
            .iter()
            .any(|replica| nodes.contains(&replica.node))
    }

    pub fn replica_mut(&mut self, node: NodeId) -> Option<&mut Replica> {
        self.replicas
            .iter_mut()
            .find(|replica| replica.node == node)
    }

    /// Asserts the invariants.
    ///
    /// # Panics
    /// When one is broken.
    pub fn check(&self) {
        assert!(
            self.commit <= self.last,
            "a record is committed that was not numbered"
        );
        let mut before = self.commit;
        for (lsn, _) in &self.pending {
            assert!(*lsn > before, "pending records out of order");
            before = *lsn;
        }
    }
}
