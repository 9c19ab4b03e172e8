//! Counts the attribute values in the pages that this node builds, hour by hour.

use std::collections::BTreeMap;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_raft::ClusterState;
use spandrel_runtime::{CountedAttributes, Shared};
use spandrel_storage::page::Cardinality;

use crate::limits::TOP_ATTRIBUTES;

#[derive(Default)]
pub(super) struct ValueCounts {
    hour: Bucket,
    cardinality: Cardinality,
}

impl ValueCounts {
    /// The counts so far; each hour begins with none.
    pub(super) fn of_this_hour(&mut self, shared: &Shared) -> &mut Cardinality {
        let hour = Bucket::containing(shared.env.now(), shared.storage.bucket_nanos);
        if hour != self.hour {
            (self.hour, self.cardinality) = (hour, Cardinality::default());
        }
        &mut self.cardinality
    }

    /// Hands the keys with the most values to the metrics. Those under a rule `no_index` are ranked apart, so that they
    /// cannot hide the keys that still need one.
    pub(super) fn publish(&self, shared: &Shared, state: &ClusterState) {
        let mut rules = BTreeMap::new();
        let mut is_left_out = |tenant: &TenantId, key: &str| {
            let rules = rules.entry(tenant.clone());
            let rules = rules.or_insert_with(|| shared.rules.for_index(state, tenant));
            rules.leaves_out(key.as_bytes())
        };
        let counts = &self.cardinality;
        shared.gauges.top_attributes.set(CountedAttributes {
            hour: self.hour,
            indexed: counts.top(TOP_ATTRIBUTES, |tenant, key| !is_left_out(tenant, key)),
            not_indexed: counts.top(TOP_ATTRIBUTES, &mut is_left_out),
            left_out: counts.left_out(),
        });
    }
}
