//! Prepares the conditions that select the spans of each aggregation.

use spandrel_model::evaluate::{Condition, Projection, TraceQuery};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Aggregation, Field, Function, Join, MetricsQuery, Sides, Spansets};
use spandrel_model::search::SearchFilter;
use spandrel_model::search_plan::SearchPlan;

/// The aggregations of a query, each with its position in the query.
pub(super) struct Selections {
    /// The aggregations that need one span at a time, so that they run on columns.
    pub(super) of_spans: Vec<(usize, Condition)>,
    /// The aggregations that need whole traces.
    pub(super) of_traces: Vec<(usize, TraceSelection)>,
    /// Every span that counts for some aggregation meets it.
    pub(super) any: Predicate,
    /// The parts of spans that whole traces need; `None` for all.
    pub(super) projection: Option<Projection>,
    /// Open traces count. They do not for cost, because most of them may be dropped.
    pub(super) has_open_traces: bool,
}

/// Selects spans from whole traces.
pub(super) struct TraceSelection {
    pub(super) query: TraceQuery,
    /// The fields that the aggregation reads.
    pub(super) fields: Vec<Field>,
    /// Every selected span meets it.
    pub(super) candidates: Condition,
    /// A trace with selected spans has a span for each of them.
    pub(super) needed: Vec<Condition>,
}

impl Selections {
    pub(super) fn new(query: &MetricsQuery) -> Self {
        let (mut of_spans, mut of_traces, mut any) = (Vec::new(), Vec::new(), Vec::new());
        for (number, aggregation) in query.aggregations().into_iter().enumerate() {
            let candidates = candidates(&aggregation.spans);
            if needs_traces(aggregation) {
                of_traces.push((number, TraceSelection::new(aggregation, &candidates)));
            } else {
                of_spans.push((number, Condition::new(&candidates)));
            }
            any.push(candidates);
        }
        Self {
            of_spans,
            of_traces,
            any: Predicate::Any(any).normalized(),
            projection: projection(query),
            has_open_traces: (query.aggregations().iter()).all(|it| it.function != Function::Cost),
        }
    }
}

impl TraceSelection {
    fn new(aggregation: &Aggregation, candidates: &Predicate) -> Self {
        let plan = SearchPlan::new(&SearchFilter::of(aggregation.spans.clone()));
        let services = plan.services.into_iter();
        let needed = services.map(|service| Test::Service(service).into());
        let needed = needed.chain(plan.spans);
        Self {
            query: TraceQuery::new(&aggregation.spans),
            fields: aggregation.fields(),
            candidates: Condition::new(candidates),
            needed: needed.map(|one| Condition::new(&one)).collect(),
        }
    }
}

fn projection(query: &MetricsQuery) -> Option<Projection> {
    let mut stages = Vec::new();
    for aggregation in query
        .aggregations()
        .into_iter()
        .filter(|one| needs_traces(one))
    {
        // It reports every attribute.
        if matches!(aggregation.function, Function::Compare(_)) {
            return None;
        }
        stages.extend([
            aggregation.spans.clone(),
            Spansets::Select(aggregation.fields()),
        ]);
    }
    Some(Projection::of(&Spansets::Pipeline(stages)))
}

/// Whether an aggregation depends on other spans of a trace than the one that it counts.
pub(crate) fn needs_traces(aggregation: &Aggregation) -> bool {
    !is_filter(&aggregation.spans) || aggregation.fields().iter().any(Field::needs_trace)
}

/// Whether it selects exactly its [`candidates`].
fn is_filter(spans: &Spansets) -> bool {
    match spans {
        Spansets::Filter(predicate) => !predicate.needs_trace(),
        Spansets::Join(left, Join::Or, right) => is_filter(left) && is_filter(right),
        Spansets::Pipeline(stages) => stages.iter().all(is_filter),
        Spansets::Select(_) | Spansets::Coalesce => true,
        Spansets::Join(..) | Spansets::Aggregate(..) | Spansets::By(_) => false,
    }
}

/// A condition that every selected span meets, and that needs no other span.
fn candidates(spans: &Spansets) -> Predicate {
    match spans {
        Spansets::Filter(predicate) => predicate.relaxed(),
        Spansets::Join(_, Join::Structure(_, Sides::Right | Sides::Unrelated), right) => {
            candidates(right)
        }
        Spansets::Join(left, _, right) => Predicate::Any(vec![candidates(left), candidates(right)]),
        Spansets::Pipeline(stages) => Predicate::All(stages.iter().map(candidates).collect()),
        Spansets::Aggregate(..) | Spansets::By(_) | Spansets::Coalesce | Spansets::Select(_) => {
            Predicate::default()
        }
    }
}
