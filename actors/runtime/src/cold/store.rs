//! A store whose requests have deadlines, are counted, and verify what they can.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::counter;
use spandrel_model::settings::ColdRevision;
use spandrel_storage::archive::{ArchiveError, Request, names};
use xxhash_rust::xxh3::xxh3_64;

use crate::env::cold_store::{ColdStore, ListedObject, StoreError};
use crate::limits::{
    STORE_LIST_MS, STORE_READS, STORE_REQUEST_MS, STORE_SLOWEST_BYTES_PER_SECOND,
    STORE_USUAL_OBJECT_BYTES,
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

/// Reads until `check` accepts the bytes. They may be damaged on their way, so the object itself counts as damaged only if two
/// reads in a row return the same wrong bytes.
async fn read_checked<T, R: Future<Output = Result<Bytes, StoreError>>>(
    (name, millis): (&str, u64),
    read: impl Fn() -> R,
    check: impl Fn(Bytes) -> Option<T>,
) -> Result<T, StoreError> {
    let mut before = None;
    for _ in 0..STORE_READS {
        let mut wrong = None;
        let checked = counted("get", millis, async {
            let bytes = read().await?;
            check(bytes.clone()).ok_or_else(|| {
                wrong = Some(xxh3_64(&bytes));
                StoreError::WrongBytes(name.to_owned())
            })
        });
        let checked = checked.await;
        if wrong.is_none() || wrong == before {
            return checked;
        }
        before = wrong;
    }
    Err(StoreError::Failed(format!(
        "each read of the object `{name}` returns other wrong bytes: check the network and proxies between this node and the store"
    )))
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
        self.get_checked(name, most_bytes, Some).await
    }

    async fn get_checked<T>(
        &self,
        name: &str,
        most_bytes: u64,
        check: impl Fn(Bytes) -> Option<T>,
    ) -> Result<T, StoreError> {
        let millis = deadline_ms(most_bytes.min(STORE_USUAL_OBJECT_BYTES));
        read_checked((name, millis), || self.0.get(name, most_bytes), check).await
    }

    /// Reads and decodes a document. Damage is [`StoreError::WrongBytes`], so the inner error is another one.
    pub async fn get_decoded<T>(
        &self,
        name: &str,
        most_bytes: u64,
        decode: impl Fn(&[u8]) -> Result<T, ArchiveError>,
    ) -> Result<Result<T, ArchiveError>, StoreError> {
        let check = |bytes: Bytes| match decode(&bytes) {
            Err(ArchiveError::Damaged(_)) => None,
            decoded => Some(decoded),
        };
        self.get_checked(name, most_bytes, check).await
    }

    /// Reads an object of an archive, and verifies it by the hash in its name.
    pub async fn get_verified(&self, name: &str, bytes: u64) -> Result<Bytes, StoreError> {
        let check = |content: Bytes| names::is_content(name, &content).then_some(content);
        self.get_checked(name, bytes, check).await
    }

    /// Reads and verifies the pieces of a request.
    pub async fn read(&self, request: &Request) -> Result<Vec<Bytes>, StoreError> {
        let (name, millis) = (request.object.as_str(), deadline_ms(request.bytes()));
        let read = || self.0.get_range(name, request.range.clone());
        read_checked((name, millis), read, |bytes| request.split(bytes)).await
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

    pub async fn delete_unfinished(&self, folder: &str) -> Result<(), StoreError> {
        counted("list", STORE_LIST_MS, self.0.delete_unfinished(folder)).await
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

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Reads an object whose right bytes are `right`. Also returns the number of answers that were not asked for.
    async fn read(answers: &[&'static str]) -> (Result<(), StoreError>, usize) {
        let left = RefCell::new(answers.iter());
        let read = || std::future::ready(Ok(Bytes::from(*left.borrow_mut().next().unwrap())));
        let check = |bytes: Bytes| (bytes == "right").then_some(());
        let outcome = read_checked(("object", 1_000), read, check).await;
        (outcome, left.into_inner().len())
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_same_wrong_bytes_twice_are_damage_in_the_store() {
        let damaged = Err(StoreError::WrongBytes("object".to_owned()));
        assert_eq!(read(&["right", "right"]).await, (Ok(()), 1));
        assert_eq!(read(&["rigxt", "rig", "right"]).await, (Ok(()), 0));
        assert_eq!(
            read(&["rigxt", "rigxt", "rigxt"]).await,
            (damaged.clone(), 1)
        );
        assert_eq!(read(&["rig", "rigxt", "rigxt"]).await, (damaged, 0));
        let (unsteady, _) = read(&["rig", "rigxt", "xight"]).await;
        assert!(matches!(unsteady, Err(StoreError::Failed(_))));
    }
}
