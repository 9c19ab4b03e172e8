//! How long the traces of each tenant are stored.
//!
//! A shorter retention hides traces at once and deletes them an hour later. Restoring the previous retention within
//! that hour makes them visible again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::settings::Kind;
use spandrel_model::tenancy::{KeptFrom, TenantLimits};
use spandrel_raft::ClusterState;
use spandrel_raft::state::tenancy::{Document, RESPITE_NANOS};

use super::compile;

/// For each date of a change that lies a leap ahead, the time at which this process first saw it. The hour counts from then.
pub(super) type FirstSeen = BTreeMap<UnixNanos, UnixNanos>;

/// The retentions that deletions obey.
#[derive(Debug, Clone)]
pub struct Retentions {
    current: Arc<TenantLimits>,
    /// The limits without the changes of the last hour, if there were any.
    earlier: Option<Arc<TenantLimits>>,
    kept_from: Arc<BTreeMap<TenantId, KeptFrom>>,
}

impl Retentions {
    /// The retentions at an instant, and until when they hold.
    pub(super) fn at(
        state: &ClusterState,
        current: Arc<TenantLimits>,
        kept_from: Arc<BTreeMap<TenantId, KeptFrom>>,
        first_seen: &mut FirstSeen,
        now: UnixNanos,
    ) -> (Self, UnixNanos) {
        let documents = [Kind::TIER, Kind::TENANT].into_iter();
        let documents = documents.flat_map(|kind| state.tenancy.of_kind(kind.stored_as));
        let dates = Vec::from_iter(documents.map(|(_, document)| document.changed_at));
        let ahead = dates.iter().filter(|date| date.leaps_from(now));
        *first_seen = ahead
            .map(|date| (*date, *first_seen.get(date).unwrap_or(&now)))
            .collect();
        let respite_end =
            |date: &UnixNanos| first_seen.get(date).unwrap_or(date).plus(RESPITE_NANOS);
        let is_recent = |document: &Document| now < respite_end(&document.changed_at);
        let until = dates.iter().map(respite_end).filter(|end| now < *end);
        let Some(until) = until.min() else {
            let retentions = Self {
                current,
                earlier: None,
                kept_from,
            };
            return (retentions, UnixNanos(u64::MAX));
        };
        let earlier = compile(state, |document| {
            if is_recent(document) {
                document.previous.as_deref().unwrap_or_default()
            } else {
                &document.text
            }
        });
        let retentions = Self {
            current,
            earlier: Some(Arc::new(earlier)),
            kept_from,
        };
        (retentions, until)
    }

    /// How long the traces of a tenant must be stored, in seconds.
    #[must_use]
    pub fn of(&self, tenant: &TenantId) -> u64 {
        let earlier = self.earlier.as_ref();
        let earlier = earlier.map_or(0, |earlier| earlier.retention(tenant));
        self.current.retention(tenant).max(earlier)
    }

    /// The first hours whose traces must stay although their tenants have used up their storage.
    pub fn kept_from(&self, now: UnixNanos) -> BTreeMap<&TenantId, Bucket> {
        let kept_from = self.kept_from.iter();
        kept_from
            .map(|(tenant, kept_from)| (tenant, kept_from.deletable(now)))
            .collect()
    }

    /// The first bucket whose traces of a tenant must stay. Earlier ones may be deleted.
    #[must_use]
    pub fn first_kept(&self, tenant: &TenantId, now: UnixNanos, bucket_nanos: u64) -> Bucket {
        let retention = self.of(tenant).saturating_mul(UnixNanos::PER_SECOND);
        let full = self.kept_from.get(tenant).map(|first| first.deletable(now));
        Bucket::containing(now.minus(retention), bucket_nanos).max(full.unwrap_or_default())
    }

    /// Whether retentions from before a recent change still hold.
    #[must_use]
    pub fn obeys_earlier(&self) -> bool {
        self.earlier.is_some()
    }

    /// All values, in seconds.
    #[must_use]
    pub fn values(&self) -> BTreeSet<u64> {
        let mut values = self.current.retentions();
        values.extend(self.earlier.iter().flat_map(|earlier| earlier.retentions()));
        values
    }

    /// The longest one in seconds: after it, no tenant needs a file any more.
    #[must_use]
    pub fn longest(&self) -> u64 {
        self.values().last().copied().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use spandrel_raft::state::Tenancy;
    use spandrel_raft::state::tenancy::DocumentKey;

    use super::super::Quotas;
    use super::*;

    const HOUR: u64 = 3_600;

    fn state(retention: &str, previous: Option<&str>, changed_hour: u64) -> ClusterState {
        let document = Document {
            version: 1,
            text: format!("{{\"retention\":{retention}}}"),
            previous: previous.map(|text| format!("{{\"retention\":{text}}}")),
            changed_at: UnixNanos(changed_hour * RESPITE_NANOS),
        };
        let key = DocumentKey::new("tenant", "shop");
        ClusterState {
            retention_seconds: 7 * HOUR,
            tenancy: Arc::new(Tenancy {
                documents: [(key, Arc::new(document))].into(),
                ..Tenancy::default()
            }),
            ..ClusterState::default()
        }
    }

    #[test]
    fn a_change_that_a_wrong_clock_has_dated_deletes_after_an_hour_too() {
        let (shop, quotas): (TenantId, _) = ("shop".parse().unwrap(), Quotas::default());
        let state = state("7200", Some("36000"), 9_000);
        let hours = [5 * HOUR, 6 * HOUR - 1, 6 * HOUR].map(|seconds| {
            let now = UnixNanos(seconds * UnixNanos::PER_SECOND);
            quotas.retentions(&state, now).of(&shop) / HOUR
        });
        assert_eq!(hours, [10, 10, 2]);
    }

    #[test]
    fn a_shorter_retention_deletes_after_an_hour() {
        let shop: TenantId = "shop".parse().unwrap();
        for (previous, before) in [(Some("36000"), 10 * HOUR), (None, 7 * HOUR)] {
            let (state, quotas) = (state("7200", previous, 5), Quotas::default());
            assert_eq!(quotas.limits(&state).retention(&shop), 2 * HOUR);
            let at = |seconds| {
                let now = UnixNanos(seconds * UnixNanos::PER_SECOND);
                quotas.retentions(&state, now)
            };
            assert_eq!(at(5 * HOUR + 1).of(&shop), before);
            assert_eq!(at(6 * HOUR - 1).of(&shop), before);
            assert_eq!(at(6 * HOUR).of(&shop), 2 * HOUR);
            assert_eq!(at(6 * HOUR).of(&TenantId::default()), 7 * HOUR);
            assert_eq!(at(6 * HOUR).longest(), 7 * HOUR);
        }
        // A longer one holds at once.
        let (state, quotas) = (state("36000", Some("7200"), 5), Quotas::default());
        let now = UnixNanos(5 * RESPITE_NANOS + 1);
        assert_eq!(quotas.retentions(&state, now).longest(), 10 * HOUR);
    }
}
