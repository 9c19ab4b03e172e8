//! Commits pages to their block, with summaries that cover the earlier fragments of their traces too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, ignore_damage};
use spandrel_storage::block::{BlockError, BlockWrite, FragmentLocation};

use super::merge::{Merged, Split, may_have_earlier, merge_summaries};
use crate::error::WriteError;

/// The stored fragments that the late spans of a trace were compared with.
#[derive(Clone)]
pub struct Compared {
    /// Only blocks with spans that start then were read.
    pub starts: RangeInclusive<UnixNanos>,
    /// The trace's fragments in these.
    pub fragments: BTreeSet<(Bucket, Lsn)>,
}

impl Compared {
    /// Whether no fragment has come since. The pager compares without the lock, while a copy may bring the same spans.
    fn still_holds(&self, shared: &Shared, tenant: &TenantId, split: &Split) -> bool {
        let blocks = &shared.storage.blocks;
        let stored = || blocks.fragments_of_all(Bucket(0), tenant, &[split.key], &self.starts);
        let are_same = |found: &[FragmentLocation]| {
            found.len() == self.fragments.len()
                && found
                    .iter()
                    .all(|one| self.fragments.contains(&(one.bucket, one.fragment)))
        };
        are_same(&split.others) || stored().is_ok_and(|found| are_same(&found[0]))
    }
}

/// Origin of the spans in a write.
pub enum SpansFrom {
    /// This node's journal.
    Journal {
        /// The traces whose spans were compared with those in blocks.
        compared: BTreeMap<TraceId, Compared>,
        /// The traces that have further spans, or must be taken to.
        continuing: BTreeSet<TraceId>,
    },
    /// The block of another node.
    Node {
        /// Unreadable pages of the bucket. The write replaces what was on them.
        unreadable: BTreeSet<u64>,
    },
}

/// Writes pages to their block, and publishes their summaries to search. It refuses pages whose fragments are not those of the
/// summaries.
pub fn commit_pages(
    shared: &Shared,
    mut write: BlockWrite,
    from: &SpansFrom,
) -> Result<(), WriteError> {
    write.check()?;
    // The pager, the copier and the comparer all write. The lock makes them publish summaries in the order of their
    // sequence numbers.
    let _writer = shared.storage.lock_blocks();
    let (blocks, bucket) = (&shared.storage.blocks, write.bucket);
    let erased = shared.storage.journal.erased();
    let erased = erased.of_tenant(&write.tenant);
    if !erased.is_empty() && write.erase(erased)? && write.pages.is_empty() {
        return Ok(());
    }
    if let SpansFrom::Node { unreadable } = from {
        blocks.resolve_ids(&mut write, shared.node, unreadable)?;
    }
    let split = split_traces(shared, &write, from)?;
    let merged = merge_summaries(shared, &mut write, split)?;
    // This comes first. If the node stops in between, it covers spans that will be written again.
    store_merged(shared, (bucket, &write.tenant), merged)?;
    let committed = match from {
        SpansFrom::Node { unreadable } => blocks.commit_over(&write, unreadable),
        SpansFrom::Journal { .. } => blocks.commit(&write),
    };
    let sequences = committed?;
    let count = usize::try_from(sequences.end - sequences.start).unwrap_or(usize::MAX);
    if count == write.summaries.len() {
        publish(shared, bucket, sequences.zip(write.summaries));
    } else {
        // A crash happened after an earlier commit, before its traces were removed from the shard. The block knows
        // which summaries are new.
        let read = blocks.summaries(bucket, sequences.start.saturating_sub(1), count)?;
        publish(shared, bucket, read.into_iter());
    }
    Ok(())
}

/// Replaces stored summaries, and lists the traces that a block continues. A damaged block stays as it is.
pub(super) fn store_merged(
    shared: &Shared,
    (bucket, tenant): (Bucket, &TenantId),
    merged: Merged,
) -> Result<(), BlockError> {
    let blocks = &shared.storage.blocks;
    let unless_damaged = |written: Result<(), BlockError>| match written {
        Err(error) if error.is_damage() => {
            tracing::error!(%error, "merging the summaries of late spans failed, a block is damaged");
            Ok(())
        }
        written => written,
    };
    for (bucket, replaced) in merged.replaced {
        let sequences = blocks.replace_summaries(bucket, tenant, &replaced);
        unless_damaged(
            sequences.map(|sequences| publish(shared, bucket, sequences.zip(replaced))),
        )?;
    }
    for (bucket, united) in merged.united {
        unless_damaged(blocks.add_united(bucket, tenant, &united))?;
    }
    if merged.continued.is_empty() {
        return Ok(());
    }
    unless_damaged(blocks.add_continued(bucket, tenant, &merged.continued))
}

fn publish(shared: &Shared, bucket: Bucket, written: impl Iterator<Item = (u64, TraceSummary)>) {
    let written = written.map(|(at, summary)| (at, Arc::new(summary)));
    shared.storage.recent.add(bucket, written.collect());
}

