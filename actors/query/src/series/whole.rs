//! Counts whole traces, for aggregations with structure, pipelines or fields of the trace.

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::evaluate::{SpanRows, add_trace_columns};
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::otlp::RawContext;
use spandrel_runtime::TraceSpans;
use spandrel_storage::block::FragmentLocation;
use xxhash_rust::xxh3::xxh3_64;

use super::Memory;
use super::scan::{Scan, Starts};
use super::tally::{Fault, Tally, Weighed, verdict_weight};
use crate::limits::{EVALUATION_BYTES_PER_BYTE, EVALUATION_BYTES_PER_SPAN};

/// The distinct spans of a trace that were read so far.
#[derive(Debug)]
pub(super) struct WholeTrace {
    pub(super) shard: ShardId,
    pub(super) trace_id: TraceId,
    pub(super) probability: u64,
    pub(super) spans: TraceSpans,
    hashes: HashSet<u64, FixedState>,
}

impl WholeTrace {
    pub(super) fn new((shard, trace_id): (ShardId, TraceId), probability: u64) -> Self {
        Self {
            shard,
            trace_id,
            probability,
            spans: TraceSpans::default(),
            hashes: HashSet::default(),
        }
    }

    /// Adds a span unless it has it, and returns by how much [`Self::memory_bytes`] has grown.
    pub(super) fn push(&mut self, context: &RawContext<'_>, span: &[u8]) -> usize {
        let before = self.memory_bytes();
        if self.hashes.insert(xxh3_64(span)) {
            self.spans.push(context, span);
        }
        self.memory_bytes() - before
    }

    /// Its memory, with the unused half of a buffer that grows, and with the columns of its evaluation.
    pub(super) fn memory_bytes(&self) -> usize {
        self.spans.bytes() * EVALUATION_BYTES_PER_BYTE
            + self.spans.len() * EVALUATION_BYTES_PER_SPAN
    }

    fn count(&self, scan: &Scan, tally: &mut Tally) -> Result<(), Fault> {
        let queries = scan.selections.of_traces.iter();
        let set_bytes = queries.map(|(_, one)| one.query.bytes_per_span()).max();
        let _sets = Memory::new(&scan.shared, self.spans.len() * set_bytes.unwrap_or(0))?;
        let mut rows = self.spans.rows();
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
            tally.add((scan, *number), &mut rows, &weighed, (&selected, 1.0))?;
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

/// Adds the spans of its `stored` fragments to each trace, and counts it. A trace that lacks a fragment does not count,
/// because its structure would be wrong.
pub(super) fn count_whole(
    scan: &Scan,
    mut traces: Vec<WholeTrace>,
    stored: &[Vec<FragmentLocation>],
    tally: &mut Tally,
) -> Result<(), Fault> {
    let (lacking, _memory) = read_stored(scan, &mut traces, stored)?;
    for (trace, lacking) in traces.iter().zip(&lacking) {
        if *lacking == 0 {
            trace.count(scan, tally)?;
        }
    }
    if lacking.iter().any(|spans| *spans > 0) {
        return Err(Fault::unreadable("a fragment of a trace is damaged"));
    }
    Ok(())
}

/// Returns how many stored spans of each trace could not be read, and the credit for the others.
fn read_stored(
    scan: &Scan,
    traces: &mut [WholeTrace],
    stored: &[Vec<FragmentLocation>],
) -> Result<(Vec<u32>, Memory), Fault> {
    let owners = stored.iter().enumerate();
    let owners = owners.flat_map(|(at, fragments)| std::iter::repeat_n(at, fragments.len()));
    let (owners, fragments) = (Vec::from_iter(owners), stored.concat());
    let mut unread: Vec<u32> = fragments.iter().map(|fragment| fragment.rows).collect();
    let (mut memory, mut bytes, mut paid) = (Memory::new(&scan.shared, 0)?, 0, Ok(()));
    let mut add = |at: usize, context: &RawContext<'_>, _, span: &[u8]| {
        let trace = owners.get(at).and_then(|owner| traces.get_mut(*owner));
        if let (Some(trace), Some(unread), Ok(())) = (trace, unread.get_mut(at), &paid) {
            *unread = unread.saturating_sub(1);
            bytes += trace.push(context, span);
            paid = memory.resize(bytes);
        }
    };
    let read = scan.shared.storage.blocks.visit_all(&fragments, &mut add);
    paid?;
    read.map_err(Fault::unreadable)?;
    let mut unread = unread.into_iter();
    let lacking = stored
        .iter()
        .map(|of_trace| unread.by_ref().take(of_trace.len()).sum());
    Ok((lacking.collect(), memory))
}
