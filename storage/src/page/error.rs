//! The errors of pages.

use spandrel_model::evaluate::RowsError;

/// The bytes of a page are damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("page is corrupt: {part}")]
pub struct CorruptPage {
    /// The affected part, for people.
    pub part: &'static str,
}

/// The data does not fit in a page.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("page is full: {what} would be {value}, the limit is {limit}")]
pub struct PageFull {
    /// The quantity that would exceed its limit, with its unit.
    pub what: &'static str,
    /// The value that it would reach.
    pub value: u64,
    /// The limit.
    pub limit: u64,
}

/// The error of reading a page.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PageError {
    /// The bytes are damaged.
    #[error(transparent)]
    Corrupt(#[from] CorruptPage),
    /// The bytes could not be read.
    #[error("page could not be read: {0}")]
    Source(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl From<PageError> for RowsError {
    fn from(error: PageError) -> Self {
        Self::new(error)
    }
}

impl From<RowsError> for PageError {
    /// An error of a page comes back as it was, so that damage is still recognised.
    fn from(error: RowsError) -> Self {
        let own = error.into_inner().downcast::<Self>();
        own.map_or_else(Self::Source, |own| *own)
    }
}

pub(crate) fn corrupt(part: &'static str) -> PageError {
    PageError::Corrupt(CorruptPage { part })
}
