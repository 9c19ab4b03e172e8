//! The conditions of a policy file on the tier of a tenant.
//!
//! A tenant can change its tier, so the tenant's name in a verdict does not tell how these conditions voted. Each
//! therefore has a bit among the leaf conditions, which verdicts record. Unlike the bits of spans, these are not
//! collected: they are set anew for each decision, because a tenant is of one tier at a time.

use std::collections::BTreeMap;

use super::leaf::{Leaf, LeafBits, LeafTest};

/// The bits of the conditions on tiers in one policy set.
#[derive(Debug, Default)]
pub struct TierBits {
    /// By tier: the conditions that a tenant of this tier satisfies.
    by_name: BTreeMap<String, LeafBits>,
    /// The bits of all conditions on tiers.
    all: LeafBits,
}

impl TierBits {
    pub(crate) fn new(leaves: &[Leaf]) -> Self {
        let mut bits = Self::default();
        for (index, leaf) in leaves.iter().enumerate() {
            if let LeafTest::Tier(names) = &leaf.test {
                // Fits: there are at most 128 leaves, the number of bits.
                let bit: LeafBits = 1 << index;
                bits.all |= bit;
                for name in names {
                    *bits.by_name.entry(name.clone()).or_default() |= bit;
                }
            }
        }
        bits
    }

    /// True when no decision and no priority depends on a tier.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all == 0
    }

    /// The tiers that the file names, ascending.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// The conditions that a tenant of this tier satisfies.
    #[must_use]
    pub fn of(&self, tier: &str) -> LeafBits {
        self.by_name.get(tier).copied().unwrap_or_default()
    }

    /// Combines the conditions on spans in `spans` with the conditions on tiers in `tier`.
    #[must_use]
    pub fn combine(&self, spans: LeafBits, tier: LeafBits) -> LeafBits {
        (spans & !self.all) | (tier & self.all)
    }
}
