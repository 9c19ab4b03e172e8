//! One reopened trace: its history, and the spans and calls that wait.

use spandrel_model::ids::{Lsn, UnixNanos};
use spandrel_model::meaning::Role;
use spandrel_model::policy::{LeafBits, TraceFacts};
use spandrel_model::services::TenantCounter;

use super::edges::Edges;
use super::history::History;
use crate::counting::{Arrival, HeldSpan, Named};
use crate::entry::Entry;
use crate::limits::{HISTORY_MS_PER_SPAN, MAX_HISTORY_MS, RELATED_SPANS_PER_SECOND};
use crate::state::Step;

/// How much of the history is there.
#[derive(Debug)]
pub(super) enum Stage {
    /// Nothing, because no span has needed it yet. Only calls wait.
    Unread,
    /// The records before this one are being read. The spans of later ones wait.
    Reading(Lsn, Vec<(HeldSpan, Arrival)>),
    Read,
}

#[derive(Debug)]
pub(super) struct ReopenedTrace {
    pub(super) stage: Stage,
    /// Until it is read, its edges have the spans that an entry has left to count.
    pub(super) history: History,
    /// The spans that the entry has left may change the edges of earlier ones.
    is_unrelated: bool,
    settled_at: UnixNanos,
    /// The shard has an entry of the trace.
    pub(super) has_entry: bool,
    /// The replica may have missed records since, so the trace goes as soon as its spans are counted.
    pub(super) is_outdated: bool,
    /// The earliest time at which it has counted a span although its history is cut, until that is reported.
    pub(super) unread_since: Option<UnixNanos>,
    /// The policy of its latest entry, and the conditions of it that the spans meet.
    policy_version: u32,
    bits: LeafBits,
    has_root: bool,
    opened_at: UnixNanos,
    last_at: UnixNanos,
    /// The bytes of the names in the spans that wait for the history.
    text_bytes: usize,
}

