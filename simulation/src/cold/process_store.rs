//! The store as one process sees it, and the points at which that process crashes.
//!
//! A move leaves traces only in the store, on the disk and in the settings. So a process crashes at a request, at the
//! removal of a block or at a change of the settings, either at once or some disk operations or milliseconds later. That
//! reaches every gap between two steps without a hook in the product.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use spandrel_runtime::{ColdStore, ColdStores, ListedObject, StoreAddress, StoreError};
use spandrel_storage::archive::names;
use xxhash_rust::xxh3::xxh3_64;

use super::ColdEvent;
use super::store::{Objects, Operation, Write};
use crate::disk::ProcessDisk;
use crate::world::World;

/// Crashes per 1,000 passes of a point in a request, of which a move has a hundred.
const REQUEST_CRASH_RATE: u32 = 8;
/// The same for the other points, which a move passes once.
const STEP_CRASH_RATE: u32 = 200;
/// Most disk operations from a point to its crash: enough for a change of the settings and of the catalogue.
const CRASH_OPERATIONS: u64 = 60;
/// Most milliseconds from a point to its crash: about a round of the Raft group.
const CRASH_MS: u64 = 60;
/// Most milliseconds of a slow request.
pub(crate) const SLOW_MS: u64 = 5_000;
/// Most milliseconds by which a write is late.
const LATE_MS: u64 = 30_000;

/// Clones are handles of the same process.
#[derive(Clone)]
pub(crate) struct ProcessStore(Arc<Parts>);

struct Parts {
    world: Arc<World>,
    disk: ProcessDisk,
    kill: Box<dyn Fn() + Send + Sync>,
    /// The point of the crash that is under way.
    crash: Mutex<Option<ColdEvent>>,
}

async fn pause(millis: u64) {
    if millis > 0 {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }
}

fn failed(fault: ColdEvent) -> StoreError {
    StoreError::Failed(format!("simulated fault: {}", fault.describe().0))
}

impl ProcessStore {
    /// `kill` has the process killed soon.
    pub(crate) fn new(
        world: &Arc<World>,
        disk: &ProcessDisk,
        kill: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let parts = Arc::new(Parts {
            world: Arc::clone(world),
            disk: disk.clone(),
            kill: Box::new(kill),
            crash: Mutex::default(),
        });
        if world.plan.cold.is_some() {
            let parts = Arc::downgrade(&parts);
            disk.before_removal(move |path| {
                if let Some(parts) = parts.upgrade() {
                    Self(parts).removes(path);
                }
            });
        }
        Self(parts)
    }

    /// Counts the point of the crash, if one has ended the process.
    pub(crate) fn count_crash(&self) {
        if let Some(point) = self.0.crash.lock().take() {
            self.0.world.fired(point);
        }
    }

    fn crashes_at(&self, point: ColdEvent, rate: u32) -> bool {
        let (world, mut crash) = (&self.0.world, self.0.crash.lock());
        if crash.is_some() || !world.store.draw_crash(rate) {
            return false;
        }
        *crash = Some(point);
        world.note(format!("fault: {}", point.describe().0));
        true
    }

    fn removes(&self, path: &Path) {
        if path.extension().is_none_or(|ending| ending != "block") {
            return;
        }
        let world = &self.0.world;
        world.note(format!("{} is removed", path.display()));
        world.fired(ColdEvent::BlockMoved);
        if self.crashes_at(ColdEvent::CrashAtRemoval, STEP_CRASH_RATE) {
            // At the removal, at the sync of its directory, or among the files of the indexes.
            self.0.disk.fail_power_after(1 + world.store.below(5));
        }
    }

    /// Passes a point at a change of the settings.
    pub(super) async fn pass_step(&self, point: ColdEvent) {
        if self.crashes_at(point, STEP_CRASH_RATE) {
            self.crash().await;
        }
    }

    async fn pass_request(&self, operation: Operation) {
        // Queries read ranges, and would use up the crashes.
        if operation != Operation::GetRange
            && self.crashes_at(ColdEvent::CrashAtRequest, REQUEST_CRASH_RATE)
        {
            self.crash().await;
        }
    }

    /// Returns only if the crash comes later.
    async fn crash(&self) {
        let (store, disk) = (&self.0.world.store, &self.0.disk);
        match store.below(4) {
            0 => (self.0.kill)(),
            1 => disk.cut_power(),
            2 => return disk.fail_power_after(1 + store.below(CRASH_OPERATIONS)),
            _ => {
                let (parts, millis) = (Arc::clone(&self.0), store.below(CRASH_MS));
                tokio::spawn(async move {
                    pause(millis).await;
                    (parts.kill)();
                });
                return;
            }
        }
        std::future::pending().await
    }

