//! Compares the growth of a node's blocks with the growth that its disk can take until the blocks expire.

#![allow(clippy::cast_precision_loss)] // bytes and spans in estimates

use std::collections::BTreeMap;

/// The share of the room for blocks that is planned with. The rest takes the failed traces of an incident.
const PLANNED_SHARE: f64 = 0.85;
/// Blocks that leave within this many hours count as gone, and those that are overdue by as much count as staying.
const SLACK_HOURS: f64 = 3.0;
/// Growth is not measured over less: a page may wait for ten minutes.
const LEAST_MEASURED_HOURS: f64 = 1.0 / 6.0;

/// The block of an hour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BlockSize {
    /// The bytes of its file.
    pub bytes: u64,
    /// The spans in it.
    pub spans: u64,
}

/// The disk of a node at one moment. An hour is the period of a bucket.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DiskUse {
    /// The present, in hours since the Unix epoch.
    pub now_hours: f64,
    /// The size of the file system.
    pub total_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// The free space below which the node refuses spans.
    pub reserve_bytes: u64,
    /// The indexes, which grow and expire with the blocks.
    pub index_bytes: u64,
    /// The blocks by the numbers of their hours.
    pub blocks: BTreeMap<u32, BlockSize>,
    /// How long a block stays on the disk after the end of its hour.
    pub lifetime_hours: f64,
}

impl DiskUse {
    /// The bytes on the disk for each byte of a block.
    fn overhead(&self) -> f64 {
        let bytes: u64 = self.blocks.values().map(|block| block.bytes).sum();
        1.0 + self.index_bytes as f64 / bytes.max(1) as f64
    }

    /// The blocks from the hour before `since_hours` up to the present.
    fn recent(&self, since_hours: f64) -> impl Iterator<Item = (u32, BlockSize)> {
        let hours = since_hours.floor() - 1.0..=self.now_hours;
        let blocks = self.blocks.iter().map(|(hour, block)| (*hour, *block));
        blocks.filter(move |(hour, _)| hours.contains(&f64::from(*hour)))
    }

    /// Files of few spans and files that are not sealed are larger than their spans, so the lower of two means counts.
    fn bytes_per_span(&self) -> f64 {
        let mean = |since_hours: f64| {
            let (mut bytes, mut spans) = (0, 0);
            for (_, block) in self.recent(since_hours) {
                bytes += block.bytes;
                spans += block.spans;
            }
            bytes as f64 / spans.max(1) as f64
        };
        mean(0.0).min(mean(self.now_hours))
    }

    /// The highest steady growth of the blocks, in bytes an hour, that fits now and before each block leaves.
    fn affordable_growth(&self) -> f64 {
        let longest = self.lifetime_hours + 1.0;
        let leaving = self.blocks.iter().filter_map(|(hour, block)| {
            let hours_left = f64::from(*hour) + longest - self.now_hours;
            let leaves = (-SLACK_HOURS..=longest).contains(&hours_left);
            leaves.then_some((hours_left, block.bytes as f64))
        });
        let mut staying: f64 = leaving.clone().map(|(_, bytes)| bytes).sum();
        let free = (self.free_bytes as f64 - self.reserve_bytes as f64) / self.overhead();
        let room = (staying + free) * PLANNED_SHARE;
        let mut growth = room / longest;
        for (hours_left, bytes) in leaving {
            if hours_left > SLACK_HOURS {
                growth = growth.min((room - staying) / hours_left);
            }
            staying -= bytes;
        }
        growth.max(0.0)
    }
}

/// Remembers the last measurement of a disk.
#[derive(Debug, Default)]
pub struct DiskForecast {
    last: Option<DiskUse>,
}

