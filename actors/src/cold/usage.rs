//! The use of this node's disk, for the status and the metrics: bytes by tier, growth, and how long the room lasts.

use metrics::gauge;
use spandrel_model::amount::SECONDS_PER_DAY;
use spandrel_model::cold::{ArchiveTotals, NodeStorage};
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_storage::block::BlockInfo;

use super::ColdNode;

/// The growth is that of so many whole hours before the current one.
const GROWTH_HOURS: u32 = 24;

/// `value * numerator / denominator`, without an overflow on the way.
fn scaled(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

/// The bytes that the blocks gain in a day, by those of the last whole hours.
fn block_growth(blocks: &[BlockInfo], current: Bucket, bucket_nanos: u64) -> Option<u64> {
    let recent = Bucket(current.0.saturating_sub(GROWTH_HOURS))..current;
    let first = blocks.iter().map(|block| block.bucket).min()?;
    let hours = current
        .0
        .checked_sub(first.max(recent.start).0)
        .filter(|hours| *hours > 0)?;
    let recent = blocks.iter().filter(|block| recent.contains(&block.bucket));
    let (bytes, day) = (
        recent.map(|block| block.bytes).sum(),
        SECONDS_PER_DAY * UnixNanos::PER_SECOND,
    );
    Some(scaled(
        bytes,
        day,
        u64::from(hours).saturating_mul(bucket_nanos),
    ))
}

/// The seconds until `free` bytes are used; `None` if the data of `kept_seconds` fits the disk.
fn lasts(growth_per_day: u64, kept_seconds: u64, (used, free): (u64, u64)) -> Option<u64> {
    let needed = scaled(growth_per_day, kept_seconds, SECONDS_PER_DAY);
    (needed > used.saturating_add(free)).then(|| scaled(free, SECONDS_PER_DAY, growth_per_day))
}

impl ColdNode {
    /// The free bytes of the disk, and its reserve.
    pub(super) fn free_and_reserve(&self) -> (u64, u64) {
        let space = self.shared.env.disk.space(&self.options.data_dir);
        space.map_or((0, 0), |space| {
            (space.free, self.options.reserve_bytes(space.total))
        })
    }

    /// The storage of this node. It blocks.
    pub(super) fn storage(&self) -> NodeStorage {
        let (shared, settings) = (&self.shared, self.settings());
        let blocks = shared.storage.blocks.buckets().unwrap_or_default();
        let block_bytes: u64 = blocks.iter().map(|block| block.bytes).sum();
        let hot_bytes = block_bytes + shared.storage.index_bytes();
        let growth = block_growth(&blocks, self.current_bucket(), shared.storage.bucket_nanos);
        let growth = growth.map(|growth| scaled(growth, hot_bytes, block_bytes));
        let (free, reserve) = self.free_and_reserve();
        let free_bytes = free.saturating_sub(reserve);

        let error = self.errors.lock().values().next().cloned();
        let tier = settings.tier.as_ref().filter(|tier| tier.is_enabled);
        // Hours leave the disk at their age only while the store works and lies elsewhere.
        let moving = tier.filter(|tier| tier.url.is_some() && error.is_none());
        let longest = shared
            .quotas
            .retentions(&self.state(), shared.env.expiry_time())
            .longest();
        let kept_seconds = moving.map_or(longest, |tier| tier.after_seconds.min(longest));
        let waiting = blocks
            .iter()
            .filter(|block| block.sealed && !self.mover.is_covered(block));
        NodeStorage {
            node: shared.node,
            hot_bytes,
            cold_bytes: shared.cold.catalogue.bytes() + shared.cold.restored.bytes(),
            free_bytes,
            growth_bytes_per_day: growth,
            lasts_seconds: growth
                .and_then(|growth| lasts(growth, kept_seconds, (hot_bytes, free_bytes))),
            waiting_hours: tier.map_or(0, |_| waiting.count() as u64),
            lost_archives: self.losses.count(&settings),
            error,
        }
    }

    /// The sums over the archives in the catalogue.
    pub(super) fn archived(&self) -> ArchiveTotals {
        let hours = self.shared.cold.catalogue.hours();
        hours.values().map(|hour| hour.totals).sum()
    }

    /// Counts the moved archives of each tenant, for `stored_bytes`. It blocks.
    pub(crate) fn count_archived(&self) {
        let (catalogue, moved_before) =
            (&self.shared.cold.catalogue, self.settings().moved_before());
        self.shared.quotas.archived.update(catalogue, moved_before);
    }

    /// Sets the gauges. It blocks.
    #[allow(clippy::cast_precision_loss)] // gauges are doubles
    pub(crate) fn report(&self) {
        let storage = self.storage();
        gauge!("spandrel_cold_bytes").set(self.archived().bytes as f64);
        gauge!("spandrel_cold_local_bytes").set(storage.cold_bytes as f64);
        gauge!("spandrel_cold_waiting_hours").set(storage.waiting_hours as f64);
        gauge!("spandrel_cold_lost_archives").set(storage.lost_archives as f64);
        gauge!("spandrel_cold_failing").set(f64::from(u8::from(storage.error.is_some())));
        let growth = storage.growth_bytes_per_day.unwrap_or(0);
        gauge!("spandrel_hot_growth_bytes_per_day").set(growth as f64);
        let lasts = storage
            .lasts_seconds
            .map_or(f64::INFINITY, |seconds| seconds as f64);
        gauge!("spandrel_disk_lasts_seconds").set(lasts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_lasts_for_ever_if_old_hours_go_in_time() {
        let week = 7 * SECONDS_PER_DAY;
        assert_eq!(lasts(100, week, (300, 400)), None);
        assert_eq!(lasts(100, week, (300, 350)), Some(SECONDS_PER_DAY * 7 / 2));
        assert_eq!(lasts(0, u64::MAX, (0, 0)), None);
    }

    #[test]
    fn growth_is_that_of_the_last_whole_hours() {
        let block = |bucket, bytes| BlockInfo {
            bucket: Bucket(bucket),
            block_id: 1,
            last_sequence: 0,
            last_page: 0,
            bytes,
            spans: 0,
            min_start: UnixNanos(0),
            max_start: UnixNanos(0),
            sealed: true,
            unopenable: None,
        };
        let growth =
            |blocks: &[BlockInfo]| block_growth(blocks, Bucket(100), 3_600 * UnixNanos::PER_SECOND);
        assert_eq!(growth(&[block(100, 7)]), None);
        assert_eq!(
            growth(&[block(98, 10), block(99, 30), block(100, 7)]),
            Some(480)
        );
        assert_eq!(growth(&[block(10, 9_000), block(99, 30)]), Some(30));
    }
}
