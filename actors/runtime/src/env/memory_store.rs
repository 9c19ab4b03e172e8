//! Object stores in memory, for tests and the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::cold_store::{ColdStore, ColdStores, ListedObject, StoreAddress, StoreError};

/// A store in memory.
#[derive(Debug, Default)]
pub struct MemoryStore {
    /// The objects by name. Tests may change them.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// Every request fails while this is set.
    pub is_absent: AtomicBool,
    /// Every deletion fails while this is set.
    pub denies_deletion: AtomicBool,
    /// The time that each read of a range takes.
    pub read_delay: Mutex<Option<Duration>>,
    /// Writes of another client. Each comes directly after the next write of its object, and replaces it.
    pub overtaking: Mutex<BTreeMap<String, Bytes>>,
}

impl MemoryStore {
    fn reach(&self) -> Result<MutexGuard<'_, BTreeMap<String, Bytes>>, StoreError> {
        if self.is_absent.load(Ordering::Relaxed) {
            return Err(StoreError::Failed("the store cannot be reached".to_owned()));
        }
        Ok(self.objects.lock())
    }

    fn object(&self, name: &str) -> Result<Bytes, StoreError> {
        let object = self.reach()?.get(name).cloned();
        object.ok_or_else(|| StoreError::NotFound(name.to_owned()))
    }
}

fn prefix(folder: &str) -> String {
    format!("{folder}{}", if folder.is_empty() { "" } else { "/" })
}

#[async_trait]
impl ColdStore for MemoryStore {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        let mut objects = self.reach()?;
        let overtaking = self.overtaking.lock().remove(name);
        objects.insert(name.to_owned(), overtaking.unwrap_or(bytes));
        Ok(())
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        let object = Some(self.object(name)?).filter(|bytes| bytes.len() as u64 <= most_bytes);
        object.ok_or_else(|| StoreError::WrongBytes(name.to_owned()))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let delay = *self.read_delay.lock();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let object = self.object(name)?;
        let within = |at| usize::try_from(at).unwrap_or(usize::MAX).min(object.len());
        Ok(object.slice(within(range.start)..within(range.end)))
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        let (objects, prefix) = (self.reach()?, prefix(folder));
        let within = objects.range(prefix.clone()..);
        let within = within.take_while(|(name, _)| name.starts_with(&prefix));
        let listed = within.map(|(name, bytes)| ListedObject {
            name: name.clone(),
            bytes: bytes.len() as u64,
        });
        Ok(listed.collect())
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let (objects, prefix) = (self.list(folder).await?, prefix(folder));
        let folders = objects.iter().filter_map(|object| {
            let (next, _) = object.name.strip_prefix(&prefix)?.split_once('/')?;
            Some(format!("{prefix}{next}"))
        });
        Ok(folders.collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        if self.denies_deletion.load(Ordering::Relaxed) {
            return Err(StoreError::Failed("the store denies access".to_owned()));
        }
        self.reach()?.remove(name);
        Ok(())
    }
}

/// A store in memory for every address.
#[derive(Debug, Default)]
pub struct MemoryStores(Mutex<BTreeMap<String, Arc<MemoryStore>>>);

impl MemoryStores {
    /// The store with a URL, or with the path of a directory.
    pub fn at(&self, address: &str) -> Arc<MemoryStore> {
        Arc::clone(self.0.lock().entry(address.to_owned()).or_default())
    }
}

impl ColdStores for MemoryStores {
    fn open(&self, address: StoreAddress<'_>) -> Result<Arc<dyn ColdStore>, StoreError> {
        Ok(match address {
            StoreAddress::Url(url) => self.at(url),
            StoreAddress::Directory(path) => self.at(&path.to_string_lossy()),
        })
    }
}
