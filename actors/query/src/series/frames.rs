//! Chooses the journal frames that a query for series reads.
//!
//! Each frame has a rank, and as many of the lowest ranks are read as fit the limit. For a sample the ranks are spread
//! evenly over the journal. A query that needs whole traces cannot use a sample, so it takes the oldest frames. Traces
//! are forgotten as soon as their frames are ruled out, so the memory follows the limit and not the load.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_assembler::LiveTrace;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId, TraceId};
use spandrel_storage::journal::FrameId;

use super::gaps::Gaps;
use super::scan::{Scan, Starts};
use super::whole::locate;
use crate::limits::{MAX_SERIES_FRAME_BYTES, PROBED_FRAMES, PROBED_FRAMES_OF_SHARD};
use crate::paid::Paid;
use crate::storage_error;

/// 2^64 divided by the golden ratio: its multiples are as evenly spread as those of any number.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
/// Bytes that a frame takes in the lists, without its records.
const FRAME_BYTES: usize = 96;

/// A live trace with spans in the chosen frames.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) shard: ShardId,
    pub(super) probability: u64,
    pub(super) starts: Starts,
    /// Spans that the shard has counted and that were not read yet.
    pub(super) unread: u32,
    /// The lowest and the highest rank of its frames.
    pub(super) ranks: (u64, u64),
    /// Whether the snapshot has spans of it; `None` until one of its spans is read.
    pub(super) is_stored: Option<bool>,
}

/// A frame, and its records that live traces refer to.
pub(super) type WantedFrame = (FrameId, Vec<(ShardId, Lsn)>);

/// The live traces and frames of the shards so far.
pub(super) struct LiveFrames {
    pub(super) traces: HashMap<TraceId, Listed, FixedState>,
    /// The frames to read, by rank.
    pub(super) chosen: BTreeMap<u64, WantedFrame>,
    pub(super) gaps: Gaps,
    all: BTreeSet<FrameId>,
    /// The lowest rank that is ruled out.
    ruled_out: Option<u64>,
    /// The raw bytes of some frames, from which those of all are estimated.
    probed: BTreeMap<FrameId, usize>,
    is_sample: bool,
    memory: Paid,
}

/// Whether the blocks may have spans of a live trace in a cell that this node counts.
fn is_counted_in_part(scan: &Scan, shard: ShardId, trace: &LiveTrace) -> bool {
    let Ok(stored) = locate(scan, &[(shard, trace.trace_id)], &scan.starts) else {
        return true;
    };
    stored
        .iter()
        .flatten()
        .any(|one| scan.cells.contains(one.bucket, shard))
}

impl LiveFrames {
    pub(super) fn new(scan: &Scan) -> Result<Self, PortError> {
        Ok(Self {
            traces: HashMap::default(),
            chosen: BTreeMap::new(),
            gaps: Gaps::default(),
            all: BTreeSet::new(),
            ruled_out: None,
            probed: BTreeMap::new(),
            is_sample: scan.selections.of_traces.is_empty(),
            memory: Paid::for_scan(&scan.shared, 0)?,
        })
    }

    /// For a sample, the number of frames that each chosen one stands for.
    #[allow(clippy::cast_precision_loss)] // far fewer than 2^52 frames
    pub(super) fn factor(&self) -> Option<f64> {
        let is_sampled = self.is_sample && self.ruled_out.is_some();
        is_sampled.then(|| self.all.len() as f64 / self.chosen.len().max(1) as f64)
    }

    /// Pays for the lists, and for so many traces that are about to be added.
    pub(super) fn pay(&mut self, more_traces: usize) -> Result<(), PortError> {
        let records = self.chosen.values().map(|(_, records)| records.capacity());
        let bytes = self.traces.allocation_size()
            + more_traces * size_of::<LiveTrace>()
            + self.all.len() * FRAME_BYTES
            + records.sum::<usize>() * size_of::<(ShardId, Lsn)>();
        self.memory.resize(bytes)
    }

