//! All spans of a trace so far, as far as counts and policies need them.

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use spandrel_model::batch::{SpanBatch, SpanKind};
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::{LeafBits, TraceFacts, Upstream};
use spandrel_model::services::{CountedAt, EdgeKind, OTHER, RowKey, Subject, TenantCounter};

use crate::counting::{Halves, Name, Named, Role};
use crate::limits::MAX_HISTORY_SERVICES;
use crate::settings::CompiledSettings;

/// The state of the edge of a client or a consumer, which a child takes over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Edge {
    #[default]
    None,
    /// This process counts it, unless a child comes in time.
    Waiting,
    /// It counts at this span, here or on another node. So the first child that comes does not count.
    Counted,
    /// A child has come.
    Taken,
}

/// The known relatives of a span id.
#[derive(Debug, Clone, Copy, Default)]
struct Relative {
    /// The places of its services in the list. It has none while only children of it have come.
    halves: Halves<u16>,
    call: Edge,
    message: Edge,
}

impl Relative {
    fn edge(&mut self, kind: SpanKind) -> &mut Edge {
        match kind {
            SpanKind::Consumer => &mut self.message,
            _ => &mut self.call,
        }
    }
}

/// The spans of a trace, each once, in about 40 bytes.
#[derive(Debug, Default)]
pub struct History {
    /// It may lack spans, because a node, a block or an archive could not be read.
    pub is_cut: bool,
    hashes: HashSet<u64, FixedState>,
    relatives: HashMap<[u8; 8], Relative, FixedState>,
    services: Vec<Box<[u8]>>,
    /// Spans that a verdict or a summary counts, and that cannot be read.
    unread: u32,
    errors: u32,
    bytes: u64,
    extent: Option<(UnixNanos, UnixNanos)>,
    pub(super) has_root: bool,
    /// The conditions of the policy that the spans which were read meet.
    pub(super) bits: LeafBits,
    upstream: Option<Upstream>,
}

impl History {
    /// Adds earlier spans, which were scanned with these settings.
    pub fn read(
        &mut self,
        batch: &SpanBatch,
        rows: &[u32],
        settings: &CompiledSettings,
        policy_version: u32,
    ) {
        let (policy, mut room) = (settings.policy(policy_version), Vec::new());
        let is_observed = policy.set().version() == policy_version;
        for span in rows.iter().filter_map(|row| batch.spans.get(*row as usize)) {
            if let Some(named) = Named::of(batch, span, &mut room)
                && self.insert(&named)
            {
                self.relate(&named, false);
                let sampled = Upstream::read(batch.bytes(span.trace_state), span.trace_id);
                self.upstream = Upstream::of_trace(self.upstream, sampled);
                self.bits |= if is_observed {
                    policy.observe(batch, span)
                } else {
                    0
                };
            }
        }
        if is_observed {
            self.bits |= policy.observe_filters(batch, rows, self.bits);
        }
    }

    /// Notes that the trace has at least so many earlier spans. To be called after they were read.
    pub fn expect(&mut self, spans: u32) {
        self.unread += spans.saturating_sub(self.counts().0);
    }

    /// The number of its spans, and of the errors among them.
    #[must_use]
    pub fn counts(&self) -> (u32, u32) {
        let read = u32::try_from(self.hashes.len()).unwrap_or(u32::MAX);
        (read.saturating_add(self.unread), self.errors)
    }

