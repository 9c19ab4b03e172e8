//! The object stores of the cold tier: S3, Google Cloud Storage, Azure Blob Storage and directories.
//!
//! Invariants:
//! - Credentials come from the environment alone, because a URL is replicated, logged and shown. No error repeats a
//!   refused URL, a request's URL or a response's body.
//! - Only an object that a working store lacks is `NotFound`. A missing bucket or directory is a failure.

mod bounded;
mod cloud;
mod directory;
mod error;
mod location;
#[cfg(test)]
mod store_test;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use spandrel_runtime::{ColdStore, ColdStores, ListedObject, StoreAddress, StoreError};

use self::bounded::Bounded;
use self::directory::Directory;
use self::location::{Location, Service};

/// R2 and Google take one write a second for a name. The library's own retries, which queries need short, end sooner.
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);
/// Such pauses of one write. Another node may write the same name meanwhile.
const THROTTLED_RETRIES: usize = 3;

/// Opens the stores of production.
#[derive(Debug, Clone, Copy, Default)]
pub struct ObjectStores;

impl ColdStores for ObjectStores {
    fn open(&self, address: StoreAddress<'_>) -> Result<Arc<dyn ColdStore>, StoreError> {
        let directory = match address {
            StoreAddress::Directory(path) => Directory::own(path),
            StoreAddress::Url(url) => match Location::parse(url)? {
                Location::Directory(path) => Directory::given(&path),
                Location::Bucket(bucket) => {
                    let objects = cloud::open(&bucket)?;
                    return Ok(Arc::new(OpenStore::Cloud(bucket.service, objects)));
                }
            },
        };
        Ok(Arc::new(Bounded::new(Arc::new(OpenStore::Directory(
            directory,
        )))))
    }
}

enum OpenStore {
    Cloud(Service, Arc<dyn ObjectStore>),
    Directory(Directory),
}

impl OpenStore {
    async fn objects(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        match self {
            Self::Cloud(_, objects) => Ok(Arc::clone(objects)),
            Self::Directory(directory) => directory.objects().await,
        }
    }

    fn failure(&self, error: &object_store::Error) -> StoreError {
        StoreError::Failed(match self {
            Self::Cloud(service, _) => error::of_cloud(*service, error),
            Self::Directory(directory) => error::of_directory(directory.path(), error),
        })
    }

    /// The error of a request that needs an existing object.
    fn failure_for(&self, name: &str, error: &object_store::Error) -> StoreError {
        if error::lacks_object(error) {
            return StoreError::NotFound(name.to_owned());
        }
        self.failure(error)
    }
}

/// `Path::from` would escape some signs, and lists would return the escaped names.
fn path(name: &str) -> Result<Path, StoreError> {
    let illegal = || format!("`{}` cannot name an object", name.escape_debug());
    Path::parse(name).map_err(|_| StoreError::Failed(illegal()))
}

#[async_trait]
impl ColdStore for OpenStore {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        if let Self::Directory(directory) = self {
            directory.prepare_write().await?;
        }
        let (objects, path) = (self.objects().await?, path(name)?);
        let mut written = objects.put(&path, bytes.clone().into()).await;
        for _ in 0..THROTTLED_RETRIES {
            if !written.as_ref().is_err_and(error::is_throttled) {
                break;
            }
            tokio::time::sleep(THROTTLED_PAUSE).await;
            written = objects.put(&path, bytes.clone().into()).await;
        }
        written.map(drop).map_err(|error| self.failure(&error))
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        let object = self.objects().await?.get(&path(name)?).await;
        let object = object.map_err(|error| self.failure_for(name, &error))?;
        if object.meta.size > most_bytes {
            return Err(StoreError::WrongBytes(name.to_owned()));
        }
        object.bytes().await.map_err(|error| self.failure(&error))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let read = self.objects().await?.get_range(&path(name)?, range).await;
        read.map_err(|error| {
            if error::ends_before_range(&error) {
                return StoreError::WrongBytes(name.to_owned());
            }
            self.failure_for(name, &error)
        })
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        let listed = self.objects().await?.list(Some(&path(folder)?));
        let listed = listed.map_ok(|object| ListedObject {
            name: object.location.into(),
            bytes: object.size,
        });
        let listed = listed.try_collect().await;
        listed.map_err(|error| self.failure(&error))
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let (objects, folder) = (self.objects().await?, path(folder)?);
        let listed = objects.list_with_delimiter(Some(&folder)).await;
        let listed = listed.map_err(|error| self.failure(&error))?;
        Ok(listed.common_prefixes.into_iter().map(Into::into).collect())
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let path = path(name)?;
        let deleted = self.objects().await?.delete(&path).await;
        if let Some(error) = deleted.err().filter(|error| !error::lacks_object(error)) {
            return Err(self.failure(&error));
        }
        if let Self::Directory(directory) = self {
            directory.finish_deletion(path.as_ref()).await?;
        }
        Ok(())
    }

    async fn delete_unfinished(&self, folder: &str) -> Result<(), StoreError> {
        match self {
            Self::Cloud(..) => Ok(()),
            Self::Directory(directory) => directory.delete_unfinished(path(folder)?.as_ref()).await,
        }
    }
}