    /// Adds the traces of some shards.
    pub(super) fn add(
        &mut self,
        scan: &Scan,
        lists: Vec<(ShardId, Vec<LiveTrace>)>,
    ) -> Result<(), PortError> {
        for (shard, mut traces) in lists {
            traces.retain(|trace| trace.is_kept || scan.selections.has_open_traces);
            traces.retain(|trace| {
                let is_own = scan.cells.contains(trace.bucket, shard);
                // The node that counts the cell may not have the trace, or may have these spans in another cell.
                if !is_own
                    && (scan.cells.live.contains(shard) || is_counted_in_part(scan, shard, trace))
                {
                    self.gaps.divided(trace.starts.0..=trace.starts.1, shard);
                }
                is_own
            });
            let ranks = self.add_frames(scan, shard, &traces)?;
            for trace in traces {
                self.add_trace(shard, &trace, &ranks);
            }
        }
        self.forget_traces();
        self.pay(0)
    }

    /// Adds the frames of a shard's traces, and returns the rank of each record that the journal has.
    fn add_frames(
        &mut self,
        scan: &Scan,
        shard: ShardId,
        traces: &[LiveTrace],
    ) -> Result<BTreeMap<Lsn, u64>, PortError> {
        let journal = &scan.shared.storage.journal;
        let records = traces.iter().flat_map(|trace| &trace.references);
        let (mut ranks, mut frames) = (BTreeMap::new(), Vec::new());
        for &lsn in BTreeSet::from_iter(records) {
            // A replica that has joined lacks older records, but has others that repeat their spans.
            let Some(id) = journal.locate(shard, lsn).map_err(storage_error)? else {
                continue;
            };
            let rank = id.0.wrapping_mul(if self.is_sample { GOLDEN } else { 1 });
            if self.ruled_out.is_none_or(|lowest| rank < lowest) {
                let frame = self.chosen.entry(rank).or_insert((id, Vec::new()));
                frame.1.push((shard, lsn));
            }
            ranks.insert(lsn, rank);
            frames.push(id);
        }
        self.all.extend(&frames);
        let spacing = frames.len().div_ceil(PROBED_FRAMES_OF_SHARD).max(1);
        for &id in frames.iter().skip(spacing / 2).step_by(spacing) {
            if self.probed.len() < PROBED_FRAMES
                && let Ok(frame) = journal.frame(id)
            {
                self.probed.insert(id, frame.raw_bytes());
            }
        }
        self.rule_out_frames();
        Ok(ranks)
    }

    fn rule_out_frames(&mut self) {
        let bytes: usize = self.probed.values().sum();
        let Some(most) = (MAX_SERIES_FRAME_BYTES * self.probed.len()).checked_div(bytes) else {
            return;
        };
        while self.chosen.len() > most.max(1) {
            self.ruled_out = self.chosen.pop_last().map(|(rank, _)| rank);
        }
    }

    fn add_trace(&mut self, shard: ShardId, trace: &LiveTrace, ranks: &BTreeMap<Lsn, u64>) {
        let starts = trace.starts.0..=trace.starts.1;
        let ranks = trace.references.iter().filter_map(|lsn| ranks.get(lsn));
        let Some((lowest, highest)) = ranks.clone().min().zip(ranks.max()) else {
            if trace.span_count > 0 {
                self.gaps
                    .unreadable(starts, &"the records of a trace are gone");
            }
            return;
        };
        let listed = Listed {
            shard,
            probability: trace.probability,
            starts,
            unread: trace.span_count,
            ranks: (*lowest, *highest),
            is_stored: None,
        };
        self.traces.insert(trace.trace_id, listed);
    }

    /// Removes the traces that have no span in the sample, or that cannot be read whole.
    fn forget_traces(&mut self) {
        let Some(ruled_out) = self.ruled_out else {
            return;
        };
        self.traces.retain(|_, trace| {
            if !self.is_sample && trace.ranks.1 >= ruled_out {
                self.gaps.beyond_journal_limit(trace.starts.clone());
                return false;
            }
            trace.ranks.0 < ruled_out
        });
    }
}
