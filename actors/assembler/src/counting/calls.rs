//! The calls of a trace whose edges depend on other spans, and their settling.
//!
//! A server's caller is usually its parent. A client calls an external peer only if no span answers it, and a
//! consumer counts only if no consumer below it does. Spans arrive in any order, so these wait in their entry until the
//! trace has ended. A verdict would be too early, because an error keeps a trace before its other spans arrive.
//!
//! This is the way of an entry whose spans this process has all counted, and which it has not settled before: nearly
//! every one. The others go by their history (`reopened`).

use std::cell::LazyCell;
use std::hash::Hasher;

use foldhash::fast::FoldHasher;
use smallvec::SmallVec;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::Lsn;
use spandrel_model::services::limits::MAX_COUNTED_NAME_BYTES;
use spandrel_model::services::{
    CountedAt, EdgeKind, Minute, PropagationCheck, RowKey, Subject, TenantCounter,
};
use spandrel_model::summary::SpanClass;

use super::{Halves, MapSpan, Role};
use crate::continued::lacks_lookup;
use crate::entry::Entry;
use crate::state::{ShardState, Step, Waited};
use crate::symbols::{Symbol, Symbols};

/// Calls that are allocated at once while an entry is small. Most traces need no second allocation.
const CALLS_STEP: usize = 6;
/// Number of calls from which the allocation doubles instead.
const MANY_CALLS: usize = 18;

/// The name of a service, a queue or a peer.
#[derive(Debug)]
pub(crate) struct Name(Box<[u8]>);

impl Name {
    /// Enough of a name for the table, which cuts it at a character.
    pub(crate) fn cut(name: &[u8]) -> &[u8] {
        &name[..name.len().min(MAX_COUNTED_NAME_BYTES + 4)]
    }

    /// Takes a reference to a name.
    pub(crate) fn retain(names: &mut Symbols<Self>, name: &[u8]) -> u32 {
        let number = names.intern(Self::cut(name), &());
        names.retain(number);
        number
    }
}

impl Symbol for Name {
    type Borrowed<'a> = &'a [u8];
    /// A name need not be UTF-8, so it is not shared.
    type Texts = ();

    fn hash(name: &[u8], hasher: &mut FoldHasher<'_>) {
        hasher.write(name);
    }

    fn matches(&self, name: &[u8]) -> bool {
        *self.0 == *name
    }

    fn own(name: &[u8], (): &()) -> Self {
        Self(name.into())
    }

    fn borrow(&self) -> &[u8] {
        &self.0
    }

    fn text_bytes(&self) -> usize {
        self.0.len()
    }
}

/// A span that waits for settling. Each of its names holds a reference to a symbol.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    /// Zero unless the span decides about the edge of its parent.
    pub(crate) parent: [u8; 8],
    pub(crate) nanos: u64,
    /// Its row in the entry.
    pub(crate) row: u32,
    pub(crate) at: CountedAt,
    /// Its service, if its row has no class.
    pub(crate) service: u32,
    /// Its queue or peer.
    pub(crate) target: u32,
    pub(crate) kind: SpanKind,
    /// False for a span that is listed only for the edges of others.
    pub(crate) has_edge: bool,
    pub(crate) is_error: bool,
    /// Settling has found the caller of this server.
    pub(crate) has_caller: bool,
}

impl Call {
    pub(crate) const NO_NAME: u32 = u32::MAX;

    fn is_called_server(&self) -> bool {
        self.kind == SpanKind::Server && self.has_edge
    }

    fn key(&self) -> (u64, SpanKind) {
        (u64::from_ne_bytes(self.parent), self.kind)
    }
}

/// The calls of an entry.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calls {
    list: Vec<Call>,
    /// The trace has spans that the list lacks: they came before the entry, were counted elsewhere, or are settled. The list
    /// stays empty from then on.
    pub(crate) is_continued: bool,
}

/// Whether a trace that is settled may get further spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// None are expected.
    Ended,
    /// This process would not see them.
    Forced,
    /// They may come, so calls that lack their other end go on waiting.
    Open,
}

impl Calls {
    /// Adds a call, and returns the growth of the memory in bytes.
    pub(crate) fn push(&mut self, call: Call) -> u64 {
        debug_assert!(!self.is_continued);
        let before = self.memory_bytes();
        if self.list.len() == self.list.capacity() && self.list.len() < MANY_CALLS {
            self.list.reserve_exact(CALLS_STEP);
        }
        self.list.push(call);
        self.memory_bytes() - before
    }

    /// Whether the last call has this parent and kind.
    pub(crate) fn ends_with(&self, parent: [u8; 8], kind: SpanKind) -> bool {
        let last = self.list.last();
        last.is_some_and(|last| (last.parent, last.kind) == (parent, kind))
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.list.capacity() * size_of::<Call>()) as u64
    }
}

