//! Tells how many spans a sample may have, by the time and the bound for archives that are left.

#![allow(clippy::cast_precision_loss)] // estimates

use std::time::Duration;

use tokio::time::Instant;

use super::Store;
use super::archives::parts::Place;
use crate::limits::{BOUND_RESERVE, PACE_CHECKS, SAMPLE_HEADROOM, TELLING_BOUND_SHARE};

/// The size of a sample in spans.
#[derive(Debug, Clone, Copy)]
pub(super) struct Allowance {
    /// It takes more if each kind of page in each step needs that.
    pub(super) planned: f64,
    /// It takes more only if each step needs that.
    pub(super) most: f64,
}

impl Allowance {
    pub(super) fn about(planned: f64) -> Self {
        Self {
            planned,
            most: f64::INFINITY,
        }
    }

    /// With more spans, the answer would be incomplete.
    pub(super) fn within(most: f64) -> Self {
        Self {
            planned: most * SAMPLE_HEADROOM,
            most,
        }
    }

    pub(super) fn least(all: [Option<Self>; 2]) -> Option<Self> {
        all.into_iter().flatten().reduce(|one, other| Self {
            planned: one.planned.min(other.planned),
            most: one.most.min(other.most),
        })
    }
}

/// Compares the pace of a reader with its deadline.
pub(super) struct TimeUse {
    deadline: Instant,
    interval: Duration,
    /// The instant of the last check, and the spans that were read by then.
    last: (Instant, u64),
}

impl TimeUse {
    pub(super) fn new(began: Instant, deadline: Instant, read: u64) -> Self {
        Self {
            deadline,
            interval: deadline.saturating_duration_since(began) / PACE_CHECKS,
            last: (Instant::now(), read),
        }
    }

    /// Forgets the pace so far.
    pub(super) fn restart(&mut self, read: u64) {
        self.last = (Instant::now(), read);
    }

    /// The instant from which on it can tell the pace.
    pub(super) fn next_check(&self) -> Instant {
        self.last.0 + self.interval
    }

    /// `None` if the time suffices for the spans that are `left`, as far as it can tell now.
    pub(super) fn allowance(&mut self, read: u64, left: impl FnOnce() -> f64) -> Option<Allowance> {
        let (now, (then, before)) = (Instant::now(), self.last);
        if now < self.next_check() {
            return None;
        }
        self.restart(read);
        let spans = (read - before) as f64
            * self
                .deadline
                .saturating_duration_since(now)
                .div_duration_f64(now - then);
        (read > before && spans < left()).then(|| Allowance::within(spans))
    }
}

/// Compares the use of the bound with its estimate, which knows neither the sizes of columns nor the other parts of traces.
/// All are shares of the whole bound.
pub(super) struct BoundUse {
    /// What was left before the first part.
    before: f64,
    granted: f64,
    /// The estimate for the parts since.
    pub(super) expected: f64,
}

impl BoundUse {
    /// The reader may use this share of what is left.
    pub(super) fn new(store: &Store, share: f64) -> Self {
        let before = store.bound_left();
        Self {
            before,
            granted: before * share * (1.0 - BOUND_RESERVE),
            expected: 0.0,
        }
    }

    /// `None` if parts with so many spans and this estimate fit, or if no sample can help.
    pub(super) fn allowance(&self, store: &Store, spans: f64, estimate: f64) -> Option<Allowance> {
        // The estimate is never lowered: cached pieces are free, and the sample must not depend on them.
        let used = (self.before - store.bound_left()).max(self.expected);
        let needed =
            estimate * (used + TELLING_BOUND_SHARE) / (self.expected + TELLING_BOUND_SHARE);
        let left = (self.granted - used).max(0.0);
        (store.bound_left() > 0.0 && needed > left)
            .then(|| Allowance::within(spans * left / needed))
    }
}

impl Store {
    /// The share of this node's bound that is left.
    pub(super) fn bound_left(&self) -> f64 {
        self.archives().map_or(0.0, |open| open.used.lock().left())
    }

    /// The share of it that some reads take.
    pub(super) fn share_of(&self, requests: u64, bytes: u64) -> f64 {
        self.archives()
            .map_or(0.0, |open| open.used.lock().share_of(requests, bytes))
    }

    /// The same for reads of a part, which are free if it is restored.
    pub(super) fn share_of_part(&self, place: &Place, requests: u64, bytes: u64) -> f64 {
        match place.head.page_request(place.part..=place.part, 0) {
            Ok(page) if !self.shared.cold.restored.contains(&page.object) => {
                self.share_of(requests, bytes)
            }
            _ => 0.0,
        }
    }
}

/// How many of the first reads, which take these shares of the bound, fit in `room`; at least one.
pub(super) fn fitting(shares: impl Iterator<Item = f64>, mut room: f64) -> usize {
    let fits = |share: &f64| {
        room -= share;
        room >= 0.0
    };
    shares.take_while(fits).count().max(1)
}
