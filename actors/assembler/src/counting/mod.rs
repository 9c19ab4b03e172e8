//! Counts the new spans of records that this process has numbered, before any decision about their traces.

mod calls;
#[cfg(test)]
mod calls_test;
mod departed;

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::batch::{SpanBatch, SpanHeader, SpanKind, StatusCode};
use spandrel_model::ids::Lsn;
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::services::{
    CountTable, EdgeKind, Minute, PropagationCheck, RowKey, Subject, TargetKind, TenantCounter,
    UNNAMED,
};

use super::entry::{Entry, NO_CLASS};
use super::state::{Applied, Effects, ShardState, Step};
use super::symbols::Symbols;
use calls::{Call, Name};
use departed::Departed;

pub(crate) use calls::Calls;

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
}

/// The part of a shard's state that counts.
pub(crate) struct Counting {
    /// The table of the node. A replay has none.
    pub(crate) table: Option<Arc<Mutex<CountTable>>>,
    /// The names in the calls of entries.
    pub(crate) names: Symbols<Name>,
    /// Empty between two records.
    pub(crate) new_spans: Vec<NewSpan>,
    pub(crate) departed: Departed,
    /// Room for the name of a database.
    database: Vec<u8>,
}

impl Counting {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            table: None,
            names: Symbols::new(seed),
            new_spans: Vec::new(),
            departed: Departed::default(),
            database: Vec::new(),
        }
    }

    /// Its memory in bytes, without the calls in entries.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.names.bytes() + self.departed.memory_bytes()
    }
}

/// A span with the names that are counted.
struct Named<'a> {
    span: &'a SpanHeader,
    service: &'a [u8],
    /// The queue, the database or the peer.
    target: &'a [u8],
    minute: Minute,
}

impl ShardState {
    /// Sets the table that own records count into.
    pub fn count_into(&mut self, table: Arc<Mutex<CountTable>>) {
        self.counting.table = Some(table);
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
        let received = Minute::containing(batch.received_at);
        let mut table = table.lock();
        let mut counter = table.of(&batch.tenant);
        for new in new_spans.drain(..) {
            let span = &batch.spans[new.row_of_batch as usize];
            let Some(context) = batch.contexts.get(span.context as usize) else {
                continue;
            };
            let named = Named {
                span,
                service: batch.service(context),
                target: target_name(batch, span, database),
                minute: Minute::of_span(span.start, received),
            };
            if !span.target.is_placeholder {
                let operation = batch.bytes(span.name);
                named.count(&mut counter, operation, batch.bytes(context.version));
            }
            if let Some(entry) = self.slots[new.slot as usize].as_mut() {
                self.entry_bytes += named.list(entry, new.row_of_entry, names);
            }
        }
    }
}

impl Named<'_> {
    /// Counts the span, and its edge if no other span can change that.
    fn count(&self, counter: &mut TenantCounter<'_>, operation: &[u8], version: &[u8]) {
        let span = self.span;
        let (nanos, is_error) = (span.end.since(span.start), span.status == StatusCode::Error);
        let key = RowKey::of_span([self.service, operation, version], span);
        counter.count((Subject::Spans, self.minute), key, nanos, is_error);
        let is_unnamed = self.service.starts_with(UNKNOWN_SERVICE.as_bytes());
        counter.check(PropagationCheck::UnknownService, is_unnamed);
        let edge = match (span.kind, span.target.kind) {
            (SpanKind::Producer, _) => EdgeKind::ToQueue,
            (SpanKind::Client, TargetKind::Database) => EdgeKind::ToDatabase,
            (SpanKind::Server, _) if span.parent_span_id.is_zero() => EdgeKind::FromUser,
            _ => return,
        };
        let key = RowKey::of_edge(self.service, edge, self.target);
        counter.count((Subject::Edges, self.minute), key, nanos, is_error);
    }

    /// Lists the span in its entry if settling needs it: for its own edge, as a child that takes its parent's edge, or
    /// as a parent whose row has no class. Returns the growth of the entry in bytes.
    fn list(&self, entry: &mut Entry, row: u32, names: &mut Symbols<Name>) -> u64 {
        let span = self.span;
        let has_parent = !span.parent_span_id.is_zero();
        let (has_edge, is_child) = match span.kind {
            SpanKind::Server => (has_parent, has_parent),
            SpanKind::Client if span.target.kind == TargetKind::Database => (false, false),
            SpanKind::Client => (span.target.kind == TargetKind::Peer, has_parent),
            SpanKind::Consumer => (!span.target.is_poll, has_parent),
            _ => (false, false),
        };
        let has_edge = has_edge && !span.target.is_placeholder;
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
            minute: self.minute,
            service: symbol(self.service, !has_class),
            target: symbol(self.target, has_edge && span.kind != SpanKind::Server),
            kind: span.kind,
            has_edge,
            is_error: span.status == StatusCode::Error,
            has_caller: false,
        })
    }
}

/// The name of the other end of a span's call.
fn target_name<'a>(batch: &'a SpanBatch, span: &SpanHeader, room: &'a mut Vec<u8>) -> &'a [u8] {
    let name = batch.bytes(span.target.name);
    match span.kind {
        SpanKind::Producer | SpanKind::Consumer if name.is_empty() => UNNAMED.as_bytes(),
        _ if span.target.namespace.is_empty() => name,
        _ => {
            room.clear();
            room.extend_from_slice(Name::cut(name));
            room.push(b'/');
            room.extend_from_slice(Name::cut(batch.bytes(span.target.namespace)));
            room
        }
    }
}
