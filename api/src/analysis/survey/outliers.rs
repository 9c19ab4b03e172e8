//! Tells the traces that are slow for their own operation. The slowest of all are often those of an operation that is
//! always slow. All requests to GraphQL have one root operation, so a search for their names tells them apart.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::meaning::GRAPHQL_OPERATION;
use spandrel_model::ports::Query;
use spandrel_model::predicate::{Check, Test};
use spandrel_model::query::{Field, Scope, Spansets, Value};
use spandrel_model::search::{FoundTrace, SearchAnswer, SearchOrder, SearchRequest};
use spandrel_model::survey::SampledTrace;
use spandrel_model::template::Template;

use super::sample::{Sample, Sampled};
use super::surveyor::Surveyor;
use crate::analysis::budget::{Budget, in_time};
use crate::analysis::probe::Probe;

const SLOW_SHARE: f64 = 0.05;
/// The names of requests to GraphQL are read in up to so many parts of the range, which have similar traffic.
const MOST_PARTS: usize = 10;
/// The newest requests of a part that stand for all of it.
const PART_REQUESTS: usize = 200;

/// The service and the name of a root, and its operation of GraphQL, which is empty for requests without one.
type Key = (String, Template, Option<String>);

#[derive(Default)]
pub(super) struct Outliers {
    /// The least duration of a slow trace, in nanoseconds. A key with `None` stands for all traces of its root.
    thresholds: BTreeMap<Key, Option<u64>>,
    /// The operations of GraphQL of the traces that are being judged.
    names: BTreeMap<TraceId, String>,
}

/// The spans that name an operation of GraphQL. The index answers at once for a tenant without any.
pub(super) fn graphql_spans() -> Spansets {
    Test::Field(
        Field::Attribute(Scope::Span, GRAPHQL_OPERATION.to_owned()),
        Check::Present,
    )
    .into()
}

impl Outliers {
    /// Finds the thresholds, and selects the slow traces of the sample.
    pub(super) async fn select(
        surveyor: &Surveyor<'_>,
        sample: &mut Sample,
        budget: Budget,
    ) -> Result<Self, PortError> {
        let mut it = Self::default();
        let SearchRequest {
            tenant,
            filter,
            include_dropped,
            ..
        } = surveyor.request;
        let probe = Probe {
            include_dropped: *include_dropped,
            ..Probe::new(
                surveyor.query,
                tenant,
                (filter.from, filter.to),
                budget.half(),
            )
        };
        if probe.finds(graphql_spans()).await != Some(false) {
            it.name_sample(surveyor, sample, budget).await?;
        }
        let mut operations = BTreeMap::<_, Vec<_>>::new();
        for Sampled { root, found, .. } in &sample.traces {
            for key in it.keys([&root[0], &root[1]], found.trace_id) {
                operations.entry(key).or_default().push(found);
            }
        }
        it.thresholds = operations
            .into_iter()
            .map(|(key, own)| (key, threshold(own)))
            .collect();
        for Sampled {
            root,
            found,
            is_selected,
        } in &mut sample.traces
        {
            *is_selected = it.is_slow([&root[0], &root[1]], found.trace_id, found.duration);
        }
        Ok(it)
    }

    /// Makes the sample one whose operations of GraphQL are all known.
    async fn name_sample(
        &mut self,
        surveyor: &Surveyor<'_>,
        sample: &mut Sample,
        budget: Budget,
    ) -> Result<(), PortError> {
        let mut rest = std::mem::take(&mut sample.traces);
        rest.sort_by_key(|one| one.found.start);
        let size = rest.len().div_ceil(MOST_PARTS).max(PART_REQUESTS / 2);
        let mut request = SearchRequest {
            limit: PART_REQUESTS,
            order: SearchOrder::Newest,
            cursor: None,
            spans_per_set: 0,
            ..surveyor.request.clone()
        };
        let weighted = |traces: &[FoundTrace]| {
            Vec::from_iter(
                traces
                    .iter()
                    .filter_map(|one| sampled(one, surveyor.request.include_dropped)),
            )
        };
        while let Some(first) = rest.get(rest.len().saturating_sub(size)) {
            let first = first.found.start;
            let part = rest.split_off(rest.partition_point(|one| one.found.start < first));
            request.filter.from = if rest.is_empty() {
                surveyor.request.filter.from
            } else {
                first
            };
            let named = self
                .read_names(surveyor.query, request.clone(), budget)
                .await?;
            let mut newest = None;
            if named.next.is_some() && !named.traces.is_empty() {
                request.timeout_ms = budget.left_ms();
                let all =
                    in_time(request.timeout_ms, surveyor.query.search(request.clone())).await?;
                sample.receipt.add(all.receipt);
                newest = Some(weighted(&all.traces));
            }
            sample
                .traces
                .extend(self.replaced(part, weighted(&named.traces), newest));
            sample.receipt.add(named.receipt);
            request.filter.to = first;
        }
        Ok(())
    }

    /// `None` if no operation has slow traces.
    pub(super) fn least_nanos(&self) -> Option<u64> {
        self.thresholds.values().flatten().copied().min()
    }

