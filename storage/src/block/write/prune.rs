//! Removes tenants from a block whose file others still need: writes the file again without their pages.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use redb::{Database, ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction};
use spandrel_model::ids::{Bucket, TenantId};

use super::commit;
use crate::block::continued::CONTINUED;
use crate::block::digests::until_damage;
use crate::block::error::{BlockError, corrupt, panic_as_damage};
use crate::block::file::{BlockFile, View};
use crate::block::open_files::Purpose;
use crate::block::schema::{
    BOUNDS, CHUNKS, FILTER, KEYS, Meta, PAGES, RESOURCES, SUMMARIES, SUMS, TENANTS,
};
use crate::block::store::BlockStore;
use crate::guard::GuardedWrites;

impl BlockStore {
    /// Removes the spans of tenants from a sealed block, and returns their number. The other pages keep their numbers, so
    /// the indexes stay valid; the summaries of the removed traces stay, and lead nowhere. Current readers can continue.
    ///
    /// # Errors
    /// When there is no such block. A damaged one is left as it is. After an error of the disk or the database that is not
    /// damage, the process must stop.
    pub fn remove_tenants(
        &self,
        bucket: Bucket,
        is_removed: &dyn Fn(&TenantId) -> bool,
    ) -> Result<u64, BlockError> {
        let file = self.file(bucket)?;
        let _writer = file.lock()?;
        let rewritten = panic_as_damage(|| self.rewrite_without(&file, is_removed));
        match rewritten {
            Err(error) if error.is_damage() => {
                tracing::error!(bucket = bucket.0, %error, "expired tenants stay in a damaged block until all of it expires");
                Ok(0)
            }
            rewritten => rewritten,
        }
    }

    fn rewrite_without(
        &self,
        file: &BlockFile,
        is_removed: &dyn Fn(&TenantId) -> bool,
    ) -> Result<u64, BlockError> {
        let mut meta = file.meta();
        if !meta.sealed {
            return Ok(0);
        }
        let view = file.view_for(&self.open, Purpose::Scan)?;
        let mut removed = BTreeSet::new();
        for row in view.table(TENANTS)?.iter()? {
            let (name, number) = row?;
            let tenant: TenantId = name.value().parse().map_err(|_| corrupt("tenant"))?;
            if is_removed(&tenant) {
                removed.insert(number.value());
            }
        }
        let mut spans = 0;
        for tenant in &removed {
            for row in view
                .table(PAGES)?
                .range((*tenant, 0)..=(*tenant, u64::MAX))?
            {
                spans += u64::from(row?.1.value().0);
            }
        }
        if spans == 0 {
            return Ok(0);
        }
        meta.spans = meta.spans.saturating_sub(spans);
        self.open.create(&file.path, |database| {
            copy_without(&view, database, &removed, &meta)
        })?;
        drop(view);
        self.open.retire(file.bucket);
        file.set_meta(meta);
        file.set_filter(None);
        self.batches.remove_block(meta.block_id);
        self.columns.remove_block(meta.block_id);
        Ok(spans)
    }
}

fn copy_without(
    view: &View,
    database: &Database,
    removed: &BTreeSet<u16>,
    meta: &Meta,
) -> Result<(), BlockError> {
    commit::initialise(database, meta)?;
    let transaction = commit::durable(database.begin_write()?)?;
    let stays = |tenant: u16| !removed.contains(&tenant);
    let of_key = |key: &[u8]| {
        let number = key.first_chunk::<2>().copied().unwrap_or_default();
        stays(u16::from_be_bytes(number))
    };
    // A tenant that gets spans again must not get the number of another one.
    copy(view, &transaction, TENANTS, |_| true)?;
    copy(view, &transaction, PAGES, |(tenant, _)| stays(tenant))?;
    for digests in [BOUNDS, KEYS, SUMS] {
        // Early blocks have none, and damaged ones must not keep spans on the disk.
        until_damage(|| copy(view, &transaction, digests, |(tenant, _)| stays(tenant)))?;
    }
    copy(view, &transaction, CHUNKS, |(tenant, _, _)| stays(tenant))?;
    copy(view, &transaction, RESOURCES, |key| of_key(key))?;
    view.locators()?.copy(&transaction, &stays)?;
    copy(view, &transaction, SUMMARIES, |_| true)?;
    until_damage(|| copy(view, &transaction, CONTINUED, |_| true))?;
    copy(view, &transaction, FILTER, |_| true)?;
    Ok(transaction.commit()?)
}

