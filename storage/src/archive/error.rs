//! The errors of archives and of their catalogue.

use crate::block::BlockError;

/// An archive cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The bytes of this piece are not those that were written.
    #[error("the {0} is damaged")]
    Damaged(&'static str),
    /// A newer version of Spandrel has written it.
    #[error("the archive has format version {0}, which needs a newer version of Spandrel")]
    Newer(u8),
    /// The block that is archived cannot be read.
    #[error(transparent)]
    Block(#[from] BlockError),
    /// The node's catalogue cannot be used.
    #[error("the catalogue of archives on this node: {0}")]
    Catalogue(String),
    /// The disk has failed, or memory is short.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
