//! A shard of a dry run: a scratch state that stands in for the assembler, its journal and its pager.

use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Lsn, TenantId, UnixNanos};
use spandrel_model::verdict::{Verdict, VerdictRecord};

use super::Rules;
use super::operations::Operations;
use super::traces::{Recorded, Traces};
use crate::counting::Arrival;
use crate::entry::{Entry, Phase};
use crate::flows::FlowNews;
use crate::state::{Effects, ShardOptions, ShardState, Step};

/// A record of spans.
pub(super) struct Spans<'a> {
    pub(super) lsn: Lsn,
    pub(super) is_repeated: bool,
    pub(super) batch: &'a SpanBatch,
    pub(super) rows: &'a [u32],
}

/// Traces of other tenants pass through `state` for the sake of the limiters, and are forgotten then.
pub(super) struct ScratchShard {
    state: ShardState,
    effects: Effects,
    traces: Traces,
    /// The first and the last record that were accepted.
    accepted: Option<(Lsn, Lsn)>,
}

impl Rules {
    fn step<'a>(&'a self, decided: &'a Traces, now: UnixNanos) -> Step<'a> {
        Step {
            settings: &self.settings,
            limits: &self.options.limits,
            decided,
            limiters: &self.limiters,
            pressure: 0,
            now,
            decides: true,
        }
    }
}

