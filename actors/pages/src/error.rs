//! The errors of writing pages on this node, and of moving them between nodes.

use spandrel_link::LinkError;
use spandrel_model::ids::{Bucket, TraceId};
use spandrel_raft::ProposeError;
use spandrel_storage::block::BlockError;
use spandrel_storage::index::IndexError;
use spandrel_storage::journal::JournalError;
use spandrel_storage::page::PageError;

/// Pages could not be built, stored or indexed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Page(#[from] PageError),
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("bucket {} has no summary after {after}", bucket.0)]
    NoSummary { bucket: Bucket, after: u64 },
    #[error("the spans of trace {0} cannot be read again")]
    Unscannable(TraceId),
}

/// Pages could not be shipped to another node, or copied from one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error(transparent)]
    Unpack(#[from] BlockError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The other node has refused, with this reason.
    #[error("{0}")]
    Refused(String),
    /// The other node has sent something that breaks the protocol.
    #[error("{0}")]
    Malformed(&'static str),
    #[error("trace {0} differs from its description in the shipment")]
    Misdescribed(TraceId),
    #[error("not enough memory for the spans")]
    NoMemory,
    #[error("the index lags behind")]
    IndexLags,
    #[error("the bucket has expired")]
    Expired,
    #[error("the holders changed too often")]
    HoldersChanged,
}