    /// Leaves only the slow traces in the answer to a search.
    pub(super) async fn filter(
        &mut self,
        query: &dyn Query,
        request: &SearchRequest,
        answer: &mut SearchAnswer,
        budget: Budget,
    ) -> Result<(), PortError> {
        let mut names = self.thresholds.keys().flat_map(|key| &key.2);
        if !answer.traces.is_empty() && names.any(|name| !name.is_empty()) {
            self.names.clear();
            // A narrower search from the same cursor gets at least as far.
            answer.receipt.add(
                self.read_names(query, request.clone(), budget)
                    .await?
                    .receipt,
            );
        }
        answer.traces.retain(|one| {
            self.is_slow(
                [&one.root_service, &one.root_operation],
                one.trace_id,
                one.duration,
            )
        });
        Ok(())
    }

    /// The key of a trace's operation of GraphQL, and that of its whole root.
    fn keys(&self, [service, name]: [&str; 2], id: TraceId) -> [Key; 2] {
        let own = self.names.get(&id).cloned().unwrap_or_default();
        [Some(own), None].map(|own| (service.to_owned(), Template::of(name), own))
    }

    /// An operation that the sample lacks is judged by its root. The roots beyond the bound of a survey share one threshold.
    fn is_slow(&self, root: [&str; 2], id: TraceId, nanos: u64) -> bool {
        let mut keys = self.keys(root, id).into_iter().chain([Key::default()]);
        keys.find_map(|key| self.thresholds.get(&key))
            .is_some_and(|least| least.is_some_and(|least| nanos >= least))
    }

    async fn read_names(
        &mut self,
        query: &dyn Query,
        mut request: SearchRequest,
        budget: Budget,
    ) -> Result<SearchAnswer, PortError> {
        request.filter.query = graphql_spans().in_traces_with([request.filter.query]);
        (request.spans_per_set, request.timeout_ms) = (1, budget.left_ms());
        let answer = in_time(request.timeout_ms, query.search(request)).await?;
        self.names.extend(
            answer
                .traces
                .iter()
                .filter_map(|one| Some((one.trace_id, name_of(one)?))),
        );
        Ok(answer)
    }

    /// The sample of a part of the range. If `named` has only its newest requests with names, `newest` has those of any
    /// kind, and both stand for the older requests of their roots.
    fn replaced(
        &self,
        all: Vec<Sampled>,
        mut named: Vec<Sampled>,
        newest: Option<Vec<Sampled>>,
    ) -> Vec<Sampled> {
        let has_name = |one: &Sampled| self.names.contains_key(&one.found.trace_id);
        named.retain(has_name);
        let is_graphql =
            |one: &Sampled| has_name(one) || named.iter().any(|it| it.root == one.root);
        let (mut part, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_graphql);
        let total = |part: &[Sampled]| part.iter().map(|one| one.found.sent).sum::<f64>();
        let before = total(&part);
        if let Some(newest) = &newest {
            let [from, to] = [&named, newest].map(|all| all.last().map(|one| one.found.start));
            part.retain(|one| from < Some(one.found.start) && Some(one.found.start) < to);
            part.extend(newest.iter().filter(|one| is_graphql(one)).cloned());
        }
        part.retain(|one| !has_name(one));
        part.extend(named);
        if newest.is_some() && before > 0.0 {
            let factor = before / total(&part);
            for Sampled { found, .. } in &mut part {
                (found.sent, found.stored) = (found.sent * factor, found.stored * factor);
            }
        }
        [part, others].concat()
    }
}

/// `None` if no trace of this operation can be slow.
fn threshold(mut traces: Vec<&SampledTrace>) -> Option<u64> {
    traces.sort_by_key(|one| one.duration);
    let [slow, median] = [SLOW_SHARE, 0.5].map(|share| {
        let mut left = share * traces.iter().map(|one| one.sent).sum::<f64>();
        traces.iter().rfind(|one| {
            left -= one.sent;
            left <= 0.0
        })
    });
    // If all take equally long, none is slow.
    let least = slow?.duration.max(median?.duration.saturating_add(1));
    let is_partial = traces.iter().any(|one| one.stored > 1.0);
    (is_partial || traces.last()?.duration >= least).then_some(least)
}

fn name_of(trace: &FoundTrace) -> Option<String> {
    let span = trace.details.as_ref()?.spansets.first()?.spans.first()?;
    span.fields.iter().find_map(|(field, value)| match value {
        Value::Text(name) if field.to_string().ends_with(GRAPHQL_OPERATION) => Some(name.clone()),
        _ => None,
    })
}

/// `None` for a linked trace, which stands for no received ones. Beside dropped traces, each stands for itself.
fn sampled(trace: &FoundTrace, with_dropped: bool) -> Option<Sampled> {
    let FoundTrace {
        trace_id,
        start,
        duration,
        span_count,
        error_count,
        probability,
        ..
    } = *trace;
    let probability = if with_dropped { 1.0 } else { probability };
    (probability > 0.0).then(|| Sampled {
        found: SampledTrace {
            trace_id,
            start,
            duration,
            span_count,
            error_count,
            stored: 1.0,
            sent: probability.recip(),
        },
        root: [
            &trace.root_service,
            Template::of(&trace.root_operation).as_str(),
        ]
        .map(Arc::from),
        is_selected: false,
    })
}