impl ScratchShard {
    pub(super) fn new(options: ShardOptions, tenant: &TenantId) -> Self {
        Self {
            state: ShardState::new(options, Lsn(0)),
            effects: Effects::default(),
            traces: Traces::new(tenant, options.router.tenant_seed(tenant)),
            accepted: None,
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let free_slots = self.state.slots.capacity() - self.state.traces();
        let unused = free_slots * size_of::<Option<Entry>>();
        self.state.memory_bytes() + unused as u64 + self.traces.memory_bytes()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.traces() == 0
    }

    /// Whether a record is the next to apply: the journal may hold one twice. Once begun, the replay leaves no record
    /// out, even if the clock was set back.
    pub(super) fn accepts(&mut self, lsn: Lsn, is_early: bool) -> bool {
        match &mut self.accepted {
            None if is_early => return false,
            None => self.accepted = Some((lsn, lsn)),
            Some((_, last)) if lsn <= *last => return false,
            Some((_, last)) => *last = lsn,
        }
        true
    }

    pub(super) fn apply(
        &mut self,
        record: &Spans<'_>,
        rules: &Rules,
        operations: &mut Operations,
        now: UnixNanos,
    ) {
        let Spans { lsn, batch, .. } = *record;
        let is_own = batch.tenant == rules.options.tenant;
        if record.is_repeated && !is_own {
            return;
        }
        let trace_id = |row: &u32| batch.spans.get(*row as usize).map(|span| span.trace_id);
        for rows in record.rows.chunk_by(|a, b| trace_id(a) == trace_id(b)) {
            let Some(id) = rows.first().and_then(trace_id) else {
                continue;
            };
            let place = is_own.then(|| {
                let known = self.traces.find(id);
                known.unwrap_or_else(|| self.traces.insert(id, batch.received_at))
            });
            let late = place.filter(|place| self.traces.list[*place].has_left);
            let new = late.map(|place| self.add_late(place, batch, rows));
            let mut has_new = new.as_ref().is_some_and(|new| !new.is_empty());
            let rows = new.as_deref().unwrap_or(rows);
            // Spans that a client or a resync repeats open no entry for a trace that was decided.
            if late.is_none() || (has_new && !record.is_repeated) {
                let step = rules.step(&self.traces, now);
                let (state, effects) = (&mut self.state, &mut self.effects);
                let applied = state.apply_as(Arrival::Tried, lsn, batch, rows, &step, effects);
                has_new |= applied.spans > 0;
            }
            if let Some(place) = place.filter(|_| record.is_repeated && has_new) {
                self.traces.list[place].recorded = Recorded::BeganEarlier;
            }
        }
        self.commit(rules, operations, now);
    }

    /// Counts spans of a trace whose first entry has left. Returns the new ones.
    fn add_late(&mut self, place: usize, batch: &SpanBatch, rows: &[u32]) -> Vec<u32> {
        let is_new = |row: &u32| {
            let span = batch.spans.get(*row as usize);
            span.is_some_and(|span| self.traces.add_late_span(place, span.hash, span.span.len))
        };
        rows.iter().copied().filter(is_new).collect()
    }

    /// Decides the traces that are due, and removes the kept ones that a page would take. Returns the number of slots.
    pub(super) fn tick(
        &mut self,
        rules: &Rules,
        operations: &mut Operations,
        now: UnixNanos,
    ) -> usize {
        if self.is_empty() {
            return 0;
        }
        let step = rules.step(&self.traces, now);
        self.state.tick(&step, &mut self.effects);
        self.state.limit_open_traces(&step, &mut self.effects);
        self.state.flow_news = FlowNews::default();
        self.commit(rules, operations, now);
        let is_ready = |entry: &Entry| matches!(&entry.phase, Phase::Kept(kept) if kept.ready);
        for slot in (0..).take(self.state.slots.len()) {
            if self.state.kept == 0 {
                break;
            }
            let entry = self.state.slots[slot as usize].as_ref();
            if entry.is_some_and(is_ready) {
                self.note_entry(slot, rules, operations);
                self.state.remove(slot);
            }
        }
        self.state.slots.len()
    }

    /// Puts the new verdicts into effect, as their commit to the journal would.
    fn commit(&mut self, rules: &Rules, operations: &mut Operations, now: UnixNanos) {
        while !self.effects.verdicts.is_empty() {
            let records = std::mem::take(&mut self.effects).verdicts;
            let own = records.iter();
            for record in own.filter(|record| record.tenant == rules.options.tenant) {
                self.note_tried(record, rules, operations);
            }
            let (step, lsn) = (rules.step(&self.traces, now), self.state.applied());
            self.state
                .verdicts_committed(lsn, &records, &step, &mut self.effects);
        }
    }

    fn note_tried(&mut self, record: &VerdictRecord, rules: &Rules, operations: &mut Operations) {
        if let Some(place) = self.traces.find(record.trace_id) {
            self.traces.decide(place, record);
        }
        if record.verdict == Verdict::Drop
            && let Some(slot) = self.state.find(&record.tenant, record.trace_id)
        {
            self.note_entry(slot, rules, operations);
        }
    }

    /// Copies the facts of an entry that is about to leave to its trace.
    fn note_entry(&mut self, slot: u32, rules: &Rules, operations: &mut Operations) {
        let (state, options) = (&self.state, &rules.options);
        let entry = state.slots[slot as usize].as_ref();
        let entry = entry.filter(|entry| state.tenants[entry.tenant as usize] == options.tenant);
        let Some((entry, place)) = entry.and_then(|it| Some((it, self.traces.find(it.trace_id)?)))
        else {
            return;
        };
        let trace = &mut self.traces.list[place];
        let is_first = !std::mem::replace(&mut trace.has_left, true);
        if trace.arrival < options.from {
            return;
        }
        let classes = entry.classes().iter();
        let classes = classes.filter_map(|class| state.classes.get(*class));
        let union = operations.union(trace.operations, classes);
        trace.operations = union.unwrap_or(trace.operations);
        trace.has_unlisted_operations |= union.is_none() || entry.truncated;
        trace.has_error |= entry.error_count > 0;
        if is_first {
            trace.bytes = entry.span_bytes();
            let hashes = entry.rows.iter().map(|row| row.hash());
            self.traces.keep_spans(place, hashes);
        }
    }

    /// Notes a verdict of the journal. `in_force` is the version of the policy in force.
    pub(super) fn note_recorded(&mut self, record: &VerdictRecord, in_force: u32) {
        let (Some((first, _)), Some(place)) = (self.accepted, self.traces.find(record.trace_id))
        else {
            return;
        };
        let trace = &mut self.traces.list[place];
        let began_earlier = record.references.first().is_some_and(|lsn| *lsn < first);
        trace.recorded = trace.recorded.max(if began_earlier {
            Recorded::BeganEarlier
        } else {
            Recorded::of(record)
        });
        trace.is_of_earlier_policy |= record.policy_version != in_force;
    }

    /// The traces, with the facts of the remaining entries.
    pub(super) fn finish(mut self, rules: &Rules, operations: &mut Operations) -> Traces {
        for slot in (0..).take(self.state.slots.len()) {
            self.note_entry(slot, rules, operations);
        }
        self.traces
    }
}
