//! The cost of resources and scopes. A block stores each pair once, so it counts once for an hour, however many pages and
//! threads meet it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::keys::value_bytes;
use crate::ids::UnixNanos;
use crate::otlp::RawContext;
use crate::query::Value;
use crate::series::Cost;

/// The hour of a span, and the hash of its resource and scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContextId(u64, u64);

impl ContextId {
    pub(super) fn new(context: &RawContext<'_>, start: UnixNanos) -> Self {
        Self(start.0 / UnixNanos::PER_HOUR, context.cost_hash())
    }
}

/// The bytes of one resource and scope.
#[derive(Debug, Clone)]
pub(super) struct Charge {
    /// Those of each row.
    pub(super) parts: Vec<(Value, f64)>,
    /// All of them. Those of keys add up to less.
    pub(super) bytes: f64,
    /// A page has one of its spans.
    pub(super) is_on_disk: bool,
}

impl Charge {
    /// The cost of some of its bytes. A block does not compress them.
    pub(super) fn cost(&self, bytes: f64) -> Cost {
        Cost {
            spans: 0.0,
            bytes,
            disk_bytes: if self.is_on_disk { bytes } else { 0.0 },
        }
    }

    fn memory_bytes(&self) -> usize {
        let part = |(value, _): &(Value, f64)| size_of::<(Value, f64)>() + value_bytes(value);
        2 * size_of::<(ContextId, Self)>() + self.parts.iter().map(part).sum::<usize>()
    }
}

/// The charges that no row has yet.
#[derive(Debug, Clone, Default)]
pub(super) struct ContextCosts {
    charges: BTreeMap<ContextId, Charge>,
    pub(super) memory_bytes: usize,
}

impl ContextCosts {
    /// Keeps the first charge for each context.
    pub(super) fn add(&mut self, id: ContextId, charge: Charge) {
        match self.charges.entry(id) {
            Entry::Occupied(known) => known.into_mut().is_on_disk |= charge.is_on_disk,
            Entry::Vacant(new) => self.memory_bytes += new.insert(charge).memory_bytes(),
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (id, charge) in &other.charges {
            self.add(*id, charge.clone());
        }
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = Charge> + use<> {
        std::mem::take(self).charges.into_values()
    }
}
