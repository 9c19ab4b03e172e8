//! Finds the attribute keys with the most values, in limited memory however many keys there are.
//!
//! Each pair of a key and a value draws a lot, which is its hash, and a key's lot is the lowest of its values. The keys with
//! the lowest lots are watched. A key with a million values has drawn a million times, so it displaces keys with few,
//! however late it appears. Only its values before the first low lot are missing in its estimate.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::RawValue;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::sketch::Sketch;
use crate::page::limits::{CARDINALITY_KEYS, MAX_COLUMN_KEY_BYTES};

/// An attribute key of a tenant, and the estimated number of its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValues {
    /// The tenant.
    pub tenant: TenantId,
    /// The key.
    pub key: String,
    /// The estimate.
    pub values: u64,
}

/// Sketches of the values of attribute keys.
///
/// Invariants: fewer than [`CARDINALITY_KEYS`] keys are watched; the lot of each is below `lot_limit`.
#[derive(Debug)]
pub struct Cardinality {
    /// By the hash of tenant and key.
    watched: HashMap<u64, Watched, FixedState>,
    lot_limit: u64,
    left_out: u64,
}

#[derive(Debug)]
struct Watched {
    tenant: TenantId,
    key: Box<str>,
    lot: u64,
    sketch: Sketch,
}

impl Default for Cardinality {
    fn default() -> Self {
        Self {
            watched: HashMap::default(),
            lot_limit: u64::MAX,
            left_out: 0,
        }
    }
}

impl Cardinality {
    /// Adds values of a key by their hashes. Keys that are not UTF-8, or too long for a column, are left out.
    pub(crate) fn add(
        &mut self,
        tenant: &TenantId,
        key: &[u8],
        hashes: impl Iterator<Item = u64> + Clone,
    ) {
        let id = xxh3_64_with_seed(key, xxh3_64(tenant.as_str().as_bytes()));
        let lots = hashes.map(move |hash| xxh3_64_with_seed(&hash.to_le_bytes(), id));
        let watched = match self.watched.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let Some(lot) = lots.clone().min() else {
                    return;
                };
                let fits = lot < self.lot_limit && key.len() <= MAX_COLUMN_KEY_BYTES;
                let Some(key) = std::str::from_utf8(key).ok().filter(|_| fits) else {
                    self.left_out += 1;
                    return;
                };
                unknown.insert(Watched {
                    tenant: tenant.clone(),
                    key: key.into(),
                    lot,
                    sketch: Sketch::new(),
                })
            }
        };
        for lot in lots {
            watched.lot = watched.lot.min(lot);
            // A low lot begins with zeros, which the sketch would take for a sign of many values.
            watched.sketch.add(lot.rotate_left(u64::BITS / 2));
        }
        if self.watched.len() >= CARDINALITY_KEYS {
            self.halve();
        }
    }

    /// Adds one attribute that has no column.
    pub(crate) fn add_attribute(&mut self, tenant: &TenantId, key: &str, value: RawValue<'_>) {
        let hash = match value {
            RawValue::Text(text) => value_hash(text.as_bytes()),
            RawValue::Int(number) => value_hash(&number.to_le_bytes()),
            RawValue::Double(number) => value_hash(&number.to_le_bytes()),
            RawValue::Bool(truth) => value_hash(&[u8::from(truth)]),
            RawValue::List(bytes) | RawValue::Map(bytes) | RawValue::Other(bytes) => {
                value_hash(bytes)
            }
        };
        self.add(tenant, key.as_bytes(), std::iter::once(hash));
    }

    /// Forgets the half of the keys with the higher lots.
    fn halve(&mut self) {
        let mut lots: Vec<u64> = self.watched.values().map(|key| key.lot).collect();
        let before = lots.len();
        let (_, &mut median, _) = lots.select_nth_unstable(before / 2);
        self.lot_limit = median;
        self.watched.retain(|_, key| key.lot < median);
        self.left_out += (before - self.watched.len()) as u64;
    }

    /// The `count` keys with the most values among those that `is_wanted` accepts, in descending order.
    #[must_use]
    pub fn top(
        &self,
        count: usize,
        mut is_wanted: impl FnMut(&TenantId, &str) -> bool,
    ) -> Vec<KeyValues> {
        let keys = self.watched.values();
        let keys = keys.map(|one| {
            (
                std::cmp::Reverse(one.sketch.estimate()),
                &one.tenant,
                &*one.key,
            )
        });
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable();
        let wanted = keys.into_iter();
        let wanted = wanted.filter(|(_, tenant, key)| is_wanted(tenant, key));
        let top = wanted.take(count).map(|(values, tenant, key)| KeyValues {
            tenant: tenant.clone(),
            key: key.to_owned(),
            values: values.0,
        });
        top.collect()
    }

    /// The number of times that a key was not counted, or was forgotten.
    #[must_use]
    pub fn left_out(&self) -> u64 {
        self.left_out
    }
}