    /// Draws the fault of a request, and fails the request if it does not reach the store.
    async fn begin(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<Option<ColdEvent>, StoreError> {
        let (world, store) = (&self.0.world, &self.0.world.store);
        self.pass_request(operation).await;
        let fault = match store.draw_fault(operation, world.elapsed_ms()) {
            // Only an operator could mend a damaged owner, or a mount point that has one.
            Some(ColdEvent::DamagedWrite | ColdEvent::Unmounted)
                if (operation, name) == (Operation::Put, names::OWNER) =>
            {
                Some(ColdEvent::LostRequest)
            }
            fault => fault,
        };
        world.fold(name, &[operation as u64]);
        let Some(fault) = fault else {
            return Ok(None);
        };
        world.note(format!(
            "fault: {} at {operation:?} {name}",
            fault.describe().0
        ));
        world.fired(fault);
        match fault {
            ColdEvent::HungRequest => {
                while store.has_faults() {
                    pause(1_000).await;
                }
            }
            ColdEvent::LostRequest | ColdEvent::Absent | ColdEvent::Full | ColdEvent::Denied => {
                pause(store.draw_latency_ms()).await;
            }
            _ => return Ok(Some(fault)),
        }
        Err(failed(fault))
    }

    /// The milliseconds of one way of a request.
    fn way_ms(&self, fault: Option<ColdEvent>) -> u64 {
        let store = &self.0.world.store;
        match fault {
            Some(ColdEvent::SlowRequest) => store.below(SLOW_MS / 2),
            _ => store.draw_latency_ms(),
        }
    }

    async fn write(
        &self,
        operation: Operation,
        name: &str,
        mut content: Option<Bytes>,
    ) -> Result<(), StoreError> {
        let (world, store) = (&self.0.world, &self.0.world.store);
        let fault = self.begin(operation, name).await?;
        let way_ms = self.way_ms(fault);
        let takes_ms = match fault {
            Some(ColdEvent::LateWrite) => way_ms + store.below(LATE_MS),
            Some(ColdEvent::DamagedWrite) => {
                content = content.map(|content| store.damage(&content));
                0
            }
            _ => way_ms,
        };
        world.fold("write", &[content.as_deref().map_or(0, xxh3_64)]);
        let number = store.send(Write {
            name: name.to_owned(),
            content,
            arrives_ms: world.elapsed_ms() + takes_ms,
            is_unmounted: fault == Some(ColdEvent::Unmounted),
            sender: self.0.disk.clone(),
        });
        self.pass_request(operation).await;
        pause(way_ms).await;
        store.receive(
            world,
            Some(number).filter(|_| fault != Some(ColdEvent::LateWrite)),
        );
        pause(self.way_ms(fault)).await;
        match fault {
            Some(fault @ (ColdEvent::LateWrite | ColdEvent::LostAnswer)) => Err(failed(fault)),
            _ => Ok(()),
        }
    }

    /// Returns what was read, and whether it is damaged on its way back.
    async fn read<T>(
        &self,
        (operation, name): (Operation, &str),
        read: impl FnOnce(&Objects) -> T,
    ) -> Result<(T, bool), StoreError> {
        let world = &self.0.world;
        let fault = self.begin(operation, name).await?;
        pause(self.way_ms(fault)).await;
        let found = world
            .store
            .read(world, fault == Some(ColdEvent::Unmounted), read);
        pause(self.way_ms(fault)).await;
        self.pass_request(operation).await;
        Ok((found, fault == Some(ColdEvent::DamagedRead)))
    }

    async fn read_range(
        &self,
        operation: Operation,
        name: &str,
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let (object, is_damaged) = self
            .read((operation, name), |objects| objects.get(name).cloned())
            .await?;
        let object = object.ok_or_else(|| StoreError::NotFound(name.to_owned()))?;
        let within = |at| usize::try_from(at).unwrap_or(usize::MAX).min(object.len());
        let bytes = object.slice(within(range.start)..within(range.end));
        Ok(if is_damaged {
            self.0.world.store.damage(&bytes)
        } else {
            bytes
        })
    }

    fn shuffled<T>(&self, mut items: Vec<T>) -> Vec<T> {
        items.sort_by_cached_key(|_| self.0.world.store.below(u64::MAX));
        items
    }
}

fn prefix(folder: &str) -> String {
    format!("{folder}{}", if folder.is_empty() { "" } else { "/" })
}

#[async_trait]
impl ColdStore for ProcessStore {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.write(Operation::Put, name, Some(bytes)).await
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        let bytes = Some(self.read_range(Operation::Get, name, 0..u64::MAX).await?);
        let bytes = bytes.filter(|bytes| bytes.len() as u64 <= most_bytes);
        bytes.ok_or_else(|| StoreError::WrongBytes(name.to_owned()))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.read_range(Operation::GetRange, name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        let prefix = prefix(folder);
        let list = |objects: &Objects| {
            let within = objects.iter().filter(|(name, _)| name.starts_with(&prefix));
            let listed = within.map(|(name, bytes)| ListedObject {
                name: name.clone(),
                bytes: bytes.len() as u64,
            });
            listed.collect()
        };
        let (listed, _) = self.read((Operation::List, folder), list).await?;
        Ok(self.shuffled(listed))
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let (objects, prefix) = (self.list(folder).await?, prefix(folder));
        let folders = objects.iter().filter_map(|object| {
            let (next, _) = object.name.strip_prefix(&prefix)?.split_once('/')?;
            Some(format!("{prefix}{next}"))
        });
        Ok(self.shuffled(Vec::from_iter(folders.collect::<BTreeSet<_>>())))
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.write(Operation::Delete, name, None).await
    }
}

/// A run has one store, whatever its address.
impl ColdStores for ProcessStore {
    fn open(&self, _: StoreAddress<'_>) -> Result<Arc<dyn ColdStore>, StoreError> {
        Ok(Arc::new(self.clone()))
    }
}
