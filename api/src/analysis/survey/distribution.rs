//! Counts traces by start and duration for the heat map.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;

use super::columns::Columns;
use super::sample::{Sample, rounded};
use super::selection::Selection;
use super::surveyor::Surveyor;
use crate::analysis::budget::Budget;
use crate::dto::DistributionResponse;
use crate::input::time::{Instant, nanos_to_ms};

/// The least duration in the second row, in nanoseconds. The first row also has all shorter traces.
const FIRST_BOUND_NANOS: u64 = 1_000;
/// Number of rows: three per power of ten, from a microsecond to the greatest duration in 64 bits.
const ROWS: u32 = 48;

/// The least duration of a row: 1, 2 and 5 times each power of ten.
fn row_bound(row: u32) -> u64 {
    let step = [1, 2, 5][(row % 3) as usize];
    let power = 10u64.saturating_pow(row / 3);
    power.saturating_mul(step * FIRST_BOUND_NANOS)
}

fn row_of(duration: u64) -> u32 {
    let passed = (1..ROWS).take_while(|row| row_bound(*row) <= duration);
    passed.last().unwrap_or(0)
}

/// Counts traces by column and row. If not all traces are read, the failed ones are read separately, because they are
/// few.
pub(crate) async fn distribution(
    surveyor: &Surveyor<'_>,
    budget: Budget,
) -> Result<DistributionResponse, PortError> {
    // A distribution must include the newest traces, so it never uses a shared sample.
    let anew = Surveyor {
        shared: None,
        ..*surveyor
    };
    let (sample, _) = anew.selected(&Selection::Failed, budget).await?;
    let sample = Arc::new(sample);
    if let Some(shared) = surveyor.shared {
        shared.put(surveyor.request, &sample);
    }
    Ok(counted(&sample, &surveyor.columns))
}

/// Counts each trace with its weight.
fn counted(sample: &Sample, columns: &Columns) -> DistributionResponse {
    let mut cells: BTreeMap<(u32, u32), [f64; 2]> = BTreeMap::new();
    let mut total = [0.0; 2];
    for trace in sample.weighted() {
        let place = (columns.of(trace.found.start), row_of(trace.found.duration));
        let cell = cells.entry(place).or_default();
        for count in [cell, &mut total] {
            count[0] += trace.sent;
            if trace.has_failed() {
                count[1] += trace.sent;
            }
        }
    }
    let rows = cells.keys().map(|(_, row)| *row);
    // Add an empty row on each side, so that no cell is at the edge.
    let lowest = rows.clone().min().unwrap_or(0).saturating_sub(1);
    let rows = rows.max().map_or(0..0, |highest| lowest..highest + 2);
    DistributionResponse {
        from: Instant(sample.receipt.from),
        to: Instant(sample.receipt.to),
        column_ms: nanos_to_ms(columns.width_nanos()),
        rows_ms: rows.map(|row| nanos_to_ms(row_bound(row))).collect(),
        cells: cells
            .into_iter()
            .map(|((column, row), [traces, failed])| {
                let row = u64::from(row - lowest);
                [u64::from(column), row, rounded(traces), rounded(failed)]
            })
            .collect(),
        traces: rounded(total[0]),
        failed: rounded(total[1]),
        slow_ms: nanos_to_ms(sample.slow_nanos()),
        is_estimate: sample.is_estimate(),
        receipt: sample.receipt.clone().into(),
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::UnixNanos;

    use super::super::sample::test_support::{found, sample};
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn rows_are_three_per_decade() {
        let bounds: Vec<u64> = (0..5).map(row_bound).collect();
        assert_eq!(bounds, [1_000, 2_000, 5_000, 10_000, 20_000]);
        for (duration, row) in [(0, 0), (1_999, 0), (2_000, 1), (9_999, 2), (10_000, 3)] {
            assert_eq!(row_of(duration), row, "{duration}");
        }
        assert_eq!(row_of(u64::MAX), ROWS - 1);
    }

    #[test]
    fn traces_are_counted_by_weight() {
        let mut failed = found(2, 150, 30 * MS);
        failed.error_count = 1;
        let traces = vec![
            (found(1, 110, 3 * MS), 20.0),
            (found(3, 120, 4 * MS), 20.0),
            (failed, 1.0),
        ];
        let columns = Columns::new(UnixNanos(100), UnixNanos(200), 2);
        let answer = counted(&sample(traces), &columns);
        assert_eq!(answer.rows_ms, [1.0, 2.0, 5.0, 10.0, 20.0, 50.0]);
        assert_eq!(answer.cells, [[0, 1, 40, 0], [1, 4, 1, 1]]);
        assert_eq!((answer.traces, answer.failed), (41, 1));
        assert!(answer.is_estimate);
        assert!((answer.slow_ms - 30.0).abs() < 1e-9);
        let empty = counted(&sample(Vec::new()), &columns);
        assert!(empty.rows_ms.is_empty() && empty.cells.is_empty() && !empty.is_estimate);
    }
}
