//! Knows how much of each tenant is stored in the blocks of this node, by hour, and how much of this hour is indexed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use metrics::{describe_gauge, gauge};
use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::tenancy::KeyState;
use spandrel_raft::ClusterState;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::values::{BlockKeys, KeyCounts};

use super::OTHER_TENANTS;
use super::copies::OwnPart;
use crate::Storage;
use crate::limits::{BLOCKS_COUNTED_AT_ONCE, MAX_LABELLED_TENANTS, NAMED_KEYS_BEYOND_LIMIT};

/// The bytes of the buckets of a tenant.
pub type HourBytes = BTreeMap<Bucket, u64>;

#[derive(Default)]
pub struct StoredBytes(Mutex<Table>);

/// With 10,000 tenants in each of 168 blocks it takes 14 MB.
#[derive(Default)]
struct Table {
    names: Vec<TenantId>,
    numbers: HashMap<TenantId, u32>,
    blocks: BTreeMap<Bucket, Counted>,
    /// Entries in the value index of the current hour.
    indexed: BTreeMap<TenantId, u64>,
    /// The keys in it.
    keys: Arc<BlockKeys>,
    /// Tenants with a gauge of their own.
    labelled: BTreeSet<TenantId>,
}

struct Counted {
    version: Version,
    shards: ShardSet,
    /// Numbers of tenants and their kibibytes, rounded up.
    sizes: Vec<(u32, u32)>,
}

/// It changes with the pages of a block.
type Version = (u64, u64, u64);

fn version(block: &BlockInfo) -> Version {
    (block.block_id, block.last_page, block.spans)
}

impl StoredBytes {
    /// Counts some of the blocks that have changed, the newest first, and reports the sums.
    pub fn update(&self, storage: &Storage, now: UnixNanos) {
        let blocks = storage.blocks.buckets().unwrap_or_default();
        let changed: Vec<&BlockInfo> = {
            let mut table = self.0.lock();
            let stored: BTreeSet<Bucket> = blocks.iter().map(|block| block.bucket).collect();
            table.blocks.retain(|bucket, _| stored.contains(bucket));
            let is_changed = |block: &&BlockInfo| {
                let counted = table.blocks.get(&block.bucket);
                let counted = counted.is_some_and(|counted| counted.version == version(block));
                !counted && block.unopenable.is_none()
            };
            let changed = blocks.iter().rev().filter(is_changed);
            changed.take(BLOCKS_COUNTED_AT_ONCE).collect()
        };
        for block in changed {
            // A damaged block counts as empty: the copies of other nodes replace it.
            let bytes = storage
                .blocks
                .tenant_bytes(block.bucket)
                .unwrap_or_default();
            let shards = storage.blocks.shards(block.bucket).unwrap_or_default();
            self.0.lock().set(block, shards, bytes);
        }
        let current = Bucket::containing(now, storage.bucket_nanos);
        let keys = storage.values.keys(current).unwrap_or_default();
        let current = blocks.iter().find(|block| block.bucket == current);
        let indexed = current
            .and_then(|block| crate::indexed_values(&storage.blocks, &storage.values, block).ok());
        let mut table = self.0.lock();
        table.indexed = indexed.unwrap_or_default();
        table.keys = keys;
        table.report();
    }

    /// Whether every block has been counted at least once.
    pub fn covers(&self, storage: &Storage) -> bool {
        storage.blocks.buckets().is_ok_and(|blocks| {
            let table = self.0.lock();
            blocks
                .iter()
                .all(|block| table.blocks.contains_key(&block.bucket))
        })
    }

    /// The entries of a tenant in the value index of the current hour.
    pub fn indexed_values(&self, tenant: &TenantId) -> u64 {
        self.0.lock().indexed.get(tenant).copied().unwrap_or(0)
    }

    /// The keys of a tenant in that index that count against its limit.
    pub fn indexed_keys(&self, tenant: &TenantId) -> u64 {
        self.0.lock().keys.counts(tenant).indexed
    }

