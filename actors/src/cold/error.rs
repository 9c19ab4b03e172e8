//! The reasons why work for the cold tier fails, in the words of `cold status`.

use spandrel_model::error::PortError;
use spandrel_raft::ProposeError;
use spandrel_runtime::StoreError;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_storage::archive::ArchiveError;
use spandrel_storage::block::BlockError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ColdError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the store has no object `owner`, so it counts as unreachable: check that its directory is mounted, or that bucket and prefix exist. Only `spandrel cold on` writes that object again. If the store is lost for good, `spandrel cold on URL --i-accept-loss` gives up its hours"
    )]
    NoOwner,
    /// With the id of this cluster.
    #[error(
        "the store's object `owner` is damaged, so this cluster does not write to the store. If no other cluster uses it, replace the object's content with the line `{0:016x}`; otherwise use another directory or prefix"
    )]
    DamagedOwner(u64),
    #[error(
        "the store belongs to cluster {0:016x}, so this cluster does not write to it: use another directory or prefix. If that cluster has taken the store over, this one keeps its blocks, and archives nothing. If this cluster is to replace that one, run `spandrel cold adopt --take-over`"
    )]
    OtherOwner(u64),
    #[error(
        "the store is ahead of this cluster, which runs from an older copy of its directories, or beside such a copy. It writes and deletes nothing there, and its answers are incomplete. If this cluster is the one to go on, stop the other and run `spandrel cold adopt`"
    )]
    Behind,
    #[error("the cold tier is off: turn it on with `spandrel cold on`")]
    Off,
    #[error(
        "the cluster was started with --read-only, so it does not archive, move or expire anything. To make the store its own, start a node on an empty directory with `--from-cold URL --take-over`"
    )]
    ReadOnly,
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("the cluster's settings cannot be read or changed: {0}")]
    Settings(String),
    #[error("the node has no memory to spare beside the spans that arrive")]
    Memory,
    /// The text says what fails on this node.
    #[error("{0}")]
    Node(String),
    /// Something has changed meanwhile. This is usual, so a round does not report it.
    #[error("{0}; try again")]
    Later(&'static str),
}

impl ColdError {
    /// Whether an object is missing or damaged, and not only of a newer format.
    pub(super) fn is_loss(&self) -> bool {
        self.is_about_one_object() && !matches!(self, Self::Archive(ArchiveError::Newer(_)))
    }

    /// Whether an object is missing or wrong, while the store works.
    pub(super) fn is_about_one_object(&self) -> bool {
        matches!(
            self,
            Self::Store(StoreError::NotFound(_) | StoreError::WrongBytes(_))
                | Self::Archive(ArchiveError::Damaged(_) | ArchiveError::Newer(_))
        )
    }
}

impl From<BlockError> for ColdError {
    fn from(error: BlockError) -> Self {
        Self::Archive(error.into())
    }
}

impl From<std::io::Error> for ColdError {
    fn from(error: std::io::Error) -> Self {
        Self::Archive(error.into())
    }
}

impl From<ProposeError> for ColdError {
    fn from(error: ProposeError) -> Self {
        Self::Settings(error.to_string())
    }
}

impl From<PortError> for ColdError {
    fn from(error: PortError) -> Self {
        Self::Settings(error.message)
    }
}

impl From<ColdError> for PortError {
    fn from(error: ColdError) -> Self {
        let message = error.to_string();
        match error {
            ColdError::Store(StoreError::Setup(_)) | ColdError::OtherOwner(_) => {
                Self::invalid("url", message)
            }
            ColdError::Off | ColdError::ReadOnly | ColdError::Behind => {
                Self::invalid("cold", message)
            }
            ColdError::Store(_) | ColdError::NoOwner | ColdError::DamagedOwner(_) => {
                Self::unavailable("cold_unreachable", message, PRESSURE_RETRY_MS)
            }
            _ => Self::unavailable("cold", message, PRESSURE_RETRY_MS),
        }
    }
}