/// Copies the wanted rows of a table, if all rows are in their places.
fn copy<K: redb::Key + 'static, V: redb::Value + 'static>(
    view: &View,
    transaction: &WriteTransaction,
    definition: TableDefinition<'_, K, V>,
    wanted: impl for<'a> Fn(K::SelfType<'a>) -> bool,
) -> Result<(), BlockError> {
    let source = view.table(definition)?;
    let mut target = transaction.open_table(definition)?;
    let (mut rows, mut last) = (0, None::<Vec<u8>>);
    for row in source.iter()? {
        let (key, value) = row?;
        let bytes = K::as_bytes(&key.value()).as_ref().to_vec();
        let ascends = |last: &Vec<u8>| K::compare(last, &bytes) == Ordering::Less;
        if !last.as_ref().is_none_or(ascends) {
            return Err(corrupt("order of rows"));
        }
        last = Some(bytes);
        rows += 1;
        if wanted(key.value()) {
            target.put(key.value(), value.value())?;
        }
    }
    if rows == source.len()? {
        Ok(())
    } else {
        Err(corrupt("number of rows"))
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::Bucket;
    use spandrel_model::predicate::Predicate;

    use crate::block::BlockStore;
    use crate::block::block_test::{fetch, open, scan, spans, tenant, write};
    use crate::disk::SimulatedDisk;

    #[test]
    fn a_power_loss_at_any_step_leaves_the_old_block_or_the_new_one() {
        let is_a = |name: &_| *name == tenant("a");
        for operations in 0.. {
            let disk = SimulatedDisk::new(operations);
            let store = open(&disk, 1);
            store.commit(&write(5, "a", 0..10)).unwrap();
            store.commit(&write(5, "b", 10..20)).unwrap();
            store.seal(Bucket(5)).unwrap();
            disk.fail_power_after(operations);
            let is_done = matches!(store.remove_tenants(Bucket(5), &is_a), Ok(30));
            disk.power_loss();
            drop(store);
            let store = open(&disk, 2);
            let left = store.remove_tenants(Bucket(5), &is_a).unwrap();
            assert!(
                left == 0 || left == 30 && !is_done,
                "{left} after {operations}"
            );
            assert!(fetch(&store, "a", 7).is_empty());
            (10..20).for_each(|number| assert_eq!(fetch(&store, "b", number), spans(number)));
            if is_done {
                return assert!(operations > 5);
            }
        }
    }

    #[test]
    fn the_spans_of_a_tenant_are_removed_and_others_stay() {
        let disk = SimulatedDisk::new(1);
        let store = open(&disk, 1);
        store.commit(&write(5, "a", 0..900)).unwrap();
        store.commit(&write(5, "b", 900..910)).unwrap();
        let without_a = |store: &BlockStore| {
            let is_a = |name: &_| *name == tenant("a");
            store.remove_tenants(Bucket(5), &is_a).unwrap()
        };
        assert_eq!(without_a(&store), 0, "it may still be written to");
        store.seal(Bucket(5)).unwrap();
        let before = store.buckets().unwrap()[0].clone();
        assert_eq!(without_a(&store), 900 * 3);
        assert_eq!(without_a(&store), 0);
        let check = |store: &BlockStore| {
            let after = store.buckets().unwrap()[0].clone();
            assert_eq!((after.spans, after.block_id), (30, before.block_id));
            assert!(
                after.bytes < before.bytes,
                "{} of {}",
                after.bytes,
                before.bytes
            );
            assert!(scan(store, 5, "a", &Predicate::default()).0.is_empty());
            assert!(fetch(store, "a", 7).is_empty());
            (900..910).for_each(|number| assert_eq!(fetch(store, "b", number), spans(number)));
        };
        check(&store);
        drop(store);
        let store = open(&disk, 2);
        check(&store);
        // It can get spans again.
        store.commit(&write(5, "a", 0..10)).unwrap();
        assert_eq!(fetch(&store, "a", 7), spans(7));
    }
}
