//! A copy of the state outside the group's directory, from which the log of a single node can be made again.

use std::io;
use std::path::Path;

use spandrel_model::ids::NodeId;
use spandrel_storage::disk::Disk;

use crate::recover::create_group_of_one;
use crate::state::ClusterState;
use crate::store::{Database, Identity};
use crate::types::{LogId, Vote};

/// Replaces the copy, durably.
///
/// # Errors
/// When the disk fails; the earlier copy then stays.
pub fn write(disk: &dyn Disk, path: &Path, state: &ClusterState) -> io::Result<()> {
    disk.write_atomically(path, &state.seal().map_err(io::Error::other)?)
}

/// Reads the copy.
///
/// # Errors
/// It is missing or damaged.
pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<ClusterState> {
    ClusterState::unseal(&disk.read(path)?).map_err(io::Error::other)
}

/// Whether a group's directory has a log, intact or not.
///
/// # Errors
/// When the disk fails.
pub fn has_log(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    Ok(disk.list(dir)?.contains(&Database::path_in(dir)))
}

/// Makes the log of a cluster whose only member is `node`. The cluster keeps its id, because no other node has votes or
/// entries that could contradict the new log.
///
/// # Errors
/// When the disk fails; the directory then has a whole log or none.
pub fn restore(disk: &dyn Disk, dir: &Path, node: NodeId, state: ClusterState) -> io::Result<()> {
    let last = LogId::new(Vote::new(1, node.0).leader_id, state.applied_index);
    disk.remove(&Identity::path(dir))?;
    let database = create_group_of_one(disk, dir, node.0, last, state)?;
    Ok(database.identity()?.write(disk, dir)?)
}
