//! A late span reopens its trace: the earlier spans are read, so that counts, edges and policies see the whole trace and
//! each span once. The late spans wait for that here, after their acknowledgement.
//!
//! The history lies beside the entry, and not in it. An entry must come and go alike on all replicas, while only the one
//! that counts or decides needs a history, and keeps it from one entry to the next.

mod edges;
mod first_counts;
mod history;
mod recount;
mod trace;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::TraceFacts;
use spandrel_model::services::CountTable;

use crate::continued::lacks_lookup;
use crate::counting::{Arrival, Ending, Namer};
use crate::entry::{Entry, Phase};
use crate::state::{Effects, ShardState, Step};
use crate::view::references_of;
use trace::{ReopenedTrace, Stage};

pub(crate) use edges::Edges;
pub use history::History;
pub use recount::Recount;

/// The places in which a trace may have earlier spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Only the records of its entry.
    Entry,
    /// Also those of a verdict in the journal, if it has one, and what this node has stored.
    Journal,
    /// Anywhere, even without a verdict.
    Cluster,
}

/// The request for the spans that a trace had before a record. [`ShardState::resume`] takes the answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reopen {
    pub tenant: TenantId,
    pub trace_id: TraceId,
    pub before: Lsn,
    /// The earlier records that its entry refers to.
    pub references: Vec<Lsn>,
    pub reach: Reach,
    /// The policy whose conditions are wanted.
    pub policy_version: u32,
}

/// The number of a tenant, and a trace.
type Key = (u32, TraceId);

/// The reopened traces of a shard.
///
/// Invariants: `bytes` is the sum of the traces' memory; the entry of each has `is_continued`.
#[derive(Debug)]
pub(crate) struct Reopened {
    /// Somebody answers the requests. Otherwise an entry is all that is known of its trace.
    pub(crate) is_on: bool,
    traces: HashMap<Key, Box<ReopenedTrace>, FixedState>,
    /// The requests that were not taken yet, each with the number of its tenant. Its name is filled in then.
    requests: Vec<(u32, Reopen)>,
    /// The earliest `unread_since` of the traces, until it is taken.
    unread_since: Option<UnixNanos>,

    bytes: u64,
}