impl ShardState {
    /// Settles an entry that is idle and has a root, or that is old.
    pub(crate) fn settle_if_due(
        &mut self,
        slot: u32,
        Waited { is_idle, is_old }: Waited,
        step: &Step<'_>,
    ) {
        // Most entries are neither, and a tick must not load their calls into the cache.
        let entry = self.slots[slot as usize].as_ref();
        let is_due = |entry: &&Entry| {
            (is_old || (is_idle && entry.has_root)) && !entry.calls.list.is_empty()
        };
        let Some(is_partial) = entry.filter(is_due).map(|entry| entry.partial) else {
            return;
        };
        if !is_idle || is_partial {
            self.settle(slot, Ending::Open);
        } else if self.is_checked(slot, None, step) {
            self.settle(slot, Ending::Ended);
        }
    }

    /// Makes the spans of an entry go by the history of its trace, from the record `next` on.
    pub(crate) fn mark_continued(&mut self, slot: u32, next: Lsn) {
        self.settle_before(next, slot, Ending::Open);
        if let Some(entry) = self.slots[slot as usize].as_mut() {
            entry.calls.is_continued = true;
        }
    }

    /// Counts all calls that wait, because the node stops or has lost the shard.
    pub fn settle_all(&mut self) {
        for slot in (0..).take(self.slots.len()) {
            self.settle(slot, Ending::Forced);
        }
        self.close_histories();
    }

    /// Counts the edges of an entry's calls, and empties the list.
    pub(crate) fn settle(&mut self, slot: u32, ending: Ending) {
        self.settle_before(self.applied.next(), slot, ending);
    }

    fn settle_before(&mut self, next: Lsn, slot: u32, ending: Ending) {
        let entry = self.slots[slot as usize].as_mut();
        let Some(entry) = entry.filter(|entry| !entry.calls.is_continued && !entry.rows.is_empty())
        else {
            return;
        };
        let may_have_earlier = entry.partial || lacks_lookup(entry);
        // Even a span without a call may be the caller of an earlier one.
        if entry.calls.list.is_empty() && !may_have_earlier {
            return;
        }
        self.entry_bytes -= entry.calls.memory_bytes();
        let mut calls = std::mem::take(&mut entry.calls.list);
        entry.calls.is_continued = true;
        calls.sort_unstable_by_key(Call::key);
        if let Some(table) = &self.counting.table {
            let mut table = table.lock();
            let mut settling = Settling {
                entry,
                classes: &self.classes,
                names: &self.counting.names,
                counter: table.of(&self.tenants[entry.tenant as usize]),
            };
            if may_have_earlier {
                let spans = settling.all_spans(&calls);
                self.reopened.add_unrelated(entry, spans, next, ending);
            } else {
                settling.count_callers(&mut calls);
                let open = settling.count_rest(&calls, ending);
                if ending == Ending::Ended && entry.has_root {
                    settling.check_propagation(&calls);
                }
                self.reopened.add_open_calls(entry, open);
            }
        }
        let names = calls.iter().flat_map(|call| [call.service, call.target]);
        for name in names.filter(|name| *name != Call::NO_NAME) {
            self.counting.names.release(name);
        }
    }
}

/// The settling of one entry. Its functions take the calls sorted by [`Call::key`].
struct Settling<'a, 't> {
    entry: &'a Entry,
    classes: &'a Symbols<SpanClass>,
    names: &'a Symbols<Name>,
    counter: TenantCounter<'t>,
}

