//! Keeps the burst of one tenant from delaying the others, with or without limits.
//!
//! Processors, journals and links serve requests in the order of their arrival, so a request waits for all that are in
//! flight. While several tenants send, each has a **window** of bytes in flight, by its weight; its other requests wait
//! here, or are refused once they hold too much memory. A tenant that sends alone has no window.
//!
//! A tenant of low priority gives way before any other one is refused, but only while such another one sends.
//!
//! The load of a tenant is counted at the primaries. Traces spread evenly over these, so each node sees the proportions of
//! the whole cluster, wherever clients send.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::{RecentRate, TenantLimits};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::backpressure::{Line, ReadRequest};
use crate::limits::{
    ABOVE_FAIR_PERCENT, ACTIVE_SPANS_PER_SECOND, BACKLOG_CREDIT_PERCENT, BACKLOG_CREDIT_SHARE,
    BELOW_FAIR_PERCENT, FAIR_CREDIT_PERCENT, LOW_PRIORITY_BACKLOG_PERCENT,
    LOW_PRIORITY_BACKLOG_SHARE, LOW_PRIORITY_CREDIT_PERCENT, WINDOW_CREDIT_SHARE, WINDOW_WAIT_MS,
};

pub struct FairShares {
    begun: Instant,
    window_bytes: u32,
    most_waiting_bytes: u64,
    /// Bytes of the requests of all tenants that wait for their windows.
    waiting_bytes: AtomicU64,
    waiting_requests: AtomicU64,
    /// The tenants that have sent lately.
    tenants: Mutex<HashMap<TenantId, Load>>,
}

struct Load {
    spans: RecentRate,
    is_above_share: bool,
    sends_little: bool,
    line: Arc<Line>,
    /// Whether its priority is known not to be low.
    comes_first: bool,
    window: Arc<Semaphore>,
    waiting_bytes: Arc<AtomicU64>,
}

/// The part of a window that a request holds until it is answered.
pub struct InFlight {
    _permit: Option<OwnedSemaphorePermit>,
    _read: ReadRequest,
}

impl FairShares {
    /// For a node with so many bytes of credit.
    pub fn new(credit_bytes: u64) -> Self {
        Self {
            begun: Instant::now(),
            window_bytes: u32::try_from(credit_bytes / WINDOW_CREDIT_SHARE).unwrap_or(u32::MAX),
            most_waiting_bytes: credit_bytes / BACKLOG_CREDIT_SHARE,
            waiting_bytes: AtomicU64::new(0),
            waiting_requests: AtomicU64::new(0),
            tenants: Mutex::default(),
        }
    }

    /// Waits until a request fits the window of its tenant. `None` if too many wait, or the wait was too long.
    pub async fn enter(&self, tenant: &TenantId, weight: u64, bytes: u64) -> Option<InFlight> {
        let (window, waiting_bytes, read) = {
            let mut tenants = self.tenants.lock();
            let is_alone = tenants.keys().all(|other| other == tenant);
            let load = self.load(&mut tenants, tenant);
            let read = load.line.note_read(bytes);
            if is_alone {
                return Some(InFlight {
                    _permit: None,
                    _read: read,
                });
            }
            if self.has_no_room(load) {
                return None;
            }
            (
                Arc::clone(&load.window),
                Arc::clone(&load.waiting_bytes),
                read,
            )
        };
        // Two requests of any size fit: one is scanned while the other one is written.
        let cost = u32::try_from(bytes / weight).unwrap_or(u32::MAX);
        let cost = cost.min(self.window_bytes / 2);
        if let Ok(permit) = Arc::clone(&window).try_acquire_many_owned(cost) {
            return Some(InFlight {
                _permit: Some(permit),
                _read: read,
            });
        }
        let permit = window.acquire_many_owned(cost);
        let _waiting = [&self.waiting_bytes, &*waiting_bytes].map(|sum| Counted::new(sum, bytes));
        let _request = Counted::new(&self.waiting_requests, 1);
        let permit = tokio::time::timeout(Duration::from_millis(WINDOW_WAIT_MS), permit).await;
        Some(InFlight {
            _permit: Some(permit.ok()?.ok()?),
            _read: read,
        })
    }

    /// The tenants whose exports have lately waited unread.
    pub fn held_back(&self) -> Vec<TenantId> {
        let tenants = self.tenants.lock();
        let held_back = tenants.iter().filter(|(_, load)| load.line.is_held_back());
        held_back.map(|(tenant, _)| tenant.clone()).collect()
    }

