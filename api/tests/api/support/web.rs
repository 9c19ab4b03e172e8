//! A fake store of traces with links, which searches them with the evaluator of the model.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::{MessageRows, TraceQuery};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::{TraceAbsence, TraceAnswer, TraceLookup};
use spandrel_model::search::{FoundTrace, Receipt, SearchAnswer, SearchRequest, TraceState};

use super::{FakeReader, found};

/// The traces by id. Higher ids count as newer.
#[derive(Default)]
pub struct Web {
    pub traces: BTreeMap<TraceId, Bytes>,
    pub dropped: Vec<TraceId>,
    pub cold: Vec<TraceId>,
    /// Their holders do not answer.
    pub unreachable: Vec<TraceId>,
    /// Their fetches never end.
    pub hanging: Vec<TraceId>,
    pub searches: Mutex<Vec<SearchRequest>>,
}

impl Web {
    pub async fn trace(&self, trace_id: TraceId) -> Result<TraceLookup, PortError> {
        if self.hanging.contains(&trace_id) {
            std::future::pending::<()>().await;
        }
        if self.unreachable.contains(&trace_id) {
            return Err(PortError::unavailable("holders_unreachable", "down", 1));
        }
        let Some(trace) = self.traces.get(&trace_id) else {
            let retained_since = UnixNanos(0);
            return Ok(TraceLookup::Absent(TraceAbsence::Unknown {
                retained_since,
                store_unchecked: false,
            }));
        };
        let is_dropped = self.dropped.contains(&trace_id);
        Ok(TraceLookup::Found(TraceAnswer {
            state: if is_dropped {
                TraceState::Dropped
            } else {
                TraceState::Kept
            },
            missing: Vec::new(),
            decision: None,
            span_count: 0,
            extent: None,
            is_cold: self.cold.contains(&trace_id),
            reader: Box::new(FakeReader {
                count: None,
                pieces: vec![trace.clone()].into_iter(),
                breaks: false,
            }),
        }))
    }

    pub fn search(&self, request: SearchRequest) -> SearchAnswer {
        let query = TraceQuery::new(&request.filter.query);
        let matches = |(id, trace): &(&TraceId, &Bytes)| {
            let mut rows = MessageRows::default();
            visit_spans(trace, &mut |context, span| rows.push(context, span)).unwrap();
            (request.include_dropped || !self.dropped.contains(id))
                && !query.evaluate(&mut rows).unwrap().is_empty()
        };
        let traces = self.traces.iter().rev().filter(matches).take(request.limit);
        let traces = traces.map(|(id, _)| FoundTrace {
            trace_id: *id,
            ..found()
        });
        let answer = SearchAnswer {
            traces: traces.collect(),
            next: None,
            receipt: Receipt::empty(request.filter.from, request.filter.to),
        };
        self.searches.lock().push(request);
        answer
    }
}
