//! Relates the spans of a reopened trace, so that each call counts once on the map, in whatever order its spans come.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{CountedAt, EdgeKind, RowKey, Subject, TenantCounter};

use super::counted::{CountedCall, CountedCalls, End, MISCOUNTED_CALLS};
use crate::counting::{Halves, Name, Named, Role};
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
    /// A child has come before this span, and its call still waits.
    Claimed,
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

#[derive(Debug, Default)]
pub(super) struct Edges {
    relatives: HashMap<[u8; 8], Relative, FixedState>,
    /// Services, queues and peers. None is ever released.
    names: Symbols<Name>,
    counted: CountedCalls,
    /// The calls of earlier spans, until all of these are read and tell the callers.
    earlier: Vec<(End, CountedCall)>,
}

impl Edges {
    pub(super) fn memory_bytes(&self) -> usize {
        self.relatives.allocation_size()
            + usize::try_from(self.names.bytes()).unwrap_or_default()
            + self.counted.memory_bytes()
            + self.earlier.capacity() * size_of::<(End, CountedCall)>()
    }

    fn edge(&mut self, (id, kind): End) -> &mut Edge {
        self.relatives.entry(id).or_default().edge(kind)
    }

    /// Relates a new span to the others. It has a counter if this process has numbered it. Returns whether this process has
    /// its edge to count.
    pub(super) fn relate(
        &mut self,
        named: &Named<'_>,
        counter: Option<&mut TenantCounter<'_>>,
    ) -> bool {
        let (span, Role { has_edge, is_child }) = (named.span, named.role());
        let (end, parent) = ((span.span_id.0, span.kind), span.parent_span_id.0);
        let (is_own, service) = (counter.is_some(), self.number(named.service));
        let (is_server, mut counts, mut inherited) = (span.kind == SpanKind::Server, is_own, None);
        let below = if is_server {
            Edge::None
        } else {
            *self.edge(end)
        };
        // Zipkin's libraries give a server span the id of its client span, instead of making it the child.
        let shared = is_server.then_some(end.0);
        for id in shared.into_iter().chain([parent]).filter(|_| is_child) {
            let relative = self.relatives.entry(id).or_default();
            // A server that shares the parent's id may follow, and is then the call that was counted. Settling tells.
            let may_be_further_call = match span.kind {
                SpanKind::Server => Some(id) != shared,
                SpanKind::Client => relative.halves.client != Some(service),
                _ => false,
            };
            if is_own && may_be_further_call && relative.call == Edge::Counted {
                continue;
            }
            let edge = relative.edge(span.kind);
            match std::mem::replace(edge, Edge::Taken) {
                Edge::Counted => (counts, inherited) = (false, self.counted.pass_on(id, end)),
                // The node that has numbered it leaves the call to this one.
                Edge::Waiting => counts = true,
                Edge::None | Edge::Claimed
                    if counts && has_edge && id == parent && below == Edge::None =>
                {
                    *edge = Edge::Claimed
                }
                _ => {}
            }
        }
        let own = self.relatives.entry(end.0).or_default();
        own.halves.add(service, span.kind, named.is_error());
        let is_free = below == Edge::None || (below == Edge::Claimed && inherited.is_some());
        if has_edge && !is_server && is_free {
            *own.edge(span.kind) = if counts { Edge::Waiting } else { Edge::Counted };
        }
        if let Some(counter) = counter {
            match inherited {
                // The call counts above and below this span, or is none at all.
                Some(call) if !(has_edge && is_free) => note_miscounted(&call, counter),
                Some(call) => self.add_status(&call, end, (named.is_error(), named.at), counter),
                None => {}
            }
            if span.kind == SpanKind::Client {
                self.check_caller(end.0, service, counter);
                if named.is_error() {
                    self.fail_servers(end.0, named.at, counter);
                }
            }
        } else if has_edge && !counts {
            let names = [named.service, named.target];
            let call =
                self.without_other_end(span.kind, parent, names, (named.is_error(), named.at));
            self.earlier.push((end, call));
        }
        counts && has_edge
    }

    fn number(&mut self, name: &[u8]) -> u32 {
        self.names.intern(Name::cut(name), &())
    }

