//! Counts the attribute values in the pages that this node builds, hour by hour.

use spandrel_model::ids::Bucket;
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

    /// Hands the keys with the most values to the metrics.
    pub(super) fn publish(&self, shared: &Shared) {
        shared.gauges.top_attributes.set(CountedAttributes {
            hour: self.hour,
            keys: self.cardinality.top(TOP_ATTRIBUTES, |_, _| true),
            left_out: self.cardinality.left_out(),
        });
    }
}