impl ReopenedTrace {
    pub(super) fn new(entry: &Entry) -> Self {
        Self {
            stage: Stage::Unread,
            history: History::default(),
            is_unrelated: false,
            settled_at: UnixNanos(0),
            has_entry: true,
            is_outdated: false,
            unread_since: None,
            policy_version: entry.policy_version,
            bits: 0,
            has_root: false,
            opened_at: entry.opened_at,
            last_at: entry.last_at,
            text_bytes: 0,
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let held = match &self.stage {
            Stage::Reading(_, held) => held.capacity() * size_of::<(HeldSpan, Arrival)>(),
            Stage::Unread | Stage::Read => 0,
        };
        (size_of::<Self>() + held + self.text_bytes + self.history.memory_bytes()) as u64
    }

    /// Takes over the facts of its entry, which may leave before it.
    pub(super) fn follow(&mut self, entry: &Entry) {
        if std::mem::replace(&mut self.policy_version, entry.policy_version) != entry.policy_version
        {
            self.bits = 0;
        }
        self.bits |= entry.bits;
        self.has_root |= entry.has_root;
        (self.last_at, self.has_entry) = (self.last_at.max(entry.last_at), true);
    }

    /// Takes the spans of the entry with which it begins.
    pub(super) fn take_over(&mut self, spans: Edges, is_unrelated: bool) {
        debug_assert!(self.is_settled() && !matches!(self.stage, Stage::Read));
        (self.history.edges, self.is_unrelated) = (spans, is_unrelated);
    }

    /// Adds a span that is new to the entry.
    pub(super) fn add(
        &mut self,
        named: &Named<'_>,
        arrival: Arrival,
        counter: &mut TenantCounter<'_>,
    ) {
        if let Stage::Reading(_, held) = &mut self.stage {
            let span = named.held();
            self.text_bytes += span.text_bytes();
            held.push((span, arrival));
        } else if self.history.insert(named) {
            if arrival == Arrival::Own {
                named.count(counter);
                let doubted = Some(named.span.start.max(named.facts.at.minute.start()))
                    .filter(|_| self.history.is_cut);
                self.unread_since = self.unread_since.into_iter().chain(doubted).min();
                self.history.edges.add(named, self.last_at);
            } else {
                // The node that has numbered it takes all earlier spans for counted.
                self.settle(None, counter);
                self.history.edges.add(named, self.last_at);
                self.history.edges.assume_counted();
            }
        }
    }

    /// Whether this process has nothing of it to count.
    pub(super) fn is_counted(&self) -> bool {
        let has_own = matches!(&self.stage, Stage::Reading(_, held) if held.iter().any(|one| one.1 == Arrival::Own));
        self.is_settled() && !has_own
    }

    /// Whether no edge waits.
    pub(super) fn is_settled(&self) -> bool {
        self.history.edges.is_settled()
    }

    /// Takes the history, which was read for this version of the policy, and adds the spans that have waited.
    pub(super) fn resume(
        &mut self,
        history: History,
        policy_version: u32,
        counter: &mut TenantCounter<'_>,
    ) {
        let Stage::Reading(_, held) = std::mem::replace(&mut self.stage, Stage::Read) else {
            return;
        };
        self.bits |= if policy_version == self.policy_version {
            history.bits
        } else {
            0
        };
        self.has_root |= history.has_root;
        let left = std::mem::replace(&mut self.history, history).edges;
        if self.history.is_cut && self.is_unrelated {
            let related = left
                .spans()
                .iter()
                .filter(|span| span.parent != 0 || !matches!(span.role, Role::Work | Role::Serve));
            self.unread_since = related.map(|span| span.at.minute.start()).min();
        }
        self.history.assume_counted_except(&left);
        for (span, arrival) in held {
            self.text_bytes -= span.text_bytes();
            self.add(&span.named(), arrival, counter);
        }
    }

    /// Makes the facts of its entry those of the whole trace.
    pub(super) fn complete(&self, entry: &Entry, facts: &mut TraceFacts<'_>) {
        facts.bits |= if entry.policy_version == self.policy_version {
            self.bits
        } else {
            0
        };
        self.history.complete(facts);
    }

    /// Counts the calls that have waited long enough. Without a step, all have.
    pub(super) fn settle(&mut self, step: Option<&Step<'_>>, counter: &mut TenantCounter<'_>) {
        let (version, now) = (
            self.policy_version,
            step.map_or(self.settled_at, |step| step.now),
        );
        let pause = self.history.edges.spans().len() as u64 / RELATED_SPANS_PER_SECOND
            * UnixNanos::PER_SECOND;
        if step.is_some_and(|step| step.pressure < 2) && now.0.abs_diff(self.settled_at.0) < pause {
            return;
        }
        // A node that is short of memory waits for no call.
        let step = step.filter(|step| {
            let waited = step.waited(version, self.opened_at, self.last_at);
            step.pressure < 2 && !(waited.is_idle && (self.has_root || waited.is_old))
        });
        // Even a server with a parent waits, because a span that shares one of their ids may still come.
        let is_due = |since| step.is_none_or(|step| step.waited(version, since, since).is_old);
        if self.history.edges.settle(is_due, counter) {
            self.settled_at = now;
        }
    }

    /// Whether it is still needed, or worth its memory.
    pub(super) fn stays(&self, step: &Step<'_>) -> bool {
        let ms = (u64::from(self.history.counts().0) * HISTORY_MS_PER_SPAN).min(MAX_HISTORY_MS);
        let is_recent = step.now.0.abs_diff(self.last_at.0) < ms * UnixNanos::PER_MILLI;
        match self.stage {
            Stage::Reading(..) => true,
            Stage::Unread => !self.is_settled(),
            Stage::Read => {
                !self.is_settled() || self.has_entry || (is_recent && step.pressure == 0)
            }
        }
    }
}
