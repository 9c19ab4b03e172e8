//! The calls of a trace that were counted as successful. If the late end of one has failed, the error goes to the edge and the
//! minute that have the call.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::SpanKind;
use spandrel_model::services::{CountedAt, EdgeKind};

/// The id and the kind of a span.
pub(super) type End = ([u8; 8], SpanKind);

/// The place at which a call counts.
#[derive(Debug, Clone, Copy)]
pub(super) struct CountedCall {
    /// The parent of its span.
    pub(super) parent: [u8; 8],
    pub(super) kind: EdgeKind,
    /// The numbers of its service and of the other end.
    pub(super) names: [u32; 2],
    pub(super) at: CountedAt,
}

#[derive(Debug, Default)]
pub(super) struct HealthyCalls {
    by_span: HashMap<End, CountedCall, FixedState>,
    /// The parent and the id of each server that counts from an unknown caller.
    orphans: BTreeSet<[[u8; 8]; 2]>,
}

impl HealthyCalls {
    pub(super) fn insert(&mut self, end: End, call: CountedCall) {
        if call.kind == EdgeKind::FromUnknown {
            self.orphans.insert([call.parent, end.0]);
        }
        self.by_span.insert(end, call);
    }

    pub(super) fn take(&mut self, end: End) -> Option<CountedCall> {
        let call = self.by_span.remove(&end)?;
        if call.kind == EdgeKind::FromUnknown {
            self.orphans.remove(&[call.parent, end.0]);
        }
        Some(call)
    }

    /// Lets a span stand for the call that was counted at the client or the consumer with an id.
    pub(super) fn pass_on(&mut self, from: [u8; 8], to: End) {
        let kind = match to.1 {
            SpanKind::Consumer => SpanKind::Consumer,
            _ => SpanKind::Client,
        };
        if let Some(call) = self.take((from, kind)) {
            self.insert(to, call);
        }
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
