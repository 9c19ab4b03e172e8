//! Counts what each tenant uses of a block.

use std::collections::{BTreeMap, BTreeSet};

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::shard_set::ShardSet;

use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::schema::{PAGES, TENANTS};
use crate::block::store::BlockStore;

impl BlockStore {
    /// The bytes of the pages of each tenant in a block.
    ///
    /// # Errors
    /// When the block cannot be read, or there is none.
    pub fn tenant_bytes(&self, bucket: Bucket) -> Result<BTreeMap<TenantId, u64>, BlockError> {
        self.sum_by_tenant(bucket, &|_, bytes| bytes)
    }

    /// The tenants of a block, also those that have lost their pages to [`Self::remove_tenants`].
    ///
    /// # Errors
    /// As [`Self::tenant_bytes`].
    pub fn tenants(&self, bucket: Bucket) -> Result<BTreeSet<TenantId>, BlockError> {
        panic_as_damage(|| {
            let (view, mut tenants) = (self.view(bucket)?, BTreeSet::new());
            for row in view.table(TENANTS)?.iter()? {
                tenants.insert(row?.0.value().parse().map_err(|_| corrupt("tenant"))?);
            }
            Ok(tenants)
        })
    }

    /// The shards of which a block has spans.
    ///
    /// # Errors
    /// As [`Self::tenant_bytes`].
    pub fn shards(&self, bucket: Bucket) -> Result<ShardSet, BlockError> {
        panic_as_damage(|| self.view(bucket)?.locators()?.shards())
    }

    /// The spans and the bytes of the pages of a tenant in a block.
    ///
    /// # Errors
    /// As [`Self::tenant_bytes`].
    pub fn spans_and_bytes(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
    ) -> Result<(u64, u64), BlockError> {
        panic_as_damage(|| {
            let view = self.view(bucket)?;
            let Some(number) = view
                .table(TENANTS)?
                .get(tenant.as_str())?
                .map(|it| it.value())
            else {
                return Ok((0, 0));
            };
            let (mut spans, mut bytes) = (0, 0);
            let mut order = KeyOrder::of_table("list of pages");
            for row in view.table(PAGES)?.range((number, 0)..=(number, u64::MAX))? {
                let (key, page) = row?;
                order.check(key.value(), true)?;
                spans += u64::from(page.value().0);
                bytes += u64::from(page.value().1);
            }
            Ok((spans, bytes))
        })
    }

    /// Sums up a measure of the pages of each tenant. `measure` gets the number of a page and its bytes.
    ///
    /// # Errors
    /// As [`Self::tenant_bytes`].
    pub fn sum_by_tenant(
        &self,
        bucket: Bucket,
        measure: &dyn Fn(u64, u64) -> u64,
    ) -> Result<BTreeMap<TenantId, u64>, BlockError> {
        panic_as_damage(|| {
            let view = self.view(bucket)?;
            let mut sums: BTreeMap<u16, u64> = BTreeMap::new();
            let mut order = KeyOrder::of_table("list of pages");
            for row in view.table(PAGES)?.iter()? {
                let (key, page) = row?;
                order.check(key.value(), true)?;
                let (tenant, number) = key.value();
                *sums.entry(tenant).or_default() += measure(number, page.value().1.into());
            }
            let mut named = BTreeMap::new();
            for row in view.table(TENANTS)?.iter()? {
                let (name, number) = row?;
                if let Some(sum) = sums.get(&number.value()) {
                    let tenant = name.value().parse().map_err(|_| corrupt("tenant"))?;
                    named.insert(tenant, *sum);
                }
            }
            Ok(named)
        })
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::Bucket;

    use crate::block::block_test::{open, tenant, write};
    use crate::disk::SimulatedDisk;

    #[test]
    fn the_pages_of_each_tenant_are_counted() {
        let store = open(&SimulatedDisk::new(1), 1);
        store.commit(&write(5, "a", 0..900)).unwrap();
        store.commit(&write(5, "b", 900..910)).unwrap();
        let bytes = store.tenant_bytes(Bucket(5)).unwrap();
        assert_eq!(bytes.len(), 2);
        assert!(bytes[&tenant("b")] > 0 && bytes[&tenant("a")] > 10 * bytes[&tenant("b")]);
        let file = store.buckets().unwrap()[0].bytes;
        assert!(bytes.values().sum::<u64>() < file);
        assert!(store.tenant_bytes(Bucket(6)).is_err());
    }

    #[test]
    fn the_shards_of_all_tenants_are_found() {
        for runs_from in [0, u64::MAX] {
            let store = open(&SimulatedDisk::new(1), 1);
            store.use_runs_from(runs_from);
            // The shard of a trace is its number modulo 8.
            for (name, traces) in [("a", 2..4), ("b", 8..9), ("a", 10..12), ("c", 14..15)] {
                store.commit(&write(5, name, traces)).unwrap();
            }
            let shards = store.shards(Bucket(5)).unwrap();
            assert_eq!(
                Vec::from_iter(shards.iter().map(|shard| shard.0)),
                [0, 2, 3, 6]
            );
        }
    }
}