    /// The line of a tenant that has sent lately, and whether the tenant uses much less than its fair share.
    pub(super) fn line(&self, tenant: &TenantId) -> Option<(Arc<Line>, bool)> {
        let tenants = self.tenants.lock();
        let load = tenants.get(tenant)?;
        Some((Arc::clone(&load.line), load.sends_little))
    }

    /// Whether the next request of a tenant must be refused unread, while this part of the credit is used: too many of its
    /// requests wait, or it has more than its fair share of a full node.
    pub fn refuses(&self, tenant: &TenantId, used_percent: u64) -> bool {
        self.tenants.lock().get(tenant).is_some_and(|load| {
            let waits = load.waiting_bytes.load(Ordering::Relaxed) > 0;
            self.has_no_room(load)
                || waits && used_percent >= BACKLOG_CREDIT_PERCENT
                || load.is_above_share && used_percent >= FAIR_CREDIT_PERCENT
        })
    }

    /// Whether tenants of low priority must be refused for the sake of others, while this part of the credit is used.
    /// `decides_early` is whether this node or a follower lacks memory for open traces.
    pub fn refuses_low_priority(&self, used_percent: u64, decides_early: bool) -> bool {
        let is_full = is_full(used_percent, decides_early);
        let tenants = self.tenants.lock();
        let others = tenants.values().filter(|load| load.comes_first);
        let backlogs = others.map(|load| load.waiting_bytes.load(Ordering::Relaxed));
        backlogs.reduce(u64::saturating_add).is_some_and(|backlog| {
            is_full
                || backlog > 0 && used_percent >= LOW_PRIORITY_BACKLOG_PERCENT
                || backlog >= self.most_waiting_bytes / LOW_PRIORITY_BACKLOG_SHARE
        })
    }

    /// Whether priorities can matter now. It takes no lock.
    pub fn is_under_load(&self, used_percent: u64, decides_early: bool) -> bool {
        is_full(used_percent, decides_early) || self.has_backlog()
    }

    /// Whether any request waits for its window.
    pub fn has_backlog(&self) -> bool {
        self.waiting_bytes.load(Ordering::Relaxed) > 0
    }

    /// The number of requests that wait for their windows.
    pub fn waiting_requests(&self) -> u64 {
        self.waiting_requests.load(Ordering::Relaxed)
    }

    /// Counts spans for shards that this node leads.
    #[allow(clippy::cast_precision_loss)] // rates
    pub fn count(&self, tenant: &TenantId, spans: usize) {
        let mut tenants = self.tenants.lock();
        let load = self.load(&mut tenants, tenant);
        load.spans.add(spans as f64, self.begun.elapsed());
    }

    /// Compares the tenants with each other, and forgets those that have stopped sending.
    #[allow(clippy::cast_precision_loss)] // weights are small
    pub fn compare(&self, limits: &TenantLimits, is_low: impl Fn(&TenantId) -> bool) {
        let mut tenants = self.tenants.lock();
        let now = self.begun.elapsed();
        tenants.retain(|_, load| {
            let has_requests = Arc::strong_count(&load.line) > 1;
            has_requests || load.spans.per_second(now) >= ACTIVE_SPANS_PER_SECOND
        });
        let weight = |tenant: &TenantId| limits.of(tenant).weight() as f64;
        let weights: f64 = tenants.keys().map(weight).sum();
        let all: f64 = tenants.values().map(|one| one.spans.per_second(now)).sum();
        for (tenant, load) in tenants.iter_mut() {
            let fair = all * weight(tenant) / weights;
            load.is_above_share = load.spans.per_second(now) > fair * ABOVE_FAIR_PERCENT / 100.0;
            load.sends_little = load.spans.per_second(now) < fair * BELOW_FAIR_PERCENT / 100.0;
            load.comes_first = !is_low(tenant);
        }
    }

    /// A tenant may have as many bytes waiting as are still free, so that there is always room for one that has none.
    fn has_no_room(&self, load: &Load) -> bool {
        let all = self.waiting_bytes.load(Ordering::Relaxed);
        load.waiting_bytes.load(Ordering::Relaxed) > self.most_waiting_bytes.saturating_sub(all)
    }

    fn load<'a>(
        &self,
        tenants: &'a mut HashMap<TenantId, Load>,
        tenant: &TenantId,
    ) -> &'a mut Load {
        tenants.entry(tenant.clone()).or_insert_with(|| Load {
            spans: RecentRate::default(),
            is_above_share: false,
            sends_little: true,
            line: Arc::default(),
            comes_first: false,
            window: Arc::new(Semaphore::new(self.window_bytes as usize)),
            waiting_bytes: Arc::default(),
        })
    }
}

