//! The figures of the root operations in both periods.

use super::causes::short;
use super::changes::FAILURE_MS;
use super::places::PlaceId;
use super::record::{Measure, Record};
use super::statistics::{LEAST_TRACES, ratio};
use super::{AFTER, BEFORE, ExplainRequest};
use crate::dto::{ExplainedOperation, RequestFigures};

pub(super) struct Root {
    pub(super) place: PlaceId,
    pub(super) sides: [Requests; 2],
}

/// Weighted sums.
#[derive(Clone, Copy, Default)]
pub(super) struct Requests {
    pub(super) count: f64,
    pub(super) failed: f64,
    pub(super) refused: f64,
    pub(super) ms: f64,
    pub(super) read: usize,
}

impl Record {
    /// The one that has lost most time comes first, and those of one period only come last.
    pub(super) fn roots(&self) -> Vec<Root> {
        let requests = self
            .observations
            .iter()
            .filter(|(key, _)| key.1 == Measure::Request);
        let mut roots = Vec::from_iter(requests.map(|(&(place, _), all)| {
            let mut sides = [Requests::default(); 2];
            for one in all {
                let trace = &self.traces[one.trace];
                let side = &mut sides[trace.planned.side];
                side.count += trace.sent;
                side.failed += trace.sent * f64::from(one.is_error);
                side.refused += trace.sent * f64::from(trace.is_refused);
                side.ms += trace.sent * one.sum;
                side.read += 1;
            }
            Root { place, sides }
        }));
        roots.sort_by(|one, other| {
            other
                .is_compared()
                .cmp(&one.is_compared())
                .then(other.lost_ms().total_cmp(&one.lost_ms()))
        });
        roots
    }
}

impl Root {
    pub(super) fn is_compared(&self) -> bool {
        self.sides.iter().all(|side| side.read >= LEAST_TRACES)
    }

    fn lost_ms(&self) -> f64 {
        let [before, after] = self
            .sides
            .map(|side| ratio(side.ms + side.failed * FAILURE_MS, side.count));
        (after - before) * self.sides[AFTER].count
    }

    pub(super) fn row(&self, record: &Record, request: &ExplainRequest) -> ExplainedOperation {
        let [before, after] = [BEFORE, AFTER].map(|side| {
            let Requests {
                count,
                failed,
                ms,
                read,
                ..
            } = self.sides[side];
            (read > 0).then(|| RequestFigures {
                rate: count / request.seconds(side),
                error_share: short(failed / count),
                mean_ms: short(ms / count),
                read: read as u64,
            })
        });
        let (service, operation) = (
            record.places.service(self.place).to_owned(),
            record.places[self.place].name.clone(),
        );
        ExplainedOperation {
            service,
            operation,
            before,
            after,
        }
    }
}
