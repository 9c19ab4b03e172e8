//! The counts of a node since it last saved them.

use std::collections::BTreeMap;

use super::call_counts::CallCounts;
use super::keys::{RowKey, Subject};
use super::limits::MINUTE_BOUNDS;
use super::propagation::{Propagation, PropagationCheck};
use super::range::CountedAt;
use super::rows::{Detail, Rows};
use crate::ids::TenantId;

/// New counts for the sheet of a minute.
#[derive(Debug)]
pub struct Counted {
    /// The things that were counted.
    pub subject: Subject,
    /// The time at which they count.
    pub at: CountedAt,
    /// The counts.
    pub rows: Rows<CallCounts>,
}

#[derive(Debug, Default)]
struct TenantCounts {
    /// Sorted by subject and time.
    sheets: Vec<Counted>,
    bytes: usize,
    propagation: Propagation,
}

/// The memory that tenants share for their rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    pub(super) bytes: usize,
    pub(super) used: usize,
}

impl Budget {
    /// The names that new rows of a tenant may keep, which holds `held` bytes. Once half is used, only tenants below
    /// their share of that half get all names, and from three quarters on the others get none. So a flood costs
    /// its own tenant's detail first.
    #[inline]
    pub(super) fn detail(self, held: usize, tenants: usize) -> Detail {
        if self.used < self.bytes / 2 {
            Detail::Full
        } else if self.used >= self.bytes {
            Detail::Nothing
        } else if held.saturating_mul(tenants) < self.bytes / 2 {
            Detail::Full
        } else if self.used < self.bytes / 4 * 3 {
            Detail::Service
        } else {
            Detail::Nothing
        }
    }
}

/// The table that all shards of a node count into.
///
/// Invariant: `budget.used` is the sum of the tenants' bytes.
#[derive(Debug)]
pub struct CountTable {
    seed: u64,
    budget: Budget,
    tenants: BTreeMap<TenantId, TenantCounts>,
}

impl CountTable {
    /// An empty table. Beyond `budget_bytes` it only adds rows without names, of which a sheet has a few dozen.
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

    /// The counter for a tenant.
    pub fn of(&mut self, tenant: &TenantId) -> TenantCounter<'_> {
        let tenants = self.tenants.len().max(1);
        TenantCounter {
            seed: self.seed,
            budget: &mut self.budget,
            tenants,
            counts: self.tenants.entry(tenant.clone()).or_default(),
        }
    }

    /// Its memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.budget.used
    }

    /// Whether it should be saved now, before new rows lose their names.
    #[must_use]
    pub fn is_filling(&self) -> bool {
        self.budget.used >= self.budget.bytes / 4
    }

    /// The results of the checks of propagation since the table was emptied.
    pub fn propagation(&self) -> impl Iterator<Item = (&TenantId, &Propagation)> {
        let tenants = self.tenants.iter();
        tenants.map(|(tenant, counts)| (tenant, &counts.propagation))
    }

    /// Empties the table, and returns its counts.
    pub fn take(&mut self) -> Vec<(TenantId, Vec<Counted>)> {
        self.budget.used = 0;
        let tenants = std::mem::take(&mut self.tenants).into_iter();
        let tenants = tenants.filter(|(_, counts)| !counts.sheets.is_empty());
        tenants
            .map(|(tenant, counts)| (tenant, counts.sheets))
            .collect()
    }
}

/// Counts spans and edges of one tenant.
#[derive(Debug)]
pub struct TenantCounter<'a> {
    seed: u64,
    budget: &'a mut Budget,
    tenants: usize,
    counts: &'a mut TenantCounts,
}

impl TenantCounter<'_> {
    /// Counts the result of a check of propagation.
    #[inline]
    pub fn check(&mut self, check: PropagationCheck, is_faulty: bool) {
        self.counts.propagation.note(check, is_faulty);
    }

    /// Counts a span or an edge with its duration.
    pub fn count(
        &mut self,
        (subject, at): (Subject, impl Into<CountedAt>),
        key: RowKey<'_>,
        nanos: u64,
        is_error: bool,
    ) {
        let (sheets, at, mut grown) = (&mut self.counts.sheets, at.into(), 0);
        let place = sheets.binary_search_by_key(&(subject, at), |known| (known.subject, known.at));
        let place = place.unwrap_or_else(|place| {
            grown = 2 * size_of::<Counted>();
            let rows = Rows::new(MINUTE_BOUNDS, self.seed);
            sheets.insert(place, Counted { subject, at, rows });
            place
        });
        let detail = self.budget.detail(self.counts.bytes, self.tenants);
        let record = |tally: &mut CallCounts| tally.record(nanos, is_error);
        grown += sheets[place].rows.update(key, detail, record);
        self.counts.bytes += grown;
        self.budget.used += grown;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::Minute;
    use crate::services::OTHER;

    const BUDGET: usize = 1 << 20;

    fn count(table: &mut CountTable, tenant: &str, minute: u32, names: [&str; 3]) {
        let names = [names[0], names[1], names[2], ""].map(str::as_bytes);
        let (sheet, key) = ((Subject::Spans, Minute(minute)), RowKey { names, flags: 0 });
        let mut counter = table.of(&tenant.parse().unwrap());
        counter.count(sheet, key, 1_000, false);
    }

    #[test]
    fn a_flood_over_many_minutes_stays_in_the_budget_and_spares_other_tenants() {
        let mut table = CountTable::new(1, BUDGET);
        for number in 0..60_000 {
            count(
                &mut table,
                "flood",
                number % 60,
                ["shop", &number.to_string(), ""],
            );
        }
        count(&mut table, "quiet", 0, ["pay", "charge", "1.0"]);
        assert!(table.is_filling() && table.memory_bytes() < BUDGET);
        let taken = table.take();
        let rows = |tenant: usize| taken[tenant].1.iter().flat_map(|sheet| sheet.rows.rows());
        assert_eq!(rows(0).map(|row| row.value.calls()).sum::<u64>(), 60_000);
        assert!(rows(0).all(|row| row.name(0) == "shop"));
        assert!(rows(0).any(|row| row.name(1) == OTHER));
        assert_eq!(
            rows(1).map(|row| row.name(1)).collect::<Vec<_>>(),
            ["charge"]
        );
        assert_eq!(table.memory_bytes(), 0);
    }

    #[test]
    fn a_flood_of_services_leaves_room_for_other_tenants() {
        let mut table = CountTable::new(1, BUDGET);
        for number in 0..60_000 {
            count(
                &mut table,
                "flood",
                number % 60,
                [&number.to_string(), "GET", ""],
            );
        }
        count(&mut table, "quiet", 0, ["pay", "charge", "1.0"]);
        assert!(table.memory_bytes() < BUDGET);
        let taken = table.take();
        assert_eq!(taken[1].1[0].rows.rows()[0].name(1), "charge");
        let rows = taken[0].1.iter().flat_map(|sheet| sheet.rows.rows());
        assert_eq!(rows.map(|row| row.value.calls()).sum::<u64>(), 60_000);
    }
}