    /// Its memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let names = self
            .services
            .iter()
            .map(|name| name.len() + 2 * size_of::<Box<[u8]>>());
        self.hashes.allocation_size() + self.relatives.allocation_size() + names.sum::<usize>()
    }

    /// Makes the facts of some of its spans those of all.
    pub(super) fn complete(&self, facts: &mut TraceFacts<'_>) {
        let (start, end) = self.extent.unwrap_or((facts.start, facts.end));
        (facts.start, facts.end) = (facts.start.min(start), facts.end.max(end));
        (facts.span_count, facts.bytes) = (self.counts().0, facts.bytes.max(self.bytes));
        facts.error |= self.errors > 0;
        facts.upstream = Upstream::of_trace(facts.upstream, self.upstream);
    }

    /// Adds the figures of a span. Returns false if it has the span already.
    pub(super) fn insert(&mut self, named: &Named<'_>) -> bool {
        let span = named.span;
        if !self.hashes.insert(span.hash) {
            return false;
        }
        let (start, end) = self.extent.unwrap_or((span.start, span.end));
        self.extent = Some((start.min(span.start), end.max(span.end)));
        self.errors += u32::from(named.is_error());
        self.bytes += u64::from(span.span.len);
        self.has_root |= span.parent_span_id.is_zero();
        true
    }

    /// Relates a new span to the others. Returns whether this process has its edge to count.
    pub(super) fn relate(&mut self, named: &Named<'_>, is_own: bool) -> bool {
        let (span, Role { has_edge, is_child }) = (named.span, named.role());
        let (mut counts, service) = (is_own, self.service_number(named.service));
        // Zipkin's libraries give a server span the id of its client span, instead of making it the child.
        let shared = (span.kind == SpanKind::Server).then_some(span.span_id);
        for id in shared
            .into_iter()
            .chain([span.parent_span_id])
            .filter(|_| is_child)
        {
            let relative = self.relatives.entry(id.0).or_default();
            // A server that shares the parent's id may follow, and is then the call that was counted. Settling tells.
            let may_be_further_call = match span.kind {
                SpanKind::Server => Some(id) != shared,
                SpanKind::Client => relative.halves.client != Some(service),
                _ => false,
            };
            if is_own && may_be_further_call && relative.call == Edge::Counted {
                continue;
            }
            match std::mem::replace(relative.edge(span.kind), Edge::Taken) {
                Edge::Counted => counts = false,
                // The node that has numbered it leaves the call to this one.
                Edge::Waiting => counts = true,
                Edge::None | Edge::Taken => {}
            }
        }
        let own = self.relatives.entry(span.span_id.0).or_default();
        own.halves.add(service, span.kind, named.is_error());
        if has_edge && span.kind != SpanKind::Server && *own.edge(span.kind) == Edge::None {
            *own.edge(span.kind) = if counts { Edge::Waiting } else { Edge::Counted };
        }
        counts && has_edge
    }

    fn service_number(&mut self, service: &[u8]) -> u16 {
        let service = Name::cut(service);
        let place = self.services.iter().position(|known| **known == *service);
        let place = place.unwrap_or(self.services.len());
        if place == self.services.len() && place < MAX_HISTORY_SERVICES {
            self.services.push(service.into());
        }
        u16::try_from(place).unwrap_or(u16::MAX)
    }

    /// Notes that this process has not counted the edge of an earlier span yet.
    pub(super) fn resume(&mut self, call: &OpenCall) {
        let edge = self.relatives.entry(call.id).or_default().edge(call.kind);
        if call.kind != SpanKind::Server && *edge != Edge::Taken {
            *edge = Edge::Waiting;
        }
    }

    /// Counts a call if it is due and no child has taken it. Returns false if it goes on waiting.
    pub(super) fn settle(
        &mut self,
        call: &OpenCall,
        is_due: bool,
        counter: &mut TenantCounter<'_>,
    ) -> bool {
        if call.kind != SpanKind::Server
            && let Some(own) = self.relatives.get_mut(&call.id)
        {
            match own.edge(call.kind) {
                Edge::Taken => return true,
                edge if is_due => *edge = Edge::Counted,
                _ => {}
            }
        }
        // Even a server with a parent waits, because a span that shares one of their ids may still come.
        if !is_due {
            return false;
        }
        if let Some(parent) = self.relatives.get_mut(&call.parent)
            && *parent.edge(call.kind) == Edge::Counted
        {
            *parent.edge(call.kind) = Edge::Taken;
            return true;
        }
        let halves = |id| self.relatives.get(id).copied().unwrap_or_default().halves;
        let (kind, other, has_failed) =
            match (call.kind, halves(&call.id).caller(&halves(&call.parent))) {
                (SpanKind::Server, Some((service, has_failed))) => {
                    let service = self.services.get(usize::from(service));
                    let service = service.map_or(OTHER.as_bytes(), |name| RowKey::service(name));
                    (EdgeKind::FromService, service, has_failed)
                }
                (SpanKind::Server, None) => (EdgeKind::FromUnknown, &*call.names[1], false),
                (SpanKind::Consumer, _) => (EdgeKind::FromQueue, &*call.names[1], false),
                _ => (EdgeKind::ToExternal, &*call.names[1], false),
            };
        call.count(kind, other, has_failed, counter);
        true
    }
}

/// A span that this process has counted, and whose edge depends on a span that has not come.
#[derive(Debug)]
pub(crate) struct OpenCall {
    pub(crate) id: [u8; 8],
    pub(crate) parent: [u8; 8],
    pub(crate) kind: SpanKind,
    /// Its service, and its queue or peer.
    pub(crate) names: [Box<[u8]>; 2],
    pub(crate) at: CountedAt,
    pub(crate) nanos: u64,
    pub(crate) is_error: bool,
    /// It has waited since then.
    pub(crate) since: UnixNanos,
}

impl OpenCall {
    pub(super) fn of(named: &Named<'_>, now: UnixNanos) -> Self {
        let span = named.span;
        let target = if span.kind == SpanKind::Server {
            &[]
        } else {
            named.target
        };
        Self {
            id: span.span_id.0,
            parent: span.parent_span_id.0,
            kind: span.kind,
            names: [named.service, target].map(|name| Name::cut(name).into()),
            at: named.at,
            nanos: span.end.since(span.start),
            is_error: named.is_error(),
            since: now,
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.names[0].len() + self.names[1].len()
    }

    fn count(
        &self,
        kind: EdgeKind,
        other: &[u8],
        has_failed: bool,
        counter: &mut TenantCounter<'_>,
    ) {
        let key = RowKey::of_edge(&self.names[0], kind, other);
        counter.count(
            (Subject::Edges, self.at),
            key,
            self.nanos,
            self.is_error || has_failed,
        );
    }
}
