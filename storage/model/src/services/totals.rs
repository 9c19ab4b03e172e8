//! The counts that a node has saved since its start, for Prometheus.

use std::collections::BTreeMap;

use super::answers::{MapEdge, ServiceTotals, SpanTotal};
use super::call_counts::CallCounts;
use super::keys::{Correction, Subject};
use super::limits::{IDLE_TOTAL_SECONDS, MINUTE_BOUNDS};
use super::rows::{Cell, Row, Rows};
use super::table::{Budget, Counted};
use crate::ids::{TenantId, UnixNanos};

#[derive(Debug, Default)]
struct Total {
    tally: CallCounts,
    changed_at: UnixNanos,
}

impl Cell for Total {
    fn heap_bytes(&self) -> usize {
        self.tally.heap_bytes()
    }
}

/// The rows of a tenant, by [`Subject`].
type TenantTotals = [Rows<Total>; 2];

fn memory_of(totals: &TenantTotals) -> usize {
    totals.iter().map(Rows::memory_bytes).sum()
}

/// Counters by tenant. A row only grows until it is removed, as Prometheus expects.
#[derive(Debug)]
pub struct Totals {
    seed: u64,
    budget: Budget,
    tenants: BTreeMap<TenantId, TenantTotals>,
}

impl Totals {
    /// No counts. Beyond `budget_bytes`, new rows have no names.
    #[must_use]
    pub fn new(seed: u64, budget_bytes: usize) -> Self {
        Self {
            seed,
            budget: Budget {
                bytes: budget_bytes,
                used: 0,
            },
            tenants: BTreeMap::new(),
        }
    }

    /// Adds counts that were saved, if they are current.
    pub fn add(&mut self, tenant: &TenantId, counted: &Counted, now: UnixNanos) {
        if !counted.at.is_current {
            return;
        }
        let (seed, tenants) = (self.seed, self.tenants.len().max(1));
        let empty = || std::array::from_fn(|_| Rows::new(MINUTE_BOUNDS, seed));
        let totals = self.tenants.entry(tenant.clone()).or_insert_with(empty);
        for row in counted.rows.rows() {
            let (key, correction) = match counted.subject {
                Subject::Spans => (row.key().of_total(), None),
                Subject::Edges => row.key().edge(),
            };
            let add = match correction {
                None => CallCounts::add,
                Some(Correction::Failed) => CallCounts::add_errors,
                Some(Correction::Withdrawn | Correction::Recounted) => continue,
            };
            let detail = self.budget.detail(memory_of(totals), tenants);
            self.budget.used += totals[counted.subject as usize].update(key, detail, |total| {
                add(&mut total.tally, &row.value);
                total.changed_at = now;
            });
        }
    }

    /// Removes the rows that have been idle for long, and those that have not changed since the time before which
    /// their tenant's data is hidden.
    pub fn expire(&mut self, now: UnixNanos, hidden_before: impl Fn(&TenantId) -> UnixNanos) {
        let idle_before = now.minus(IDLE_TOTAL_SECONDS * UnixNanos::PER_SECOND);
        self.tenants.retain(|tenant, totals| {
            let before = idle_before.max(hidden_before(tenant));
            for rows in totals.iter_mut() {
                rows.retain(|total| total.changed_at >= before);
            }
            memory_of(totals) > 0
        });
        self.budget.used = self.tenants.values().map(memory_of).sum();
    }

    /// Its memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.budget.used
    }

    /// The totals of a tenant.
    #[must_use]
    pub fn of(&self, tenant: &TenantId) -> ServiceTotals {
        let Some([spans, edges]) = self.tenants.get(tenant) else {
            return ServiceTotals::default();
        };
        let span = |row: &Row<Total>| SpanTotal {
            service: row.name(0),
            operation: row.name(1),
            kind: row.key().kind(),
            status: row.key().status(),
            tally: row.value.tally.clone(),
        };
        let edge = |row: &Row<Total>| {
            let ((from, to), tally) = (row.key().ends()?, row.value.tally.clone());
            Some(MapEdge { from, to, tally })
        };
        ServiceTotals {
            spans: spans.rows().iter().map(span).collect(),
            edges: edges.rows().iter().filter_map(edge).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::{CountTable, Minute, RowKey};

    fn add(totals: &mut Totals, names: [&str; 3], at: Minute) {
        let (mut table, tenant) = (CountTable::new(1, 1 << 20), TenantId::default());
        let names = names.map(str::as_bytes);
        let key = RowKey { names, flags: 2 };
        table.of(&tenant).count((Subject::Spans, at), key, 5, false);
        totals.add(&tenant, &table.take()[0].1[0], at.start());
    }

    #[test]
    fn versions_share_a_series_and_idle_series_go() {
        let mut totals = Totals::new(1, 1 << 20);
        add(&mut totals, ["pay", "refund", "1.0"], Minute(100));
        add(&mut totals, ["pay", "charge", "1.0"], Minute(100));
        add(&mut totals, ["pay", "charge", "2.0"], Minute(110));
        totals.expire(Minute(116).start(), |_| UnixNanos(0));
        let spans = totals.of(&TenantId::default()).spans;
        let calls: Vec<_> = spans
            .iter()
            .map(|it| (&*it.operation, it.tally.calls()))
            .collect();
        assert_eq!(calls, [("charge", 2)]);
        totals.expire(Minute(116).start(), |_| Minute(180).start());
        assert_eq!(totals.of(&TenantId::default()), ServiceTotals::default());
        assert_eq!(totals.memory_bytes(), 0);
    }
}
