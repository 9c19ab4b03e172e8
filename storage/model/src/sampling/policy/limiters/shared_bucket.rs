//! A token bucket that tenants share, so that the burst of one does not take all tokens from the others.

use std::collections::BTreeMap;

use super::bucket::Bucket;
use crate::ids::{TenantId, UnixNanos};
use crate::limits::BATCH_SECONDS;

/// Each tenant has a part of the tokens in the bucket, and can take tokens while its part is not used up. New tokens are
/// divided evenly; a tenant whose part is full leaves its tokens to the others. With a single tenant this is a [`Bucket`].
///
/// A tenant can take more than its part for a large trace, and waits longer then: otherwise, ten tenants could keep only
/// traces with a tenth of the capacity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SharedBucket {
    all: Bucket,
    parts: BTreeMap<TenantId, Part>,
    divided_at: UnixNanos,
    /// Whether the tokens have run low since the bucket was last full.
    is_contested: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Part {
    /// In thousandths of a token; less than 0 after a large trace.
    left: i64,
    /// When the tenant last needed tokens.
    asked_at: UnixNanos,
}

/// New tokens are divided this often.
const DIVIDE_NANOS: u64 = 100 * UnixNanos::PER_MILLI;
/// A tenant that needed no tokens for this long has no part.
const IDLE_NANOS: u64 = BATCH_SECONDS * UnixNanos::PER_SECOND;
/// Tokens run low below this many seconds of the rate.
const LOW_SECONDS: u64 = 5;
/// The seconds of its rate that a bucket must hold so that any one of its tenants can send a whole batch.
pub(crate) const BATCH_CAPACITY_SECONDS: u64 = BATCH_SECONDS + LOW_SECONDS;

impl SharedBucket {
    /// A full bucket with a rate in tokens per second and a capacity in tokens.
    pub(crate) fn new(per_second: u64, capacity: u64) -> Self {
        Self {
            all: Bucket::new(per_second, capacity),
            parts: BTreeMap::new(),
            divided_at: UnixNanos(0),
            is_contested: false,
        }
    }

    /// The tokens that a tenant can take, in thousandths.
    pub(crate) fn thousandths(&self, tenant: &TenantId) -> u64 {
        let part = self.parts.get(tenant);
        if part.is_some_and(|part| part.left <= 0) && self.parts.len() > 1 {
            self.surplus()
        } else {
            self.all.thousandths()
        }
    }

    /// The tokens above half of the capacity are free for all: tenants that need few must not keep them from one that needs
    /// many. Until they run low nearly all are free, so that tenants who are within the rate together lose no batch.
    fn surplus(&self) -> u64 {
        let mut reserved = self.all.capacity() / 2;
        if !self.is_contested {
            reserved = reserved.min(self.all.of_seconds(LOW_SECONDS - 1));
        }
        self.all.thousandths().saturating_sub(reserved)
    }

    /// Refills up to `now`; does nothing when `now` is earlier than in the last call.
    pub(crate) fn advance(&mut self, now: UnixNanos) {
        self.is_contested |= self.all.thousandths() < self.all.of_seconds(LOW_SECONDS);
        self.all.advance(now);
        self.is_contested &= self.all.thousandths() < self.all.capacity();
        if now.since(self.divided_at) >= DIVIDE_NANOS || self.divided_at.leaps_from(now) {
            self.divided_at = now;
            self.divide();
        }
    }

    /// Notes that a tenant needs tokens.
    pub(crate) fn count(&mut self, tenant: &TenantId) {
        let asked_at = self.divided_at;
        match self.parts.get_mut(tenant) {
            Some(part) => part.asked_at = asked_at,
            None => {
                self.parts
                    .insert(tenant.clone(), Part { left: 0, asked_at });
                self.divide();
            }
        }
    }

