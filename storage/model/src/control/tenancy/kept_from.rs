//! Finds the oldest hours of a tenant that has more stored than it may.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::DeletedTenant;
use crate::error::PortError;
use crate::ids::{Bucket, TenantId, UnixNanos};
use crate::settings::{ClusterSetting, Kind, StoredSettings, from_json, to_json};

/// The first hour that a tenant keeps, and those of the last hour. A limit that is too low by mistake hides traces at once,
/// and they are deleted an hour later. Raising the limit within that hour makes them visible again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptFrom(Vec<Step>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Step {
    /// When it came into force, in seconds since the Unix epoch.
    at: u64,
    /// The number of the bucket.
    from: u32,
    /// The limit by which it was found, in bytes.
    limit: u64,
}

/// For this long, hidden traces are not deleted.
const RESPITE_SECONDS: u64 = 3_600;
/// The part of the limit that stays, in percent: so the first hour seldom changes.
const LEFT_PERCENT: u64 = 95;

impl ClusterSetting for KeptFrom {
    const KIND: Kind = Kind::KEPT_FROM;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}

impl KeptFrom {
    /// The first hours that queries and deletions obey: also the deletion of a tenant sets one, without respite.
    pub fn with_deletions(cluster: &dyn StoredSettings) -> BTreeMap<TenantId, Self> {
        let mut all = Self::all(cluster);
        for (tenant, deleted) in DeletedTenant::all::<TenantId>(cluster) {
            let (Self(steps), from) = (all.entry(tenant).or_default(), deleted.before.0);
            for step in &mut *steps {
                step.from = step.from.max(from);
            }
            let (at, limit) = (0, u64::MAX);
            steps.insert(0, Step { at, from, limit });
        }
        all
    }

    /// Traces in earlier buckets are hidden.
    #[must_use]
    pub fn visible(&self) -> Bucket {
        self.0.last().map_or(Bucket(0), |step| Bucket(step.from))
    }

    /// Traces in earlier buckets can be deleted.
    #[must_use]
    pub fn deletable(&self, now: UnixNanos) -> Bucket {
        let from = self.lately(now).iter().map(|step| step.from);
        match self.0.first() {
            Some(first) if is_old(first, now) => Bucket(from.min().unwrap_or(0)),
            _ => Bucket(0),
        }
    }

    /// The steps that were in force at some time of the last hour.
    fn lately(&self, now: UnixNanos) -> &[Step] {
        let old = self.0.iter().rposition(|step| is_old(step, now));
        self.0.get(old.unwrap_or(0)..).unwrap_or_default()
    }

    /// What the tenant keeps from now on; `None` if that does not change. `hours` has the bytes of each bucket, `most` is
    /// the limit. The newest bucket always stays.
    #[must_use]
    pub fn next(
        &self,
        hours: &BTreeMap<Bucket, u64>,
        most: Option<u64>,
        now: UnixNanos,
    ) -> Option<Self> {
        let (limit, visible) = (most.unwrap_or(u64::MAX), self.visible());
        let stored: u64 = hours.range(visible..).map(|(_, bytes)| bytes).sum();
        let was_raised = self.0.last().is_some_and(|last| limit > last.limit);
        let from = if stored > limit {
            first_fitting(hours, limit / 100 * LEFT_PERCENT).max(visible)
        } else if was_raised {
            // Earlier traces may be gone from some nodes.
            first_fitting(hours, limit)
                .max(self.deletable(now))
                .min(visible)
        } else {
            visible
        };
        if from == visible {
            return None;
        }
        let mut steps = self.lately(now).to_vec();
        steps.push(Step {
            at: now.0 / UnixNanos::PER_SECOND,
            from: from.0,
            limit,
        });
        Some(Self(steps))
    }
}

fn is_old(step: &Step, now: UnixNanos) -> bool {
    now.0 / UnixNanos::PER_SECOND >= step.at.saturating_add(RESPITE_SECONDS)
}

/// The first bucket from which on all together have at most this many bytes.
fn first_fitting(hours: &BTreeMap<Bucket, u64>, most: u64) -> Bucket {
    let (mut sum, mut first) = (0_u64, None);
    for (bucket, bytes) in hours.iter().rev() {
        sum = sum.saturating_add(*bytes);
        if let Some(first) = first.filter(|_| sum > most) {
            return first;
        }
        first = Some(*bucket);
    }
    Bucket(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(minutes: u64) -> UnixNanos {
        UnixNanos((1_800_000_000 + minutes * 60) * UnixNanos::PER_SECOND)
    }

    fn hours(first: u32, last: u32) -> BTreeMap<Bucket, u64> {
        (first..=last).map(|hour| (Bucket(hour), 100)).collect()
    }

    #[test]
    fn the_oldest_hours_are_hidden_and_deleted_an_hour_later() {
        let all = KeptFrom::default();
        assert_eq!(all.next(&hours(1, 10), Some(1_000), at(0)), None);
        let some = all.next(&hours(1, 10), Some(600), at(0)).unwrap();
        assert_eq!(some, KeptFrom::parse(&some.print()).unwrap());
        assert_eq!(
            (some.visible(), some.deletable(at(59))),
            (Bucket(6), Bucket(0))
        );
        assert_eq!(some.deletable(at(60)), Bucket(6));
        // It stays as it is until the limit is reached again, which moves it by more than one hour.
        assert_eq!(some.next(&hours(1, 11), Some(600), at(60)), None);
        let later = some.next(&hours(6, 12), Some(600), at(61)).unwrap();
        assert_eq!(
            (later.visible(), later.deletable(at(62))),
            (Bucket(8), Bucket(6))
        );
        assert_eq!(later.deletable(at(122)), Bucket(8));
    }

    #[test]
    fn a_higher_limit_brings_back_what_is_not_deleted() {
        let some = KeptFrom::default()
            .next(&hours(1, 10), Some(600), at(0))
            .unwrap();
        let less = some.next(&hours(1, 10), Some(200), at(70)).unwrap();
        assert_eq!(less.visible(), Bucket(10));
        for limit in [None, Some(2_000)] {
            let back = less.next(&hours(1, 10), limit, at(80)).unwrap();
            assert_eq!(back.visible(), Bucket(6));
            // What was hidden for a moment is not deleted.
            assert_eq!(back.deletable(at(400)), Bucket(6));
            assert_eq!(back.next(&hours(6, 10), limit, at(90)), None);
        }
        assert_eq!(less.next(&hours(1, 10), Some(200), at(80)), None);
    }

    #[test]
    fn the_newest_hour_stays() {
        let kept = KeptFrom::default()
            .next(&hours(1, 3), Some(10), at(0))
            .unwrap();
        assert_eq!(kept.visible(), Bucket(3));
        assert_eq!(kept.next(&hours(3, 3), Some(10), at(1)), None);
    }
}
