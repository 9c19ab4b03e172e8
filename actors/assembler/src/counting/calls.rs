//! The spans of an entry wait here until their trace has ended, because requests and edges depend on other spans. A verdict would
//! be too early: an error keeps a trace before its other spans arrive.
//!
//! This is the way of an entry whose spans this process has all counted, and which it has not settled before: nearly
//! every one. The others go by their history (`reopened`), under the same rules.

use parking_lot::Mutex;
use spandrel_model::ids::{Lsn, TenantId};
use spandrel_model::services::CountTable;
use spandrel_model::summary::SpanClass;

use super::names::{NO_NAME, cut};
use super::{Facts, Outcome, Relations, Spans};
use crate::continued::lacks_lookup;
use crate::entry::Entry;
use crate::reopened::Edges;
use crate::state::{ShardState, Step, Waited};
use crate::symbols::Symbols;

/// The spans of an entry that wait for settling.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calls {
    /// The facts of each row. Each name holds a reference to a symbol. A row with a class has its operation there.
    list: Vec<Facts>,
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
    /// Adds the next span of an entry that has room for so many rows, and returns the growth of the memory in bytes.
    #[inline]
    pub(super) fn push(&mut self, span: Facts, room: usize) -> u64 {
        debug_assert!(!self.is_continued);
        let before = self.memory_bytes();
        self.list.reserve_exact(room - self.list.len());
        self.list.push(span);
        self.memory_bytes() - before
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.list.capacity() * size_of::<Facts>()) as u64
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
        if entry.calls.list.is_empty() && !may_have_earlier {
            return;
        }
        self.entry_bytes -= entry.calls.memory_bytes();
        let facts = std::mem::take(&mut entry.calls.list);
        entry.calls.is_continued = true;
        if let Some(table) = &self.counting.table {
            let spans = Spans {
                rows: &entry.rows,
                facts: &facts,
                names: &self.counting.names,
            };
            let settling = Settling {
                entry,
                classes: &self.classes,
                spans,
            };
            if may_have_earlier {
                self.reopened
                    .add_unrelated(entry, settling.edges(), next, ending);
            } else if !settling.count(ending, table, &self.tenants[entry.tenant as usize]) {
                self.reopened.add_open(entry, settling.edges());
            }
        }
        for span in &facts {
            self.counting.names.release(span.service);
            for name in [span.operation, span.target] {
                if name != NO_NAME {
                    self.counting.names.release(name);
                }
            }
        }
    }
}

/// The settling of one entry.
struct Settling<'a> {
    entry: &'a Entry,
    classes: &'a Symbols<SpanClass>,
    spans: Spans<'a>,
}

impl<'a> Settling<'a> {
    fn operation(&self, span: u32) -> &'a [u8] {
        let number = self
            .entry
            .classes()
            .get(usize::from(self.entry.rows[span as usize].class));
        match number.and_then(|number| self.classes.get(*number)) {
            Some(class) => cut(class.operation.as_bytes()),
            None => self.spans.names.texts(self.spans.at(span).operation)[0],
        }
    }

    /// Counts all spans, unless they should wait for further ones. Returns whether it has.
    fn count(&self, ending: Ending, table: &Mutex<CountTable>, tenant: &TenantId) -> bool {
        // The facts have left the processor's cache. In this order their misses overlap, and in that of the tree they do not.
        std::hint::black_box(self.spans.facts.iter().fold(0, |read, it| read ^ it.parent));
        let (tree, numbered) = (self.spans.tree(), (0..).zip(self.spans.facts));
        let relations = Relations::new(self.spans, &tree);
        if ending == Ending::Open
            && numbered
                .clone()
                .any(|(span, _)| relations.outcome(span).is_open())
        {
            return false;
        }
        // All shards share the table, so it is locked as late as possible.
        let mut table = table.lock();
        let counter = &mut table.of(tenant);
        for (span, facts) in numbered {
            let (before, after) = (Outcome::on_arrival(span, facts), relations.outcome(span));
            if before.request != after.request {
                self.spans.correct_request(
                    facts,
                    |span| self.operation(span),
                    [before.request, after.request],
                    counter,
                );
            }
            for edge in after.edges.iter().flatten() {
                self.spans.count_edge(*edge, facts.at, None, counter);
            }
        }
        if ending == Ending::Ended && self.entry.has_root {
            relations.check_propagation(counter);
        }
        true
    }

    /// The spans in a form that outlives the entry.
    fn edges(&self) -> Edges {
        let (mut edges, Spans { rows, facts, names }) = (Edges::default(), self.spans);
        for ((span, row), facts) in (0..).zip(rows).zip(facts) {
            let texts = [
                names.texts(facts.service),
                [self.operation(span), &[], &[]],
                names.texts(facts.target),
            ];
            edges.push(*row, *facts, texts, self.entry.last_at);
        }
        edges
    }
}
