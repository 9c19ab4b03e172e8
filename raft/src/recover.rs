//! Makes a new group of one from the directory of a node whose group has lost its majority for good. Only an operator
//! can know that, and no process may have the directory open: a running group must not have its log changed.
//!
//! - It takes the state after the last entry of the log, committed or not. Such an entry may have been committed by the
//!   lost majority, and a node that forgot a failover would lose the spans of a shard.
//! - The new group has another cluster id. With the old one, lost nodes that come back could elect a leader together,
//!   and the links would let it speak to the survivors.
//! - Every shard gets a new term, which fences everything sent before.
//!
//! Changing the members of the running group by force would allow two clusters: the lost majority may be alive behind a
//! partition.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use spandrel_model::ids::NodeId;
use spandrel_model::settings::{ClusterSetting, ColdTier, Kind};
use spandrel_storage::disk::Disk;

use crate::error::OpenError;
use crate::open::open_existing;
use crate::state::tenancy::DocumentKey;
use crate::state::{ClusterState, Conflict, Losses};
use crate::store::{Database, Identity, StateMachine, StoreError};
use crate::types::{LogId, Membership, SnapshotMeta};

/// Position of the last entry of a node's log. If one log ends later than another, it contains every committed entry of
/// the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The term of the last entry.
    pub term: u64,
    /// The leader that wrote it: in openraft a term may have several leaders, later ones with higher ids.
    pub leader: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// The cluster as a node's directory describes it.
#[derive(Debug, Clone)]
pub struct Survey {
    /// The node that the directory belongs to.
    pub node: NodeId,
    /// The end of its log.
    pub end: LogEnd,
    /// The voters after the last entry of its log.
    pub voters: BTreeSet<NodeId>,
    /// The state after the last entry of its log. That entry may be committed or not: the directory cannot always tell.
    pub state: ClusterState,
}

impl Survey {
    /// Describes the cluster `cluster_id` that is made from this directory.
    #[must_use]
    pub fn recovered_as(&self, cluster_id: u64) -> RecoveredCluster {
        RecoveredCluster {
            from: self.state.cluster_id,
            cluster_id,
            end: self.end,
        }
    }
}

/// Data that the other survivors need to join the new cluster: its id, and the end of the log it was made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveredCluster {
    /// The cluster that was lost.
    pub from: u64,
    /// The new cluster.
    pub cluster_id: u64,
    /// The end of the log that it was made from.
    pub end: LogEnd,
}

impl fmt::Display for RecoveredCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            from,
            cluster_id,
            end,
        } = self;
        let LogEnd {
            term,
            leader,
            index,
        } = end;
        write!(f, "{from:016x}-{cluster_id:016x}-{term}-{leader}-{index}")
    }
}

impl FromStr for RecoveredCluster {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = || {
            format!("`{text}` is not what `spandrel node recover` has said on the first survivor")
        };
        let parts: Vec<&str> = text.split('-').collect();
        let [from, cluster_id, term, leader, index] = parts[..] else {
            return Err(malformed());
        };
        let id = |text: &str| u64::from_str_radix(text, 16).map_err(|_| malformed());
        let number = |text: &str| text.parse().map_err(|_| malformed());
        Ok(Self {
            from: id(from)?,
            cluster_id: id(cluster_id)?,
            end: LogEnd {
                term: number(term)?,
                leader: number(leader)?,
                index: number(index)?,
            },
        })
    }
}

/// The claim of a recovered cluster to a cold store outside its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreClaim {
    /// It only reads the store, whose cluster may still run.
    Leave,
    /// It becomes the owner at its start.
    TakeOver,
}

/// Why a directory cannot be recovered. It is then unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// A file cannot be read or written.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// There is no group in the directory, or it has never known the settings.
    #[error("`{}` holds no settings of a cluster: a node that was just made to follow a recovered cluster gets them when it joins", path.display())]
    Empty {
        /// The group's directory.
        path: PathBuf,
    },
    /// A lost node is unknown, or no node would remain.
    #[error("the lost nodes: {0}")]
    Lost(#[from] Conflict),
    /// The directory's own node is among the lost ones.
    #[error("node {node} is the one that this directory belongs to: it is not lost")]
    OwnNode {
        /// The node.
        node: u64,
    },
    /// The directory's own node has been removed from the cluster.
    #[error(
        "node {node}, to which this directory belongs, was removed from the cluster: recover from another one"
    )]
    Removed {
        /// The node.
        node: u64,
    },
    /// The directory belongs to another cluster than the lost one.
    #[error("the directory belongs to cluster {found:016x}, and {expected:016x} was recovered")]
    OtherCluster {
        /// The cluster that was recovered.
        expected: u64,
        /// The directory's.
        found: u64,
    },
    /// This node's log goes further than the one that the cluster was recovered from.
    #[error(
        "this node's log goes to entry {} of term {}, that of the recovered cluster to {} of {}: what was agreed on in between would be lost; recover from this node instead, from copies of all directories",
        own.index, own.term, recovered.index, recovered.term
    )]
    Ahead {
        /// The end of this node's log.
        own: LogEnd,
        /// The end of the log that the cluster was recovered from.
        recovered: LogEnd,
    },
}

impl From<StoreError> for RecoverError {
    fn from(error: StoreError) -> Self {
        Self::Open(OpenError::Store(error))
    }
}

/// Reads the state of the cluster from a directory.
///
/// # Errors
/// [`RecoverError`]: the directory has no settings, or cannot be read.
pub fn survey(disk: &dyn Disk, dir: &Path) -> Result<Survey, RecoverError> {
    let (survey, _) = read(disk, dir)?;
    Ok(survey)
}

