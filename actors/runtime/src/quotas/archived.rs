//! Knows how many bytes each tenant has in moved archives. Every node has the whole catalogue, so these are the sums of
//! the cluster. They are kept by day, because a year of hours would take too much memory with thousands of tenants.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_storage::archive::{ArchiveEntry, ArchiveError, Catalogue, shards_to_read};

use super::HourBytes;
use crate::limits::ARCHIVED_HOURS_COUNTED_AT_ONCE;

const BUCKETS_PER_DAY: u32 = 24;

#[derive(Default)]
pub struct ArchivedBytes(Mutex<Table>);

#[derive(Default)]
struct Table {
    days: BTreeMap<u32, Day>,
    sums: BTreeMap<TenantId, u64>,
}

#[derive(Default)]
struct Day {
    /// The hours that were counted, with the numbers of their manifests.
    manifests: Vec<(Bucket, u64)>,
    sizes: Vec<(TenantId, u64)>,
}

/// The bytes of a tenant's archives of one hour, without the shards that a later archive has replaced.
fn hour_bytes(archives: &[ArchiveEntry]) -> u64 {
    let sizes = archives.iter().zip(shards_to_read(archives));
    let sizes = sizes.map(|(entry, shards)| {
        let (mut read, mut all) = (0_u128, 0_u128);
        for (shard, tally) in &entry.tallies {
            all += u128::from(tally.spans);
            read += u128::from(tally.spans) * u128::from(shards.contains(*shard));
        }
        let bytes = u128::from(entry.bytes).saturating_mul(read) / all.max(1);
        u64::try_from(bytes).unwrap_or(u64::MAX)
    });
    sizes.fold(0, u64::saturating_add)
}

impl ArchivedBytes {
    /// Counts some of the days that have changed, the newest first. It blocks.
    pub fn update(&self, catalogue: &Catalogue, moved_before: Bucket) {
        let mut days: BTreeMap<u32, Vec<(Bucket, u64)>> = BTreeMap::new();
        for (bucket, hour) in catalogue.hours().range(..moved_before) {
            let day = days.entry(bucket.0 / BUCKETS_PER_DAY).or_default();
            day.push((*bucket, hour.manifest));
        }
        {
            let table = self.0.lock();
            for day in table.days.keys() {
                days.entry(*day).or_default();
            }
            days.retain(|day, now| table.days.get(day).is_none_or(|one| one.manifests != *now));
        }
        let mut hours = 0;
        for (day, manifests) in days.into_iter().rev() {
            if hours >= ARCHIVED_HOURS_COUNTED_AT_ONCE {
                return;
            }
            hours += manifests.len();
            // The status of the cold tier reports a catalogue that fails.
            let Ok(counted) = count(catalogue, manifests) else {
                return;
            };
            self.0.lock().set(day, counted);
        }
    }

    /// The bytes of a tenant.
    pub fn sum(&self, tenant: &TenantId) -> u64 {
        self.0.lock().sums.get(tenant).copied().unwrap_or(0)
    }

    /// The bytes of each tenant.
    pub fn sums(&self) -> BTreeMap<TenantId, u64> {
        self.0.lock().sums.clone()
    }

    /// Whether the sums include the archives of an hour.
    pub fn has_hour(&self, bucket: Bucket) -> bool {
        let table = self.0.lock();
        let day = table.days.get(&(bucket.0 / BUCKETS_PER_DAY));
        day.is_some_and(|day| day.manifests.iter().any(|(one, _)| *one == bucket))
    }

    /// Adds the moved hours of a tenant to those of its blocks. An hour that is in both counts once. It blocks.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn add_hours(
        catalogue: &Catalogue,
        (tenant, moved_before): (&TenantId, Bucket),
        hours: &mut HourBytes,
    ) -> Result<(), ArchiveError> {
        catalogue.visit_archives(tenant, Bucket(0)..moved_before, &mut |archives| {
            if let Some(entry) = archives.first() {
                let bytes = hours.entry(entry.id.bucket).or_default();
                *bytes = hour_bytes(&archives).max(*bytes);
            }
            true
        })
    }
}

fn count(catalogue: &Catalogue, manifests: Vec<(Bucket, u64)>) -> Result<Day, ArchiveError> {
    let mut sizes: BTreeMap<TenantId, u64> = BTreeMap::new();
    for (bucket, _) in &manifests {
        let manifest = catalogue.manifest(*bucket)?;
        for (tenant, archives) in manifest.into_iter().flat_map(|(_, one)| one.tenants) {
            let bytes = sizes.entry(tenant).or_default();
            *bytes = bytes.saturating_add(hour_bytes(&archives));
        }
    }
    let sizes = sizes.into_iter().filter(|(_, bytes)| *bytes > 0).collect();
    Ok(Day { manifests, sizes })
}

impl Table {
    fn set(&mut self, number: u32, mut day: Day) {
        for (tenant, bytes) in self.days.remove(&number).unwrap_or_default().sizes {
            if let Some(sum) = self.sums.get_mut(&tenant) {
                *sum = sum.saturating_sub(bytes);
            }
        }
        for (tenant, bytes) in &mut day.sizes {
            let sum = self.sums.entry(tenant.clone());
            // All days share one copy of the name.
            *tenant = sum.key().clone();
            let sum = sum.or_default();
            *sum = sum.saturating_add(*bytes);
        }
        self.sums.retain(|_, sum| *sum > 0);
        if !day.manifests.is_empty() {
            self.days.insert(number, day);
        }
    }
}
