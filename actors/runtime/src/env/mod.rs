//! The interface to the outside world: wall time, blocking work, the disk, the links to other nodes, object stores and
//! secrets.
//! Production and simulation differ in nothing else, except that the simulation can trigger rare behaviour.
//!
//! Background tasks (`jobs`) and injected faults (`buggify`) go through it too.

pub(crate) mod buggify;
pub(crate) mod cold_store;
pub(crate) mod jobs;
pub(crate) mod memory_store;
pub(crate) mod page_sizes;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use spandrel_link::LinkFactory;
use spandrel_model::ids::UnixNanos;
use spandrel_storage::archive::limits::OBJECT_BYTES;
use spandrel_storage::disk::Disk;

use crate::limits::{
    INLINE_WORK_BYTES, SIMULATED_CORES, SIMULATED_INLINE_WORK_BYTES, SIMULATED_OBJECT_BYTES,
};
use crate::status::start_phase::StartPhase;
use buggify::Buggify;
use cold_store::ColdStores;
use page_sizes::PageSizes;

type AnyValue = Box<dyn Any + Send>;

pub trait Clock: Send + Sync {
    /// The current time. It may jump in either direction; nothing that must be safe depends on it.
    fn now(&self) -> UnixNanos;

    /// The time by which data may be deleted. It is never after [`Self::now`], and does not follow a leap of the clock
    /// until that is confirmed. A node wraps the clock that it is given into one that knows the difference.
    fn expiry_time(&self) -> UnixNanos {
        self.now()
    }

    /// Nanoseconds of processor time that the calling thread has used, for metrics only; 0 if it is not measured.
    fn thread_cpu_nanos(&self) -> u64 {
        0
    }
}

/// The place where blocking work (disk, compression) runs.
#[derive(Clone)]
pub enum BlockingMode {
    /// On tokio's blocking threads, in production.
    Threads,
    /// In the calling task, when the future is first awaited: the simulation must not depend on threads. The task then
    /// sleeps for the returned time, which the disk would have taken.
    Inline(Arc<dyn Fn() -> Duration + Send + Sync>),
}

impl BlockingMode {
    /// Work in the calling task that takes no time.
    #[must_use]
    pub fn inline() -> Self {
        Self::Inline(Arc::new(|| Duration::ZERO))
    }
}

#[derive(Clone)]
pub struct Env {
    pub clock: Arc<dyn Clock>,
    pub disk: Arc<dyn Disk>,
    pub blocking: BlockingMode,
    /// Stops the process. Called when a durable write or any sync failed, because a failed fsync is never retried.
    pub halt: Arc<dyn Fn(&str) + Send + Sync>,
    /// Opens the links to other nodes; [`NoLinks`](spandrel_link::NoLinks) for a single node.
    pub links: Arc<dyn LinkFactory>,
    /// Opens the store of the cold tier.
    pub stores: Arc<dyn ColdStores>,
    /// Returns 256 new random bits from a secure source: for join tokens and start ids.
    pub secret: Arc<dyn Fn() -> [u8; 32] + Send + Sync>,
    /// Receives the progress of the start.
    pub start_phase: Arc<dyn Fn(StartPhase) + Send + Sync>,
    /// Triggers rare behaviour in the simulation.
    pub buggify: Buggify,
    pub page_sizes: PageSizes,
}

impl Env {
    #[must_use]
    pub fn now(&self) -> UnixNanos {
        self.clock.now()
    }

    /// See [`Clock::expiry_time`]. Everything that deletes by age must use it.
    #[must_use]
    pub fn expiry_time(&self) -> UnixNanos {
        self.clock.expiry_time()
    }

    /// A new random number.
    #[must_use]
    pub fn random_number(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = (self.secret)();
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }

    /// Largest raw bytes for which work of the processor runs in the calling task. Smaller in the simulation, whose
    /// requests are small, so that both ways are tested there.
    #[must_use]
    pub fn inline_work_bytes(&self) -> usize {
        match self.blocking {
            BlockingMode::Threads => INLINE_WORK_BYTES,
            BlockingMode::Inline(_) => SIMULATED_INLINE_WORK_BYTES,
        }
    }

    /// Bytes at which an archive's next object begins. Fewer in the simulation, so that its archives have several.
    #[must_use]
    pub fn archive_object_bytes(&self) -> usize {
        match self.blocking {
            BlockingMode::Threads => OBJECT_BYTES,
            BlockingMode::Inline(_) => SIMULATED_OBJECT_BYTES,
        }
    }

    /// The number of cores that the node plans with. Its runtime has a worker for each.
    #[must_use]
    pub fn cores(&self) -> usize {
        match self.blocking {
            BlockingMode::Threads => tokio::runtime::Handle::current().metrics().num_workers(),
            BlockingMode::Inline(_) => SIMULATED_CORES,
        }
    }

    /// Runs blocking work and waits for it.
    ///
    /// # Panics
    /// When the work panics: the panic continues in the caller.
    pub async fn block<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let value = self.block_any(Box::new(move || Box::new(work()))).await;
        *value
            .downcast()
            .unwrap_or_else(|_| unreachable!("the work returns a `T`"))
    }

    /// One type for all work: otherwise tokio's code for a task would be compiled for each of hundreds of callers.
    fn block_any(&self, work: Box<dyn FnOnce() -> AnyValue + Send>) -> BoxFuture<'_, AnyValue> {
        Box::pin(async move {
            match &self.blocking {
                BlockingMode::Inline(takes) => {
                    let value = work();
                    let takes = takes();
                    if !takes.is_zero() {
                        tokio::time::sleep(takes).await;
                    }
                    value
                }
                BlockingMode::Threads => match tokio::task::spawn_blocking(work).await {
                    Ok(value) => value,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    // The runtime is shutting down: the caller no longer needs a result.
                    Err(_) => std::future::pending().await,
                },
            }
        })
    }
}

impl std::fmt::Debug for Env {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Env")
            .field("disk", &self.disk)
            .finish_non_exhaustive()
    }
}
