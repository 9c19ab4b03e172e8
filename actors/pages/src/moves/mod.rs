//! Moves older hours from full disks to emptier ones, such as that of a new node.
//!
//! The emptier node drives each move, and the replicated holders are its only state, so any node may crash at any step:
//!
//! 1. The taker tells all nodes how full its disk is. Each one that is much fuller offers an hour.
//! 2. The taker copies the hour of the fullest, as it would for a repair, and becomes a further holder.
//! 3. It asks again. An hour that both hold is offered first, and the taker answers with the tallies of its own block.
//! 4. If the giver counts the same spans, it withdraws as a holder. It removes its block once no query can still expect it.
//!
//! `moves` in the crate `cluster` says which hours may move.

mod giver;
mod taker;

use std::collections::BTreeMap;

pub(crate) use giver::Giver;
use spandrel_cluster::moves::DiskFill;
use spandrel_model::ids::{Bucket, ShardId};
use spandrel_runtime::Shared;
use spandrel_storage::block::{BlockVersion, Tally};
pub(crate) use taker::{Taker, Taking};

use crate::anti_entropy::PeerError;
use crate::re_replication::CopierArguments;

fn own_disk(shared: &Shared) -> DiskFill {
    let (used, usable) = shared.pressure.disk.fill();
    DiskFill { used, usable }
}

/// The version of this node's block and its spans by shard. The comparer counts them after the first call.
fn counted(
    node: &CopierArguments,
    bucket: Bucket,
) -> Result<(BlockVersion, BTreeMap<ShardId, Tally>), PeerError> {
    let block = node.shared.storage.blocks.block(bucket);
    let block = block.map_err(|error| PeerError::Failed(error.to_string()))?;
    let block = block.ok_or_else(|| PeerError::Failed("there is no block".to_owned()))?;
    let Some(inventory) = node.inventories.current(bucket, block.version()) else {
        // A seal would change the version.
        if block.sealed {
            node.inventories.request(bucket);
        }
        let reason = "the block must be sealed and counted first";
        return Err(PeerError::NotReady(reason.to_owned()));
    };
    if !inventory.damaged.is_empty() {
        return Err(PeerError::Failed("a page is damaged".to_owned()));
    }
    let mut shards = BTreeMap::<ShardId, Tally>::new();
    for (slice, tally) in &inventory.tallies {
        // A full disk has no room to remove the expired traces of a tenant from a block, but an empty one does.
        if node.shared.hidden_before(&slice.tenant) <= bucket {
            let sum = shards.entry(slice.shard).or_default();
            *sum = sum.plus(*tally);
        }
    }
    Ok((block.version(), shards))
}
