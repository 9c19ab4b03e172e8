//! A follower's side of one shard: which records it accepts, and which of them are committed. Pure: the caller
//! decides what a committed record (`R`) causes.
//!
//! States of a follower, as it sees itself:
//! - Not begun: it accepts nothing until the primary that its own map names sends `Begin`, of the newest attempt.
//! - Following: it accepts the record after its last one and recognises older ones. A new `Begin`, another primary or
//!   another term ends this.
//! - On standby: the map does not name the node, because it was away for a moment. It keeps its state, also in memory,
//!   and accepts nothing new until the map names it again. It discards the state when it is up and the plan does not
//!   name it, or when it is draining or its disk is full (`actors/shards/src/writer/roles.rs`).

use std::collections::VecDeque;

use spandrel_model::ids::{Lsn, NodeId, Term};

/// The reply to offered records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// They follow the last record: append them.
    Next,
    /// They are durable already, or being written.
    Known,
    Refused(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The primary has not begun the term with this follower.
    NotBegun,
    /// It accepts the record after its last one.
    Following,
}

/// Value of `applied` when the follower needs a resync: its assembler may have too few or too many of its records.
const RESYNC_REQUIRED: Lsn = Lsn(u64::MAX);

/// A follower of a shard, in a term.
///
/// Invariants: `commit` never decreases; records in `pending` are durable here, uncommitted and ascending; while it
/// follows, `applied <= durable <= last`.
#[derive(Debug)]
pub struct FollowerShard<R> {
    pub term: Term,
    pub primary: NodeId,
    /// The last accepted record, durable or being written.
    pub last: Lsn,
    /// The last record that is durable here.
    durable: Lsn,
    /// The last record that was passed to the shard's assembler.
    applied: Lsn,
    /// The commit position that the primary has reported.
    pub commit: Lsn,
    phase: Phase,
    /// The primary's newest attempt to attach this follower in this term.
    attempt: u64,
    pending: VecDeque<(Lsn, R)>,
}

impl<R> FollowerShard<R> {
    /// A follower whose disk holds records up to `last`, all of them applied by its assembler.
    pub fn new(term: Term, primary: NodeId, last: Lsn) -> Self {
        Self {
            term,
            primary,
            last,
            durable: last,
            applied: last,
            commit: Lsn(0),
            phase: Phase::NotBegun,
            attempt: 0,
            pending: VecDeque::new(),
        }
    }

    /// Adopts another term or primary. Pending records stay until the new primary reports which ones are committed.
    pub fn adopt(&mut self, term: Term, primary: NodeId) {
        if (term, primary) != (self.term, self.primary) {
            (self.term, self.primary) = (term, primary);
            self.phase = Phase::NotBegun;
            self.attempt = 0;
        }
    }

    /// The primary begins an attempt to attach this follower. The follower accepts no records until [`Self::resume`] or
    /// [`Self::begin_resync`]. Returns false for an older attempt or another node.
    pub fn begin(&mut self, from: NodeId, term: Term, attempt: u64) -> bool {
        let is_newest = (term, from) == (self.term, self.primary) && attempt >= self.attempt;
        if is_newest {
            self.phase = Phase::NotBegun;
            self.attempt = attempt;
        }
        is_newest
    }

    /// Whether this is the newest attempt.
    pub fn is_current_attempt(&self, from: NodeId, term: Term, attempt: u64) -> bool {
        (term, from, attempt) == (self.term, self.primary, self.attempt)
    }

    /// Whether the follower can resume after `keep`. It cannot if its assembler has applied later records, which were
    /// never committed.
    pub fn can_resume(&self, keep: Lsn) -> bool {
        self.applied <= keep && keep <= self.last
    }

    /// Notes that the assembler's state may not match the records here, so that only a resync helps.
    pub fn require_resync(&mut self) {
        self.applied = RESYNC_REQUIRED;
    }

    /// Whether it gains by waiting for the shard's return: it can resume, or it learns which of the records that it has
    /// numbered as the primary are committed. No other node counts their spans.
    pub fn gains_by_standby(&self) -> bool {
        self.applied != RESYNC_REQUIRED || !self.pending.is_empty()
    }