    /// A call whose other end is not known.
    fn without_other_end(
        &mut self,
        kind: SpanKind,
        parent: [u8; 8],
        [service, target]: [&[u8]; 2],
        (has_failed, at): (bool, CountedAt),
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
            has_failed,
        }
    }

    /// The service that has called a server, and whether it saw a failure.
    fn caller(&self, id: [u8; 8], parent: [u8; 8]) -> Option<(u32, bool)> {
        let halves = |id| self.relatives.get(id).copied().unwrap_or_default().halves;
        halves(&id).caller(&halves(&parent))
    }

    /// Gives the call of a server its caller.
    fn with_caller(&self, (id, kind): End, mut call: CountedCall) -> CountedCall {
        if kind == SpanKind::Server
            && let Some((service, has_failed)) = self.caller(id, call.parent)
        {
            (call.kind, call.names[1]) = (EdgeKind::FromService, service);
            call.has_failed |= has_failed;
        }
        call
    }

    fn key(&self, call: &CountedCall) -> RowKey<'_> {
        let name = |number| self.names.get(number).map_or(&[][..], Symbol::borrow);
        let [service, other] = call.names.map(name);
        match call.kind {
            EdgeKind::FromService => RowKey::of_edge(service, call.kind, RowKey::service(other)),
            _ => RowKey::of_edge(service, call.kind, other),
        }
    }

    /// Gives a counted call the status of the late span that now stands for it.
    fn add_status(
        &mut self,
        call: &CountedCall,
        end: End,
        (is_error, at): (bool, CountedAt),
        counter: &mut TenantCounter<'_>,
    ) {
        if is_error {
            self.count_failure(end, at, counter);
        } else if call.has_failed && end.1 != SpanKind::Server {
            // Only a server takes the failure of its parent.
            note_miscounted(call, counter);
        }
    }

    /// Adds an error to a call that was counted as successful. `late` is the time of the span that has failed.
    fn count_failure(&mut self, end: End, late: CountedAt, counter: &mut TenantCounter<'_>) {
        if let Some(mut call) = self.counted.fail(end) {
            call.at.is_current &= late.is_current;
            let key = self.key(&call).of_late_failures();
            counter.count((Subject::Edges, call.at), key, 0, true);
        }
    }

    /// Checks the server that shares the id of a late client. Without the spans of that service, it looks as if the service
    /// above had called it.
    fn check_caller(&self, client: [u8; 8], service: u32, counter: &mut TenantCounter<'_>) {
        if let Some(call) = self.counted.get((client, SpanKind::Server))
            && call.caller().is_some_and(|caller| caller != service)
        {
            note_miscounted(call, counter);
        }
    }

    /// Adds the failure of a client to the calls that were counted at its servers.
    fn fail_servers(&mut self, client: [u8; 8], late: CountedAt, counter: &mut TenantCounter<'_>) {
        let children = self.counted.take_orphans(client);
        for server in children.into_iter().chain([client]) {
            if matches!(self.caller(server, client), Some((_, true))) {
                self.count_failure((server, SpanKind::Server), late, counter);
            }
        }
    }

    /// Notes where the calls of the earlier spans count.
    pub(super) fn place_earlier(&mut self) {
        for (end, call) in std::mem::take(&mut self.earlier) {
            if end.1 == SpanKind::Server || *self.edge(end) == Edge::Counted {
                self.counted.insert(end, self.with_caller(end, call));
            }
        }
    }

    /// Notes that this process has not counted the edge of an earlier span yet.
    pub(super) fn resume(&mut self, call: &OpenCall) {
        let end = (call.id, call.kind);
        self.counted.remove(end);
        if call.kind != SpanKind::Server && *self.edge(end) != Edge::Taken {
            *self.edge(end) = Edge::Waiting;
        }
    }

    /// Counts a call that has waited, unless a child has taken it or it counts at its parent.
    pub(super) fn settle(&mut self, call: &OpenCall, counter: &mut TenantCounter<'_>) {
        let [end, parent] = [call.id, call.parent].map(|id| (id, call.kind));
        let (above, status) = (*self.edge(parent), (call.is_error, call.at));
        if above == Edge::Claimed {
            *self.edge(parent) = Edge::Taken;
        }
        let is_taken =
            call.kind != SpanKind::Server && matches!(self.edge(end), Edge::Claimed | Edge::Taken);
        if call.kind != SpanKind::Server && !is_taken {
            *self.edge(end) = Edge::Counted;
        }
        // A client below that of another service makes a further call: the server between them has not come.
        let client = |id| self.relatives.get(id).and_then(|it| it.halves.client);
        let is_further_call = is_taken && client(&call.id) != client(&call.parent);
        if above == Edge::Counted && !is_further_call {
            *self.edge(parent) = Edge::Taken;
            match self.counted.pass_on(call.parent, end) {
                Some(counted) if is_taken => note_miscounted(&counted, counter),
                Some(counted) => self.add_status(&counted, end, status, counter),
                None => {}
            }
        } else if !is_taken {
            let names = [&*call.names[0], &*call.names[1]];
            let counted = self.without_other_end(call.kind, call.parent, names, status);
            let counted = self.with_caller(end, counted);
            let (sheet, key) = ((Subject::Edges, call.at), self.key(&counted));
            counter.count(sheet, key, call.nanos, counted.has_failed);
            self.counted.insert(end, counted);
        }
    }
}

fn note_miscounted(call: &CountedCall, counter: &mut TenantCounter<'_>) {
    counter.count((Subject::Edges, call.at), MISCOUNTED_CALLS, 0, false);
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
