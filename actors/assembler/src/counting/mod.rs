//! Counts the new spans of records that this process has numbered, before any decision about their traces.

mod calls;
#[cfg(test)]
mod calls_test;
mod facts;
mod named;
mod names;
mod outcome;
mod relations;
mod tree;

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::Lsn;
use spandrel_model::meaning::Role;
use spandrel_model::services::CountTable;

use super::entry::NO_CLASS;
use super::state::{Applied, Effects, ShardState, Step};
use super::symbols::{SharedTexts, Symbols};

pub(crate) use calls::{Calls, Ending};
pub(crate) use facts::Facts;
pub(crate) use named::{HeldSpan, Named, Namer};
pub(crate) use names::Name;
pub(crate) use outcome::{Edge, Outcome};
pub(crate) use relations::Relations;
pub(crate) use tree::{Spans, Tree};

/// The way in which a record of spans has come to this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// This process has numbered it, and so counts its spans.
    Own,
    /// Another node has numbered it, or an earlier process.
    Other,
    /// It repeats spans for joining replicas.
    Repeated,
    /// A dry run applies it. Its late spans are charged to the budget, but nothing is counted.
    Tried,
}

/// A new span of the record that is being applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewSpan {
    pub(crate) slot: u32,
    pub(crate) row_of_entry: u32,
    pub(crate) row_of_batch: u32,
    /// The history of its trace counts it.
    pub(crate) is_passed_on: bool,
}

/// The part of a shard's state that counts.
pub(crate) struct Counting {
    /// The table of the node. A replay has none.
    pub(crate) table: Option<Arc<Mutex<CountTable>>>,
    /// The names in the calls of entries.
    pub(crate) names: Symbols<Name>,
    /// Empty between two records.
    pub(crate) new_spans: Vec<NewSpan>,
    /// Room for the names that have several parts.
    room: Vec<u8>,
}

impl Counting {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            table: None,
            names: Symbols::new(seed),
            new_spans: Vec::new(),
            room: Vec::new(),
        }
    }

    /// Its memory in bytes, without the calls in entries.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.names.bytes()
    }
}

impl ShardState {
    /// Sets the table that own records count into. Late spans then count by [`Self::reopen_traces`].
    pub fn count_into(&mut self, table: Arc<Mutex<CountTable>>) {
        self.counting.table = Some(table);
        self.reopen_traces();
    }

    /// Applies a record that this process has numbered, and counts its new spans.
    pub fn apply_own(
        &mut self,
        lsn: Lsn,
        batch: &SpanBatch,
        rows: &[u32],
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Applied {
        let applied = self.apply_as(Arrival::Own, lsn, batch, rows, step, effects);
        self.note_links(batch, step);
        self.count_new_spans(batch, &step.settings.texts);
        applied
    }

    /// Counts the new spans of a record with one lock, and lists them in their entries.
    fn count_new_spans(&mut self, batch: &SpanBatch, shared: &SharedTexts) {
        let Counting {
            table: Some(table),
            names,
            new_spans,
            room,
            ..
        } = &mut self.counting
        else {
            return self.counting.new_spans.clear();
        };
        let mut table = table.lock();
        let mut counter = table.of(&batch.tenant);
        let (mut namer, mut last_service) = (Namer::new(batch, room), None);
        for new in new_spans.drain(..).filter(|new| !new.is_passed_on) {
            let named = namer.name(&batch.spans[new.row_of_batch as usize]);
            named.count(&mut counter);
            last_service = last_service.filter(|_| named.repeats_service);
            let Some(entry) = self.slots[new.slot as usize].as_mut() else {
                continue;
            };
            let mut facts = named.facts;
            facts.service =
                *last_service.get_or_insert_with(|| names.intern(named.service, shared));
            names.retain(facts.service);
            if entry.rows[new.row_of_entry as usize].class == NO_CLASS {
                facts.operation = names.hold(named.operation, shared);
            }
            if facts.role != Role::Query {
                facts.target = names.hold(named.target, shared);
            }
            self.entry_bytes += entry.calls.push(facts, entry.rows.capacity());
        }
    }
}