    /// Takes the uncommitted records that this node had as the primary before. If there are any, it needs a resync.
    pub fn take_over_uncommitted(&mut self, records: impl Iterator<Item = (Lsn, R)>) {
        self.pending = records.collect();
        if !self.pending.is_empty() {
            self.require_resync();
        }
    }

    /// Before a resync: returns the committed records (up to `counted`) that the assembler has not got yet.
    pub fn take_settled(&mut self, counted: Lsn) -> Vec<(Lsn, R)> {
        let settled = self.pending.iter();
        let settled = settled.take_while(|(lsn, _)| *lsn <= counted).count();
        self.pending.drain(..settled).collect()
    }

    /// Discards the records after `keep`, which were never committed.
    pub fn discard_after(&mut self, keep: Lsn) {
        self.last = self.last.min(keep);
        self.durable = self.durable.min(keep);
        self.pending.retain(|(lsn, _)| *lsn <= keep);
    }

    /// Continues after `keep`. Later records were never committed and are discarded.
    pub fn resume(&mut self, keep: Lsn) {
        self.discard_after(keep);
        self.phase = Phase::Following;
    }

    /// Starts a resync: the follower accepts records after `from`, and the primary sends earlier ones again. The start
    /// is explicit because the first frame to arrive may be an old one, with a gap after it.
    pub fn begin_resync(&mut self, from: Lsn) {
        self.pending.clear();
        self.applied = Lsn(0);
        self.last = from;
        self.phase = Phase::Following;
    }

    /// Whether the follower accepts records `first` to `last` from node `from`. `catch_up` names the term and attempt
    /// of records that are sent to a follower that is catching up; new records have none.
    pub fn offer(
        &self,
        from: NodeId,
        catch_up: Option<(Term, u64)>,
        first: Lsn,
        last: Lsn,
    ) -> Offer {
        if from != self.primary {
            return Offer::Refused("another node is the primary");
        }
        match catch_up {
            Some(attempt) if attempt != (self.term, self.attempt) => {
                return Offer::Refused("another attempt has begun since");
            }
            None if first.term() != self.term => {
                return Offer::Refused("another term has begun since");
            }
            _ => {}
        }
        match self.phase {
            Phase::NotBegun => Offer::Refused("the primary has not begun the term here"),
            Phase::Following if last <= self.last => Offer::Known,
            Phase::Following if !first.can_follow(self.last) => {
                Offer::Refused("records before these are missing")
            }
            Phase::Following => Offer::Next,
        }
    }

    /// Accepts the offered records up to `last`.
    pub fn accept(&mut self, last: Lsn) {
        self.phase = Phase::Following;
        self.last = self.last.max(last);
    }

    /// A record is durable. Repeated and discarded records are ignored.
    pub fn durable(&mut self, lsn: Lsn, record: R) {
        if lsn > self.durable && lsn <= self.last {
            self.durable = lsn;
            self.pending.push_back((lsn, record));
        }
    }

    /// The primary of `term` reports its commit position.
    pub fn committed(&mut self, from: NodeId, term: Term, lsn: Lsn) {
        if from == self.primary && term == self.term && self.phase == Phase::Following {
            self.commit = self.commit.max(lsn);
        }
    }

    /// Returns the newly committed records in order.
    pub fn take_committed(&mut self) -> Vec<(Lsn, R)> {
        let ready = self.pending.iter();
        let ready = ready.take_while(|(lsn, _)| *lsn <= self.commit).count();
        let ready: Vec<(Lsn, R)> = self.pending.drain(..ready).collect();
        if let Some((lsn, _)) = ready.last() {
            self.applied = *lsn;
        }
        ready
    }

    pub fn durable_up_to(&self) -> Lsn {
        self.durable
    }

    /// Returns the records that were not committed yet, for the node that becomes the primary.
    pub fn into_pending(self) -> VecDeque<(Lsn, R)> {
        self.pending
    }
}
