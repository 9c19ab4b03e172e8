//! Prepares the conditions that select the spans of each aggregation.

use std::collections::BTreeSet;

use spandrel_model::evaluate::{Condition, Projection, TraceQuery};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{
    Aggregation, Field, Function, Join, Metrics, MetricsQuery, Sides, Spansets,
};
use spandrel_model::search::SearchFilter;
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::series::SeriesRequest;

use crate::limits::{
    ALL_COLUMNS_NANOS, COMPARED_SPAN_NANOS, EVALUATED_SPAN_NANOS, MEASURED_SPAN_NANOS, SPAN_NANOS,
    TRACE_SPAN_NANOS,
};
use crate::store::{Effort, SpanSelection, sums_know};

/// The aggregations of a query by their positions in it, in the order of the conditions of its scan.
#[derive(Default)]
pub(crate) struct Aggregations {
    /// Those that need one span at a time, so that they run on columns.
    pub(crate) of_spans: Vec<usize>,
    pub(crate) of_traces: Vec<TraceAggregation>,
}

/// An aggregation that needs whole traces.
pub(crate) struct TraceAggregation {
    pub(crate) number: usize,
    pub(crate) query: TraceQuery,
    /// The fields that it reads.
    pub(crate) fields: Vec<Field>,
    pub(crate) counts_placeholders: bool,
}

pub(crate) fn selections(request: &SeriesRequest) -> (SpanSelection, Aggregations) {
    let query = &request.query;
    let (mut of_spans, mut of_traces, mut any, mut all) =
        (Vec::new(), Vec::new(), Vec::new(), Aggregations::default());
    for (number, aggregation) in query.aggregations().into_iter().enumerate() {
        let candidates = candidates(&aggregation.spans);
        if needs_traces(aggregation) {
            let plan = SearchPlan::new(&SearchFilter::of(aggregation.spans.clone()));
            let needed = plan
                .services
                .into_iter()
                .map(|service| Test::Service(service).into())
                .chain(plan.spans);
            of_traces.push((
                Condition::new(&candidates),
                needed.map(|one| Condition::new(&one)).collect(),
            ));
            all.of_traces.push(TraceAggregation {
                number,
                query: TraceQuery::new(&aggregation.spans),
                fields: aggregation.fields(),
                counts_placeholders: counts_placeholders(aggregation),
            });
        } else {
            of_spans.push(Condition::new(&candidates));
            all.of_spans.push(number);
        }
        any.push(candidates);
    }
    let columns = projection(query, |_| true);
    let selection = SpanSelection {
        effort: effort(query, columns.as_ref()),
        columns: columns.filter(|_| of_traces.is_empty()),
        of_sums: query.aggregations().into_iter().map(of_sums).collect(),
        of_spans,
        of_traces,
        any: Predicate::Any(any).normalized(),
        projection: projection(query, needs_traces),
        // Open traces have no cost yet, because most of them may be dropped.
        has_open_traces: (query.aggregations().iter()).all(|it| it.function != Function::Cost),
        is_weighted: query.extrapolate,
        left_out: BTreeSet::new(),
        steps: request.steps,
        known: Vec::new(),
        may_sample: query.may_sample(),
        sample_beyond_ms: request
            .options
            .sample_beyond_ms
            .filter(|_| query.may_sample()),
    };
    (selection, all)
}

/// Whether an aggregation needs the durations in the sums of pages; `None` if it needs more than these have.
fn of_sums(aggregation: &Aggregation) -> Option<bool> {
    let measured = aggregation.function.measured();
    let is_known = (matches!(aggregation.function, Function::Rate | Function::Count)
        || measured == Some(&Field::Duration))
        && is_filter(&aggregation.spans)
        && sums_know(&candidates(&aggregation.spans), &aggregation.by);
    is_known.then_some(measured.is_some())
}

fn effort(query: &MetricsQuery, columns: Option<&Projection>) -> Effort {
    let mut effort = Effort {
        span: 0.0,
        selected: 0.0,
    };
    if columns.is_none_or(Projection::has_everything) {
        effort.span += ALL_COLUMNS_NANOS;
    }
    for aggregation in query.aggregations() {
        effort.span += SPAN_NANOS;
        if aggregation.function.measured().is_some() {
            effort.selected += MEASURED_SPAN_NANOS;
        }
        if matches!(aggregation.function, Function::Compare(_)) {
            effort.selected += COMPARED_SPAN_NANOS;
        }
        if needs_traces(aggregation) {
            effort.span += TRACE_SPAN_NANOS;
            effort.selected += EVALUATED_SPAN_NANOS;
        }
    }
    effort
}

/// Whether an aggregation asks for placeholders by their attribute, or for all that is stored. Others count none: a
/// placeholder only marks a cut, and its span counts by itself if it is sent again.
fn counts_placeholders(aggregation: &Aggregation) -> bool {
    let fields = Spansets::Select(aggregation.fields());
    aggregation.function == Function::Cost
        || Projection::of(&Spansets::Pipeline(vec![aggregation.spans.clone(), fields]))
            .names_placeholders()
}

/// Makes aggregations count the spans that a search selects, except placeholders and, unless a filter asks for them, untimed
/// spans. These still connect their relatives.
pub(crate) fn leave_out_placeholders(query: &mut MetricsQuery) {
    let mut open = vec![&mut query.metrics];
    while let Some(metrics) = open.pop() {
        match metrics {
            Metrics::Aggregation(one) if counts_placeholders(one) => {}
            Metrics::Aggregation(aggregation) => {
                if !is_filter(&aggregation.spans) {
                    aggregation.spans.guard_against_placeholders();
                }
                let timed =
                    (!Projection::of(&aggregation.spans).names_untimed()).then(Predicate::timed);
                let last = Spansets::Filter(Predicate::all_of(
                    timed.iter().chain([&Predicate::no_placeholder()]),
                ));
                match &mut aggregation.spans {
                    Spansets::Pipeline(stages) => stages.push(last),
                    spans => *spans = Spansets::Pipeline(vec![spans.clone(), last]),
                }
            }
            Metrics::Constant(_) => {}
            Metrics::Arithmetic(left, _, right) => open.extend([&mut **left, &mut **right]),
            Metrics::Rank(inner, ..) | Metrics::Filter(inner, ..) => open.push(inner),
        }
    }
}

/// The parts of spans that some of the aggregations read; `None` for all.
pub(super) fn projection(
    query: &MetricsQuery,
    is_wanted: fn(&Aggregation) -> bool,
) -> Option<Projection> {
    let mut stages = Vec::new();
    for aggregation in query
        .aggregations()
        .into_iter()
        .filter(|one| is_wanted(one))
    {
        // These read every attribute.
        if matches!(aggregation.function, Function::Compare(_) | Function::Cost) {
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