    /// Takes thousandths of a token for a tenant, or all that is left.
    pub(crate) fn take(&mut self, tenant: &TenantId, thousandths: u64) {
        let taken = thousandths.min(self.all.thousandths());
        let is_free = taken <= self.surplus();
        self.all.take(thousandths);
        if let Some(part) = self.parts.get_mut(tenant)
            && (part.left > 0 || !is_free)
        {
            part.left = part.left.saturating_sub(signed(taken));
        }
    }

    /// Divides the tokens that nobody has among the tenants whose parts are not full.
    fn divide(&mut self) {
        let now = self.divided_at;
        self.parts
            .retain(|_, part| now.since(part.asked_at) < IDLE_NANOS);
        let most =
            signed(self.all.capacity()) / i64::try_from(self.parts.len().max(1)).unwrap_or(1);
        let mut free = signed(self.all.thousandths());
        for part in self.parts.values_mut() {
            part.left = part.left.min(most);
            free = free.saturating_sub(part.left);
        }
        let mut parts: Vec<&mut Part> = self.parts.values_mut().collect();
        // The fullest first: what it leaves goes to the others.
        parts.sort_by_key(|part| std::cmp::Reverse(part.left));
        let mut waiting = i64::try_from(parts.len()).unwrap_or(i64::MAX);
        for part in parts {
            let more = (free.max(0) / waiting).min(most - part.left);
            part.left += more;
            free -= more;
            waiting -= 1;
        }
    }
}

fn signed(thousandths: u64) -> i64 {
    i64::try_from(thousandths).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tokens a second that tenants get who each want `rate` traces a second of `cost` tokens.
    fn taken(bucket: &mut SharedBucket, wants: &[(u64, u64)]) -> Vec<u64> {
        let tenants: Vec<TenantId> = (0..wants.len())
            .map(|number| format!("t{number}").parse().unwrap())
            .collect();
        let mut taken = vec![0; wants.len()];
        for milli in 0..40_000 {
            bucket.advance(UnixNanos(milli * UnixNanos::PER_MILLI));
            for (number, (rate, cost)) in wants.iter().enumerate() {
                if !(milli * rate).is_multiple_of(1_000) && milli * rate % 1_000 >= *rate {
                    continue;
                }
                let tenant = &tenants[number];
                let is_kept = bucket.thousandths(tenant) >= cost * 1_000;
                bucket.count(tenant);
                if is_kept {
                    bucket.take(tenant, cost * 1_000);
                    taken[number] += if milli >= 10_000 { *cost } else { 0 };
                }
            }
        }
        taken.iter().map(|taken| taken / 30).collect()
    }

    /// A part held a hundredth of the capacity and was filled ten times a second.
    #[test]
    fn many_quiet_tenants_leave_the_rest_to_a_busy_one() {
        let wants = [&[(1_000, 2)][..], &[(1, 1); 99]].concat();
        let taken = taken(&mut SharedBucket::new(1_000, 1_000), &wants);
        assert!((880..=910).contains(&taken[0]), "{taken:?}");
        assert_eq!(taken[1..], [1; 99]);
    }

    #[test]
    fn tenants_divide_the_tokens() {
        for (wants, expected) in [
            (&[(1_000, 1)][..], &[100][..]),
            (&[(1_000, 1), (20, 1)], &[80, 20]),
            (&[(20, 1), (1_000, 1)], &[20, 80]),
            (&[(1_000, 1), (1_000, 1)], &[50, 50]),
            (&[(500, 1), (10, 1), (500, 1), (500, 1)], &[30, 10, 30, 30]),
            // A trace larger than the part of its tenant.
            (&[(100, 90), (20, 1)], &[80, 20]),
        ] {
            let mut bucket = SharedBucket::new(100, 100);
            for (taken, expected) in taken(&mut bucket, wants).into_iter().zip(expected) {
                assert!(
                    taken.abs_diff(*expected) <= expected / 5,
                    "{wants:?}: {taken} of {expected}"
                );
            }
        }
    }
}
