//! The truth for P5: the traces as the clients have sent them, and a naive evaluation of conditions on them.
//!
//! Acknowledged spans count, whatever a node says. A fetch settles only what no client can know: the verdict, which P2
//! checks, and whether a span is stored whose export failed or whose drop had expired before the keep.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::search::TraceState;

use crate::check::{
    Observation, Phase, Violation, may_be_unreachable, may_have_gaps, observe, retained_until,
    violation,
};
use crate::history::SpanFacts;
use crate::limits::MAX_CLOCK_ERROR_MS;
use crate::model::TraceRecord;
use crate::world::World;

/// The traces of a tenant.
pub(in crate::check) struct Truth {
    pub(in crate::check) tenant: TenantId,
    /// All that are not ignored, also those without a stored span.
    pub(in crate::check) traces: BTreeMap<TraceId, TrueTrace>,
    /// Their retention has passed, or faults hide their verdict.
    pub(in crate::check) ignored: BTreeSet<TraceId>,
}

pub(in crate::check) struct TrueTrace {
    pub(in crate::check) spans: Vec<SpanFacts>,
    pub(in crate::check) state: TraceState,
    pub(in crate::check) is_linked: bool,
    /// No span has arrived before this time, by the clock of any node.
    pub(in crate::check) arrived_from: UnixNanos,
}

/// The condition of a search.
#[derive(Debug, Clone)]
pub(in crate::check) enum Wanted {
    Everything,
    /// Dropped traces too.
    WithDropped,
    Service(&'static str),
    /// The text of an attribute, given with its key or alone.
    Note {
        bytes: usize,
        has_key: bool,
    },
    Starts(Range<u64>),
    DurationNanos(Range<u64>),
    SpansAtMost(usize),
    BothServices([&'static str; 2]),
    /// A span of each of these names.
    Operations(&'static [&'static str]),
}

impl Wanted {
    pub(in crate::check) fn is_met_by(&self, trace: &TrueTrace) -> bool {
        let has = |service: &&str| trace.spans.iter().any(|span| span.service == *service);
        match self {
            Self::WithDropped => !trace.spans.is_empty(),
            _ if trace.state != TraceState::Kept => false,
            Self::Everything => true,
            Self::Service(service) => has(service),
            Self::Note { bytes, .. } => trace
                .spans
                .iter()
                .any(|span| span.note_bytes == Some(*bytes)),
            Self::Starts(range) => range.contains(&trace.start()),
            Self::DurationNanos(range) => range.contains(&trace.nanos()),
            Self::SpansAtMost(most) => trace.spans.len() <= *most,
            Self::BothServices(services) => services.iter().all(has),
            Self::Operations(names) => names
                .iter()
                .all(|name| trace.spans.iter().any(|span| span.operation == *name)),
        }
    }

    /// Whether the parts of a trace may give another answer than the whole.
    pub(in crate::check) fn needs_whole_trace(&self) -> bool {
        matches!(
            self,
            Self::Starts(_)
                | Self::DurationNanos(_)
                | Self::SpansAtMost(_)
                | Self::BothServices(_)
                | Self::Operations(_)
        )
    }
}

impl Truth {
    pub(in crate::check) async fn of(
        world: &World,
        query: &Arc<dyn Query>,
        tenant: &TenantId,
    ) -> Result<Self, Violation> {
        let records = Vec::from_iter(
            world
                .traces()
                .iter()
                .filter(|one| one.tenant == *tenant)
                .cloned(),
        );
        let (mut traces, mut ignored) = (BTreeMap::new(), BTreeSet::new());
        let has_gaps = may_have_gaps(world, Phase::Settled);
        for record in records {
            let id = record.trace_id;
            match observe(world, query, tenant, id).await {
                Ok(observed) if observed.complete || !has_gaps => {
                    traces.insert(id, TrueTrace::of(world, &record, &observed));
                }
                Err(error) if !has_gaps || !may_be_unreachable(world, &error) => {
                    return Err(violation("answer", format!("trace {id}: {error}")));
                }
                _ => {
                    ignored.insert(id);
                }
            }
        }
        ignored.extend(expired(world, tenant));
        traces.retain(|id, _| !ignored.contains(id));
        Ok(Self {
            tenant: tenant.clone(),
            traces,
            ignored,
        })
    }

    pub(in crate::check) fn kept(&self) -> impl Iterator<Item = &TrueTrace> {
        self.traces
            .values()
            .filter(|trace| trace.state == TraceState::Kept)
    }
}

impl TrueTrace {
    fn of(world: &World, record: &TraceRecord, observed: &Observation) -> Self {
        let is_kept = observed.state == Some(TraceState::Kept);
        let window = world.plan.window_seconds * UnixNanos::PER_SECOND;
        let keep = observed.decision.as_ref().filter(|_| is_kept);
        let since = keep.map_or(UnixNanos(0), |keep| keep.decided_at.minus(window));
        let mut spans = BTreeSet::from_iter(observed.spans.iter().map(|span| span.fingerprint));
        if world.exemptions().is_held(&world.plan, record) {
            spans.extend(record.acked_after(since));
        }
        let first = record.first_sent_at.unwrap_or_default();
        let clock_error_ms = u64::from(world.exemptions().clocks_differ) * MAX_CLOCK_ERROR_MS;
        let history = world.history();
        Self {
            spans: spans
                .into_iter()
                .filter_map(|span| history.facts(span).cloned())
                .collect(),
            state: if is_kept {
                TraceState::Kept
            } else {
                TraceState::Dropped
            },
            is_linked: is_kept && observed.is_linked(),

            arrived_from: first.minus(clock_error_ms * UnixNanos::PER_MILLI),
        }
    }

    pub(in crate::check) fn start(&self) -> u64 {
        self.spans
            .iter()
            .map(|span| span.start.0)
            .min()
            .unwrap_or(0)
    }

    pub(in crate::check) fn nanos(&self) -> u64 {
        let ends = self.spans.iter().map(|span| span.start.0 + span.nanos);
        ends.max().unwrap_or(0) - self.start()
    }
}

/// Traces whose retention has passed: they may be gone, some of their fragments before others.
pub(in crate::check) fn expired(world: &World, tenant: &TenantId) -> BTreeSet<TraceId> {
    let (now, traces) = (world.now(), world.traces());
    let expired = traces
        .iter()
        .filter(|trace| trace.tenant == *tenant && retained_until(&world.plan, trace) <= now);
    expired.map(|trace| trace.trace_id).collect()
}
