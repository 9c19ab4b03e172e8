//! Brings the blocks of 0.2 and 0.1 up to the invariant of `merge`, once: very late spans may have a summary of their own
//! there, and no block lists the traces that it continues. No span is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::ids::Bucket;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, Stage, ignore_damage};
use spandrel_storage::block::BlockWrite;

use super::commit::store_merged;
use super::merge::{Split, merge_summaries};
use crate::error::WriteError;
use crate::limits::INDEX_STEP_SUMMARIES;

/// Examines each block that has not been, the newest first. One that fails is tried again at the next start.
pub(crate) async fn merge_released(shared: Arc<Shared>) {
    let node = Arc::clone(&shared);
    let list = move || {
        let mut all = node.storage.blocks.buckets().unwrap_or_default();
        all.retain(|block| {
            node.storage
                .blocks
                .has_listed_continued(block.bucket)
                .is_ok_and(|has| !has)
        });
        all
    };
    for block in shared.block(Stage::Index, list).await.into_iter().rev() {
        let mut next = Some(0);
        while let Some(after) = next {
            let node = Arc::clone(&shared);
            let stepped = shared.block(Stage::Index, move || {
                step(&node, block.bucket, after, block.last_sequence)
            });
            next = stepped.await.unwrap_or_else(|error| {
                tracing::warn!(bucket = block.bucket.0, %error, "very late spans in a block of an older version are not merged with their traces");
                None
            });
        }
    }
}

/// Examines some summaries after a sequence number, and returns the last one; `None` once it has passed `last`.
fn step(shared: &Shared, bucket: Bucket, after: u64, last: u64) -> Result<Option<u64>, WriteError> {
    let (blocks, hour) = (
        &shared.storage.blocks,
        bucket.start(shared.storage.bucket_nanos),
    );
    if after >= last {
        let _writer = shared.storage.lock_blocks();
        return Ok(blocks.note_listed_continued(bucket).map(|()| None)?);
    }
    let summaries = blocks.summaries(bucket, after, INDEX_STEP_SUMMARIES)?;
    let next = summaries.last().map_or(last, |(sequence, _)| *sequence);
    let may_continue =
        |one: &TraceSummary| !one.has_root() || one.start.min(one.decision.decided_at) < hour;
    let mut tenants: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (_, one) in summaries.into_iter().filter(|(_, one)| may_continue(one)) {
        tenants
            .entry(one.tenant)
            .or_default()
            .insert((one.shard, one.trace_id));
    }
    for (tenant, keys) in tenants {
        let (_writer, mut traces) = (shared.storage.lock_blocks(), Vec::new());
        for key in keys {
            let others = ignore_damage(key.1, blocks.fragments(&tenant, key.0, key.1))?;
            let mut split = Split {
                key,
                own: Vec::new(),
                others,
                is_compared: false,
                is_divided: false,
            };
            // The block may have gone meanwhile.
            let is_here = split.others.iter().any(|other| other.bucket == bucket);
            split.is_divided = is_here && split.has_moved_part(shared, &tenant);
            traces
                .extend((is_here && (split.others.len() > 1 || split.is_divided)).then_some(split));
        }
        let mut nothing = BlockWrite {
            bucket,
            tenant,
            pages: Vec::new(),
            summaries: Vec::new(),
        };
        let merged = merge_summaries(shared, &mut nothing, traces)?;
        store_merged(shared, (bucket, &nothing.tenant), merged)?;
    }
    Ok(Some(next))
}
