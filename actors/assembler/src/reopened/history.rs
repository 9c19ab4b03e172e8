//! All spans of a trace so far, as far as counts and policies need them.

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use spandrel_model::batch::{SpanBatch, SpanKind};
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::{LeafBits, TraceFacts, Upstream};
use spandrel_model::services::{CountedAt, EdgeKind, RowKey, Subject, TenantCounter};

use super::healthy::{CountedCall, End, HealthyCalls};
use crate::counting::{Halves, Name, Named, Role};
use crate::settings::CompiledSettings;
use crate::symbols::{Symbol, Symbols};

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
    /// The numbers of its services. It has none while only children of it have come.
    halves: Halves<u32>,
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

/// The spans of a trace, each once, in about 60 bytes, and as many again for each call.
#[derive(Debug, Default)]
pub struct History {
    /// It may lack spans, because a node, a block or an archive could not be read.
    pub is_cut: bool,
    hashes: HashSet<u64, FixedState>,
    relatives: HashMap<[u8; 8], Relative, FixedState>,
    /// Services, queues and peers. None is ever released.
    names: Symbols<Name>,
    healthy: HealthyCalls,
    /// The successful calls of earlier spans, until all of these are read and tell the callers.
    earlier: Vec<(End, CountedCall)>,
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
                self.relate(&named, None);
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
        self.hashes.allocation_size()
            + self.relatives.allocation_size()
            + usize::try_from(self.names.bytes()).unwrap_or_default()
            + self.healthy.memory_bytes()
            + self.earlier.capacity() * size_of::<(End, CountedCall)>()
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

    /// Relates a new span to the others. It has a counter if this process has numbered it. Returns whether this process has
    /// its edge to count.
    pub(super) fn relate(
        &mut self,
        named: &Named<'_>,
        counter: Option<&mut TenantCounter<'_>>,
    ) -> bool {
        let (span, Role { has_edge, is_child }) = (named.span, named.role());
        let (is_own, end) = (counter.is_some(), (span.span_id.0, span.kind));
        let (mut counts, service) = (is_own, self.number(named.service));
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
                Edge::Counted => {
                    counts = false;
                    self.healthy.pass_on(id.0, end);
                }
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
        match counter {
            Some(counter) if named.is_error() => {
                if !counts {
                    self.count_failure(end, named.at, counter);
                }
                if span.kind == SpanKind::Client {
                    self.fail_servers(end.0, named.at, counter);
                }
            }
            None if has_edge && !counts && !named.is_error() => {
                let call = self.without_other_end(
                    span.kind,
                    span.parent_span_id.0,
                    [named.service, named.target],
                    named.at,
                );
                self.earlier.push((end, call));
            }
            _ => {}
        }
        counts && has_edge
    }

    fn number(&mut self, name: &[u8]) -> u32 {
        self.names.intern(Name::cut(name), &())
    }

    /// The place of a call whose other end is not known.
    fn without_other_end(
        &mut self,
        kind: SpanKind,
        parent: [u8; 8],
        [service, target]: [&[u8]; 2],
        at: CountedAt,
    ) -> CountedCall {
        let (kind, other) = match kind {
            SpanKind::Server => (EdgeKind::FromUnknown, &[][..]),
            SpanKind::Consumer => (EdgeKind::FromQueue, target),
            _ => (EdgeKind::ToExternal, target),
        };
        let names = [service, other].map(|name| self.number(name));
        CountedCall {
            parent,
            kind,
            names,
            at,
        }
    }

    /// The service that has called a server, and whether it saw a failure.
    fn caller(&self, id: [u8; 8], parent: [u8; 8]) -> Option<(u32, bool)> {
        let halves = |id| self.relatives.get(id).copied().unwrap_or_default().halves;
        halves(&id).caller(&halves(&parent))
    }

    /// Gives the call of a server its caller. Returns whether that has failed.
    fn name_caller(&self, (id, kind): End, call: &mut CountedCall) -> bool {
        let caller = self.caller(id, call.parent);
        let Some((service, has_failed)) = caller.filter(|_| kind == SpanKind::Server) else {
            return false;
        };
        (call.kind, call.names[1]) = (EdgeKind::FromService, service);
        has_failed
    }

    fn key(&self, call: &CountedCall) -> RowKey<'_> {
        let name = |number| self.names.get(number).map_or(&[][..], Symbol::borrow);
        let [service, other] = call.names.map(name);
        match call.kind {
            EdgeKind::FromService => RowKey::of_edge(service, call.kind, RowKey::service(other)),
            _ => RowKey::of_edge(service, call.kind, other),
        }
    }

    /// Adds an error to a call that was counted as successful. `late` is the time of the span that has failed.
    fn count_failure(&mut self, end: End, late: CountedAt, counter: &mut TenantCounter<'_>) {
        if let Some(mut call) = self.healthy.take(end) {
            call.at.is_current &= late.is_current;
            counter.count(
                (Subject::Edges, call.at),
                self.key(&call).of_late_failures(),
                0,
                true,
            );
        }
    }

    /// Adds the failure of a client to the calls that were counted at its servers.
    fn fail_servers(&mut self, client: [u8; 8], late: CountedAt, counter: &mut TenantCounter<'_>) {
        for server in self
            .healthy
            .take_orphans(client)
            .into_iter()
            .chain([client])
        {
            if matches!(self.caller(server, client), Some((_, true))) {
                self.count_failure((server, SpanKind::Server), late, counter);
            }
        }
    }

    /// Notes where the calls of the earlier spans count.
    pub(super) fn place_earlier(&mut self) {
        for (end @ (id, kind), mut call) in std::mem::take(&mut self.earlier) {
            let edge = *self.relatives.entry(id).or_default().edge(kind);
            let is_counted = kind == SpanKind::Server || edge == Edge::Counted;
            if is_counted && !self.name_caller(end, &mut call) {
                self.healthy.insert(end, call);
            }
        }
    }

    /// Notes that this process has not counted the edge of an earlier span yet.
    pub(super) fn resume(&mut self, call: &OpenCall) {
        self.healthy.take((call.id, call.kind));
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
        let (end, names) = ((call.id, call.kind), [&*call.names[0], &*call.names[1]]);
        if let Some(parent) = self.relatives.get_mut(&call.parent)
            && *parent.edge(call.kind) == Edge::Counted
        {
            *parent.edge(call.kind) = Edge::Taken;
            self.healthy.pass_on(call.parent, end);
            if call.is_error {
                self.count_failure(end, call.at, counter);
            }
            return true;
        }
        let mut counted = self.without_other_end(call.kind, call.parent, names, call.at);
        let is_error = self.name_caller(end, &mut counted) || call.is_error;
        counter.count(
            (Subject::Edges, call.at),
            self.key(&counted),
            call.nanos,
            is_error,
        );
        if !is_error {
            self.healthy.insert(end, counted);
        }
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
        Self {
            id: span.span_id.0,
            parent: span.parent_span_id.0,
            kind: span.kind,
            names: [named.service, named.target].map(|name| Name::cut(name).into()),
            at: named.at,
            nanos: span.end.since(span.start),
            is_error: named.is_error(),
            since: now,
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.names[0].len() + self.names[1].len()
    }
}
