//! Chooses the journal frames that a scan reads.
//!
//! Each frame has a rank, and as many of the lowest ranks are read as fit the limit. For a sample the ranks are spread
//! evenly over the journal. A query that needs whole traces cannot use a sample, so it takes the oldest frames. One that
//! must not be sampled takes all. Traces are forgotten as soon as their frames are ruled out, so the memory follows
//! the limit and not the load.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_assembler::LiveTrace;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId, TraceId};
use spandrel_runtime::AssemblerMessage;
use spandrel_storage::journal::FrameId;

use super::SpanSelection;
use crate::coverage::{Fault, Gap, Starts};
use crate::limits::{LISTED_SHARDS, MAX_SERIES_FRAME_BYTES, PROBED_FRAMES, PROBED_FRAMES_OF_SHARD};
use crate::paid::Paid;
use crate::store::Store;
use crate::store::port::storage_error;
use crate::store::task::Task;

/// 2^64 divided by the golden ratio: its multiples are as evenly spread as those of any number.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
/// Bytes that a frame takes in the lists, without its records.
const FRAME_BYTES: usize = 96;

pub(crate) const BEYOND_LIMIT: Gap = Gap::JournalBytes(MAX_SERIES_FRAME_BYTES as u64);

/// A live trace with spans in the chosen frames.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) shard: ShardId,
    pub(crate) probability: u64,
    pub(crate) starts: Starts,
    /// Spans that the shard has counted and that were not read yet.
    pub(crate) unread: u32,
    /// The lowest and the highest rank of its frames.
    pub(crate) ranks: (u64, u64),
    /// Whether the snapshot has spans of it; `None` until one of its spans is read.
    pub(crate) is_stored: Option<bool>,
}

/// A frame, and its records that live traces refer to.
pub(crate) type WantedFrame = (FrameId, Vec<(ShardId, Lsn)>);

/// The live traces and frames of the shards so far.
pub(crate) struct LiveFrames {
    pub(crate) traces: HashMap<TraceId, Listed, FixedState>,
    /// The kept traces that may have stored spans, each with its probability.
    pub(crate) continuing: Vec<(TraceId, u64)>,
    /// The frames to read, by rank.
    pub(crate) chosen: BTreeMap<u64, WantedFrame>,
    /// Only the time and the memory bound what is read.
    pub(crate) is_unlimited: bool,

    all: BTreeSet<FrameId>,
    /// The lowest rank that is ruled out.
    ruled_out: Option<u64>,
    /// The raw bytes of some frames, from which those of all are estimated.
    probed: BTreeMap<FrameId, usize>,
    is_sample: bool,
    memory: Paid,
}

/// Whether the blocks may have spans of a live trace in a cell that this node counts.
fn is_counted_in_part(store: &Store, shard: ShardId, trace: &LiveTrace) -> bool {
    let Ok(stored) = store.fragments_of_all(&[(shard, trace.trace_id)], Some(&store.starts)) else {
        return true;
    };
    stored
        .iter()
        .flatten()
        .any(|one| store.counts(one.bucket, shard))
}

impl LiveFrames {
    pub(crate) async fn list(store: &Arc<Store>, selection: &SpanSelection) -> Result<Self, Fault> {
        let task = Task::new(
            store,
            Self {
                traces: HashMap::default(),
                continuing: Vec::new(),
                chosen: BTreeMap::new(),
                all: BTreeSet::new(),
                ruled_out: None,
                probed: BTreeMap::new(),
                is_unlimited: !selection.may_sample,
                is_sample: selection.may_sample && selection.of_traces.is_empty(),
                memory: Paid::for_scan(&store.shared, 0)?,
            },
        );
        for shards in store.shards().chunks(LISTED_SHARDS) {
            let ask = |depth, reply| {
                AssemblerMessage::LiveTraces(
                    store.tenant.clone(),
                    store.starts.clone().into_inner(),
                    depth,
                    reply,
                )
            };
            let mut lists = store.ask_shards(shards, ask).await?;
            for (_, traces) in &mut lists {
                traces.retain(|trace| {
                    (trace.is_kept || selection.has_open_traces)
                        && !selection.left_out.contains(&trace.trace_id)
                });
            }
            if let more @ 1.. = lists.iter().map(|(_, traces)| traces.len()).sum() {
                task.state().pay(more)?;
                task.step(|frames, store| Ok(frames.add(store, lists)?))
                    .await?;
            }
        }
        Ok(task.into_state()?)
    }

