//! Compares the count of a block with the archives of its hour.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use spandrel_model::ids::{Bucket, ShardId, TenantId};
use spandrel_runtime::{ListedObject, Store, StoreError};
use spandrel_storage::archive::{ArchiveEntry, ArchiveId, BodyObject, Head, Manifest, names};
use spandrel_storage::block::{Census, ShardTallies, Tally};

use super::ColdNode;
use super::error::ColdError;
use crate::limits::OBJECTS_AT_ONCE;

/// Spans of a block, by tenant and shard. No tenant is without a shard.
pub(super) type Spans = BTreeMap<TenantId, ShardTallies>;

/// The spans of a block in relation to a manifest.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// The spans that no archive has.
    pub(super) lacking: Spans,
    /// The archives that have the others, each with the spans for which the block relies on it.
    pub(super) covering: BTreeMap<ArchiveId, (ArchiveEntry, ShardTallies)>,
    /// A tenant whose spans cannot be archived, because a page is damaged.
    pub(super) damaged: Option<TenantId>,
}

impl Coverage {
    /// Pure. `is_over` accepts the tenants whose retention allows the deletion. `is_vouched` says that other holders have
    /// found all their spans of the hour covered: a tenant with a damaged page then needs no equal tallies, which it could
    /// never have.
    pub(super) fn of(
        census: &Census,
        manifest: &Manifest,
        is_over: &dyn Fn(&TenantId) -> bool,
        is_vouched: bool,
    ) -> Self {
        let mut coverage = Self::default();
        let mut damaged = census.damaged.iter().filter(|tenant| !is_over(tenant));
        coverage.damaged = damaged
            .find(|tenant| !is_vouched || manifest.of(tenant).is_empty())
            .cloned();
        for (tenant, tallies) in census.tenants.iter().filter(|(tenant, _)| !is_over(tenant)) {
            let is_damaged = census.damaged.contains(tenant);
            for (&shard, &tally) in tallies {
                let covers = |entry: &&ArchiveEntry| match entry.tallies.get(&shard) {
                    Some(archived) if is_damaged => archived.spans >= tally.spans,
                    archived => archived == Some(&tally),
                };
                // Readers take the last of equal archives.
                match manifest.of(tenant).iter().rfind(covers) {
                    Some(entry) => coverage.rely_on(entry, (shard, tally)),
                    None if is_damaged => coverage.damaged = Some(tenant.clone()),
                    None => coverage.lack(tenant, [(shard, tally)]),
                }
            }
        }
        coverage
    }

    fn rely_on(&mut self, entry: &ArchiveEntry, (shard, tally): (ShardId, Tally)) {
        let covering = self.covering.entry(entry.id.clone());
        let (_, tallies) = covering.or_insert_with(|| (entry.clone(), ShardTallies::new()));
        tallies.insert(shard, tally);
    }

    fn lack(&mut self, tenant: &TenantId, tallies: impl IntoIterator<Item = (ShardId, Tally)>) {
        self.lacking
            .entry(tenant.clone())
            .or_default()
            .extend(tallies);
    }

    pub(super) fn is_complete(&self) -> bool {
        self.lacking.is_empty() && self.damaged.is_none()
    }
}

/// The objects of an archive, with its head.
pub(super) fn all_objects(head: &Head) -> impl Iterator<Item = BodyObject> {
    let (name, bytes) = (names::head(&head.entry.id), head.entry.head_bytes);
    head.objects().chain([BodyObject { name, bytes }])
}

/// The objects of an archive that a sorted list lacks, or has with another size.
pub(super) fn missing_objects(
    head: &Head,
    listed: &[ListedObject],
) -> impl Iterator<Item = String> {
    let objects = all_objects(head).map(|BodyObject { name, bytes }| ListedObject { name, bytes });
    let missing = objects.filter(|object| listed.binary_search(object).is_err());
    missing.map(|object| object.name)
}

/// The first of them.
pub(super) fn missing_object(head: &Head, listed: &[ListedObject]) -> Option<String> {
    missing_objects(head, listed).next()
}

impl ColdNode {
    /// The coverage of a block by the manifest in force.
    pub(super) async fn coverage(
        &self,
        bucket: Bucket,
        census: &Census,
    ) -> Result<Coverage, ColdError> {
        let (_, manifest) = self.manifest(bucket).await?;
        let (state, now) = (self.state(), self.shared.env.expiry_time());
        // A node that is cut off may not know that a retention is longer again.
        let is_fresh = self.contact.is_fresh().await;
        let retentions = self.shared.quotas.retentions(&self.state(), now);
        let bucket_nanos = self.shared.storage.bucket_nanos;
        let is_over = |tenant: &TenantId| {
            is_fresh && bucket < retentions.first_kept(tenant, now, bucket_nanos)
        };
        let is_vouched = self.is_vouched(&state, bucket);
        Ok(Coverage::of(census, &manifest, &is_over, is_vouched))
    }

