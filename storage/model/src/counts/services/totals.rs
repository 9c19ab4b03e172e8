//! The counts that a node has saved since its start, for Prometheus.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::{MapEdge, MapNode, NodeType, ServiceTotals, SpanTotal};
use super::call_counts::CallCounts;
use super::erased::ErasedNames;
use super::keys::{Correction, RowKey, Subject};
use super::limits::{IDLE_TOTAL_SECONDS, MAX_SCRAPED_TENANTS, MINUTE_BOUNDS, ZERO_TOTAL_SECONDS};
use super::range::Minute;
use super::rows::{Cell, Row, Rows};
use super::table::{Budget, Counted};
use crate::ids::{TenantId, UnixNanos};

#[derive(Debug, Default)]
struct Total {
    tally: CallCounts,
    of_caller: CallCounts,
    /// It has calls that are not [`RowKey::IMPLIED`].
    is_stated: bool,
    changed_at: UnixNanos,
    shown: Shown,
}

/// The samples that scrapes have got of a series. Prometheus sees only its growth after the first sample.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Shown {
    #[default]
    Nothing,
    ZeroSince(UnixNanos),
    Values,
}

impl Total {
    fn add(&mut self, key: RowKey<'_>, subject: Subject, tally: &CallCounts) {
        self.is_stated |= !key.has(RowKey::IMPLIED);
        match key.correction().1 {
            _ if key.has(RowKey::IMPLIED) && self.is_stated => {}
            Some(_) => self.tally.add_errors(tally),
            None if key.has(RowKey::OF_CALLER) => self.of_caller.add(tally),
            None => {
                self.tally.add(tally);
                if subject == Subject::Edges && key.is_outgoing() {
                    self.of_caller.add(tally);
                }
            }
        }
    }

    fn shown(&self, tally: &CallCounts) -> CallCounts {
        match self.shown {
            Shown::ZeroSince(_) => CallCounts::default(),
            Shown::Nothing | Shown::Values => tally.clone(),
        }
    }
}

impl Cell for Total {
    fn heap_bytes(&self) -> usize {
        self.tally.heap_bytes() + self.of_caller.heap_bytes()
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
    scraped: BTreeSet<TenantId>,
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
            scraped: BTreeSet::new(),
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
        let rows = |are_implied| {
            counted
                .rows
                .rows()
                .iter()
                .filter(move |row| row.key().has(RowKey::IMPLIED) == are_implied)
        };
        for row in rows(false).chain(rows(true)) {
            let (counted_as, correction) = row.key().correction();
            if matches!(
                correction,
                Some(Correction::Withdrawn | Correction::Recounted)
            ) {
                continue;
            }
            let detail = self.budget.detail(memory_of(totals), tenants);
            let rows = &mut totals[counted.subject as usize];
            // A series stays in the room of its first spans.
            let is_entry = counted_as.has(RowKey::ENTRY | RowKey::NESTED);
            let [own, other] =
                [is_entry, !is_entry].map(|it| counted_as.of_total().with(RowKey::ENTRY, it));
            let key = rows.find(other).map_or(own, |_| other);
            self.budget.used += rows.update(key, detail, |total| {
                total.add(row.key(), counted.subject, &row.value);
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
                rows.retain(|row| row.value.changed_at >= before);
            }
            memory_of(totals) > 0
        });
        self.budget.used = self.tenants.values().map(memory_of).sum();
    }

    /// Removes the series with erased names. A later span with such a name begins a new series.
    pub fn erase(&mut self, erased: &ErasedNames) {
        for (tenant, totals) in &mut self.tenants {
            for rows in totals {
                rows.retain(|row| erased.replace((tenant, Minute(0)), row.key()) == row.key());
            }
        }
        self.budget.used = self.tenants.values().map(memory_of).sum();
    }

    /// Its memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.budget.used
    }

    /// The totals of a tenant for a scrape. New series are 0 for a while, except in its first scrape: those would look like a
    /// burst of all that was counted since the start.
    pub fn scrape(&mut self, tenant: &TenantId, now: UnixNanos) -> ServiceTotals {
        let is_first =
            self.scraped.len() < MAX_SCRAPED_TENANTS && self.scraped.insert(tenant.clone());
        let totals = self.tenants.get_mut(tenant).into_iter().flatten();
        for row in totals.flat_map(Rows::rows_mut) {
            row.value.shown = match row.value.shown {
                Shown::Nothing if !is_first => Shown::ZeroSince(now),
                Shown::ZeroSince(at)
                    if now.0.abs_diff(at.0) < ZERO_TOTAL_SECONDS * UnixNanos::PER_SECOND =>
                {
                    continue;
                }
                _ => Shown::Values,
            };
        }
        self.of(tenant)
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
            tally: row.value.shown(&row.value.tally),
        };
        let edge = |row: &Row<Total>| {
            let [from, to] = row
                .key()
                .ends()?
                .map(|(node_type, name)| MapNode::new(node_type, name));
            let [tally, of_caller] =
                [&row.value.tally, &row.value.of_caller].map(|it| row.value.shown(it));
            (from != to || to.node_type != NodeType::Queue).then_some(MapEdge {
                from,
                to,
                tally,
                of_caller,
            })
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
    use crate::services::CountTable;

    fn add(totals: &mut Totals, names: [&str; 3], at: Minute) {
        let (mut table, tenant) = (CountTable::new(1, 1 << 20), TenantId::default());
        let names = [names[0], names[1], names[2], ""].map(str::as_bytes);
        let key = RowKey { names, flags: 2 };
        table.of(&tenant).count((Subject::Spans, at), key, 5, false);
        totals.add(&tenant, &table.take()[0].1[0], at.start());
    }

    #[test]
    fn a_series_that_appears_after_the_first_scrape_begins_at_0() {
        let (mut totals, at) = (Totals::new(1, 1 << 20), Minute(100));
        let scrape = |totals: &mut Totals, seconds| {
            let spans = totals
                .scrape(
                    &TenantId::default(),
                    at.start().plus(seconds * UnixNanos::PER_SECOND),
                )
                .spans;
            Vec::from_iter(spans.iter().map(|it| it.tally.calls()))
        };
        add(&mut totals, ["pay", "charge", ""], at);
        assert_eq!(scrape(&mut totals, 0), [1]);
        add(&mut totals, ["pay", "refund", ""], at);
        // Two servers scrape it.
        assert_eq!(
            [60, 70, 75].map(|seconds| scrape(&mut totals, seconds)),
            [[1, 0], [1, 0], [1, 1]]
        );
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