/// The traces of a write that have other fragments, here, on other nodes or in archives.
fn split_traces(
    shared: &Shared,
    write: &BlockWrite,
    from: &SpansFrom,
) -> Result<Vec<Split>, WriteError> {
    let mut traces: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (number, summary) in write.summaries.iter().enumerate() {
        traces
            .entry((summary.shard, summary.trace_id))
            .or_default()
            .push(number);
    }
    let (may_continue, mut split_traces) = (shared.storage.may_continue(), Vec::new());
    let hour = write.bucket.start(shared.storage.bucket_nanos);
    let has_archives = !shared.cold.catalogue.hours().is_empty();
    let mut of_copies = match from {
        SpansFrom::Node { .. } => fragments_of_copies(shared, write),
        SpansFrom::Journal { .. } => BTreeMap::new(),
    };
    let has_unknown_archives = shared.last_unknown_hour(&write.tenant).is_some();
    for (key @ (shard, trace), numbers) in traces {
        let own = || numbers.iter().filter_map(|&at| write.summaries.get(at));
        // The archive of a copy's own hour has the same spans, so only the mark of the other node tells.
        let (compared, may_be_divided, has_earlier) = match from {
            SpansFrom::Journal {
                compared,
                continuing,
            } => {
                let (compared, has_earlier) = (compared.get(&trace), continuing.contains(&trace));
                (
                    compared,
                    compared.is_some() || has_earlier || own().any(&may_continue),
                    has_earlier,
                )
            }
            SpansFrom::Node { .. } => {
                let is_marked = own().any(|own| own.truncated);
                (
                    None,
                    is_marked,
                    is_marked && own().any(|own| may_have_earlier(own, hour)),
                )
            }
        };
        // A whole trace is written to the bucket of its verdict, and copies of its late spans are in the same or later buckets.
        let may_continue = may_be_divided || matches!(from, SpansFrom::Node { .. });
        let oldest = if may_continue {
            Bucket(0)
        } else {
            write.bucket
        };
        let blocks = &shared.storage.blocks;
        let mut others = match of_copies.remove(&key).filter(|_| !may_be_divided) {
            Some(others) => others,
            None => ignore_damage(
                trace,
                blocks.fragments_since(oldest, &write.tenant, shard, trace),
            )?,
        };
        others.retain(|other| {
            other.bucket != write.bucket || !own().any(|own| own.fragment == other.fragment)
        });
        let mut split = Split::of_stored(key, others);
        split.is_compared =
            compared.is_some_and(|it| it.still_holds(shared, &write.tenant, &split));
        let may_lack_earlier = has_earlier || (may_be_divided && has_unknown_archives);
        split.is_divided = (may_lack_earlier && split.others.is_empty())
            || (may_be_divided && has_archives && split.has_moved_part(shared, &write.tenant));
        // This node may never get the earlier hour, and must then tell queries about the trace. If the clock of the sender
        // is fast, only the number of spans shows that there is an earlier hour.
        let follows = |own: &TraceSummary| {
            let stored = split.others.iter().filter(|_| own.start >= hour);
            let rows = stored.map(|other| other.rows);
            rows.fold(rows_of(write, key), u32::saturating_add) < own.span_count
        };
        split.follows_other_hour = matches!(from, SpansFrom::Node { .. }) && own().any(follows);
        split.has_beginning = matches!(from, SpansFrom::Node { .. }) && !may_be_divided;
        let is_partial = split.is_divided || split.follows_other_hour;
        if !split.others.is_empty() || numbers.len() > 1 || is_partial {
            split_traces.push(Split {
                own: numbers,
                ..split
            });
        }
    }
    Ok(split_traces)
}

/// The stored fragments of the traces in a copy, from the blocks that their times name. It is empty after an error, so that
/// each trace is looked up by itself.
fn fragments_of_copies(
    shared: &Shared,
    write: &BlockWrite,
) -> BTreeMap<(ShardId, TraceId), Vec<FragmentLocation>> {
    let mut times = BTreeMap::new();
    for one in &write.summaries {
        let known = times.entry((one.shard, one.trace_id));
        let (start, end) = known.or_insert((one.start, one.start));
        (*start, *end) = (one.start.min(*start), one.end.max(one.start).max(*end));
    }
    let traces = Vec::from_iter(times.keys().copied());
    let times = Vec::from_iter(times.into_values().map(|(start, end)| start..=end));
    let blocks = &shared.storage.blocks;
    let found = blocks.fragments_of_copies(&write.tenant, &traces, &times);
    traces.into_iter().zip(found.unwrap_or_default()).collect()
}

/// The number of a trace's spans in a write.
pub(super) fn rows_of(write: &BlockWrite, trace: (ShardId, TraceId)) -> u32 {
    let fragments = write.pages.iter().flat_map(|page| page.fragments_of(trace));
    fragments.map(|fragment| fragment.rows).sum()
}