impl Reopened {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            is_on: false,
            traces: HashMap::with_hasher(FixedState::with_seed(seed)),
            requests: Vec::new(),
            unread_since: None,
            bytes: 0,
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.bytes + self.traces.allocation_size() as u64
    }

    /// Notes whether a trace has an entry. Returns false if it is not reopened.
    pub(crate) fn note_entry(&mut self, key: Key, has_entry: bool) -> bool {
        !self.traces.is_empty()
            && self
                .traces
                .get_mut(&key)
                .map(|trace| trace.has_entry = has_entry)
                .is_some()
    }

    /// The trace of an entry, if its history is read.
    fn read(&self, entry: &Entry) -> Option<&ReopenedTrace> {
        let trace = self.traces.get(&(entry.tenant, entry.trace_id))?;
        matches!(trace.stage, Stage::Read).then_some(trace)
    }

    pub(crate) fn history(&self, entry: &Entry) -> Option<&History> {
        self.read(entry).map(|trace| &trace.history)
    }

    /// Makes the facts of an entry those of its whole trace, if that is read.
    pub(crate) fn complete(&self, entry: &Entry, facts: &mut TraceFacts<'_>) {
        if let Some(trace) = self.read(entry) {
            trace.complete(entry, facts);
        }
    }

    /// Changes the trace of an entry. With `wanted`, it first asks for the history before a record, unless it has done so.
    fn change(
        &mut self,
        entry: &Entry,
        wanted: Option<(Lsn, Reach)>,
        change: impl FnOnce(&mut ReopenedTrace),
    ) {
        let trace = self
            .traces
            .entry((entry.tenant, entry.trace_id))
            .or_insert_with(|| {
                let trace = ReopenedTrace::new(entry);
                self.bytes += trace.memory_bytes();
                Box::new(trace)
            });
        self.bytes -= trace.memory_bytes();
        trace.follow(entry);
        if let (Stage::Unread, Some((before, reach))) = (&trace.stage, wanted) {
            trace.stage = Stage::Reading(before, Vec::new());
            let mut references = references_of(entry);
            references.retain(|lsn| *lsn < before);
            let (tenant, trace_id, policy_version) =
                (TenantId::default(), entry.trace_id, entry.policy_version);
            self.requests.push((
                entry.tenant,
                Reopen {
                    tenant,
                    trace_id,
                    before,
                    references,
                    reach,
                    policy_version,
                },
            ));
        }
        change(trace);
        self.unread_since = self
            .unread_since
            .into_iter()
            .chain(trace.unread_since.take())
            .min();

        self.bytes += trace.memory_bytes();
    }

    /// Lets the calls of an entry wait for their other ends.
    pub(crate) fn add_open(&mut self, entry: &Entry, spans: Edges) {
        self.change(entry, None, |trace| trace.take_over(spans, false));
    }

    /// Lets all spans of an entry wait for the earlier ones of its trace. `next` is the next record of the shard.
    pub(crate) fn add_unrelated(&mut self, entry: &Entry, spans: Edges, next: Lsn, ending: Ending) {
        // Most of these traces only lack their root so far. A stop need not read their own records again.
        let is_brief = ending == Ending::Forced && !entry.partial && entry.verdict().is_none();
        self.change(entry, Some((next, Reach::Cluster)), |trace| {
            trace.take_over(spans, true)
        });
        if let Some((_, request)) = self.requests.last_mut() {
            request.references.retain(|_| !is_brief);
        }
    }

    /// Changes each trace, and removes those for which `stays` then returns false.
    fn retain(&mut self, mut stays: impl FnMut(u32, &mut ReopenedTrace) -> bool) {
        self.traces.retain(|(tenant, _), trace| {
            self.bytes -= trace.memory_bytes();
            let stays = stays(*tenant, trace);
            self.bytes += u64::from(stays) * trace.memory_bytes();
            stays
        });
        if self.traces.len() < self.traces.capacity() / 4 || self.traces.is_empty() {
            self.traces.shrink_to_fit();
        }
    }

    /// Forgets the history of a trace without an entry, unless something of it waits to be counted.
    pub(crate) fn forget_if_settled(&mut self, key: Key) {
        let is_settled =
            |trace: &ReopenedTrace| matches!(trace.stage, Stage::Read) && trace.is_settled();
        if self.traces.get(&key).is_some_and(|trace| is_settled(trace)) {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        self.bytes -= self
            .traces
            .remove(&key)
            .map_or(0, |trace| trace.memory_bytes());
    }
}

impl ShardState {
    /// From now on the caller answers [`Self::take_reopened`] and [`Self::take_unchecked`].
    pub fn reopen_traces(&mut self) {
        self.reopened.is_on = true;
    }

    /// Takes the requests for histories that are still needed.
    pub fn take_reopened(&mut self) -> Vec<Reopen> {
        let mut needed = Vec::new();
        for (tenant, request) in std::mem::take(&mut self.reopened.requests) {
            let key = (tenant, request.trace_id);
            if (self.reopened.traces.get(&key))
                .is_some_and(|trace| trace.has_entry || !trace.is_counted())
            {
                needed.push(Reopen {
                    tenant: self.tenants[tenant as usize].clone(),
                    ..request
                });
            } else {
                self.reopened.remove(key);
            }
        }
        needed
    }

    /// Takes the earliest time at which spans were counted that may repeat unreadable ones.
    pub fn take_unread_since(&mut self) -> Option<UnixNanos> {
        self.reopened.unread_since.take()
    }

    /// Whether spans or calls of the records up to this one wait for a history before they can count.
    #[must_use]
    pub fn waits_to_count(&self, lsn: Lsn) -> bool {
        let mut traces = self.reopened.traces.values();
        traces.any(|trace| {
            matches!(trace.stage, Stage::Reading(before, _) if before <= lsn.next())
                && !trace.is_counted()
        })
    }

