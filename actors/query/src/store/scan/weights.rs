//! How the rows of a page, a frame or a trace count.

use std::ops::Range;

use spandrel_model::evaluate::WeightedRows;
use spandrel_model::ids::TraceId;

/// Neighbouring rows of one trace.
pub(crate) struct Run {
    pub(crate) rows: Range<u32>,
    pub(crate) trace_id: TraceId,
    /// The spans that each stands for by its verdict.
    pub(crate) weight: f64,
}

pub(crate) struct Weights {
    /// Ascending. Other rows do not count.
    pub(crate) runs: Vec<Run>,
    /// The rows among these that count elsewhere.
    pub(crate) repeated: Vec<u32>,
    /// If only a sample of the data is read, the spans that each one stands for.
    pub(crate) factor: f64,
}

impl Weights {
    /// For rows that all belong to one trace.
    pub(crate) fn of_trace(trace_id: TraceId, weight: f64) -> Self {
        Self {
            runs: vec![Run {
                rows: 0..u32::MAX,
                trace_id,
                weight,
            }],
            repeated: Vec::new(),
            factor: 1.0,
        }
    }

    /// Some ascending rows with the weights of their verdicts.
    pub(crate) fn of(&self, rows: Vec<u32>) -> WeightedRows {
        let (mut weights, mut at) = (vec![0.0; rows.len()], 0);
        for run in &self.runs {
            while let Some(row) = rows.get(at).filter(|row| **row < run.rows.end) {
                if *row >= run.rows.start {
                    weights[at] = run.weight;
                }
                at += 1;
            }
        }
        for at in self.repeated.iter().flat_map(|row| rows.binary_search(row)) {
            weights[at] = 0.0;
        }
        WeightedRows { rows, weights }
    }

    pub(crate) fn trace(&self, row: usize) -> TraceId {
        let at = self
            .runs
            .partition_point(|run| run.rows.end as usize <= row);
        self.runs
            .get(at)
            .map_or(TraceId([0; 16]), |run| run.trace_id)
    }
}
