//! The interface to an object store.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

/// A request to a store has failed. A write may have happened all the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store has no object of this name.
    #[error("the store lacks the object `{0}`")]
    NotFound(String),
    /// The URL or the node's credentials are unusable. The text says what to change.
    #[error("{0}")]
    Setup(String),
    /// The store is absent, slow or full, or it denies the request. The text says which, and contains no secret.
    #[error("{0}")]
    Failed(String),
    /// The object is not what was written.
    #[error("the store returns wrong bytes for the object `{0}`")]
    WrongBytes(String),
}

/// An object in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedObject {
    /// Its whole name.
    pub name: String,
    pub bytes: u64,
}

/// An object store. Names are relative to its URL, and their components are separated by `/`. Callers bound the time of
/// each call, and may cancel it.
#[async_trait]
pub trait ColdStore: Send + Sync {
    /// Creates or replaces an object. It appears whole or not at all, and is durable on return.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// Reads a whole object. One with more than `most_bytes` is [`StoreError::WrongBytes`], and is not read.
    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError>;

    /// Reads a range that is not empty. An object that ends before the range does gives fewer bytes or an error.
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError>;

    /// All objects in a folder and below it, in any order; none if there is no such folder.
    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError>;

    /// The names of the folders directly within a folder, which is the empty name for the whole store.
    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError>;

    /// Deletes an object, if it exists. The deletion is durable on return.
    async fn delete(&self, name: &str) -> Result<(), StoreError>;

    /// Deletes what unfinished writes have left in a folder and below it, which no list shows. A running write there may fail.
    /// A bucket keeps nothing of such a write.
    async fn delete_unfinished(&self, _folder: &str) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The place of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreAddress<'a> {
    /// A URL that an operator has given.
    Url(&'a str),
    /// A directory within the node's data directory. The first write creates it.
    Directory(&'a Path),
}

/// Opens stores.
pub trait ColdStores: Send + Sync {
    /// Opens a store without a request to it.
    ///
    /// # Errors
    /// [`StoreError::Setup`].
    fn open(&self, address: StoreAddress<'_>) -> Result<Arc<dyn ColdStore>, StoreError>;
}