    /// Takes the history that was requested, counts the spans that have waited for it, and decides.
    pub fn resume(
        &mut self,
        request: &Reopen,
        history: History,
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let key = (self.tenant_number(&request.tenant), request.trace_id);
        let Some(trace) = self.reopened.traces.get_mut(&key) else {
            return;
        };
        self.reopened.bytes -= trace.memory_bytes();
        let mut unused = CountTable::new(0, 0);
        let mut table = self.counting.table.as_ref().map(|table| table.lock());
        let counter = &mut table
            .as_deref_mut()
            .unwrap_or(&mut unused)
            .of(&request.tenant);
        trace.resume(history, request.policy_version, counter);
        trace.settle((!trace.is_outdated).then_some(step), counter);
        drop(table);
        self.reopened.unread_since = self
            .reopened
            .unread_since
            .into_iter()
            .chain(trace.unread_since.take())
            .min();

        self.reopened.bytes += trace.memory_bytes();
        if trace.is_outdated {
            self.reopened.remove(key);
        }
        if let Some(slot) = self.find(&request.tenant, request.trace_id) {
            self.decide_at_once(slot, step, effects);
        }
    }

    /// Whether the facts of an entry are those of its whole trace. If not, it asks for the history.
    pub(crate) fn has_whole_facts(&mut self, slot: u32) -> bool {
        let entry = self.slots[slot as usize].as_ref();
        if !self.reopened.is_on
            || entry.is_none_or(|entry| !entry.partial || self.reopened.read(entry).is_some())
        {
            return true;
        }
        self.mark_continued(slot, self.applied.next());
        if let Some(entry) = self.slots[slot as usize].as_ref() {
            self.reopened
                .change(entry, Some((self.applied.next(), Reach::Cluster)), |_| {});
        }
        false
    }

    /// Passes the spans that were new to a continued entry on to its history. `may_be_older` than the journal: it may have
    /// forgotten that they came before.
    pub(crate) fn pass_on(
        &mut self,
        entry: &Entry,
        (lsn, arrival): (Lsn, Arrival),
        batch: &SpanBatch,
        rows: &[u32],
        may_be_older: bool,
    ) {
        let (table, key) = (self.counting.table.as_ref(), (entry.tenant, entry.trace_id));
        let arrival = table.map_or(Arrival::Tried, |_| arrival);
        if rows.is_empty() || (arrival != Arrival::Own && !self.reopened.note_entry(key, true)) {
            return;
        }
        let reach = match entry.phase {
            _ if entry.partial || may_be_older => Reach::Cluster,
            Phase::Unconfirmed(_) => Reach::Journal,
            _ if lacks_lookup(entry) => Reach::Cluster,
            _ => Reach::Entry,
        };
        let (mut table, mut room) = (table.map(|table| table.lock()), Vec::new());
        let mut unused = CountTable::new(0, 0);
        let mut counter = table
            .as_deref_mut()
            .unwrap_or(&mut unused)
            .of(&batch.tenant);
        self.reopened.change(entry, Some((lsn, reach)), |trace| {
            let mut namer = Namer::new(batch, &mut room);
            for span in rows.iter().filter_map(|row| batch.spans.get(*row as usize)) {
                trace.add(&namer.name(span), arrival, &mut counter);
            }
        });
    }

    /// Counts the calls that are due, and forgets the histories that are not needed any more.
    pub(crate) fn age_histories(&mut self, step: &Step<'_>) {
        let (table, tenants) = (self.counting.table.as_ref(), &self.tenants);
        self.reopened.retain(|tenant, trace| {
            let has_work = !trace.is_settled() && !matches!(trace.stage, Stage::Reading(..));
            if let Some(table) = table.filter(|_| has_work) {
                trace.settle(Some(step), &mut table.lock().of(&tenants[tenant as usize]));
            }
            trace.stays(step)
        });
    }

    /// Counts all calls, and forgets all histories. Those that are being read follow when they come.
    pub(crate) fn close_histories(&mut self) {
        let (table, tenants) = (self.counting.table.as_ref(), &self.tenants);
        self.reopened.retain(|tenant, trace| {
            trace.is_outdated = true;
            let is_reading = matches!(trace.stage, Stage::Reading(..));
            if let Some(table) = table.filter(|_| !is_reading) {
                trace.settle(None, &mut table.lock().of(&tenants[tenant as usize]));
            }
            is_reading
        });
    }
}