    /// Reads the covering archives in the store. One with a missing or damaged object covers nothing. Sizes would not do:
    /// replicas write equal objects under the same name, so a write that arrives damaged can spoil the archive of another
    /// node. The archives in `intact` were just read back and are only listed; it gains those that are read here.
    pub(super) async fn verify(
        &self,
        store: &Store,
        census: &Census,
        coverage: &mut Coverage,
        intact: &mut BTreeSet<ArchiveId>,
    ) -> Result<(), ColdError> {
        let (mut broken, mut unread) = (BTreeMap::new(), Vec::new());
        let entries = coverage.covering.values().map(|(entry, _)| entry);
        let listed = Vec::from_iter(entries.map(|entry| self.listed_objects(store, entry)));
        let listed = stream::iter(listed).buffered(OBJECTS_AT_ONCE);
        for (id, listed) in coverage
            .covering
            .keys()
            .zip(listed.try_collect::<Vec<_>>().await?)
        {
            match listed {
                Ok(_) if intact.contains(id) => {}
                Ok(objects) => unread.extend(objects.into_iter().map(|object| (id, object))),
                Err(missing) => drop(broken.insert(id.clone(), missing)),
            }
        }
        // Archives may share an object.
        let sizes = unread
            .iter()
            .map(|(_, object)| (object.name.clone(), object.bytes));
        let damaged = self.damaged_objects(store, sizes.collect()).await?;
        for (id, object) in unread
            .into_iter()
            .filter(|(_, object)| damaged.contains(&object.name))
        {
            broken.insert(id.clone(), object.name);
        }
        for (id, (_, tallies)) in coverage.covering.clone() {
            let Some(object) = broken.remove(&id) else {
                intact.insert(id);
                continue;
            };
            tracing::warn!(
                object,
                "an object of an archive is missing or damaged, so its block is archived again"
            );
            coverage.covering.remove(&id);
            if census.damaged.contains(&id.tenant) {
                coverage.damaged = Some(id.tenant);
            } else {
                coverage.lack(&id.tenant, tallies);
            }
        }
        Ok(())
    }

    /// The objects of an archive if the store lists them all, or else the name of one that it lacks.
    async fn listed_objects(
        &self,
        store: &Store,
        entry: &ArchiveEntry,
    ) -> Result<Result<Vec<BodyObject>, String>, ColdError> {
        let id = &entry.id;
        let listed = store
            .list(&names::day_folder(&id.tenant, id.bucket))
            .await?;
        match self.head(store, entry).await {
            Ok(head) => Ok(missing_object(&head, &listed)
                .map_or_else(|| Ok(all_objects(&head).collect()), Err)),
            Err(error) if error.is_about_one_object() => Ok(Err(names::head(id))),
            Err(error) => Err(error),
        }
    }

    /// Reads objects of these names and sizes, several at once. Returns those that are gone, or whose bytes are not those of their names.
    async fn damaged_objects(
        &self,
        store: &Store,
        objects: BTreeMap<String, u64>,
    ) -> Result<BTreeSet<String>, ColdError> {
        let Some(largest) = objects.values().copied().max() else {
            return Ok(BTreeSet::new());
        };
        let (at_once, _credit) = self
            .credit_for_objects(objects.len() as u64, largest, 0)
            .await?;
        let check = |(name, bytes): (String, u64)| async move {
            let content = match store.get(&name, bytes).await {
                Err(StoreError::NotFound(_) | StoreError::WrongBytes(_)) => return Ok(Some(name)),
                read => read?,
            };
            let doubted = move || (!names::is_content(&name, &content)).then_some(name);
            Ok::<_, ColdError>(match self.paced(doubted).await {
                Some(name) if !is_intact(store, &name, bytes).await? => Some(name),
                _ => None,
            })
        };
        let checked = stream::iter(objects).map(check).buffer_unordered(at_once);
        let checked: Vec<_> = checked.try_collect().await?;
        Ok(checked.into_iter().flatten().collect())
    }
}

/// Whether the store has an object of an archive, with the bytes that its name stands for.
pub(super) async fn is_intact(store: &Store, name: &str, bytes: u64) -> Result<bool, ColdError> {
    match store.get_verified(name, bytes).await {
        Ok(_) => Ok(true),
        Err(StoreError::NotFound(_) | StoreError::WrongBytes(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
