//! The attribute keys of all tenants in one block.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::ids::TenantId;

use super::hash::ValueHasher;
use super::limits::{MAX_REMEMBERED_KEYS, MIN_REMEMBERED_KEYS, REMEMBERED_KEYS_OF_BLOCK};
use super::omissions::Omissions;
use super::page_values::PageValues;
use super::tenant_keys::{IndexPolicy, KeyCounts, SeenKey, TenantKeys};

/// Chooses the keys that are indexed in a block. Its locks are never held while the disk is read.
#[derive(Debug, Default)]
pub struct BlockKeys {
    pub(super) block_id: u64,
    tenants: Mutex<BTreeMap<ValueHasher, TenantKeys>>,
}

/// Chooses the keys of the next pages of a block, and records what these leave out.
#[derive(Debug, Default)]
pub struct KeyChooser {
    keys: Arc<BlockKeys>,
    /// The keys of the hour before.
    earlier: Option<Arc<BlockKeys>>,
    /// The tenants that the run must list, with their crowded pages.
    listed: BTreeMap<ValueHasher, Vec<u64>>,
}

impl BlockKeys {
    /// The keys that the runs of a block have recorded.
    pub(super) fn restored(block_id: u64, stored: &Omissions) -> Self {
        let tenants = stored.0.iter();
        let tenants = tenants.map(|(hasher, stored)| (*hasher, TenantKeys::restored(stored)));
        Self {
            block_id,
            tenants: Mutex::new(tenants.collect()),
        }
    }

    pub(super) fn has(&self, tenant: &TenantId, key: &str) -> bool {
        let (tenants, hasher) = (self.tenants.lock(), ValueHasher::new(tenant));
        let keys = tenants.get(&hasher);
        keys.is_some_and(|keys| keys.has(hasher.wanted_key(key)))
    }

    /// The numbers of a tenant's keys.
    #[must_use]
    pub fn counts(&self, tenant: &TenantId) -> KeyCounts {
        let tenants = self.tenants.lock();
        let keys = tenants.get(&ValueHasher::new(tenant));
        keys.map(TenantKeys::counts).unwrap_or_default()
    }

    /// The keys of a tenant whose names are remembered, the most common first.
    #[must_use]
    pub fn seen(&self, tenant: &TenantId) -> Vec<SeenKey> {
        let tenants = self.tenants.lock();
        let keys = tenants.get(&ValueHasher::new(tenant));
        keys.map(TenantKeys::seen).unwrap_or_default()
    }
}

impl KeyChooser {
    pub(super) fn new(keys: Arc<BlockKeys>, earlier: Option<Arc<BlockKeys>>) -> Self {
        Self {
            keys,
            earlier,
            listed: BTreeMap::new(),
        }
    }

    /// Decides which keys of a page are indexed. The pages of a tenant must come in their order.
    pub(crate) fn choose(
        &mut self,
        (hasher, policy): (ValueHasher, &IndexPolicy),
        page: u64,
        values: &mut PageValues<'_>,
    ) {
        let is_limited = policy.most_keys.is_some();
        let first = || {
            let earlier = self.earlier.as_ref().filter(|_| is_limited)?;
            Some(earlier.tenants.lock().get(&hasher)?.successor(page))
        };
        // The later hour is always locked first.
        let mut tenants = self.keys.tenants.lock();
        let share = REMEMBERED_KEYS_OF_BLOCK / tenants.len().max(1);
        let remembered = share.clamp(MIN_REMEMBERED_KEYS, MAX_REMEMBERED_KEYS);
        let keys = tenants.entry(hasher);
        let keys = keys.or_insert_with(|| first().unwrap_or_default());
        keys.choose((hasher, policy), page, values, remembered);
        drop(tenants);
        if is_limited || values.left_out().next().is_some() {
            let crowded = self.listed.entry(hasher).or_default();
            crowded.extend(values.is_crowded().then_some(page));
        }
    }

    /// The record for the run with these pages.
    pub(crate) fn finish(self) -> Omissions {
        let tenants = self.keys.tenants.lock();
        let listed = self.listed.into_iter();
        let listed = listed
            .filter_map(|(hasher, crowded)| Some((hasher, tenants.get(&hasher)?.stored(crowded))));
        Omissions(listed.collect())
    }
}
