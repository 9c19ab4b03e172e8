//! The requests that wait for credit: the most urgent purpose first, the tenants in turn, and the requests of a tenant in
//! the order of their arrival.

use std::collections::VecDeque;
use std::fmt;

use super::{Credit, Need, Purpose};
use crate::ids::TenantId;
use crate::limits::MAX_CREDIT_QUEUE;

/// Passes credit to the request that waits for it.
pub(super) type Grant = Box<dyn FnOnce(Credit) + Send>;

/// A request that waits.
pub(super) struct Waiter {
    number: u64,
    bytes: u64,
    held: u64,
    pub(super) grant: Grant,
}

impl fmt::Debug for Waiter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} bytes", self.number, self.bytes)
    }
}

/// Invariant: `expanding_bytes` is the credit that waiting requests of [`Purpose::Expand`] hold.
#[derive(Debug, Default)]
pub(super) struct Queue {
    next_number: u64,
    expanding_bytes: u64,
    store: Line,
    expand: Line,
    admit: Line,
}

/// The requests that wait for one purpose.
///
/// Invariants: no tenant is there twice or without a request; the requests of a tenant are sorted by number.
#[derive(Debug, Default)]
struct Line {
    length: usize,
    /// The tenant whose turn it is comes first.
    tenants: VecDeque<(TenantId, VecDeque<Waiter>)>,
}

impl Queue {
    /// Adds a request and returns its number. `None` if too many wait, or if the requests that wait to expand would hold
    /// more than `most_held` bytes.
    pub(super) fn push(&mut self, need: Need, most_held: u64, grant: Grant) -> Option<u64> {
        let expanding = match need.purpose {
            Purpose::Expand => self.expanding_bytes + need.held,
            Purpose::Store | Purpose::Admit => self.expanding_bytes,
        };
        if expanding > most_held {
            return None;
        }
        let number = self.next_number;
        let waiter = Waiter {
            number,
            bytes: need.bytes,
            held: need.held,
            grant,
        };
        self.line(need.purpose).push(need.tenant, waiter)?;
        self.next_number += 1;
        self.expanding_bytes = expanding;
        Some(number)
    }

    /// The purpose and the bytes of the request that is served next.
    pub(super) fn first(&self) -> Option<(Purpose, u64)> {
        let lines = [
            (Purpose::Store, &self.store),
            (Purpose::Expand, &self.expand),
            (Purpose::Admit, &self.admit),
        ];
        let first = |(purpose, line): (Purpose, &Line)| Some((purpose, line.first()?.bytes));
        lines.into_iter().find_map(first)
    }

    /// Removes that request.
    pub(super) fn pop_first(&mut self) -> Option<Waiter> {
        let (purpose, _) = self.first()?;
        let waiter = self.line(purpose).pop_first()?;
        self.left(purpose, &waiter);
        Some(waiter)
    }

    /// Removes a request that no longer waits.
    pub(super) fn remove(
        &mut self,
        purpose: Purpose,
        tenant: &TenantId,
        number: u64,
    ) -> Option<Waiter> {
        let waiter = self.line(purpose).remove(tenant, number)?;
        self.left(purpose, &waiter);
        Some(waiter)
    }

    /// The credit that the requests hold which wait to expand.
    pub(super) fn expanding_bytes(&self) -> u64 {
        self.expanding_bytes
    }

    pub(super) fn len(&self) -> usize {
        self.store.length + self.expand.length + self.admit.length
    }

    fn left(&mut self, purpose: Purpose, waiter: &Waiter) {
        if purpose == Purpose::Expand {
            self.expanding_bytes -= waiter.held;
        }
    }

    fn line(&mut self, purpose: Purpose) -> &mut Line {
        match purpose {
            Purpose::Store => &mut self.store,
            Purpose::Expand => &mut self.expand,
            Purpose::Admit => &mut self.admit,
        }
    }
}

impl Line {
    /// Adds a request, unless its tenant has as many as there are free places: so there is always one for a tenant that
    /// has none.
    fn push(&mut self, tenant: TenantId, waiter: Waiter) -> Option<()> {
        let free = MAX_CREDIT_QUEUE.saturating_sub(self.length);
        match self.tenants.iter_mut().find(|(name, _)| *name == tenant) {
            Some((_, waiters)) if waiters.len() < free => waiters.push_back(waiter),
            None if free > 0 => self.tenants.push_back((tenant, VecDeque::from([waiter]))),
            _ => return None,
        }
        self.length += 1;
        Some(())
    }

    fn first(&self) -> Option<&Waiter> {
        self.tenants.front()?.1.front()
    }

    fn pop_first(&mut self) -> Option<Waiter> {
        let (tenant, mut waiters) = self.tenants.pop_front()?;
        let first = waiters.pop_front();
        if !waiters.is_empty() {
            self.tenants.push_back((tenant, waiters));
        }
        self.length -= usize::from(first.is_some());
        first
    }

    fn remove(&mut self, tenant: &TenantId, number: u64) -> Option<Waiter> {
        let at = self.tenants.iter().position(|(name, _)| name == tenant)?;
        let (_, waiters) = self.tenants.get_mut(at)?;
        let place = waiters.binary_search_by_key(&number, |waiter| waiter.number);
        let removed = waiters.remove(place.ok()?);
        if waiters.is_empty() {
            self.tenants.remove(at);
        }
        self.length -= usize::from(removed.is_some());
        removed
    }
}