/// Makes the node of this directory the only voter of a new cluster, without the lost nodes. The old log stays beside
/// the new one.
///
/// # Errors
/// [`RecoverError`]; after an error of the disk, call it again.
pub fn recover(
    disk: &dyn Disk,
    dir: &Path,
    cluster_id: u64,
    lost: &BTreeSet<NodeId>,
    claim: StoreClaim,
) -> Result<(RecoveredCluster, Losses), RecoverError> {
    let (survey, last) = read(disk, dir)?;
    let node = survey.node.0;
    if lost.contains(&survey.node) {
        return Err(RecoverError::OwnNode { node });
    }
    if !survey.state.nodes.contains_key(&survey.node) {
        return Err(RecoverError::Removed { node });
    }
    let (mut state, losses) = survey.state.without(cluster_id, lost)?;
    if claim == StoreClaim::Leave {
        leave_store(&mut state);
    }
    replace(disk, dir, survey.state.cluster_id, |disk, dir| {
        create_group_of_one(disk, dir, node, last, state)
    })?;
    Ok((survey.recovered_as(cluster_id), losses))
}

/// Creates a log that begins after `last` with this state, and with `node` as its only voter.
pub(crate) fn create_group_of_one(
    disk: &dyn Disk,
    dir: &Path,
    node: u64,
    last: LogId,
    mut state: ClusterState,
) -> Result<Database, StoreError> {
    let entry = LogId::new(*last.committed_leader_id(), last.index + 1);
    state.epoch = entry.index;
    state.applied_index = entry.index;
    state.check();
    let voter = openraft::Membership::new_with_defaults(vec![BTreeSet::from([node])], [node]);
    let meta = SnapshotMeta {
        last_log_id: Some(entry),
        last_membership: Membership::new(Some(entry), voter),
    };
    let identity = Identity {
        cluster_id: state.cluster_id,
        node,
        founder: false,
    };
    Database::create_from(disk, dir, identity, &entry, &meta, &state)
}

/// A cluster takes its store from the owner that its settings name. With its own id there, it takes it from nobody.
fn leave_store(state: &mut ClusterState) {
    let Some(mut tier) = ColdTier::in_force(state).filter(|tier| tier.url.is_some()) else {
        return;
    };
    tier.owner = state.cluster_id;
    let key = DocumentKey::new(Kind::COLD.stored_as, Kind::COLD.document_name(""));
    if let Some(document) = Arc::make_mut(&mut state.tenancy).documents.get_mut(&key) {
        Arc::make_mut(document).text = tier.print();
    }
}

/// Makes the node of this directory a member of a cluster that was recovered on another node. It gets the settings from
/// there when it joins; the rest of its data directory stays.
///
/// # Errors
/// As [`recover`]; also when this node's log goes further than that of the recovered cluster.
pub fn follow(
    disk: &dyn Disk,
    dir: &Path,
    recovered: &RecoveredCluster,
) -> Result<NodeId, RecoverError> {
    // An earlier call may have done this, perhaps in part: keep what the node has stored since.
    if let Some(database) = open_existing(disk, dir)? {
        let identity = database.identity()?;
        if identity.cluster_id == recovered.cluster_id {
            identity.write(disk, dir)?;
            return Ok(NodeId(identity.node));
        }
    }
    let (survey, _) = read(disk, dir)?;
    let found = survey.state.cluster_id;
    if found != recovered.from {
        let expected = recovered.from;
        return Err(RecoverError::OtherCluster { expected, found });
    }
    if survey.end > recovered.end {
        return Err(RecoverError::Ahead {
            own: survey.end,
            recovered: recovered.end,
        });
    }
    let identity = Identity {
        cluster_id: recovered.cluster_id,
        node: survey.node.0,
        founder: false,
    };
    replace(disk, dir, found, |disk, dir| {
        Database::create(disk, dir, identity)
    })?;
    Ok(survey.node)
}

/// The cluster as the directory describes it, and the last entry of its log.
fn read(disk: &dyn Disk, dir: &Path) -> Result<(Survey, LogId), RecoverError> {
    let empty = || RecoverError::Empty {
        path: dir.to_owned(),
    };
    let database = open_existing(disk, dir)?.ok_or_else(empty)?;
    let identity = database.identity()?;
    let (state, members, last) = StateMachine::load(database)?.into_end()?;
    let last = last.filter(|_| state.is_seeded()).ok_or_else(empty)?;
    let survey = Survey {
        node: NodeId(identity.node),
        end: LogEnd {
            term: last.committed_leader_id().term,
            leader: last.committed_leader_id().node_id,
            index: last.index,
        },
        voters: members.voter_ids().map(NodeId).collect(),
        state: (*state).clone(),
    };
    Ok((survey, last))
}

/// Replaces the log and keeps the old one as a backup. The identity file is removed first and written last: after a
/// crash at any point the directory is unchanged, or recovered.
fn replace(
    disk: &dyn Disk,
    dir: &Path,
    from: u64,
    create: impl FnOnce(&dyn Disk, &Path) -> Result<Database, StoreError>,
) -> Result<(), StoreError> {
    let (log, beside) = (Database::path_in(dir), Identity::path(dir));
    let fail = |path: &Path, what| {
        let path = path.to_owned();
        move |error| StoreError::new(&path, what, error)
    };
    let backup = dir.join(format!("raft.redb.of-{from:016x}"));
    let bytes = disk.read(&log).map_err(fail(&log, "read"))?;
    disk.write_atomically(&backup, &bytes)
        .map_err(fail(&backup, "write"))?;
    if Identity::read(disk, dir)?.is_some() {
        disk.remove(&beside).map_err(fail(&beside, "remove"))?;
        disk.sync_dir(dir).map_err(fail(dir, "sync"))?;
    }
    create(disk, dir)?.identity()?.write(disk, dir)
}
