//! Exemptions from the checks of a cluster once its faults are over: data that is lost for good.
//!
//! Not verified: that the exempt data is really lost. Clients know no terms, so a trace is exempt if any term of its shard
//! has no holder in an hour that may have its spans. Any answer may then call itself incomplete.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::routing::ShardRouter;
use spandrel_raft::ClusterState;

use crate::limits::MAX_CLOCK_ERROR_MS;
use crate::model::TraceRecord;
use crate::plan::Plan;

/// Data that answers need not contain; none by default.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exemptions {
    /// The hours of shards with data that no node holds.
    unheld: BTreeSet<(ShardId, Bucket)>,
    router: Option<ShardRouter>,
    /// Nodes with damaged pages: they report what they cannot read, and queries ask other holders.
    pub(crate) rotted: BTreeSet<NodeId>,
    /// Some data is only on nodes that are gone or have damaged pages.
    may_be_rotten: bool,
    /// Clocks of nodes have differed: the times of two decisions do not show which is the later one.
    pub(crate) clocks_differ: bool,
    /// A node has run with little memory: it may have decided traces early, and counted spans without their names.
    pub(crate) had_small_pool: bool,
}

impl Exemptions {
    /// Exempts data that was only on nodes that are gone for good.
    pub(crate) fn exempt_lost_data(&mut self, state: &ClusterState, gone: &BTreeSet<NodeId>) {
        self.router = state.router();
        let records = state
            .holders
            .iter()
            .flat_map(|(hour, records)| records.iter().map(move |record| (*hour, record)));
        for (hour, (key, holders)) in records {
            if holders.iter().all(|node| gone.contains(node)) {
                self.unheld.insert((key.shard, hour));
            }
            let is_unfit = |node: &NodeId| gone.contains(node) || self.rotted.contains(node);
            self.may_be_rotten |= !self.rotted.is_empty() && holders.iter().all(is_unfit);
        }
    }

    /// Whether answers may report missing data.
    pub(crate) fn allow_gaps(&self) -> bool {
        self.may_be_rotten || !self.unheld.is_empty()
    }

    /// Whether every part of the trace is on some node.
    pub(crate) fn is_held(&self, plan: &Plan, trace: &TraceRecord) -> bool {
        let shard = self.shard(&trace.tenant, trace.trace_id);
        self.holds_hours(shard, self.hours_of(plan, trace))
    }

    fn holds_hours(&self, shard: ShardId, hours: RangeInclusive<Bucket>) -> bool {
        let mut unheld = self.unheld.iter();
        !unheld.any(|(other, hour)| *other == shard && hours.contains(hour))
    }

    /// The hours whose blocks may have spans of a trace: from its first export to its last decision.
    fn hours_of(&self, plan: &Plan, trace: &TraceRecord) -> RangeInclusive<Bucket> {
        let clock_error = u64::from(self.clocks_differ) * MAX_CLOCK_ERROR_MS * UnixNanos::PER_MILLI;
        let first = trace.first_sent_at.unwrap_or_default();
        let last_sent = trace.last_sent_at.unwrap_or_default();
        let due = last_sent.plus(plan.quiet_ms() * UnixNanos::PER_MILLI);
        let last = trace
            .seen
            .as_ref()
            .map_or(due, |seen| due.max(seen.decided_at));
        let hour = |at| Bucket::containing(at, plan.bucket_seconds * UnixNanos::PER_SECOND);
        hour(first.minus(clock_error))..=hour(last.plus(clock_error))
    }

    pub(crate) fn shard(&self, tenant: &TenantId, trace_id: TraceId) -> ShardId {
        self.known_shard(tenant, trace_id).unwrap_or(ShardId(0))
    }

    /// The shard of a trace; `None` for a single node, and until the faults are over.
    pub(crate) fn known_shard(&self, tenant: &TenantId, trace_id: TraceId) -> Option<ShardId> {
        let router = self.router.as_ref()?;
        Some(router.shard(router.hash(router.tenant_seed(tenant), trace_id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spandrel_model::ids::Term;
    use spandrel_raft::state::HolderKey;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    #[test]
    fn an_hour_of_a_shard_is_exempt_only_when_all_holders_of_a_part_are_gone() {
        let key = |shard| HolderKey {
            shard: ShardId(shard),
            term: Term(2),
        };
        let (one, two) = (NodeId(1), NodeId(2));
        let records = BTreeMap::from([(key(0), vec![one, two]), (key(1), vec![two])]);
        let state = ClusterState {
            shards: 2,
            routing_key: 7,
            holders: BTreeMap::from([(Bucket(0), Arc::new(records))]),
            ..ClusterState::default()
        };
        let mut exemptions = Exemptions::default();
        exemptions.exempt_lost_data(&state, &BTreeSet::from([one]));
        assert!(!exemptions.allow_gaps());
        let mut rotten = Exemptions::default();
        rotten.rotted.insert(one);
        rotten.exempt_lost_data(&state, &BTreeSet::new());
        assert!(!rotten.allow_gaps(), "node 2 has everything");
        rotten.rotted.insert(two);
        rotten.exempt_lost_data(&state, &BTreeSet::new());
        assert!(rotten.allow_gaps() && rotten.unheld.is_empty());
        exemptions.exempt_lost_data(&state, &BTreeSet::from([two]));
        assert!(exemptions.allow_gaps());
        assert!(exemptions.holds_hours(ShardId(0), Bucket(0)..=Bucket(1)));
        assert!(!exemptions.holds_hours(ShardId(1), Bucket(0)..=Bucket(1)));
        assert!(exemptions.holds_hours(ShardId(1), Bucket(1)..=Bucket(2)));
    }
}
