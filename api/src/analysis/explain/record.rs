//! All that is kept of the traces that were read: a few observations of each, and its weight.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{SpanId, UnixNanos};

use super::ExplainRequest;
use super::canary::{Canary, Visit};
use super::mix::{Shift, Traits};
use super::newcomers::Newcomers;
use super::places::{PlaceId, Places};
use super::plan::{Planned, Stratum};
use super::queues::Handover;
use super::reasons::Reason;
use super::sessions::Spreads;
use super::statistics::ratio;
use super::tables::calls::Calls;
use super::tables::tree::CallTree;
use super::values::{SetId, Values};
use crate::analysis::spans::{Name, Scope};
use crate::dto::ExampleSpan;
use crate::limits::{MAX_EXPLAINED_SPANS, MAX_EXPLAINED_TRACE_SPANS, MAX_RECORD_BYTES};

/// What is measured of the spans of a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Measure {
    /// Their own time.
    Time,
    /// The time of calls from this service, outside of these spans.
    Gap(Name),
    /// 1 if a failure has begun in them.
    Failed,
    /// 1 if the first span of a service has failed, wherever that has begun.
    Outcome,
    /// 1 for a call or a message that no span answers.
    Unanswered,
    /// 1 for those that this place has answered.
    Answer(PlaceId),
    /// The time that messages from this place have waited for them, by the clocks of both.
    Wait(PlaceId),
    /// The number of their messages that only a link leads to.
    Taken,
    /// The duration of those whose children are counted.
    Parent,
    /// The number of their children of this place. Only those with some have an observation.
    Calls(PlaceId),
    /// The duration of those that are roots.
    Request,
}

pub(super) type Key = (PlaceId, Measure);

/// The spans of one process for one key in one trace.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    pub(super) trace: usize,
    pub(super) sum: f64,
    /// The divisor of the sum; 0 if the trace has none. For times, spans count by how much they were waited for.
    pub(super) spans: f64,
    /// The number of these spans, each by the share with which it affects its request.
    pub(super) impact: f64,
    /// The duration of their request. For an answer it is the time from the start of the trace to its end.
    pub(super) request_ms: f64,
    /// The factor for the weight of their trace. It is 1, except in the baseline of a canary.
    pub(super) factor: f64,
    /// The number of messages that their request handles; at least 1.
    pub(super) batch: u16,
    /// The attributes of their resource, of the other end's resource or else of the service's entry span, of the span with the
    /// greatest value, and of the root.
    pub(super) sets: [SetId; 4],
    pub(super) span_id: u64,
    pub(super) kind: u8,
    pub(super) is_error: bool,
}

impl Observation {
    pub(super) fn value(&self) -> f64 {
        ratio(self.sum, self.spans)
    }
}

pub(super) struct Trace {
    pub(super) planned: Planned,
    pub(super) root: PlaceId,
    pub(super) traits: Traits,
    pub(super) reasons: BTreeMap<PlaceId, Reason>,
    /// Its root has answered with the code of an error, without failing itself.
    pub(super) is_refused: bool,
    pub(super) scope: Scope,
    pub(super) services: Vec<Name>,
    /// The number of received traces that it stands for.
    pub(super) sent: f64,
    /// The same in the period's mix of requests; 0 if the other period has too few of its kind.
    pub(super) weight: f64,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) traces: Vec<Trace>,
    /// The number of received traces of each period.
    pub(super) totals: [f64; 2],
    pub(super) strata: Vec<Stratum>,
    /// Those of each period are in the order of their traces.
    pub(super) observations: BTreeMap<Key, Vec<Observation>>,
    pub(super) places: Places,
    pub(super) values: Values,
    pub(super) tree: CallTree,
    pub(super) calls: Option<Calls>,
    /// The greatest comes first.
    pub(super) shifts: Vec<Shift>,
    pub(super) newcomers: Vec<Newcomers>,
    /// The number of the sender of each trace.
    pub(super) senders: Vec<Option<usize>>,
    pub(super) spreads: BTreeMap<Key, Spreads>,
    /// The visits of each service that can be compared.
    pub(super) visits: BTreeMap<Name, [BTreeSet<Visit>; 2]>,
    /// The new versions of each service.
    pub(super) releases: BTreeMap<Name, Vec<Canary>>,
    pub(super) handovers: Vec<Handover>,
    pub(super) now: UnixNanos,
    pub(super) spans: usize,
    pub(super) observed: usize,
    pub(super) text_bytes: usize,
    /// There were too many places or keys.
    pub(super) is_cut: bool,
}

impl Record {
    pub(super) fn new(request: &ExplainRequest) -> Self {
        Self {
            tree: CallTree::new(request),
            calls: request.with_calls.then(|| Calls::new(request)),
            now: request.now,
            ..Self::default()
        }
    }

    pub(super) fn is_full(&self) -> bool {
        let bytes = self.observed * size_of::<Observation>()
            + self.text_bytes
            + self.calls.as_ref().map_or(0, |calls| calls.bytes)
            + self.places.bytes
            + self.values.set_bytes
            + self.tree.bytes();
        bytes >= MAX_RECORD_BYTES || self.spans + MAX_EXPLAINED_TRACE_SPANS > MAX_EXPLAINED_SPANS
    }

    pub(super) fn of_side(&self, side: usize) -> impl Iterator<Item = &Trace> + Clone {
        self.traces
            .iter()
            .filter(move |trace| trace.planned.side == side)
    }

    /// The number of traces of a period that have a span of this service.
    pub(super) fn traces_with(&self, side: usize, service: Name) -> usize {
        self.of_side(side)
            .filter(|trace| trace.services.binary_search(&service).is_ok())
            .count()
    }

    pub(super) fn all(&self, key: Key) -> &[Observation] {
        self.observations.get(&key).map_or(&[], Vec::as_slice)
    }

    /// The observations of each period that can be compared.
    pub(super) fn sides(&self, key: Key) -> [Vec<Observation>; 2] {
        let mut sides = [Vec::new(), Vec::new()];
        for one in self
            .all(key)
            .iter()
            .filter(|one| self.traces[one.trace].weight > 0.0)
        {
            sides[self.traces[one.trace].planned.side].push(*one);
        }
        sides
    }

    /// The measures that a place has.
    pub(super) fn measures(&self, place: PlaceId) -> impl Iterator<Item = Measure> {
        self.observations
            .range((place, Measure::Time)..=(place, Measure::Request))
            .map(|(key, _)| key.1)
    }

    /// The places that have answered the calls or messages of one in the baseline.
    pub(super) fn answers(
        &self,
        place: PlaceId,
    ) -> impl Iterator<Item = (PlaceId, Vec<Observation>)> {
        self.measures(place).filter_map(move |measure| {
            let Measure::Answer(callee) = measure else {
                return None;
            };
            let [before, _] = self.sides((place, measure));
            (!before.is_empty()).then_some((callee, before))
        })
    }

    pub(super) fn example(&self, one: &Observation) -> ExampleSpan {
        ExampleSpan {
            trace_id: self.traces[one.trace].planned.found.trace_id.to_string(),
            span_id: SpanId(one.span_id.to_be_bytes()).to_string(),
            kind: one.kind,
        }
    }
}
