//! Byte credit: nothing that a client sends is buffered before it was admitted here.
//!
//! A request that finds too little credit can queue for it. Some of the requests in the queue hold credit for a part of
//! their memory, and they must not wait for each other for ever. Three rules prevent that:
//!
//! 1. A request takes credit to be admitted, then to expand, and last to be stored ([`Purpose`]). Only the last step may
//!    use the whole pool. What the others leave is enough for one request to be stored, and it waits for nothing in the
//!    pool after that.
//! 2. The requests that wait to expand hold at most half of the pool.
//! 3. Only small needs are queued. Larger ones are refused at once if there is too little credit.
//!
//! So the first request of the queue gets its credit once all work that does not wait is done. Open traces need no
//! credit of the queue to be decided and written.
//!
//! A pool can be a [part](CreditPool::part) of another one. Its requests wait only for each other, and nobody else waits
//! behind them.

#[cfg(test)]
mod credit_test;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::{ErrorClass, PortError};
use crate::ids::TenantId;
use crate::limits::{MAX_EXPANDING_SHARE, MAX_QUEUED_SHARE, RESERVED_CREDIT_SHARE};
use queue::Queue;

const LARGEST_REQUEST_PERCENT: u64 = 85;

/// The purpose of credit, the most urgent first: a request that is nearly done soon returns all its credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// To store its spans, which are complete in memory.
    Store,
    /// For the rest of a body that is in memory in part, or in another form.
    Expand,
    /// For a body that is not in memory yet.
    Admit,
}

/// Credit that a request needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    /// Requests of one tenant are served in the order of their arrival, and the tenants in turn.
    pub tenant: TenantId,
    /// Its purpose.
    pub purpose: Purpose,
    /// Bytes that it takes.
    pub bytes: u64,
    /// Bytes of credit that the request holds already.
    pub held: u64,
}

/// A pool of bytes that limits the memory of requests, entries and queries.
///
/// Invariants: `used` never exceeds `capacity`; each credit gives back exactly what it took; whenever `used` falls below
/// `wake_below`, the queue is served.
#[derive(Debug)]
pub struct CreditPool {
    capacity: u64,
    used: AtomicU64,
    peak: AtomicU64,
    /// The first request of the queue fits once fewer bytes than this are in use; 0 while the queue is empty. It spares
    /// those who return credit the lock of the queue.
    wake_below: AtomicU64,
    queue: Mutex<Queue>,
    /// The pool that this one is a part of, and which counts its credit too.
    whole: Option<(Arc<CreditPool>, Part)>,
}

/// The bounds of a pool within another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// Bytes that it may take whenever the whole pool has them.
    pub anytime_bytes: u64,
    /// Bytes that it may take while there is room.
    pub most_bytes: u64,
    /// There is room while no more than these bytes of the whole pool are used.
    pub room_until_bytes: u64,
}

impl CreditPool {
    /// A pool of `capacity` bytes.
    #[must_use]
    pub fn new(capacity: u64) -> Arc<Self> {
        Self::within(capacity, None)
    }

    /// A pool whose credit is also credit of this one.
    #[must_use]
    pub fn part(self: &Arc<Self>, part: Part) -> Arc<Self> {
        Self::within(part.most_bytes, Some((Arc::clone(self), part)))
    }

    fn within(capacity: u64, whole: Option<(Arc<Self>, Part)>) -> Arc<Self> {
        Arc::new(Self {
            whole,
            capacity,
            used: AtomicU64::new(0),
            peak: AtomicU64::new(0),
            wake_below: AtomicU64::new(0),
            queue: Mutex::default(),
        })
    }

    /// Takes `bytes` from the pool, or nothing when fewer are left.
    #[must_use]
    pub fn try_take(self: &Arc<Self>, bytes: u64) -> Option<Credit> {
        self.take_within(self.capacity, bytes)
    }

