//! The errors of the block store.

use std::cmp::Reverse;
use std::io::{self, ErrorKind};

use spandrel_model::ids::Bucket;

use crate::guard;
use crate::page::PageError;

/// A failed call of a block store.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BlockError {
    /// The bucket has no block, or no longer has one.
    #[error("there is no block of bucket {}", bucket.0)]
    NoBlock {
        /// The bucket.
        bucket: Bucket,
    },
    /// The file of the bucket could not be opened when the store was opened. If it is damaged, the next commit
    /// replaces it; otherwise it may open next time.
    #[error("the block of bucket {} does not open: {reason}", bucket.0)]
    Unopenable {
        /// The bucket.
        bucket: Bucket,
        /// The reason, for people.
        reason: String,
    },
    /// A row of the block is damaged.
    #[error("the block is corrupt: {part}")]
    Corrupt {
        /// The affected part, for people.
        part: &'static str,
    },
    /// A page of the block is damaged; all others can still be read.
    #[error("page {page} of bucket {}: {source}", bucket.0)]
    Page {
        /// The bucket.
        bucket: Bucket,
        /// The page.
        page: u64,
        /// The reason.
        source: PageError,
    },
    /// The data to write is malformed; the block did not change.
    #[error("a {part} that is to be written is malformed")]
    Invalid {
        /// The affected part, for people.
        part: &'static str,
    },
    /// The block has reached the highest tenant number.
    #[error("a block holds at most {limit} tenants")]
    TooManyTenants {
        /// The limit.
        limit: usize,
    },
    /// The file system failed. After a failed commit the process must stop, because the state on disk is unknown.
    #[error("i/o on a block: {0}")]
    Io(#[from] std::io::Error),
    /// The database failed. After a failed commit the process must stop, because the state on disk is unknown.
    #[error("database of a block: {0}")]
    Database(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl BlockError {
    /// Its text without the word "block", for the other stores that use this type.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Corrupt { part } => format!("it is damaged: {part}"),
            Self::Io(error) => error.to_string(),
            Self::Database(error) => error.to_string(),
            other => other.to_string(),
        }
    }

    /// True when stored bytes are damaged, so that a retry cannot succeed.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        let wrong = |error: &io::Error| {
            matches!(
                error.kind(),
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof
            )
        };
        match self {
            Self::Corrupt { .. } | Self::Page { .. } => true,
            Self::Io(error) => wrong(error),
            Self::Database(error) => match error.downcast_ref() {
                Some(redb::Error::Io(error)) => wrong(error),
                // An empty file is opened as a new database without tables.
                Some(
                    redb::Error::Corrupted(_)
                    | redb::Error::TableDoesNotExist(_)
                    | redb::Error::TableIsMultimap(_)
                    | redb::Error::TableTypeMismatch { .. }
                    | redb::Error::RepairAborted,
                ) => true,
                _ => false,
            },
            _ => false,
        }
    }
}

macro_rules! from_redb {
    ($($error:ty),+) => {
        $(impl From<$error> for BlockError {
            fn from(error: $error) -> Self {
                Self::Database(Box::new(redb::Error::from(error)))
            }
        })+
    };
}

from_redb!(
    redb::StorageError,
    redb::TableError,
    redb::TransactionError,
    redb::CommitError,
    redb::DatabaseError,
    redb::SetDurabilityError
);

/// Runs a database operation, and reports a panic as damage of the block.
pub(crate) fn panic_as_damage<T>(
    run: impl FnOnce() -> Result<T, BlockError>,
) -> Result<T, BlockError> {
    guard::catch_panic(run).unwrap_or_else(|| Err(corrupt("pages of the database")))
}

/// Checks the keys of consecutive rows. redb follows the keys in its branch pages: when the disk wrote a page to the
/// wrong place, a range may return rows that do not belong to it, or the same rows again, each with a valid checksum.
#[derive(Debug)]
pub(crate) struct KeyOrder<K> {
    part: &'static str,
    last: Option<K>,
}

impl<K: Ord> KeyOrder<K> {
    /// `part` names the table in errors.
    pub(crate) fn of_table(part: &'static str) -> Self {
        Self { part, last: None }
    }

    /// Checks the key of the next row: it must belong to the requested range and be greater than the one before.
    pub(crate) fn check(&mut self, key: K, is_requested: bool) -> Result<(), BlockError> {
        let ascends = self.last.as_ref().is_none_or(|last| *last < key);
        self.last = Some(key);
        (is_requested && ascends)
            .then_some(())
            .ok_or_else(|| corrupt(self.part))
    }
}

/// Checks that redb looked for `key` in the right leaf page, so that a missing row is really missing. It compares the
/// neighbours of the key on both sides, more rows than a leaf page can hold, and the number of rows in the table.
/// `before` yields the rows before the key in descending order.
///
/// Does not detect a wrong page above the leaves if the rows below it are in order.
pub(crate) fn check_place<K: Ord, E: Into<BlockError>>(
    part: &'static str,
    key: &K,
    (before, behind): (
        impl Iterator<Item = Result<K, E>>,
        impl Iterator<Item = Result<K, E>>,
    ),
    (leaf_rows, rows): (usize, u64),
) -> Result<(), BlockError> {
    let (mut seen_before, mut seen_behind) = (0, 0);
    let mut order = KeyOrder::of_table(part);
    for row in before.take(leaf_rows + 1) {
        let row = row.map_err(Into::into)?;
        let is_before = row < *key;
        order.check(Reverse(row), is_before)?;
        seen_before += 1;
    }
    let mut order = KeyOrder::of_table(part);
    for row in behind.take(leaf_rows + 1) {
        let row = row.map_err(Into::into)?;
        let is_behind = row >= *key;
        order.check(row, is_behind)?;
        seen_behind += 1;
    }
    let is_all = seen_before.max(seen_behind) <= leaf_rows;
    if is_all && (seen_before + seen_behind) as u64 != rows {
        Err(corrupt(part))
    } else {
        Ok(())
    }
}

pub(crate) fn corrupt(part: &'static str) -> BlockError {
    BlockError::Corrupt { part }
}
