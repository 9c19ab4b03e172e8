//! The calls of a trace that are counted already. What a late span adds to one goes to the edge and the minute that have it.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::SpanKind;
use spandrel_model::services::{CountedAt, EdgeKind, RowKey};

/// The row among the edges of a minute for calls that a late span has shown to be counted wrongly. Counts only grow, so the
/// receipt of the map names that minute. The flags are stored, and are no [`EdgeKind`].
pub const MISCOUNTED_CALLS: RowKey<'static> = RowKey {
    names: [b""; 3],
    flags: 7,
};

/// The id and the kind of a span.
pub(super) type End = ([u8; 8], SpanKind);

/// The way in which a call counts.
#[derive(Debug, Clone, Copy)]
pub(super) struct CountedCall {
    /// The parent of its span.
    pub(super) parent: [u8; 8],
    pub(super) kind: EdgeKind,
    /// The numbers of its service and of the other end.
    pub(super) names: [u32; 2],
    pub(super) at: CountedAt,
    pub(super) has_failed: bool,
}

impl CountedCall {
    /// The service at which its edge begins.
    pub(super) fn caller(&self) -> Option<u32> {
        match self.kind {
            EdgeKind::FromService => Some(self.names[1]),
            EdgeKind::ToExternal => Some(self.names[0]),
            _ => None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct CountedCalls {
    by_span: HashMap<End, CountedCall, FixedState>,
    /// The parent and the id of each server that counts from an unknown caller.
    orphans: BTreeSet<[[u8; 8]; 2]>,
}

impl CountedCalls {
    pub(super) fn insert(&mut self, end: End, call: CountedCall) {
        if call.kind == EdgeKind::FromUnknown {
            self.orphans.insert([call.parent, end.0]);
        }
        self.by_span.insert(end, call);
    }

    pub(super) fn get(&self, end: End) -> Option<&CountedCall> {
        self.by_span.get(&end)
    }

    pub(super) fn remove(&mut self, end: End) {
        self.by_span.remove(&end);
    }

    /// Marks a call as failed, and returns it unless it has failed before.
    pub(super) fn fail(&mut self, end: End) -> Option<CountedCall> {
        let call = self.by_span.get_mut(&end)?;
        (!std::mem::replace(&mut call.has_failed, true)).then_some(*call)
    }

    /// Lets a span stand for the call that was counted at the client or the consumer with an id.
    pub(super) fn pass_on(&mut self, from: [u8; 8], to: End) -> Option<CountedCall> {
        let kind = match to.1 {
            SpanKind::Consumer => SpanKind::Consumer,
            _ => SpanKind::Client,
        };
        let call = self.by_span.remove(&(from, kind))?;
        self.by_span.insert(to, call);
        Some(call)
    }

    /// Takes the ids of the servers that have waited for this parent.
    pub(super) fn take_orphans(&mut self, parent: [u8; 8]) -> Vec<[u8; 8]> {
        let children = [parent, [0; 8]]..=[parent, [u8::MAX; 8]];
        let taken = self.orphans.extract_if(children, |_| true);
        taken.map(|[_, id]| id).collect()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        // The nodes of the tree are at least half full.
        self.by_span.allocation_size() + self.orphans.len() * 2 * size_of::<[[u8; 8]; 2]>()
    }
}