    /// Takes the credit that a request needs if there is enough, and no request waits that comes before it.
    #[must_use]
    pub fn try_take_for(self: &Arc<Self>, need: &Need) -> Option<Credit> {
        let is_first = need.purpose < Purpose::Admit || self.wake_below.load(Ordering::SeqCst) == 0;
        is_first.then(|| self.take_within(self.limit(need.purpose), need.bytes))?
    }

    /// Queues for the credit that a request needs. `grant` gets it, possibly before this returns. `None` if the request
    /// must not wait: it needs too much, or too many wait.
    #[must_use]
    pub fn queue(
        self: &Arc<Self>,
        need: Need,
        grant: impl FnOnce(Credit) + Send + 'static,
    ) -> Option<Place> {
        let share = match need.purpose {
            Purpose::Store => RESERVED_CREDIT_SHARE,
            Purpose::Expand | Purpose::Admit => MAX_QUEUED_SHARE,
        };
        if need.bytes > self.capacity / share {
            return None;
        }
        let (tenant, purpose) = (need.tenant.clone(), need.purpose);
        let most_held = self.capacity / MAX_EXPANDING_SHARE;
        let number = self.queue.lock().push(need, most_held, Box::new(grant))?;
        self.serve();
        Some(Place {
            pool: Arc::clone(self),
            tenant,
            purpose,
            number,
        })
    }

    /// The final refusal of a request that needs `bytes` in all and has not got them. `None` if a retry may succeed.
    #[must_use]
    pub fn never_fits(&self, bytes: u64) -> Option<PortError> {
        let most = self.capacity / 100 * LARGEST_REQUEST_PERCENT;
        (bytes > most).then(|| {
            let message = format!(
                "the request needs {bytes} bytes of memory and a node has {most} for it: send smaller batches, or start \
                 the nodes with a larger --memory"
            );
            PortError::new(ErrorClass::TooLarge, "too_large", message)
                .with_limit(format!("{most} bytes of credit"))
        })
    }

    /// Requests that wait for credit.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queue.lock().len()
    }

    /// Bytes of the pool.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Bytes taken now.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The most bytes that were ever taken at once.
    #[must_use]
    pub fn peak(&self) -> u64 {
        self.peak.load(Ordering::Relaxed)
    }

    /// Bytes that may be in use after credit was taken for this purpose.
    fn limit(&self, purpose: Purpose) -> u64 {
        match purpose {
            Purpose::Store => self.capacity,
            Purpose::Expand | Purpose::Admit => {
                self.capacity - self.capacity / RESERVED_CREDIT_SHARE
            }
        }
    }

    fn take_within(self: &Arc<Self>, limit: u64, bytes: u64) -> Option<Credit> {
        self.claim(limit, bytes).then(|| Credit {
            pool: Arc::clone(self),
            bytes,
        })
    }

    /// Counts `bytes` as used unless more than `limit` would be.
    fn claim(&self, limit: u64, bytes: u64) -> bool {
        let claimed = self
            .used
            .fetch_update(Ordering::SeqCst, Ordering::Relaxed, |used| {
                let wanted = used.checked_add(bytes)?;
                (wanted <= limit).then_some(wanted)
            });
        let Ok(before) = claimed else {
            return false;
        };
        if !self.claim_of_whole(before + bytes, bytes) {
            self.used.fetch_sub(bytes, Ordering::SeqCst);
            return false;
        }
        self.peak.fetch_max(before + bytes, Ordering::Relaxed);
        true
    }

    /// Counts `bytes` as used in the whole pool, if this is a part of one. The part then has `used` bytes.
    fn claim_of_whole(&self, used: u64, bytes: u64) -> bool {
        match &self.whole {
            None => true,
            Some((whole, part)) if used <= part.anytime_bytes => whole.claim(whole.capacity, bytes),
            Some((whole, part)) => whole.claim(part.room_until_bytes, bytes),
        }
    }

    fn release(self: &Arc<Self>, bytes: u64) {
        if bytes == 0 {
            return;
        }
        if let Some((whole, _)) = &self.whole {
            whole.release(bytes);
        }
        let left = self.used.fetch_sub(bytes, Ordering::SeqCst) - bytes;
        if left < self.wake_below.load(Ordering::SeqCst) {
            self.serve();
        }
    }

    /// Grants credit to the first requests of the queue, as far as there is enough.
    fn serve(self: &Arc<Self>) {
        loop {
            let mut queue = self.queue.lock();
            let Some((purpose, bytes)) = queue.first() else {
                self.wake_below.store(0, Ordering::SeqCst);
                return;
            };
            let limit = self.limit(purpose);
            if let Some(credit) = self.take_within(limit, bytes) {
                let waiter = queue.pop_first();
                // If the request is gone, its credit is returned, which serves the queue again.
                drop(queue);
                if let Some(waiter) = waiter {
                    (waiter.grant)(credit);
                }
                continue;
            }
            if self.whole.is_some() {
                // Whether the request fits depends on the whole pool, so each return of credit is a reason to look.
                self.wake_below.store(u64::MAX, Ordering::SeqCst);
                let will_return = self.used.load(Ordering::SeqCst) > queue.expanding_bytes();
                let credit = self.take_within(limit, bytes);
                if credit.is_none() && will_return {
                    return;
                }
                // If only those who wait hold credit, the first one gives up, and holds up the others no longer.
                let waiter = queue.pop_first();
                drop(queue);
                if let Some((waiter, credit)) = waiter.zip(credit) {
                    (waiter.grant)(credit);
                }
                continue;
            }
            let wake_below = limit.saturating_sub(bytes) + 1;
            self.wake_below.store(wake_below, Ordering::SeqCst);
            // Credit may have been returned before the line above. Whoever returns it later sees the new value.
            if self.used.load(Ordering::SeqCst) >= wake_below {
                return;
            }
        }
    }
}

