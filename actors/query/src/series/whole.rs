//! Counts whole traces, for aggregations with structure, pipelines or fields of the trace.

use spandrel_model::evaluate::{SpanRows, add_trace_columns};
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::otlp::RawContext;
use spandrel_storage::block::FragmentLocation;

use super::partial::{Fault, PartialResult, Weighed, verdict_weight};
use super::scan::{Scan, Starts};
use crate::limits::EVALUATION_BYTES_PER_SPAN;
use crate::paid::{Paid, no_memory_for_series};
use crate::whole::{Group, WholeTrace};

/// A trace with the probability of its verdict, and the spans that were read so far.
#[derive(Debug)]
pub(super) struct WeighedTrace {
    pub(super) shard: ShardId,
    pub(super) trace_id: TraceId,
    pub(super) probability: u64,
    pub(super) whole: WholeTrace,
}

impl WeighedTrace {
    pub(super) fn new((shard, trace_id): (ShardId, TraceId), probability: u64) -> Self {
        Self {
            shard,
            trace_id,
            probability,
            whole: WholeTrace::default(),
        }
    }

    /// Adds a span unless it has it, and returns by how much [`Self::memory_bytes`] has grown.
    pub(super) fn push(&mut self, context: &RawContext<'_>, span: &[u8]) -> usize {
        let before = self.memory_bytes();
        self.whole.push(context, span);
        self.memory_bytes() - before
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.whole.memory_bytes(EVALUATION_BYTES_PER_SPAN)
    }

    fn count(&self, scan: &Scan, partial: &mut PartialResult) -> Result<(), Fault> {
        let queries = scan.selections.of_traces.iter();
        let set_bytes = queries.map(|(_, one)| one.query.bytes_per_span()).max();
        let _sets = Paid::for_scan(
            &scan.shared,
            self.whole.spans.len() * set_bytes.unwrap_or(0),
        )?;
        let mut rows = self.whole.spans.rows();
        let traces = |_| self.trace_id;
        for (number, selection) in &scan.selections.of_traces {
            let sets = selection.query.evaluate(&mut rows)?;
            if sets.is_empty() {
                continue;
            }
            let mut selected = vec![false; rows.len()];
            for row in sets.iter().flat_map(|set| &set.rows) {
                if let Some(is_selected) = selected.get_mut(*row as usize) {
                    *is_selected = true;
                }
            }
            add_trace_columns(&mut rows, &selection.fields)?;
            let verdicts = vec![verdict_weight(scan, self.probability); rows.len()];
            let weighed = Weighed::new(scan, &mut rows, verdicts, &traces)?;
            partial.add((scan, *number), &mut rows, &weighed, (&selected, 1.0))?;
        }
        Ok(())
    }
}

/// The stored fragments of each trace, in the blocks that have spans with such starts.
pub(super) fn locate(
    scan: &Scan,
    traces: &[(ShardId, TraceId)],
    starts: &Starts,
) -> Result<Vec<Vec<FragmentLocation>>, Fault> {
    let (tenant, blocks) = (&scan.request.tenant, &scan.shared.storage.blocks);
    let oldest = scan.shared.hidden_before(tenant);
    let found = blocks.fragments_of_all(oldest, tenant, traces, starts);
    found.map_err(Fault::unreadable)
}

/// Adds the spans of its `stored` fragments to each trace, and counts it.
pub(super) fn count_whole(
    scan: &Scan,
    traces: Vec<WeighedTrace>,
    stored: &[Vec<FragmentLocation>],
    partial: &mut PartialResult,
) -> Result<(), Fault> {
    count_group(scan, traces, partial, |group| {
        group.read_stored(&scan.shared, stored, scan.selections.projection.as_ref());
        Ok(())
    })
}

/// Counts traces once `read` has added their other spans. A trace that lacks a fragment does not count, because its
/// structure would be wrong.
pub(super) fn count_group(
    scan: &Scan,
    mut traces: Vec<WeighedTrace>,
    partial: &mut PartialResult,
    read: impl FnOnce(&mut Group<'_>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let mut paid = Paid::for_scan(&scan.shared, 0)?;
    let begun = traces.iter_mut().map(|one| std::mem::take(&mut one.whole));
    let bytes = (EVALUATION_BYTES_PER_SPAN, usize::MAX);
    let mut group = Group::new(begun.collect(), bytes, &mut paid);
    read(&mut group)?;
    let read = group.into_traces().ok_or_else(no_memory_for_series)?;
    let mut outcome = Ok(());
    for (trace, whole) in traces.into_iter().zip(read) {
        match whole.unreadable {
            0 => WeighedTrace { whole, ..trace }.count(scan, partial)?,
            _ => outcome = Err(Fault::unreadable("a fragment of a trace is damaged")),
        }
    }
    outcome
}