    /// For a sample, the number of frames that each chosen one stands for.
    #[allow(clippy::cast_precision_loss)] // far fewer than 2^52 frames
    pub(crate) fn factor(&self) -> Option<f64> {
        let is_sampled = self.is_sample && self.ruled_out.is_some();
        is_sampled.then(|| self.all.len() as f64 / self.chosen.len().max(1) as f64)
    }

    /// Pays for the lists, and for so many traces that are about to be added.
    pub(crate) fn pay(&mut self, more_traces: usize) -> Result<(), PortError> {
        let records = self.chosen.values().map(|(_, records)| records.capacity());
        let bytes = self.traces.allocation_size()
            + more_traces * size_of::<LiveTrace>()
            + self.all.len() * FRAME_BYTES
            + records.sum::<usize>() * size_of::<(ShardId, Lsn)>();
        self.memory.resize(bytes)
    }

    /// Adds the traces of some shards.
    pub(crate) fn add(
        &mut self,
        store: &Store,
        lists: Vec<(ShardId, Vec<LiveTrace>)>,
    ) -> Result<(), PortError> {
        for (shard, mut traces) in lists {
            let continuing = traces
                .iter()
                .filter(|trace| trace.is_kept && trace.span_count == 0);
            self.continuing
                .extend(continuing.map(|trace| (trace.trace_id, trace.probability)));
            traces.retain(|trace| {
                let is_own = store.counts(trace.bucket, shard);
                // The node that counts the cell may not have the trace, or may have these spans in another cell.
                if !is_own
                    && (store.share.part.live.contains(shard)
                        || is_counted_in_part(store, shard, trace))
                {
                    store.note_in(
                        Gap::Divided,
                        &(trace.starts.0..=trace.starts.1),
                        Some(shard),
                    );
                }
                is_own
            });
            let ranks = self.add_frames(store, shard, &traces)?;
            for trace in traces {
                self.add_trace(store, shard, &trace, &ranks);
            }
        }
        self.forget_traces(store);
        self.pay(0)
    }

    /// Adds the frames of a shard's traces, and returns the rank of each record that the journal has.
    fn add_frames(
        &mut self,
        store: &Store,
        shard: ShardId,
        traces: &[LiveTrace],
    ) -> Result<BTreeMap<Lsn, u64>, PortError> {
        let journal = &store.shared.storage.journal;
        let records = traces.iter().flat_map(|trace| &trace.references);
        let (mut ranks, mut frames) = (BTreeMap::new(), Vec::new());
        for &lsn in BTreeSet::from_iter(records) {
            // A resync has repeated the spans of a record that a joining replica lacks.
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
        while !self.is_unlimited && self.chosen.len() > most.max(1) {
            self.ruled_out = self.chosen.pop_last().map(|(rank, _)| rank);
        }
    }

    fn add_trace(
        &mut self,
        store: &Store,
        shard: ShardId,
        trace: &LiveTrace,
        ranks: &BTreeMap<Lsn, u64>,
    ) {
        let starts = trace.starts.0..=trace.starts.1;
        let ranks = trace.references.iter().filter_map(|lsn| ranks.get(lsn));
        let Some((lowest, highest)) = ranks.clone().min().zip(ranks.max()) else {
            if trace.span_count > 0 {
                store.note_in(
                    Gap::damaged("the records of a trace are gone"),
                    &starts,
                    None,
                );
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
    fn forget_traces(&mut self, store: &Store) {
        let Some(ruled_out) = self.ruled_out else {
            return;
        };
        self.traces.retain(|_, trace| {
            if !self.is_sample && trace.ranks.1 >= ruled_out {
                store.note_in(BEYOND_LIMIT, &trace.starts, None);
                return false;
            }
            trace.ranks.0 < ruled_out
        });
    }
}
