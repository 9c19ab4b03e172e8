//! Reads a kept trace for the facts that lead to its neighbours.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_assembler::limits::MAX_LINKED_SPANS;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_FLOW_TRACES;
use spandrel_model::otlp::{RawSpan, link_targets, visit_spans};
use spandrel_model::ports::{Query, TraceLookup};
use spandrel_runtime::{Shared, Stage};

use super::jobs::Task;

/// Most targets that are read of a trace: a job's budget, and as many that the job may know already.
#[allow(clippy::cast_possible_truncation)] // a small constant
const MAX_TARGETS: usize = 2 * MAX_FLOW_TRACES as usize;

/// The facts of a trace that a job needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) has_error: bool,
    pub(super) has_producer: bool,
    /// The first other traces that it has links to, in the order of span start and link.
    pub(super) targets: Vec<TraceId>,
}

/// The facts of the pieces so far.
#[derive(Default)]
struct Reading {
    contents: Contents,
    /// The start and the id of a span, the number of its link, and the target.
    links: Vec<(u64, [u8; 8], usize, TraceId)>,
}

impl Reading {
    fn add(mut self, own: TraceId, piece: &[u8]) -> Option<Self> {
        let mut visit = |_: &_, message| {
            let span = RawSpan::read(message);
            self.contents.has_error |= span.status == StatusCode::Error;
            self.contents.has_producer |= span.kind == SpanKind::Producer;
            let id = span.span_id.try_into().unwrap_or_default();
            let targets = link_targets(message)
                .filter(|target| *target != own)
                .enumerate();
            self.links
                .extend(targets.map(|(at, target)| (span.start, id, at, target)));
        };
        visit_spans(piece, &mut visit).ok()?;
        self.links.sort_unstable();
        let mut seen = BTreeSet::new();
        self.links
            .retain(|link| seen.len() < MAX_TARGETS && seen.insert(link.3));
        Some(self)
    }
}

/// Fetches a trace from the cluster; `None` if that fails.
pub(super) async fn read(shared: &Arc<Shared>, query: &dyn Query, task: &Task) -> Option<Contents> {
    let TraceLookup::Found(mut trace) = query.trace(&task.tenant, task.trace_id).await.ok()? else {
        return None;
    };
    // Each of a batch job's many failed consumers would read it again.
    if !task.is_of_seed() && trace.span_count > MAX_LINKED_SPANS {
        return Some(Contents::default());
    }
    let trace_id = task.trace_id;
    let mut reading = Reading::default();
    while let Some(piece) = trace.reader.next().await.ok()? {
        let (bytes, add) = (piece.len(), move || reading.add(trace_id, &piece));
        reading = shared.compute(Stage::Query, bytes, add).await?;
    }
    // A part that leads nowhere says nothing about the rest.
    let leads_on = reading.contents.has_producer || !reading.links.is_empty();
    (trace.is_complete() || leads_on).then(|| Contents {
        targets: reading.links.iter().map(|link| link.3).collect(),
        ..reading.contents
    })
}
