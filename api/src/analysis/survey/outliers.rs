//! Tells the traces that are slow for their own operation. The slowest of all are often those of an operation that is
//! always slow. All requests to GraphQL have one root operation, so a search for their names tells them apart.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::ports::Query;
use spandrel_model::query::{Statement, Value};
use spandrel_model::search::{FoundTrace, SearchAnswer, SearchOrder, SearchRequest};
use spandrel_model::survey::SampledTrace;
use spandrel_model::traceql::parse;

use super::differences::template::Template;
use super::sample::{Sample, Sampled};
use super::surveyor::Surveyor;
use crate::analysis::budget::{Budget, in_time};

const SLOW_SHARE: f64 = 0.05;
pub(super) const GRAPHQL_OPERATION: &str = "graphql.operation.name";

/// The service and the name of a root, and its operation of GraphQL.
type Key = (String, Template, Option<String>);

#[derive(Default)]
pub(super) struct Outliers {
    /// The least duration of a slow trace, in nanoseconds.
    thresholds: BTreeMap<Key, Option<u64>>,
    /// The operations of GraphQL of the traces that are being judged.
    names: BTreeMap<TraceId, String>,
}

pub(super) fn is_graphql(root_name: &str) -> bool {
    root_name.to_ascii_lowercase().contains("graphql")
}

impl Outliers {
    /// Finds the thresholds, and selects the slow traces of the sample.
    pub(super) async fn select(
        surveyor: &Surveyor<'_>,
        sample: &mut Sample,
        budget: Budget,
    ) -> Result<Self, PortError> {
        let mut it = Self::default();
        if sample.traces.iter().any(|one| is_graphql(&one.root[1])) {
            let request = SearchRequest {
                limit: MAX_SEARCH_LIMIT,
                order: SearchOrder::Newest,
                cursor: None,
                ..surveyor.request.clone()
            };
            let named = it.read_names(surveyor.query, request, budget).await?;
            it.replace_requests(sample, named);
        }
        let mut operations = BTreeMap::<_, Vec<_>>::new();
        for Sampled { root, found, .. } in &sample.traces {
            operations
                .entry(it.key([&root[0], &root[1]], found.trace_id))
                .or_default()
                .push(found);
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
        if answer
            .traces
            .iter()
            .any(|one| is_graphql(&one.root_operation))
        {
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

    fn key(&self, [service, name]: [&str; 2], id: TraceId) -> Key {
        (
            service.to_owned(),
            Template::of(name),
            self.names.get(&id).cloned(),
        )
    }

    /// The operations beyond the bound of a survey share one threshold.
    fn is_slow(&self, root: [&str; 2], id: TraceId, nanos: u64) -> bool {
        let own = self.thresholds.get(&self.key(root, id));
        own.or_else(|| self.thresholds.get(&Key::default()))
            .is_some_and(|least| least.is_some_and(|least| nanos >= least))
    }

    async fn read_names(
        &mut self,
        query: &dyn Query,
        mut request: SearchRequest,
        budget: Budget,
    ) -> Result<SearchAnswer, PortError> {
        let Ok(Statement::Search(named)) = parse(&format!("{{ span.{GRAPHQL_OPERATION} != nil }}"))
        else {
            return Err(PortError::internal("the query for GraphQL is invalid"));
        };
        request.filter.query = named.in_traces_with([request.filter.query]);
        (request.spans_per_set, request.timeout_ms) = (1, budget.left_ms());
        let answer = in_time(request.timeout_ms, query.search(request)).await?;
        let requests = answer
            .traces
            .iter()
            .filter(|one| is_graphql(&one.root_operation));
        self.names = requests
            .filter_map(|one| Some((one.trace_id, name_of(one)?)))
            .collect();
        Ok(answer)
    }

    /// Only the newest requests to GraphQL have known names, so they stand for the older ones of their root.
    fn replace_requests(&self, sample: &mut Sample, named: SearchAnswer) {
        let totals = |sample: &Sample| {
            let mut sums = BTreeMap::<_, f64>::new();
            for one in &sample.traces {
                *sums.entry(one.root.clone()).or_default() += one.found.sent;
            }
            sums
        };
        let (before, since) = (
            totals(sample),
            named
                .next
                .and(named.traces.last())
                .map(|oldest| oldest.start),
        );
        sample.traces.retain(|one| {
            !is_graphql(&one.root[1])
                || Some(one.found.start) >= since && !self.names.contains_key(&one.found.trace_id)
        });
        let known = named
            .traces
            .iter()
            .filter(|one| one.probability > 0.0 && self.names.contains_key(&one.trace_id));
        sample.traces.extend(known.map(sampled));
        let after = totals(sample);
        for Sampled { root, found, .. } in &mut sample.traces {
            let factor = before.get(root).map_or(1.0, |sum| sum / after[root]);
            (found.sent, found.stored) = (found.sent * factor, found.stored * factor);
        }
        sample.receipt.add(named.receipt);
    }
}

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
    (traces.last()?.duration >= least).then_some(least)
}

fn name_of(trace: &FoundTrace) -> Option<String> {
    let span = trace.details.as_ref()?.spansets.first()?.spans.first()?;
    span.fields.iter().find_map(|(field, value)| match value {
        Value::Text(name) if field.to_string().ends_with(GRAPHQL_OPERATION) => Some(name.clone()),
        _ => None,
    })
}

fn sampled(trace: &FoundTrace) -> Sampled {
    let FoundTrace {
        trace_id,
        start,
        duration,
        span_count,
        error_count,
        probability,
        ..
    } = *trace;
    Sampled {
        found: SampledTrace {
            trace_id,
            start,
            duration,
            span_count,
            error_count,
            stored: 1.0,
            sent: probability.recip(),
        },
        root: [&trace.root_service, &trace.root_operation].map(|name| Arc::from(name.as_str())),
        is_selected: false,
    }
}
