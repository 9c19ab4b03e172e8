//! A store whose requests have deadlines, are counted, and verify what they can.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::counter;
use spandrel_model::settings::ColdRevision;
use spandrel_storage::archive::{Request, names};

use crate::env::cold_store::{ColdStore, ListedObject, StoreError};
use crate::limits::{
    STORE_LIST_MS, STORE_REQUEST_MS, STORE_SLOWEST_BYTES_PER_SECOND, STORE_USUAL_OBJECT_BYTES,
};

/// The most bytes of the object that names the owner.
const OWNER_BYTES: u64 = 1_024;

/// An open store. Cheap to clone.
#[derive(Clone)]
pub struct Store(pub Arc<dyn ColdStore>);

/// The time in milliseconds that a request with so many bytes may take.
fn deadline_ms(bytes: u64) -> u64 {
    STORE_REQUEST_MS + bytes.saturating_mul(1_000) / STORE_SLOWEST_BYTES_PER_SECOND
}

async fn counted<T>(
    operation: &'static str,
    millis: u64,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let answer = tokio::time::timeout(Duration::from_millis(millis), request).await;
    let answer = answer.unwrap_or_else(|_| {
        let seconds = millis / 1_000;
        let reason = format!("the store is too slow: a {operation} took more than {seconds} s");
        Err(StoreError::Failed(reason))
    });
    let outcome = match answer {
        Ok(_) => "ok",
        Err(StoreError::NotFound(_)) => "not_found",
        Err(_) => "failed",
    };
    counter!("spandrel_cold_requests_total", "operation" => operation, "outcome" => outcome)
        .increment(1);
    answer
}

impl Store {
    /// Writes an object, reads it back, and compares.
    pub async fn put_verified(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        let length = bytes.len() as u64;
        counted("put", deadline_ms(length), self.0.put(name, bytes.clone())).await?;
        if self.get(name, length).await? != bytes {
            return Err(StoreError::WrongBytes(name.to_owned()));
        }
        Ok(())
    }

    /// Reads a whole object of at most `most_bytes`.
    pub async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        counted(
            "get",
            deadline_ms(most_bytes.min(STORE_USUAL_OBJECT_BYTES)),
            self.0.get(name, most_bytes),
        )
        .await
    }

    /// Reads an object of an archive, and verifies it by the hash in its name.
    pub async fn get_verified(&self, name: &str, bytes: u64) -> Result<Bytes, StoreError> {
        let content = Some(self.get(name, bytes).await?);
        let content = content.filter(|content| names::is_content(name, content));
        content.ok_or_else(|| StoreError::WrongBytes(name.to_owned()))
    }

    /// Reads and verifies the pieces of a request.
    pub async fn read(&self, request: &Request) -> Result<Vec<Bytes>, StoreError> {
        let read = async {
            let bytes = self.0.get_range(&request.object, request.range.clone());
            let pieces = request.split(bytes.await?);
            pieces.ok_or_else(|| StoreError::WrongBytes(request.object.clone()))
        };
        counted("get", deadline_ms(request.bytes()), read).await
    }

    /// The objects in a folder and below it, sorted by name.
    pub async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        let mut objects = counted("list", STORE_LIST_MS, self.0.list(folder)).await?;
        objects.sort_unstable();
        Ok(objects)
    }

    /// The folders directly within a folder, sorted.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let mut folders = counted("list", STORE_LIST_MS, self.0.folders(folder)).await?;
        folders.sort_unstable();
        Ok(folders)
    }

    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        counted("delete", STORE_REQUEST_MS, self.0.delete(name)).await
    }

    /// The id of the cluster that may write to the store; `None` if the store names none.
    pub async fn owner(&self) -> Result<Option<u64>, StoreError> {
        let bytes = match self.get(names::OWNER, OWNER_BYTES).await {
            Err(StoreError::NotFound(_)) => return Ok(None),
            bytes => bytes?,
        };
        let text = std::str::from_utf8(&bytes).unwrap_or_default().trim();
        let id = u64::from_str_radix(text, 16)
            .ok()
            .filter(|_| text.len() == 16);
        id.map(Some)
            .ok_or_else(|| StoreError::WrongBytes(names::OWNER.to_owned()))
    }

    /// The last revisions of the store, ascending.
    pub async fn revisions(&self) -> Result<Vec<ColdRevision>, StoreError> {
        let objects = self.list(names::REVISIONS).await?.into_iter();
        let mut revisions =
            Vec::from_iter(objects.filter_map(|one| names::revision_of_object(&one.name)));
        revisions.sort_unstable();
        Ok(revisions)
    }

    /// Names a cluster as the owner.
    pub async fn set_owner(&self, cluster_id: u64) -> Result<(), StoreError> {
        let text = format!("{cluster_id:016x}\n");
        self.put_verified(names::OWNER, text.into()).await
    }
}