/// The hash of a value, the same as in the dictionaries of columns.
pub(crate) fn value_hash(value: &[u8]) -> u64 {
    FixedState::default().hash_one(value)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn add(cardinality: &mut Cardinality, tenant: &str, key: &str, values: Range<u64>) {
        let hashes = values.map(|value| value_hash(&value.to_be_bytes()));
        cardinality.add(&tenant.parse().unwrap(), key.as_bytes(), hashes);
    }

    fn top(cardinality: &Cardinality, count: usize) -> Vec<KeyValues> {
        cardinality.top(count, |_, _| true)
    }

    #[test]
    fn the_keys_of_each_tenant_are_sorted_by_their_number_of_values() {
        let mut cardinality = Cardinality::default();
        let sent = [("b", "id", 100_000), ("a", "id", 900), ("a", "few", 3)];
        for (tenant, key, values) in sent {
            add(&mut cardinality, tenant, key, 0..values);
            add(&mut cardinality, tenant, key, 0..values / 2);
        }
        let found = top(&cardinality, 5);
        assert_eq!(found.len(), sent.len());
        for (found, (tenant, key, values)) in found.iter().zip(sent) {
            assert_eq!((found.tenant.as_str(), found.key.as_str()), (tenant, key));
            assert!(found.values.abs_diff(values) <= values / 10, "{found:?}");
        }
        let of_a = cardinality.top(1, |tenant, _| tenant.as_str() == "a");
        assert_eq!(of_a, found[1..2]);
    }

    /// Only the first 256 keys were watched, so a later one was never named.
    #[test]
    fn a_late_key_with_many_values_is_found_among_any_number_of_keys() {
        let mut cardinality = Cardinality::default();
        for number in 0..2_000 {
            add(&mut cardinality, "a", &format!("early.{number}"), 0..100);
        }
        // It comes value by value, between keys that contain an id.
        for number in 0..100_000 {
            add(&mut cardinality, "a", &format!("cart.{number}"), 0..1);
            add(&mut cardinality, "a", "late", number..number + 1);
            assert!(cardinality.watched.len() < CARDINALITY_KEYS);
        }
        let found = top(&cardinality, 2);
        assert_eq!(found[0].key, "late");
        assert!(found[0].values.abs_diff(100_000) < 10_000, "{found:?}");
        assert!(found[1].values < 120, "{found:?}");
        assert!(cardinality.left_out() > 100_000);
    }

    /// The alert is about 100,000 values.
    #[test]
    fn the_standard_error_is_below_four_percent() {
        let mut cardinality = Cardinality::default();
        for number in 0..100 {
            add(&mut cardinality, "a", &number.to_string(), 0..100_000);
        }
        let found = top(&cardinality, 100);
        let squares = found.iter().map(|one| one.values.abs_diff(100_000).pow(2));
        let error = (squares.sum::<u64>() / 100).isqrt();
        assert!(error < 4_000, "{error}");
    }
}