/// The place of a request in the queue of a [`CreditPool`]. The request leaves the queue when this is dropped.
#[derive(Debug)]
pub struct Place {
    pool: Arc<CreditPool>,
    tenant: TenantId,
    purpose: Purpose,
    number: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        let removed = self
            .pool
            .queue
            .lock()
            .remove(self.purpose, &self.tenant, self.number);
        // The next request may need less.
        if removed.is_some() {
            self.pool.serve();
        }
    }
}

/// Bytes taken from a [`CreditPool`] and returned to it when dropped. The credit travels with the data that it pays
/// for.
#[derive(Debug)]
pub struct Credit {
    pool: Arc<CreditPool>,
    bytes: u64,
}

impl Credit {
    /// Bytes held.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The pool that the bytes are from.
    #[must_use]
    pub fn pool(&self) -> &CreditPool {
        &self.pool
    }

    /// Takes `more` bytes, or changes nothing and returns false when the pool has too few.
    #[must_use]
    pub fn try_grow(&mut self, more: u64) -> bool {
        self.grow_within(self.pool.capacity, more)
    }

    /// Like [`Self::try_grow`], for a request that expands: it leaves what others need to be stored.
    #[must_use]
    pub fn try_expand(&mut self, more: u64) -> bool {
        self.grow_within(self.pool.limit(Purpose::Expand), more)
    }

    fn grow_within(&mut self, limit: u64, more: u64) -> bool {
        let grows = self.pool.claim(limit, more);
        self.bytes += if grows { more } else { 0 };
        grows
    }

    /// Moves `bytes` of this credit into a new one; all of it when it holds fewer.
    #[must_use]
    pub fn split(&mut self, bytes: u64) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self {
            pool: Arc::clone(&self.pool),
            bytes,
        }
    }

    /// Adds another credit of the same pool to this one.
    pub fn join(&mut self, mut other: Self) {
        debug_assert!(Arc::ptr_eq(&self.pool, &other.pool));
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Returns all but `bytes` to the pool; does nothing when it holds fewer.
    pub fn shrink_to(&mut self, bytes: u64) {
        let excess = self.bytes.saturating_sub(bytes);
        self.bytes -= excess;
        self.pool.release(excess);
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
