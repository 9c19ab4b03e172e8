//! The calls of peers in traces that a flush has written to their page before they were idle. Such a peer is external
//! only if no further span of the trace arrives, so its calls wait as long as the entry would have.

use std::collections::BTreeMap;

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::services::{EdgeKind, Minute, RowKey, Subject};

use super::calls::{Call, Name};
use crate::entry::Entry;
use crate::state::{ShardState, Step};

/// A client span that no span has answered yet.
#[derive(Debug)]
pub(super) struct PeerCall {
    /// Its service and its peer.
    names: [Box<[u8]>; 2],
    minute: Minute,
    nanos: u64,
    is_error: bool,
}

impl PeerCall {
    pub(super) fn new(call: &Call, names: [&[u8]; 2]) -> Self {
        Self {
            names: names.map(|name| Name::cut(name).into()),
            minute: call.minute,
            nanos: call.nanos,
            is_error: call.is_error,
        }
    }
}

#[derive(Debug)]
struct DepartedTrace {
    policy_version: u32,
    opened_at: UnixNanos,
    /// The arrival of its last span, if it has a root.
    ended_at: Option<UnixNanos>,
    calls: Vec<PeerCall>,
}

impl DepartedTrace {
    fn memory_bytes(&self) -> u64 {
        let names = self.calls.iter().flat_map(|call| &call.names);
        let texts: usize = names.map(|name| name.len()).sum();
        // The nodes of the map are half empty.
        (2 * size_of::<(Key, Self)>() + self.calls.capacity() * size_of::<PeerCall>() + texts)
            as u64
    }

    fn is_due(&self, step: &Step<'_>) -> bool {
        let last_at = self.ended_at.unwrap_or(self.opened_at);
        let waited = step.waited(self.policy_version, self.opened_at, last_at);
        waited.is_old || (waited.is_idle && self.ended_at.is_some())
    }
}

/// The number of a tenant, and a trace.
type Key = (u32, TraceId);

/// The waiting calls of a shard.
///
/// Invariant: `bytes` is the sum of the traces' memory.
#[derive(Debug, Default)]
pub(crate) struct Departed {
    traces: BTreeMap<Key, DepartedTrace>,
    bytes: u64,
}

impl Departed {
    pub(super) fn add(&mut self, entry: &Entry, calls: Vec<PeerCall>) {
        if calls.is_empty() {
            return;
        }
        let trace = DepartedTrace {
            policy_version: entry.policy_version,
            opened_at: entry.opened_at,
            ended_at: entry.has_root.then_some(entry.last_at),
            calls,
        };
        self.forget(entry.tenant, entry.trace_id);
        self.bytes += trace.memory_bytes();
        self.traces.insert((entry.tenant, entry.trace_id), trace);
    }

    /// Forgets the calls of a trace, because its further spans may answer them.
    pub(crate) fn forget(&mut self, tenant: u32, trace_id: TraceId) {
        if let Some(trace) = self.traces.remove(&(tenant, trace_id)) {
            self.bytes -= trace.memory_bytes();
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes
    }
}

impl ShardState {
    /// Counts the calls that have waited long enough. A node that is short of memory forgets the others.
    pub(crate) fn count_departed(&mut self, step: &Step<'_>) {
        let (departed, Some(table)) = (&mut self.counting.departed, &self.counting.table) else {
            return;
        };
        departed.traces.retain(|(tenant, _), trace| {
            let is_due = trace.is_due(step);
            if is_due {
                let mut table = table.lock();
                let mut counter = table.of(&self.tenants[*tenant as usize]);
                for call in &trace.calls {
                    let key = RowKey::of_edge(&call.names[0], EdgeKind::ToExternal, &call.names[1]);
                    counter.count(
                        (Subject::Edges, call.minute),
                        key,
                        call.nanos,
                        call.is_error,
                    );
                }
            }
            let waits = !is_due && step.pressure < 2;
            if !waits {
                departed.bytes -= trace.memory_bytes();
            }
            waits
        });
    }
}