impl<'a> Settling<'a, '_> {
    fn class(&self, row: u32) -> Option<&'a SpanClass> {
        let position = self.entry.rows[row as usize].class;
        let number = self.entry.classes().get(usize::from(position))?;
        self.classes.get(*number)
    }

    fn name(&self, number: u32) -> &'a [u8] {
        self.names.get(number).map_or(&[], |name| &name.0)
    }

    fn service(&self, call: &Call) -> &'a [u8] {
        match self.class(call.row) {
            Some(class) => class.service.as_bytes(),
            None => self.name(call.service),
        }
    }

    fn count(&mut self, call: &Call, kind: EdgeKind, other: &[u8], has_failed: bool) {
        let service = self.service(call);
        let (sheet, key) = (
            (Subject::Edges, call.at),
            RowKey::of_edge(service, kind, other),
        );
        let is_error = call.is_error || has_failed;
        self.counter.count(sheet, key, call.nanos, is_error);
    }

    /// The place of the first child of a row that has this kind.
    fn child(&self, calls: &[Call], row: u32, kind: SpanKind) -> Option<usize> {
        let id = self.entry.rows[row as usize].span_id;
        let key = (u64::from_ne_bytes(id), kind);
        let first = calls.partition_point(|call| call.key() < key);
        let is_child = calls.get(first).is_some_and(|call| call.key() == key);
        is_child.then_some(first)
    }

    /// Counts the servers whose callers the entry has.
    fn count_callers(&mut self, calls: &mut [Call]) {
        let rows = &self.entry.rows;
        let id_of = |row: u32| u64::from_ne_bytes(rows[row as usize].span_id);
        let ends = |call: &Call| [id_of(call.row), u64::from_ne_bytes(call.parent)];
        let servers = calls.iter().filter(|call| call.is_called_server());
        let mut ids: SmallVec<[u64; 16]> = servers.flat_map(ends).collect();
        if ids.is_empty() {
            return;
        }
        ids.sort_unstable();
        ids.dedup();
        let mut halves: SmallVec<[Halves<&[u8]>; 16]> =
            SmallVec::from_elem(Halves::default(), ids.len());
        for row in 0..self.entry.span_count() {
            if let Ok(at) = ids.binary_search(&id_of(row))
                && let Some(class) = self.class(row)
            {
                halves[at].add(
                    class.service.as_bytes(),
                    class.kind,
                    class.status == StatusCode::Error,
                );
            }
        }
        // The rows without a class are listed.
        for call in calls.iter().filter(|call| call.service != Call::NO_NAME) {
            if let Ok(at) = ids.binary_search(&id_of(call.row)) {
                halves[at].add(self.name(call.service), call.kind, call.is_error);
            }
        }
        for call in calls.iter_mut().filter(|call| call.is_called_server()) {
            let [own, parent] = ends(call).map(|id| &halves[ids.partition_point(|it| *it < id)]);
            if let Some((service, has_failed)) = own.caller(parent) {
                call.has_caller = true;
                let service = RowKey::service(service);
                self.count(call, EdgeKind::FromService, service, has_failed);
            }
        }
    }

    /// Counts consumers, external peers, and servers without a parent, or returns them if further spans may change them.
    fn count_rest(&mut self, calls: &[Call], ending: Ending) -> Vec<MapSpan<Box<[u8]>>> {
        let (entry, mut open) = (self.entry, Vec::new());
        // Zipkin's libraries give a server span the id of its client span, instead of making it the child.
        let id_of = |call: &Call| u64::from_ne_bytes(entry.rows[call.row as usize].span_id);
        let server_ids = LazyCell::new(|| {
            let servers = calls.iter().filter(|call| call.is_called_server());
            let mut ids: SmallVec<[u64; 16]> = servers.map(id_of).collect();
            ids.sort_unstable();
            ids
        });
        for call in calls.iter().filter(|call| call.has_edge) {
            let lacks = |kind| self.child(calls, call.row, kind).is_none();
            let kind = match call.kind {
                SpanKind::Server if !call.has_caller => EdgeKind::FromUnknown,
                SpanKind::Consumer if lacks(SpanKind::Consumer) => EdgeKind::FromQueue,
                SpanKind::Client
                    if lacks(SpanKind::Server)
                        && lacks(SpanKind::Client)
                        && server_ids.binary_search(&id_of(call)).is_err() =>
                {
                    EdgeKind::ToExternal
                }
                _ => continue,
            };
            if ending == Ending::Open {
                open.push(self.for_map(call));
            } else {
                self.count(call, kind, self.name(call.target), false);
            }
        }
        open
    }

    /// The calls, and each row as a possible caller.
    fn all_spans(&self, calls: &[Call]) -> Vec<MapSpan<Box<[u8]>>> {
        let rows = (0..self.entry.span_count()).filter_map(|row| {
            let class = self.class(row)?;
            Some(Call {
                parent: [0; 8],
                nanos: 0,
                row,
                at: Minute(0).into(),
                service: Call::NO_NAME,
                target: Call::NO_NAME,
                kind: class.kind,
                has_edge: false,
                is_error: class.status == StatusCode::Error,
                has_caller: false,
            })
        });
        let all = calls.iter().copied().chain(rows);
        all.map(|call| self.for_map(&call)).collect()
    }

    fn for_map(&self, call: &Call) -> MapSpan<Box<[u8]>> {
        MapSpan {
            id: self.entry.rows[call.row as usize].span_id,
            parent: call.parent,
            kind: call.kind,
            role: Role {
                has_edge: call.has_edge,
                is_child: call.parent != [0; 8],
            },
            service: Name::cut(self.service(call)).into(),
            target: self.name(call.target).into(),
            at: call.at,
            nanos: call.nanos,
            is_error: call.is_error,
        }
    }

    /// Checks the servers and the root of a trace that has ended. An unfinished one would look broken.
    fn check_propagation(&mut self, calls: &[Call]) {
        let entry = self.entry;
        for call in calls
            .iter()
            .filter(|call| call.has_edge && call.at.is_current)
        {
            let (check, is_sound) = match call.kind {
                SpanKind::Server => (PropagationCheck::OrphanSpan, call.has_caller),
                SpanKind::Consumer if call.row == entry.root_row => {
                    (PropagationCheck::UnlinkedConsumer, entry.flow.has_links)
                }
                _ => continue,
            };
            self.counter.check(check, !is_sound);
        }
    }
}
