//! Pairs root server spans with the childless client spans of other services during which they ran. Each pair is a call
//! that has lost its context.

use std::collections::BTreeSet;

use spandrel_model::ids::TraceId;

use super::address::{Address, Key, name_key};
use super::check::Check;
use super::findings::{Example, Fault, Findings};
use super::spans::{Facts, TraceSpans};
use crate::analysis::spans::{Name, Names, Scope};
use crate::limits::{
    CALL_TOLERANCE_NANOS, MAX_CALL_CANDIDATES, MAX_EXAMINED_NAMES, MAX_LOOSE_ENDS,
    TIME_TOLERANCE_NANOS,
};

/// One end of a call, whose other end is not in its trace.
#[derive(Debug)]
struct End {
    trace_id: TraceId,
    span_id: u64,
    start: u64,
    end: u64,
    service: Name,
    scope: Scope,
    address: Address,
}

impl End {
    /// The called service and the path. Two ends of a call have at least one in common.
    fn keys(&self) -> impl Iterator<Item = Key> {
        self.address.service.into_iter().chain(self.address.path)
    }
}

/// The loose ends of all examined traces.
#[derive(Debug, Default)]
pub(super) struct Calls {
    clients: Vec<End>,
    servers: Vec<End>,
    services: Names,
    /// There were more ends or services than are kept.
    pub(super) is_cut: bool,
}

impl Calls {
    /// Notes a client span without children.
    pub(super) fn add_client(&mut self, trace: &TraceSpans, span: &Facts) {
        if span.own.address.service.or(span.own.address.path).is_some() {
            let end = self.end(trace, span, self.clients.len());
            self.clients.extend(end);
        }
    }

    /// Notes a server span without a parent.
    pub(super) fn add_server(&mut self, trace: &TraceSpans, span: &Facts) {
        let end = self.end(trace, span, self.servers.len());
        self.servers.extend(end);
    }

    fn end(&mut self, trace: &TraceSpans, span: &Facts, held: usize) -> Option<End> {
        let service = self
            .services
            .number_within(MAX_EXAMINED_NAMES, trace.service(span));
        let service = service.filter(|_| held < MAX_LOOSE_ENDS);
        self.is_cut |= service.is_none();
        Some(End {
            trace_id: trace.trace_id,
            span_id: span.id,
            start: span.start,
            end: span.end,
            service: service?,
            scope: span.scope,
            address: span.own.address,
        })
    }

    /// Adds a fault for each pair, the newest first. It sweeps over the servers by their starts.
    pub(super) fn pair(mut self, findings: &mut Findings) {
        self.clients.sort_by_key(|client| client.start);
        self.servers.sort_by_key(|server| server.start);
        let mut begun = BegunCalls {
            clients: &self.clients,
            services: self.services.texts().map(name_key).collect(),
            count: 0,
            unpaired: BTreeSet::new(),
        };
        let pairs = self.servers.iter();
        let pairs = pairs.filter_map(|server| Some((begun.take_caller(server)?, server)));
        for (client, server) in Vec::from_iter(pairs).into_iter().rev() {
            findings.add(&Fault {
                check: Check::BrokenCall,
                service: self.services.text(server.service),
                peer: self.services.text(client.service),
                example: Example {
                    trace_id: server.trace_id,
                    span_id: server.span_id,
                    other_trace_id: Some(client.trace_id),
                },
                skew_nanos: None,
            });
        }
    }
}

/// The clients that have started when the sweep reaches a server.
struct BegunCalls<'a> {
    /// All clients, sorted by start.
    clients: &'a [End],
    services: BTreeSet<Key>,
    /// The number of those that have started.
    count: usize,
    /// Each key of an unpaired one, with its end and its index.
    unpaired: BTreeSet<(Key, u64, usize)>,
}

impl<'a> BegunCalls<'a> {
    /// Removes the client whose times fit the server best. Servers must come in the order of their starts.
    fn take_caller(&mut self, server: &End) -> Option<&'a End> {
        let (clients, latest) = (
            self.clients,
            server.start.saturating_add(CALL_TOLERANCE_NANOS),
        );
        while let Some(client) = clients.get(self.count).filter(|one| one.start <= latest) {
            self.unpaired.extend(entries(client, self.count));
            self.count += 1;
        }
        let earliest = server.end.saturating_sub(CALL_TOLERANCE_NANOS);
        let candidates = server.keys().flat_map(|key| {
            let around = (key, earliest, 0)..=(key, u64::MAX, usize::MAX);
            self.unpaired.range(around).take(MAX_CALL_CANDIDATES)
        });
        // A call that encloses the server span comes first, even if it has spent a long time on connecting.
        let distance = |at: &usize| {
            let End { start, end, .. } = clients[*at];
            let overhang = start
                .saturating_sub(server.start)
                .max(server.end.saturating_sub(end));
            let apart = start
                .abs_diff(server.start)
                .saturating_add(end.abs_diff(server.end));
            (overhang > TIME_TOLERANCE_NANOS.unsigned_abs(), apart)
        };
        let best = candidates
            .map(|(_, _, at)| *at)
            .filter(|at| {
                clients[*at].service != server.service || !clients[*at].scope.fits(server.scope)
            })
            .filter(|at| clients[*at].scope.shares_environment(server.scope))
            .filter(|at| clients[*at].trace_id != server.trace_id)
            .filter(|at| {
                clients[*at]
                    .address
                    .may_reach(&server.address, &self.services)
            })
            .min_by_key(distance)?;
        for entry in entries(&clients[best], best) {
            self.unpaired.remove(&entry);
        }
        Some(&clients[best])
    }
}

fn entries(client: &End, at: usize) -> impl Iterator<Item = (Key, u64, usize)> {
    client.keys().map(move |key| (key, client.end, at))
}