    /// Sets a gauge for the most common keys beyond the limit of each tenant. The recorder must be a new one, because the
    /// keys come and go.
    #[allow(clippy::cast_precision_loss)] // a gauge for people
    pub fn report_keys_beyond_limit(&self) {
        const NAME: &str = "spandrel_attribute_beyond_index_keys";
        describe_gauge!(
            NAME,
            "Pages of this hour with a key that is beyond its tenant's limit index_keys"
        );
        let (keys, tenants) = {
            let table = self.0.lock();
            (Arc::clone(&table.keys), table.labelled.clone())
        };
        for tenant in tenants {
            if keys.counts(&tenant).beyond_limit == 0 {
                continue;
            }
            let seen = keys.seen(&tenant).into_iter();
            let beyond = seen.filter(|key| key.state == KeyState::BeyondLimit);
            for key in beyond.take(NAMED_KEYS_BEYOND_LIMIT) {
                let name = crate::label_value(&key.name);
                gauge!(NAME, "tenant" => tenant.to_string(), "key" => name).set(key.pages as f64);
            }
        }
    }

    /// The hours of a tenant.
    pub fn hours(&self, tenant: &TenantId) -> HourBytes {
        let table = self.0.lock();
        let Some(number) = table.numbers.get(tenant) else {
            return HourBytes::new();
        };
        let hours = table.blocks.iter().filter_map(|(bucket, counted)| {
            let at = counted.sizes.binary_search_by_key(number, |size| size.0);
            Some((*bucket, u64::from(counted.sizes[at.ok()?].1) << 10))
        });
        hours.collect()
    }

    /// The part of a block that this node adds to the size of tenants.
    pub fn own_part(&self, state: &ClusterState, node: NodeId, bucket: Bucket) -> OwnPart {
        let shards = self
            .0
            .lock()
            .blocks
            .get(&bucket)
            .map(|one| one.shards.clone());
        OwnPart::new(state, node, bucket, &shards.unwrap_or_default())
    }

    /// The bytes of each tenant.
    pub fn sums(&self) -> Vec<(TenantId, u64)> {
        self.sums_from(Bucket(0))
    }

    /// The bytes of each tenant in this hour and the later ones.
    pub fn sums_from(&self, first: Bucket) -> Vec<(TenantId, u64)> {
        self.0.lock().sums(first)
    }
}

impl Table {
    fn set(&mut self, block: &BlockInfo, shards: ShardSet, bytes: BTreeMap<TenantId, u64>) {
        let sizes = bytes.into_iter().map(|(tenant, bytes)| {
            let names = &mut self.names;
            let number = *self.numbers.entry(tenant).or_insert_with_key(|tenant| {
                names.push(tenant.clone());
                u32::try_from(names.len() - 1).unwrap_or(u32::MAX)
            });
            (
                number,
                u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX),
            )
        });
        let mut sizes: Vec<(u32, u32)> = sizes.collect();
        sizes.sort_unstable();
        let version = version(block);
        self.blocks.insert(
            block.bucket,
            Counted {
                version,
                shards,
                sizes,
            },
        );
    }

    fn sums(&self, first: Bucket) -> Vec<(TenantId, u64)> {
        let mut sums = vec![0_u64; self.names.len()];
        let blocks = self.blocks.range(first..);
        for (number, size) in blocks.flat_map(|(_, counted)| &counted.sizes) {
            if let Some(sum) = sums.get_mut(*number as usize) {
                *sum += u64::from(*size) << 10;
            }
        }
        self.names.iter().cloned().zip(sums).collect()
    }

    #[allow(clippy::cast_precision_loss)] // gauges for people
    fn report(&mut self) {
        let set = |tenant: &str, (bytes, values, keys): (u64, u64, KeyCounts)| {
            gauge!("spandrel_tenant_indexed_keys", "tenant" => tenant.to_owned())
                .set(keys.indexed as f64);
            gauge!("spandrel_tenant_keys_beyond_limit", "tenant" => tenant.to_owned())
                .set(keys.beyond_limit as f64);
            gauge!("spandrel_tenant_stored_bytes", "tenant" => tenant.to_owned()).set(bytes as f64);
            gauge!("spandrel_tenant_indexed_values", "tenant" => tenant.to_owned())
                .set(values as f64);
        };
        let mut others = (0, 0, KeyCounts::default());
        for (tenant, bytes) in self.sums(Bucket(0)) {
            if self.labelled.len() < MAX_LABELLED_TENANTS {
                self.labelled.insert(tenant.clone());
            }
            let values = self.indexed.get(&tenant).copied().unwrap_or(0);
            let keys = self.keys.counts(&tenant);
            if self.labelled.contains(&tenant) {
                set(tenant.as_str(), (bytes, values, keys));
            } else {
                others.0 += bytes;
                others.1 += values;
                others.2.indexed += keys.indexed;
                others.2.beyond_limit += keys.beyond_limit;
            }
        }
        if self.names.len() > MAX_LABELLED_TENANTS {
            set(OTHER_TENANTS, others);
        }
    }
}
