//! Remembers for a day which spans of a tenant were lost, and why.

use std::collections::BTreeMap;
use std::fmt;

use spandrel_model::ids::{TenantId, UnixNanos};

use crate::limits::{MAX_COUNTED_NAME_BYTES, MAX_LOSSES, MAX_TENANT_LOSSES};

const HOUR: u64 = 3_600 * UnixNanos::PER_SECOND;
const HOURS: u64 = 24;

/// The kind of a loss, and what caused it: a limit, a fault of the span, a policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LossReason {
    /// A limit of the tenant. The client tries again.
    Limit(String),
    /// The node was full. The client tries again.
    Full(String),
    /// Other nodes were down or too slow. The client tries again.
    Failed(String),
    /// The span was invalid.
    Rejected(String),
    /// The sampling policy dropped the trace: one that drops such traces, one whose rate limit was reached, or none that
    /// keeps them.
    Policy(String),
    /// The dropped trace had an error. This kind counts traces, and [`Self::Policy`] counts their spans.
    FailedTraces(String),
}

/// The cause if no policy keeps a trace.
pub const NO_POLICY_KEEPS: &str = "none";

impl LossReason {
    /// The kind: `limit`, `full`, `failed`, `rejected`, `policy` or `failed_traces`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Limit(_) => "limit",
            Self::Full(_) => "full",
            Self::Failed(_) => "failed",
            Self::Rejected(_) => "rejected",
            Self::Policy(_) => "policy",
            Self::FailedTraces(_) => "failed_traces",
        }
    }

    /// The cause.
    #[must_use]
    pub fn cause(&self) -> &str {
        match self {
            Self::Limit(cause)
            | Self::Full(cause)
            | Self::Failed(cause)
            | Self::Rejected(cause)
            | Self::Policy(cause)
            | Self::FailedTraces(cause) => cause,
        }
    }

    /// Reads a kind and a cause.
    #[must_use]
    pub fn new(kind: &str, cause: String) -> Option<Self> {
        match kind {
            "limit" => Some(Self::Limit(cause)),
            "full" => Some(Self::Full(cause)),
            "failed" => Some(Self::Failed(cause)),
            "rejected" => Some(Self::Rejected(cause)),
            "policy" => Some(Self::Policy(cause)),
            "failed_traces" => Some(Self::FailedTraces(cause)),
            _ => None,
        }
    }
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind(), self.cause())
    }
}

/// Lost spans of the last 24 hours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    pub reason: LossReason,
    /// Empty if it is not known.
    pub service: String,
    pub spans: u64,
}

/// The losses of all tenants. When a tenant or the node has used half of its room, new services count together.
///
/// Invariant: `entries` is the number of all counts.
#[derive(Debug, Default)]
pub(super) struct Losses {
    tenants: BTreeMap<TenantId, Vec<Count>>,
    entries: usize,
    /// The newest hour that is counted.
    hour: u64,
}

#[derive(Debug)]
struct Count {
    reason: LossReason,
    service: Box<str>,
    /// Spans by the hour of the day.
    hours: [u32; 24],
}

impl Losses {
    pub(super) fn add(
        &mut self,
        tenant: &TenantId,
        reason: &LossReason,
        service: &str,
        spans: u64,
        now: UnixNanos,
    ) {
        self.advance(now);
        let counts = self.tenants.entry(tenant.clone()).or_default();
        let named = &service[..service.floor_char_boundary(MAX_COUNTED_NAME_BYTES)];
        for (service, room) in [(named, 2), ("", 1)] {
            let is_same = |count: &Count| count.reason == *reason && *count.service == *service;
            let place = counts.iter().position(is_same).unwrap_or(counts.len());
            let has_room =
                counts.len() < MAX_TENANT_LOSSES / room && self.entries < MAX_LOSSES / room;
            if place == counts.len() && has_room {
                self.entries += 1;
                counts.reserve_exact(1);
                counts.push(Count {
                    reason: reason.clone(),
                    service: service.into(),
                    hours: Default::default(),
                });
            }
            if let Some(count) = counts.get_mut(place) {
                let sum = &mut count.hours[(self.hour % HOURS) as usize];
                *sum = sum.saturating_add(u32::try_from(spans).unwrap_or(u32::MAX));
                return;
            }
        }
    }

    pub(super) fn of_day(&mut self, tenant: &TenantId, now: UnixNanos) -> Vec<Loss> {
        self.advance(now);
        let counts = self.tenants.get(tenant).into_iter().flatten();
        let losses = counts.map(|count| Loss {
            reason: count.reason.clone(),
            service: count.service.to_string(),
            spans: count.hours.iter().copied().map(u64::from).sum(),
        });
        losses.filter(|loss| loss.spans > 0).collect()
    }

    /// Forgets the hours that are a day old.
    fn advance(&mut self, now: UnixNanos) {
        let hour = now.0 / HOUR;
        // Threads may note the turn of an hour out of order. A clock that was set back further begins a new day.
        if (hour..=hour + 1).contains(&self.hour) {
            return;
        }
        let passed = hour.checked_sub(self.hour).unwrap_or(HOURS).min(HOURS);
        let begun = self.hour + 1..=self.hour + passed;
        for counts in self.tenants.values_mut() {
            counts.retain_mut(|count| {
                begun
                    .clone()
                    .for_each(|hour| count.hours[(hour % HOURS) as usize] = 0);
                count.hours.iter().any(|spans| *spans > 0)
            });
            counts.shrink_to_fit();
        }
        self.entries = self.tenants.values().map(Vec::len).sum();
        self.hour = hour;
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::limits::MAX_TENANTS;

    use super::*;

    fn sum(losses: &[Loss]) -> u64 {
        losses.iter().map(|loss| loss.spans).sum()
    }

    #[test]
    fn losses_are_known_for_a_day() {
        let (mut losses, tenant) = (Losses::default(), TenantId::default());
        let reason = LossReason::Limit("spans_per_second".to_owned());
        for hour in 0..30 {
            losses.add(&tenant, &reason, "cart", 1, UnixNanos(hour * HOUR));
        }
        let sums =
            [29, 28, 40, 90].map(|hour| sum(&losses.of_day(&tenant, UnixNanos(hour * HOUR))));
        assert_eq!((sums, losses.entries), ([24, 24, 13, 0], 0));
        let read = LossReason::new(reason.kind(), reason.cause().to_owned());
        assert_eq!(read, Some(reason));
    }

    /// Each tenant had a bound of its own for each hour: thousands of them could take gigabytes.
    #[test]
    fn with_many_tenants_and_services_the_reasons_stay() {
        let (mut losses, now) = (Losses::default(), UnixNanos(0));
        let reason = LossReason::Full("memory".to_owned());
        for number in 0..MAX_TENANTS {
            let tenant = format!("t{number}").parse().unwrap();
            let services = if number == 0 { 1_000 } else { 10 };
            for service in 0..services {
                losses.add(&tenant, &reason, &service.to_string(), 1, now);
            }
            let found = losses.of_day(&tenant, now);
            assert!(found.len() <= MAX_TENANT_LOSSES);
            assert_eq!(sum(&found), services);
        }
        assert!(losses.entries <= MAX_LOSSES);
    }
}
