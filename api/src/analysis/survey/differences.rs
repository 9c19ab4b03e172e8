//! Finds attributes that are common in the selected traces and rare in the others.

use std::hash::RandomState;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;

use super::attributes::distinct_attributes;
use super::sample::{Sampled, rounded};
use super::selection::Selection;
use super::surveyor::Surveyor;
use super::value_traces::{Side, TracesByValue};
use crate::analysis::budget::Budget;
use crate::analysis::read::read_each;
use crate::dto::{ComparedTraces, DifferencesResponse};
use crate::limits::DIFFERENCE_TRACES;

/// Reads the spans of some selected and some other traces, and compares their attributes.
pub(crate) async fn differences(
    surveyor: &Surveyor<'_>,
    selection: &Selection,
    budget: Budget,
) -> Result<DifferencesResponse, PortError> {
    let (sample, condition) = surveyor.selected(selection, budget.half()).await?;
    let (selected, others): (Vec<&Sampled>, Vec<&Sampled>) = sample
        .weighted()
        .partition(|trace| condition.admits(&trace.found));
    let hasher = RandomState::new();
    let tallies = Arc::new(Mutex::new(TracesByValue::new(hasher.clone())));
    // If one side is empty, there is nothing to compare and no span is read.
    if !selected.is_empty() && !others.is_empty() {
        let plan = plan(&selected, &others);
        let traces = plan.iter().map(|one| one.trace_id).collect();
        let counted = Arc::clone(&tallies);
        let count = move |number: usize, pieces: &[bytes::Bytes]| {
            let Some(planned) = plan.get(number).filter(|_| !pieces.is_empty()) else {
                return;
            };
            let attributes = distinct_attributes(pieces, &hasher);
            let mut tallies = counted.lock();
            tallies.add(planned.side, planned.weight, &attributes);
        };
        let (query, tenant) = (surveyor.query, &surveyor.request.tenant);
        read_each(query, tenant, traces, budget, count).await?;
    }
    let ranked = tokio::task::spawn_blocking(move || {
        let tallies = tallies.lock();
        let read = [Side::Selected, Side::Others].map(|side| tallies.read(side));
        (tallies.differences(), read)
    });
    let (attributes, [selected_read, others_read]) = ranked.await.unwrap_or_default();
    let side = |traces: &[&Sampled], read| ComparedTraces {
        traces: rounded(traces.iter().map(|trace| trace.sent).sum()),
        read,
    };
    Ok(DifferencesResponse {
        selected: side(&selected, selected_read),
        others: side(&others, others_read),
        attributes,
        receipt: sample.receipt.into(),
    })
}

/// A trace to read.
struct Planned {
    trace_id: TraceId,
    side: Side,
    weight: f64,
}

/// Plans the traces to read. The sides alternate, so that both are read even if the time is short. The traces of each
/// side are spread evenly over its range.
fn plan(selected: &[&Sampled], others: &[&Sampled]) -> Vec<Planned> {
    let chosen = |traces: &[&Sampled], side: Side| {
        let count = traces.len().min(DIFFERENCE_TRACES);
        let indices = (0..count).map(|number| chosen_index(number, count, traces.len()));
        let planned = indices.filter_map(|index| traces.get(index));
        let planned = planned.enumerate().map(|(turn, trace)| {
            let planned = Planned {
                trace_id: trace.found.trace_id,
                side,
                weight: trace.sent,
            };
            (turn, planned)
        });
        planned.collect::<Vec<_>>()
    };
    let mut plan = chosen(selected, Side::Selected);
    plan.extend(chosen(others, Side::Others));
    plan.sort_by_key(|(turn, _)| *turn);
    plan.into_iter().map(|(_, planned)| planned).collect()
}

/// The index of the trace to read from part `number`, when `traces` are divided into `count` parts. The position
/// differs between parts. Otherwise periodic traces, such as health checks, would be in all parts or in none.
fn chosen_index(number: usize, count: usize, traces: usize) -> usize {
    let start = number * traces / count;
    let end = (number + 1) * traces / count;
    // Multiples of the golden ratio, in units of 2^-16, are distributed evenly.
    let place = number * 40_503 % (1 << 16);
    start + (((end - start) * place) >> 16)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn chosen_traces_cover_the_range_aperiodically() {
        for traces in [1, 7, 200, 3_000] {
            let count = traces.min(DIFFERENCE_TRACES);
            let chosen: BTreeSet<usize> = (0..count)
                .map(|number| chosen_index(number, count, traces))
                .collect();
            assert_eq!(chosen.len(), count);
            assert!(chosen.last() < Some(&traces));
            for period in [5, 15, 40] {
                let met = chosen.iter().filter(|index| *index % period == 0).count();
                let expected = count / period;
                assert!(met <= expected * 2 + 1, "{met} for {expected} of {traces}");
            }
        }
    }
}
