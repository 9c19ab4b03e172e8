//! Tells the traces that are slow for their own operation. The slowest of all are often those of an operation that is
//! always slow. All requests to GraphQL have one root operation, so a search for their names tells them apart.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::meaning::GRAPHQL_OPERATION;
use spandrel_model::ports::Query;
use spandrel_model::query::{Statement, Value};
use spandrel_model::search::{FoundTrace, SearchAnswer, SearchOrder, SearchRequest};
use spandrel_model::survey::SampledTrace;
use spandrel_model::template::Template;
use spandrel_model::traceql::parse;

use super::sample::{Sample, Sampled};
use super::surveyor::Surveyor;
use crate::analysis::budget::{Budget, in_time};

const SLOW_SHARE: f64 = 0.05;
/// The names of requests to GraphQL are read in up to so many parts of the range, which have similar traffic.
const MOST_PARTS: usize = 10;
/// The newest requests of a part that stand for all of it.
const PART_REQUESTS: usize = 200;

/// The service and the name of a root, and its operation of GraphQL.
type Key = (String, Template, Option<String>);

#[derive(Default)]
pub(super) struct Outliers {
    /// The least duration of a slow trace, in nanoseconds. A key without a name stands for all traces of its root.
    thresholds: BTreeMap<Key, Option<u64>>,
    /// The operations of GraphQL of the traces that are being judged.
    names: BTreeMap<TraceId, String>,
}

/// Tells the names of roots below which it is worth looking for GraphQL. Not every server has that word in its route, or
/// any route.
pub(super) fn may_have_graphql(
    query: &dyn Query,
    tenant: &TenantId,
) -> impl Fn(&str) -> bool + use<> {
    let is_used = query.knows_key(tenant, GRAPHQL_OPERATION);
    move |name| {
        is_used
            || name.trim_end_matches([' ', '/']).ends_with("POST")
            || name.to_ascii_lowercase().contains("graphql")
    }
}

impl Outliers {
    /// Finds the thresholds, and selects the slow traces of the sample.
    pub(super) async fn select(
        surveyor: &Surveyor<'_>,
        sample: &mut Sample,
        budget: Budget,
    ) -> Result<Self, PortError> {
        let mut it = Self::default();
        let is_graphql = may_have_graphql(surveyor.query, &surveyor.request.tenant);
        let all = std::mem::take(&mut sample.traces).into_iter();
        let (mut requests, others): (Vec<_>, _) = all.partition(|one| is_graphql(&one.root[1]));
        sample.traces = others;
        requests.sort_by_key(|one| one.found.start);
        let size = requests.len().div_ceil(MOST_PARTS).max(PART_REQUESTS / 2);
        let mut request = SearchRequest {
            limit: PART_REQUESTS,
            order: SearchOrder::Newest,
            cursor: None,
            ..surveyor.request.clone()
        };
        while let Some(first) = requests
            .get(requests.len().saturating_sub(size))
            .map(|one| one.found.start)
        {
            let part = requests.split_off(requests.partition_point(|one| one.found.start < first));
            request.filter.from = if requests.is_empty() {
                surveyor.request.filter.from
            } else {
                first
            };
            let named = it
                .read_names(surveyor.query, request.clone(), budget)
                .await?;
            sample.traces.extend(it.replaced(part, &named));
            sample.receipt.add(named.receipt);
            request.filter.to = first;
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
        if !answer.traces.is_empty() && self.thresholds.keys().any(|(.., name)| name.is_some()) {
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

    /// The key of a trace's operation of GraphQL, if it has one, and that of its root.
    fn keys(&self, [service, name]: [&str; 2], id: TraceId) -> impl Iterator<Item = Key> {
        let names = self
            .names
            .get(&id)
            .cloned()
            .map(Some)
            .into_iter()
            .chain([None]);
        names.map(|own| (service.to_owned(), Template::of(name), own))
    }

    /// An operation that the sample lacks is judged by its root. The roots beyond the bound of a survey share one threshold.
    fn is_slow(&self, root: [&str; 2], id: TraceId, nanos: u64) -> bool {
        let mut keys = self.keys(root, id).chain([Key::default()]);
        keys.find_map(|key| self.thresholds.get(&key))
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
        let tenant = request.tenant.clone();
        let answer = in_time(request.timeout_ms, query.search(request)).await?;
        let is_graphql = may_have_graphql(query, &tenant);
        let requests = answer
            .traces
            .iter()
            .filter(|one| is_graphql(&one.root_operation));
        self.names
            .extend(requests.filter_map(|one| Some((one.trace_id, name_of(one)?))));
        Ok(answer)
    }

    /// The sample of a part of the range. Only its newest requests have known names, so they stand for the older ones.
    fn replaced(&self, all: Vec<Sampled>, named: &SearchAnswer) -> Vec<Sampled> {
        let has_name = |id| self.names.contains_key(&id);
        let known = named
            .traces
            .iter()
            .filter(|one| one.probability > 0.0 && has_name(one.trace_id));
        let known = Vec::from_iter(known.map(sampled));
        let (mut part, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| {
            has_name(one.found.trace_id) || known.iter().any(|it| it.root == one.root)
        });
        let total = |part: &[Sampled]| part.iter().map(|one| one.found.sent).sum::<f64>();
        let (before, since) = (
            total(&part),
            named
                .next
                .and(named.traces.last())
                .map(|oldest| oldest.start),
        );
        part.retain(|one| Some(one.found.start) > since && !has_name(one.found.trace_id));
        part.extend(known);
        let factor = if since.is_some() && before > 0.0 {
            before / total(&part)
        } else {
            1.0
        };
        for Sampled { found, .. } in &mut part {
            (found.sent, found.stored) = (found.sent * factor, found.stored * factor);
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
        root: [
            &trace.root_service,
            Template::of(&trace.root_operation).as_str(),
        ]
        .map(Arc::from),
        is_selected: false,
    }
}