/// An amount that is part of a sum until this is dropped: a client may cancel a request while it waits.
struct Counted<'a> {
    sum: &'a AtomicU64,
    amount: u64,
}

impl<'a> Counted<'a> {
    fn new(sum: &'a AtomicU64, amount: u64) -> Self {
        sum.fetch_add(amount, Ordering::Relaxed);
        Self { sum, amount }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.sum.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

fn is_full(used_percent: u64, decides_early: bool) -> bool {
    decides_early || used_percent >= LOW_PRIORITY_CREDIT_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: u64 = 1_000;

    fn start() -> (FairShares, [TenantId; 2]) {
        let shares = FairShares::new(WINDOW * WINDOW_CREDIT_SHARE);
        (shares, ["shop", "team"].map(|name| name.parse().unwrap()))
    }

    /// The requests that can be in flight at once; 100 at most.
    async fn fill(
        shares: &FairShares,
        tenant: &TenantId,
        weight: u64,
        bytes: u64,
    ) -> Vec<InFlight> {
        let mut held = Vec::new();
        while held.len() < 100
            && let Some(one) = shares.enter(tenant, weight, bytes).await
        {
            held.push(one);
        }
        held
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_has_a_window_only_while_another_one_sends() {
        let (shares, [shop, team]) = start();
        shares.count(&shop, 1_000);
        assert_eq!(fill(&shares, &shop, 1, 100).await.len(), 100);
        shares.count(&team, 10);
        assert_eq!(fill(&shares, &shop, 1, 100).await.len(), 10);
        assert_eq!(fill(&shares, &shop, 4, 100).await.len(), 40);
        assert_eq!(fill(&shares, &shop, 1, 5 * WINDOW).await.len(), 2);
        tokio::time::advance(Duration::from_secs(120)).await;
        shares.compare(&TenantLimits::default(), |_| false);
        assert_eq!(fill(&shares, &shop, 1, 100).await.len(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_tenant_with_a_backlog_or_the_most_load_is_refused() {
        let (shares, [shop, team]) = start();
        shares.count(&shop, 1_000);
        shares.count(&team, 10);
        shares.compare(&TenantLimits::default(), |_| false);
        let refused = |percent| [&shop, &team].map(|tenant| shares.refuses(tenant, percent));
        assert_eq!((refused(0), refused(90)), ([false; 2], [true, false]));
        let _held = fill(&shares, &shop, 1, WINDOW).await;
        tokio::select! {
            biased;
            _ = shares.enter(&shop, 1, shares.most_waiting_bytes) => panic!("the window is full"),
            other = shares.enter(&team, 1, 100) => assert!(other.is_some()),
        }
        assert_eq!(refused(0), [false; 2], "the request was cancelled");
        let (_, little) =
            tokio::join!(biased; shares.enter(&shop, 1, 1), async { [0, 75].map(refused) });
        assert_eq!(little, [[false; 2], [true, false]]);
        let waiting = shares.enter(&shop, 1, shares.most_waiting_bytes);
        let meanwhile = async { (refused(0), shares.waiting_requests()) };
        let (late, meanwhile) = tokio::join!(waiting, meanwhile);
        assert_eq!((late.is_none(), meanwhile), (true, ([true, false], 1)));
        assert_eq!(shares.waiting_requests(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn low_priority_gives_way_before_another_tenant_is_refused() {
        let (shares, [shop, team]) = start();
        let compare = || shares.compare(&TenantLimits::default(), |tenant| *tenant == team);
        shares.count(&team, 10);
        compare();
        assert!(!shares.refuses_low_priority(95, true), "nobody else sends");
        shares.count(&shop, 1_000);
        compare();
        assert!(shares.refuses_low_priority(0, true));
        let first_refused = || {
            let low = (0..=100).find(|used| shares.refuses_low_priority(*used, false));
            (low, (0..=100).find(|used| shares.refuses(&shop, *used)))
        };
        assert_eq!(first_refused(), (Some(80), Some(86)));
        let _held = fill(&shares, &shop, 1, WINDOW).await;
        for (backlog, expected) in [(WINDOW, (60, 70)), (shares.most_waiting_bytes / 4, (0, 70))] {
            let waiting = shares.enter(&shop, 1, backlog);
            let (_, refused) = tokio::join!(biased; waiting, async { first_refused() });
            assert_eq!(refused, (Some(expected.0), Some(expected.1)));
        }
    }
}
