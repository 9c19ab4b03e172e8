//! Counts the new spans of records that this process has numbered, before any decision about their traces.

mod caller;
mod calls;
#[cfg(test)]
mod calls_test;
mod named;

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::batch::{SpanBatch, SpanKind};
use spandrel_model::ids::Lsn;
use spandrel_model::services::CountTable;

use super::entry::{Entry, NO_CLASS};
use super::state::{Applied, Effects, ShardState, Step};
use super::symbols::Symbols;
use calls::Call;

pub(crate) use self::caller::Halves;
pub(crate) use calls::{Calls, Ending, Name};
pub(crate) use named::{HeldSpan, MapSpan, Named, Role};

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
    /// Room for the name of a database.
    database: Vec<u8>,
}

impl Counting {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            table: None,
            names: Symbols::new(seed),
            new_spans: Vec::new(),
            database: Vec::new(),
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
        self.count_new_spans(batch);
        applied
    }

    /// Counts the new spans of a record with one lock, and lists those whose edges depend on other spans.
    fn count_new_spans(&mut self, batch: &SpanBatch) {
        let Counting {
            table: Some(table),
            names,
            new_spans,
            database,
            ..
        } = &mut self.counting
        else {
            return self.counting.new_spans.clear();
        };
        let mut table = table.lock();
        let mut counter = table.of(&batch.tenant);
        for new in new_spans.drain(..).filter(|new| !new.is_passed_on) {
            let Some(named) = Named::of(batch, &batch.spans[new.row_of_batch as usize], database)
            else {
                continue;
            };
            named.count(&mut counter);
            if let Some(entry) = self.slots[new.slot as usize].as_mut() {
                self.entry_bytes += named.list(entry, new.row_of_entry, names);
            }
        }
    }
}

impl Named<'_> {
    /// Lists the span in its entry if settling needs it: for its own edge, as a child that takes its parent's edge, or
    /// as a parent whose row has no class. Returns the growth of the entry in bytes.
    fn list(&self, entry: &mut Entry, row: u32, names: &mut Symbols<Name>) -> u64 {
        let (span, Role { has_edge, is_child }) = (self.span, self.role());
        let has_class = entry.rows[row as usize].class != NO_CLASS;
        let parent = span.parent_span_id.0;
        if !has_edge && has_class && (!is_child || entry.calls.ends_with(parent, span.kind)) {
            return 0;
        }
        let mut symbol = |name: &[u8], is_needed: bool| {
            if is_needed {
                Name::retain(names, name)
            } else {
                Call::NO_NAME
            }
        };
        entry.calls.push(Call {
            parent: if is_child { parent } else { [0; 8] },
            nanos: span.end.since(span.start),
            row,
            at: self.at,
            service: symbol(self.service, !has_class),
            target: symbol(self.target, has_edge && span.kind != SpanKind::Server),
            kind: span.kind,
            has_edge,
            is_error: self.is_error(),
            has_caller: false,
        })
    }
}
