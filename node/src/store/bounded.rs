//! Bounds the threads that a directory store can take. A call to a network file system that hangs keeps its thread after
//! its deadline, and the journal and the blocks need threads of the same pool.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use spandrel_runtime::{ColdStore, ListedObject, StoreError};
use tokio::sync::Semaphore;

/// Calls that run at once: a quarter of the threads for blocking work.
pub(super) const MAX_CALLS: usize = 8;

/// A store whose calls keep their places until they end, also when their callers have given up.
pub(super) struct Bounded {
    store: Arc<dyn ColdStore>,
    places: Arc<Semaphore>,
}

impl Bounded {
    pub(super) fn new(store: Arc<dyn ColdStore>) -> Self {
        let places = Arc::new(Semaphore::new(MAX_CALLS));
        Self { store, places }
    }

    async fn run<T, F>(
        &self,
        name: &str,
        call: impl FnOnce(Arc<dyn ColdStore>, String) -> F,
    ) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let place = Arc::clone(&self.places).acquire_owned().await;
        let call = call(Arc::clone(&self.store), name.to_owned());
        let ended = tokio::spawn(async move {
            let _place = place;
            call.await
        });
        let failed = |error| {
            Err(StoreError::Failed(format!(
                "a call to the store has failed: {error}"
            )))
        };
        ended.await.unwrap_or_else(failed)
    }
}

#[async_trait]
impl ColdStore for Bounded {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.run(
            name,
            |store, name| async move { store.put(&name, bytes).await },
        )
        .await
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        self.run(name, |store, name| async move {
            store.get(&name, most_bytes).await
        })
        .await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.run(name, |store, name| async move {
            store.get_range(&name, range).await
        })
        .await
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        self.run(
            folder,
            |store, folder| async move { store.list(&folder).await },
        )
        .await
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.run(folder, |store, folder| async move {
            store.folders(&folder).await
        })
        .await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.run(name, |store, name| async move { store.delete(&name).await })
            .await
    }

    async fn delete_unfinished(&self, folder: &str) -> Result<(), StoreError> {
        self.run(folder, |store, folder| async move {
            store.delete_unfinished(&folder).await
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use spandrel_runtime::MemoryStore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_that_hang_keep_later_ones_from_starting() {
        let (store, started) = (
            Bounded::new(Arc::new(MemoryStore::default())),
            AtomicUsize::new(0),
        );
        for _ in 0..3 * MAX_CALLS {
            let hanging = store.run("", |_, _| {
                started.fetch_add(1, Ordering::Relaxed);
                std::future::pending::<Result<(), StoreError>>()
            });
            assert!(
                tokio::time::timeout(Duration::from_secs(1), hanging)
                    .await
                    .is_err()
            );
        }
        assert_eq!(started.into_inner(), MAX_CALLS);
    }
}
