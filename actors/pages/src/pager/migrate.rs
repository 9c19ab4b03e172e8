//! Brings the blocks of 0.2 and 0.1 up to the invariant of `merge`, once: very late spans may have a summary of their own
//! there, and no block lists the traces that it continues. No span is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use spandrel_assembler::EarlierPart;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, Stage, StoredTraces, ignore_damage};
use spandrel_storage::block::{BlockInfo, BlockWrite};

use super::commit::store_merged;
use super::merge::{Split, may_have_earlier, merge_summaries};
use crate::error::WriteError;
use crate::limits::{EARLIER_PARTS_PAUSE_MS, INDEX_STEP_SUMMARIES, MAX_EXAMINING_PAUSE_MS};

/// The traces of one tenant, each with whether other nodes have earlier spans of it.
type Traces = BTreeMap<(ShardId, TraceId), bool>;

/// Examines each block that has not been, the newest first. Queries name a damaged one themselves, and it is tried again
/// at the next start.
pub(crate) async fn migrate(shared: Arc<Shared>, cluster: Arc<dyn StoredTraces>) {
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
        shared.storage.unexamined.set(Some(block.bucket));
        let mut pause = Duration::from_millis(EARLIER_PARTS_PAUSE_MS);
        while let Err(error) = examine(&shared, &*cluster, &block).await {
            tracing::warn!(bucket = block.bucket.0, %error, "very late spans in a block of an older version are not merged with their traces");
            let is_damage = matches!(&error, WriteError::Block(error) if error.is_damage());
            if is_damage || !shared.storage.blocks.has_file(block.bucket) {
                break;
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(Duration::from_millis(MAX_EXAMINING_PAUSE_MS));
        }
    }
    shared.storage.unexamined.set(None);
}

async fn examine(
    shared: &Arc<Shared>,
    cluster: &dyn StoredTraces,
    block: &BlockInfo,
) -> Result<(), WriteError> {
    let (bucket, mut after) = (block.bucket, 0);
    let hour = bucket.start(shared.storage.bucket_nanos);
    while after < block.last_sequence {
        let blocks = Arc::clone(&shared.storage.blocks);
        let read = move || blocks.summaries(bucket, after, INDEX_STEP_SUMMARIES);
        let read = shared.block(Stage::Index, read).await?;
        after = read
            .last()
            .map_or(block.last_sequence, |(sequence, _)| *sequence);
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, one) in read
            .into_iter()
            .filter(|(_, one)| may_have_earlier(one, hour))
        {
            groups
                .entry((one.tenant.clone(), one.shard))
                .or_default()
                .push(one);
        }
        let mut tenants: BTreeMap<TenantId, Traces> = BTreeMap::new();
        for ((tenant, shard), summaries) in groups {
            let divided = continued_elsewhere(cluster, hour, &summaries).await;
            let traces = summaries
                .iter()
                .map(|one| ((shard, one.trace_id), divided.contains(&one.trace_id)));
            tenants.entry(tenant).or_default().extend(traces);
        }
        for (tenant, traces) in tenants {
            let node = Arc::clone(shared);
            shared
                .block(Stage::Index, move || merge(&node, bucket, tenant, traces))
                .await?;
        }
    }
    let node = Arc::clone(shared);
    let note = move || {
        let _writer = node.storage.lock_blocks();
        node.storage.blocks.note_listed_continued(bucket)
    };
    Ok(shared.block(Stage::Index, note).await?)
}

/// The traces that were kept or begun before the hour of their block, unless this node has all hours of their shard.
/// The summaries are of one tenant and shard. It waits for holders that are down.
async fn continued_elsewhere(
    cluster: &dyn StoredTraces,
    hour: UnixNanos,
    summaries: &[TraceSummary],
) -> BTreeSet<TraceId> {
    let (mut open, mut divided) = (Vec::from_iter(summaries), BTreeSet::new());
    while let Some(first) = open
        .first()
        .filter(|one| cluster.last_lacking_hour(one.shard).is_some())
    {
        let ids = Vec::from_iter(open.iter().map(|one| one.trace_id));
        let parts = cluster
            .earlier_parts(&first.tenant, first.shard, &ids)
            .await;
        for (own, part) in std::mem::take(&mut open).into_iter().zip(parts) {
            match part {
                EarlierPart::Kept {
                    decided_at, extent, ..
                } => {
                    divided.extend((decided_at.min(extent.0) < hour).then_some(own.trace_id));
                }
                EarlierPart::Unknown => open.push(own),
                EarlierPart::None => {}
            }
        }
        if !open.is_empty() {
            tokio::time::sleep(Duration::from_millis(EARLIER_PARTS_PAUSE_MS)).await;
        }
    }
    divided
}

fn merge(
    shared: &Shared,
    bucket: Bucket,
    tenant: TenantId,
    traces: Traces,
) -> Result<(), WriteError> {
    let (_writer, mut splits) = (shared.storage.lock_blocks(), Vec::new());
    for (key, is_elsewhere) in traces {
        let others = ignore_damage(
            key.1,
            shared.storage.blocks.fragments(&tenant, key.0, key.1),
        )?;
        let mut split = Split::of_stored(key, others);
        // The block may have gone meanwhile.
        let is_here = split.others.iter().any(|other| other.bucket == bucket);
        split.is_divided = is_here && (is_elsewhere || split.has_moved_part(shared, &tenant));
        splits.extend((is_here && (split.others.len() > 1 || split.is_divided)).then_some(split));
    }
    let mut nothing = BlockWrite {
        bucket,
        tenant,
        pages: Vec::new(),
        summaries: Vec::new(),
    };
    let merged = merge_summaries(shared, &mut nothing, splits)?;
    Ok(store_merged(shared, (bucket, &nothing.tenant), merged)?)
}
