//! Counts traces by start and duration.

use super::SurveyedTrace;
use crate::ids::UnixNanos;
use crate::limits::MAX_SURVEY_COLUMNS;

/// The least duration of the first row, in nanoseconds. That row also has all shorter traces.
const FIRST_BOUND_NANOS: u64 = 1_000;
/// Number of rows: three per power of ten, from a microsecond to the greatest duration in 64 bits.
const ROWS: u32 = 48;

/// The least duration of a row in nanoseconds: 1, 2 and 5 times each power of ten.
#[inline]
#[must_use]
pub fn row_bound(row: u32) -> u64 {
    let step = [1, 2, 5][(row % 3) as usize];
    10u64
        .saturating_pow(row / 3)
        .saturating_mul(step * FIRST_BOUND_NANOS)
}

/// The counts of one column and row.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct GridCell {
    /// The part of the range, from 0.
    pub column: u32,
    /// See [`row_bound`].
    pub row: u32,
    /// The weights of all its traces.
    pub traces: f64,
    /// The weights of the failed ones.
    pub failed: f64,
}

/// Columns of equal width, of which the last may extend beyond the range, and rows of durations.
#[derive(Debug, Clone, PartialEq)]
pub struct Grid {
    from: UnixNanos,
    column_nanos: u64,
    /// The bounds of all rows but the first.
    bounds: Vec<u64>,
    /// All traces and the failed ones, by column and row.
    counts: Vec<[[f64; 2]; ROWS as usize]>,
}

impl Grid {
    pub(super) fn new(from: UnixNanos, to: UnixNanos, columns: u32) -> Self {
        let columns = columns.clamp(1, MAX_SURVEY_COLUMNS);
        Self {
            from,
            column_nanos: to.since(from).div_ceil(columns.into()).max(1),
            bounds: (1..ROWS).map(row_bound).collect(),
            counts: vec![[[0.0; 2]; ROWS as usize]; columns as usize],
        }
    }

    /// The width of a column.
    #[must_use]
    pub fn column_nanos(&self) -> u64 {
        self.column_nanos
    }

    pub(super) fn add<Name>(&mut self, trace: &SurveyedTrace<Name>, weight: f64) {
        let row = self
            .bounds
            .partition_point(|bound| *bound <= trace.duration);
        self.add_cell(GridCell {
            column: u32::try_from(trace.start.since(self.from) / self.column_nanos)
                .unwrap_or(u32::MAX),
            row: u32::try_from(row).unwrap_or(ROWS),
            traces: weight,
            failed: if trace.error_count > 0 { weight } else { 0.0 },
        });
    }

    /// Adds counts, unless they lie outside the grid.
    #[inline]
    pub fn add_cell(&mut self, cell: GridCell) {
        let column = self.counts.get_mut(cell.column as usize);
        if let Some([traces, failed]) = column.and_then(|rows| rows.get_mut(cell.row as usize)) {
            *traces += cell.traces;
            *failed += cell.failed;
        }
    }

    /// The cells that are not empty, by column and row.
    pub fn cells(&self) -> impl Iterator<Item = GridCell> {
        let cells = (0..).zip(&self.counts).flat_map(|(column, rows)| {
            (0..)
                .zip(*rows)
                .map(move |(row, [traces, failed])| GridCell {
                    column,
                    row,
                    traces,
                    failed,
                })
        });
        cells.filter(|cell| cell.traces > 0.0)
    }
}