impl DiskForecast {
    /// The factor by which the growth of the blocks may change; below 1 if the retention will not fit. It is infinite
    /// while less than half of the disk is used, and `None` if the growth is not known yet.
    ///
    /// The growth is that of the fuller of the last two hours, so that a short burst is not taken for a rate. While traces
    /// are thinned, it is the growth since the last call, which shows the effect of the last share.
    pub fn fit(&mut self, disk: &DiskUse, is_thinned: bool) -> Option<f64> {
        let last = self.last.replace(disk.clone());
        if disk.free_bytes > disk.total_bytes / 2 {
            return Some(f64::INFINITY);
        }
        let growth = if is_thinned {
            let last = last?;
            let hours = disk.now_hours - last.now_hours;
            if hours < LEAST_MEASURED_HOURS {
                return None;
            }
            let new_spans = disk.recent(last.now_hours).map(|(hour, block)| {
                let known = last.blocks.get(&hour).map_or(0, |block| block.spans);
                block.spans.saturating_sub(known)
            });
            new_spans.sum::<u64>() as f64 / hours
        } else {
            let spans = disk.recent(disk.now_hours).map(|(_, block)| block.spans);
            spans.max().unwrap_or(0) as f64
        };
        let growth = growth * disk.bytes_per_span();
        Some(if growth > 0.0 {
            disk.affordable_growth() / growth
        } else {
            f64::MAX
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, UnixNanos};
    use crate::policy::test_support::{TestSpan, TestTrace, mixed_id};
    use crate::policy::{DEFAULT_POLICY, Limiters, PolicySet, fraction};
    use crate::settings::Thinning;
    use crate::splitmix;
    use crate::verdict::Verdict;

    const WEEK_HOURS: u32 = 168;
    const ROUND_SECONDS: u32 = 1_200;
    const TRACE_BYTES: u64 = 1_500;
    const GB: u64 = 1_000_000_000;

    /// The seconds at which traces arrive, with their random numbers. The days have four times the traffic of the nights.
    fn arrivals(hours: u32) -> impl Iterator<Item = (u32, u64)> {
        let is_day = |second: u32| second / 3_600 % 24 >= 12;
        let seconds = (0..hours * 3_600).step_by(5);
        let seconds = seconds.filter(move |second| is_day(*second) || second % 20 == 0);
        seconds.map(|second| (second, splitmix::mix(u64::from(second) + 1)))
    }

    /// Decides the traffic of 16 days by the default policy, with a week's retention on a disk that holds four times the
    /// failed and slow traces of a week. One trace in `one_in` fails, and as many are slow.
    fn check_weeks(one_in: u64) {
        let policy = std::sync::Arc::new(PolicySet::parse(DEFAULT_POLICY, 1).unwrap());
        let failed = TestSpan {
            status: crate::batch::StatusCode::Error,
            ..TestSpan::default()
        };
        let kinds = [
            TestTrace::of(&policy, &[failed], 5),
            TestTrace::of(&policy, &[TestSpan::default()], 2_000),
            TestTrace::of(&policy, &[TestSpan::default()], 5),
        ];
        let kind_of = |random: u64| usize::try_from((random % one_in).min(2)).unwrap();
        let wanted = arrivals(WEEK_HOURS).filter(|(_, random)| kind_of(*random) < 2);
        let total_bytes = 4 * wanted.count() as u64 * TRACE_BYTES;
        let journal_bytes = total_bytes / 20;
        let mut disk = DiskUse {
            total_bytes,
            free_bytes: total_bytes - journal_bytes,
            reserve_bytes: total_bytes / 20,
            lifetime_hours: f64::from(WEEK_HOURS),
            ..DiskUse::default()
        };
        let mut limiters = Limiters::new(&policy);
        let mut forecast = DiskForecast::default();
        let mut thinning: Option<Thinning> = None;
        let (mut healthy, mut weights, mut variance) = (0.0, 0.0, 0.0);
        let mut least_free = total_bytes;
        for (second, random) in arrivals(16 * 24) {
            let hour = second / 3_600;
            if second % ROUND_SECONDS == 0 {
                let expired = hour.checked_sub(WEEK_HOURS + 1);
                let expired = expired.and_then(|hour| disk.blocks.remove(&hour));
                disk.free_bytes += expired.map_or(0, |block| block.bytes);
                disk.now_hours = f64::from(second) / 3_600.0;
                if second % 86_400 == 0 {
                    // The node restarts, and only the setting stays.
                    forecast = DiskForecast::default();
                }
                if let Some(fit) = forecast.fit(&disk, thinning.is_some()) {
                    thinning = Thinning::next(thinning, NodeId(1), fit);
                }
                assert!(thinning.is_none() || disk.free_bytes <= total_bytes / 2);
                limiters.set_tightening(thinning.map_or(1.0, Thinning::share));
            }
            let trace = TestTrace {
                trace_id: mixed_id(splitmix::mix(random) >> 1),
                ..kinds[kind_of(random)].clone()
            };
            // The limiter works for each of its minutes, so its clock runs slowly. It sees up to 40 traces a second.
            let now = UnixNanos(u64::from(second) * UnixNanos::PER_SECOND / 200);
            let decision = policy.decide(&trace.facts(), &mut limiters, now);
            let is_kept = decision.verdict == Verdict::Keep;
            if kind_of(random) < 2 {
                assert!(is_kept, "a failed or slow trace in hour {hour}");
            } else {
                let weight = 1.0 / fraction(decision.probability);
                healthy += 1.0;
                variance += weight - 1.0;
                weights += if is_kept { weight } else { 0.0 };
            }
            if is_kept {
                let block = disk.blocks.entry(hour).or_default();
                block.bytes += TRACE_BYTES;
                block.spans += 12;
                disk.free_bytes -= TRACE_BYTES;
            }
            least_free = least_free.min(disk.free_bytes);
            // Below this mark a node gives its shards away, and soon refuses spans.
            assert!(least_free > disk.reserve_bytes * 3 / 2, "hour {hour}");
        }
        assert!(least_free < total_bytes / 3, "the disk is used");
        let error: f64 = weights - healthy;
        let most_error = 3.0 * f64::sqrt(variance);
        assert!(error.abs() < most_error, "{weights} for {healthy}");
    }

    /// The default policy filled the disk within three days, and then failed traces were refused too.
    #[test]
    fn a_disk_of_four_times_the_failed_and_slow_traces_refuses_nothing_and_keeps_them_all() {
        check_weeks(20);
        check_weeks(200);
    }

    /// A terabyte on which other files leave `free_bytes`, with two hours of this size.
    fn crowded(free_bytes: u64, bytes: u64) -> DiskUse {
        let spans = bytes / 125;
        DiskUse {
            now_hours: 1_000.5,
            total_bytes: 1_000 * GB,
            free_bytes,
            reserve_bytes: 50 * GB,
            index_bytes: 0,
            blocks: [999, 1_000]
                .map(|hour| (hour, BlockSize { bytes, spans }))
                .into(),
            lifetime_hours: f64::from(WEEK_HOURS),
        }
    }

    fn first_share(disk: &DiskUse) -> Option<f64> {
        let fit = DiskForecast::default().fit(disk, false).unwrap();
        Thinning::next(None, NodeId(1), fit).map(Thinning::share)
    }

    #[test]
    fn only_a_retention_that_does_not_fit_a_half_full_disk_is_thinned() {
        assert_eq!(first_share(&crowded(60 * GB, GB / 100)), None);
        assert_eq!(first_share(&crowded(600 * GB, 10 * GB)), None);
        let mut disk = crowded(400 * GB, 10 * GB);
        assert!((0.17..0.19).contains(&first_share(&disk).unwrap()));
        // Hours move to a cold tier after a day.
        disk.lifetime_hours = 24.0;
        assert_eq!(first_share(&disk), None);
    }

    #[test]
    fn the_share_rises_slowly_in_a_pause_and_at_once_on_a_larger_disk() {
        let applied = Thinning::next(None, NodeId(1), 0.1);
        let share = |fit| Thinning::next(applied, NodeId(1), fit).map(|next| next.per_million);
        assert_eq!(share(f64::MAX), Some(150_000));
        assert_eq!(share(f64::INFINITY), None);
        assert_eq!(share(0.0), Some(100));
    }
}
