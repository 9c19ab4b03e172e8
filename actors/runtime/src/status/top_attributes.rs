//! The attributes with the most values, as the pager has last counted them.

use metrics::{describe_gauge, gauge};
use parking_lot::Mutex;
use spandrel_model::ids::Bucket;
use spandrel_storage::page::KeyValues;

#[derive(Debug, Default)]
pub struct TopAttributes(Mutex<CountedAttributes>);

/// The result of counting in one hour.
#[derive(Debug, Default)]
pub struct CountedAttributes {
    pub hour: Bucket,
    pub indexed: Vec<KeyValues>,
    /// Keys under a rule `no_index`.
    pub not_indexed: Vec<KeyValues>,
    /// The number of times that a key was not counted.
    pub left_out: u64,
}

impl TopAttributes {
    pub fn set(&self, counted: CountedAttributes) {
        *self.0.lock() = counted;
    }

    /// Sets the gauges for this hour. Clients choose the keys, and a recorder never forgets a series, so the recorder must be
    /// one that is dropped after it was read.
    pub fn report(&self, hour: Bucket) {
        describe_gauge!(
            "spandrel_attribute_values",
            "Approximate number of values of an attribute in this hour"
        );
        describe_gauge!(
            "spandrel_attribute_keys_not_counted",
            "Times in this hour that an attribute key was not counted, because others have more values"
        );
        let (counted, nothing) = (self.0.lock(), CountedAttributes::default());
        let counted = if counted.hour == hour {
            &*counted
        } else {
            &nothing
        };
        let indexed = counted.indexed.iter().map(|one| (one, "true"));
        let not_indexed = counted.not_indexed.iter().map(|one| (one, "false"));
        for (one, indexed) in indexed.chain(not_indexed) {
            let (tenant, key) = (one.tenant.to_string(), crate::label_value(&one.key));
            gauge!("spandrel_attribute_values", "tenant" => tenant, "key" => key, "indexed" => indexed)
                .set(one.values as f64);
        }
        gauge!("spandrel_attribute_keys_not_counted").set(counted.left_out as f64);
    }
}
