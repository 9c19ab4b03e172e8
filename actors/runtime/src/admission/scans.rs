//! Shares processor time and memory among the scans of queries for series, which may read every stored span.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::credit::{CreditPool, Part};
use spandrel_model::ids::TenantId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::reads::Reads;
use crate::limits::{BUSY_INGEST_MS, IDLE_INGEST_BURST_MS, IDLE_INGEST_SHARE, SCAN_CORE_SHARE};

/// The turns of scans. A step of a scan needs a place of its tenant and then a turn.
///
/// Invariant: a tenant has as many places as there are turns. So however many queries it runs, a step of another tenant
/// waits for at most one round of its steps.
#[derive(Debug)]
pub struct Scans {
    /// The memory of scans, a part of that of all reads.
    pub pool: Arc<CreditPool>,
    own_cores: usize,
    turns: Arc<Semaphore>,
    all_cores: usize,
    /// One for each core that is left for ingest.
    spare_turns: Arc<Semaphore>,
    /// A leaky bucket: the instant at which an idle ingest would have done the work so far.
    ingest_until: Mutex<Instant>,
    places: Mutex<BTreeMap<TenantId, Weak<Semaphore>>>,
}

/// A place or a turn, until it is dropped.
#[derive(Debug)]
pub struct ScanPermit {
    /// `None` cannot happen: the semaphores are never closed.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Scans {
    pub(crate) fn new(reads: &Reads, most_bytes: u64, all_cores: usize) -> Self {
        let cores = (all_cores / SCAN_CORE_SHARE).max(1);
        Self {
            pool: reads.pool.part(Part {
                anytime_bytes: most_bytes,
                most_bytes,
                room_until_bytes: 0,
            }),
            own_cores: cores,
            turns: Arc::new(Semaphore::new(cores)),
            all_cores,
            spare_turns: Arc::new(Semaphore::new(all_cores - cores)),
            ingest_until: Mutex::new(Instant::now()),
            places: Mutex::default(),
        }
    }

    /// The most steps that run at once.
    #[must_use]
    pub fn cores(&self) -> usize {
        self.all_cores
    }

    /// Notes processor time of ingest.
    pub(crate) fn note_ingest(&self, nanos: u64) {
        let (now, mut until) = (Instant::now(), self.ingest_until.lock());
        let work = Duration::from_nanos(nanos / self.all_cores as u64) * IDLE_INGEST_SHARE;
        *until = (now.max(*until) + work).min(now + Duration::from_millis(BUSY_INGEST_MS));
    }

    pub(crate) fn is_ingest_idle(&self) -> bool {
        *self.ingest_until.lock() <= Instant::now() + Duration::from_millis(IDLE_INGEST_BURST_MS)
    }

    /// A turn on a core that ingest leaves idle, if there is one. It needs no place, because nobody waits for it.
    pub fn spare_turn(&self) -> Option<ScanPermit> {
        let permit = self
            .is_ingest_idle()
            .then(|| Arc::clone(&self.spare_turns).try_acquire_owned())?
            .ok()?;
        Some(ScanPermit {
            _permit: Some(permit),
        })
    }

    /// Waits for one of the tenant's places.
    pub async fn place(&self, tenant: &TenantId) -> ScanPermit {
        let places = {
            let mut places = self.places.lock();
            places
                .get(tenant)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| {
                    places.retain(|_, of_tenant| of_tenant.strong_count() > 0);
                    let new = Arc::new(Semaphore::new(self.own_cores));
                    places.insert(tenant.clone(), Arc::downgrade(&new));
                    new
                })
        };
        ScanPermit::of(places).await
    }

    /// Waits for a turn. Turns are given in the order in which they were requested.
    pub async fn turn(&self, _place: &ScanPermit) -> ScanPermit {
        ScanPermit::of(Arc::clone(&self.turns)).await
    }
}

impl ScanPermit {
    async fn of(semaphore: Arc<Semaphore>) -> Self {
        Self {
            _permit: semaphore.acquire_owned().await.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    fn with_cores(cores: usize) -> Scans {
        Scans::new(&Reads::new(&CreditPool::new(100)), 50, cores)
    }

    #[test]
    fn scans_get_half_of_the_cores_and_at_least_one() {
        let cores = |all| with_cores(all).turns.available_permits();
        assert_eq!([1, 2, 3, 16].map(cores), [1, 1, 1, 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn scans_borrow_the_other_cores_only_while_ingest_is_idle() {
        let scans = with_cores(4);
        let spare = || Vec::from_iter(std::iter::from_fn(|| scans.spare_turn())).len();
        for (percent_of_a_core, expected) in [(0, 2), (10, 2), (50, 0), (400, 0), (0, 2)] {
            for _ in 0..200 {
                scans.note_ingest(percent_of_a_core * 100_000);
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            assert_eq!(spare(), expected, "at {percent_of_a_core} %");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_alternate_however_many_queries_one_of_them_runs() {
        let scans = with_cores(2);
        let steps = Mutex::new(String::new());
        let query = async |name: &str| {
            for _ in 0..3 {
                let place = scans.place(&name.parse().unwrap()).await;
                let _turn = scans.turn(&place).await;
                steps.lock().push_str(name);
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        join_all(["a", "a", "a", "b"].map(query)).await;
        assert_eq!(*steps.lock(), "abababaaaaaa");
    }
}
