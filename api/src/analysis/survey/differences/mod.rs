//! Explains the selected traces from the spans of a few: how they failed, which attributes set them apart from other
//! traces of the same root operations, and which calls are made in a loop.

pub(crate) mod attributes;
mod excerpt;
mod failure_groups;
pub(crate) mod healthy;
pub(crate) mod narrowing;
mod plan;
mod ranking;
mod repeats;
mod roots;
mod sides;
pub(crate) mod strata;
mod trace_set;
mod value_traces;

use std::hash::RandomState;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::Spansets;

use self::attributes::distinct_attributes;
#[cfg(test)]
pub(super) use self::attributes::test_support;
use self::failure_groups::{Failure, failure_groups};
use self::narrowing::Narrowing;
use self::plan::{Plan, Side};
use self::ranking::ranked;
use self::repeats::{Repeat, repeated_calls, repeats_of};
use self::sides::Sides;
use self::trace_set::TraceSet;
use self::value_traces::TracesByValue;
use super::sample::rounded;
use super::selection::Selection;
use super::surveyor::Surveyor;
use super::trace_reader::TraceReader;
use crate::analysis::budget::Budget;
use crate::analysis::slots::offloaded;
use crate::dto::{ComparedTraces, DifferencesResponse, Receipt};

/// The findings in the spans of one trace, apart from its attributes.
struct Reading {
    /// The place of the trace in the plan.
    number: usize,
    has_root: bool,
    leaves_scope: bool,
    failure: Option<Failure>,
    repeats: Vec<Repeat>,
}

/// The values that may be named as differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ComparedValues {
    /// Only whole ones. A client can search for such a value as it is named.
    Whole,
    /// The parts of addresses too.
    WithParts,
}

/// The question.
pub(crate) struct Comparison {
    pub(crate) selection: Selection,
    pub(crate) compared: ComparedValues,
    /// The traces to compare with if all of the search are selected.
    pub(crate) baseline: Option<Spansets>,
    /// The query that findings narrow: that of the search without its scope.
    pub(crate) shown: Spansets,
    pub(crate) scope: Predicate,
}

/// Reads the spans of some selected and some other traces, each once, and compares them.
pub(crate) async fn differences(
    surveyor: &Surveyor<'_>,
    reader: TraceReader<'_>,
    comparison: Comparison,
    budget: Budget,
) -> Result<DifferencesResponse, PortError> {
    let (selection, compared) = (&comparison.selection, comparison.compared);
    let (mut sample, mut others_query) = (surveyor.selected(selection, budget.half()).await?, None);
    if let Some((both, query)) =
        healthy::with_others(surveyor, &sample, &comparison, budget.half()).await?
    {
        (sample, others_query) = (Arc::new(both), Some(query));
    }
    let receipt = Receipt::from(sample.receipt.clone());
    let plan = offloaded(move || Ok(Plan::new(&sample)));
    let plan = Arc::new(plan.await?);
    let values = Arc::new(Mutex::new(TracesByValue::default()));
    let read = {
        let (plan, values, hasher) = (Arc::clone(&plan), Arc::clone(&values), RandomState::new());
        let is_wider = others_query.is_some() && *selection != Selection::Failed;
        let own = surveyor.request.filter.query.clone();
        let scope = Some(comparison.scope.clone()).filter(|scope| *scope != Predicate::default());
        let outside = scope.map(|scope| Predicate::Not(Box::new(scope)).into());
        move |number: usize, pieces: &[Bytes]| {
            let planned = plan.traces.get(number).filter(|_| !pieces.is_empty())?;
            if is_wider && planned.side == Some(Side::Others) && healthy::finds(&own, pieces) {
                return None;
            }
            if planned.side.is_some() {
                let mut attributes = distinct_attributes(pieces, &hasher);
                attributes.retain(|one| !one.is_part || compared == ComparedValues::WithParts);
                values.lock().add(number, &attributes);
            }
            Some(Reading {
                number,
                has_root: roots::has_root(pieces),
                leaves_scope: outside
                    .as_ref()
                    .is_some_and(|it| healthy::finds(it, pieces)),
                failure: planned
                    .is_selected_failure()
                    .then(|| Failure::of(pieces))
                    .flatten(),
                repeats: repeats_of(pieces, planned.found.duration),
            })
        }
    };
    let wanted = plan
        .traces
        .iter()
        .map(|one| (one.found.trace_id, one.found.span_count));
    let readings = reader.read(wanted.collect(), budget, read).await?;
    let readings: Vec<Reading> = readings.into_iter().filter_map(|(_, one)| one).collect();
    let is_crossed = readings.iter().any(|one| one.leaves_scope);
    let narrowing = Narrowing::new(comparison.shown, is_crossed.then_some(comparison.scope));
    offloaded(move || {
        Ok(DifferencesResponse {
            others_query,
            ..response(&plan, &readings, &values.lock(), &narrowing, receipt)
        })
    })
    .await
}

fn response(
    plan: &Plan,
    readings: &[Reading],
    values: &TracesByValue,
    narrowing: &Narrowing,
    receipt: Receipt,
) -> DifferencesResponse {
    let read: TraceSet = readings.iter().map(|one| one.number).collect();
    let weights = plan.weights(read);
    let compared = Sides {
        weights: plan.within_roots(&weights),
        starts: plan.traces.iter().map(|one| one.found.start).collect(),
    };
    let [selected, others] = [Side::Selected, Side::Others].map(|side| ComparedTraces {
        traces: rounded(plan.roots.total(side)),
        read: read
            .iter()
            .filter(|at| plan.traces[*at].side == Some(side))
            .count() as u64,
    });
    let sizes = compared.all().sizes;
    let explained = readings.iter().filter(|one| one.failure.is_some()).count();
    let has_all_failures = receipt.complete && plan.exact_failures == Some(explained);
    let is_whole = [selected, others]
        .iter()
        .all(|side| side.read == side.traces);
    DifferencesResponse {
        selected,
        others,
        others_query: None,
        is_estimate: plan.is_approximate || !(is_whole && receipt.complete),
        read: readings.len() as u64,
        compared: rounded(compared.weights[Side::Selected as usize].iter().sum()),
        effective_traces: rounded(sizes[0].min(sizes[1])),
        operations: plan.roots.most_selected(narrowing, |root| {
            let own = readings
                .iter()
                .filter(|one| plan.traces[one.number].root == root);
            own.map(|one| one.has_root).max() == Some(false)
        }),
        attributes: ranked(values, &compared, narrowing),
        failures: failure_groups(plan, readings, &weights, narrowing),
        failures_are_exact: has_all_failures,
        repeats: repeated_calls(plan, readings, narrowing),
        receipt,
    }
}
