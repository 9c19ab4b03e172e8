//! Finds the archives in a store without a cluster's settings, a day at a time.
//!
//! Every head stands for a whole archive, also one that no manifest names: its cluster may have ended just before it
//! wrote the manifest. The old manifests tell of archives whose heads are lost. These stay listed, so that queries name
//! them as missing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use spandrel_model::ids::{Bucket, ShardId, TenantId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_runtime::{ListedObject, Store, StoreError};
use spandrel_storage::archive::limits::MAX_DOCUMENT_BYTES;
use spandrel_storage::archive::{
    ArchiveEntry, ArchiveError, ArchiveId, Head, Manifest, names, shards_to_read,
};
use spandrel_storage::block::Tally;

use super::coverage::missing_object;
use super::error::ColdError;
use crate::clock::History;
use crate::limits::DOWNLOADS_AT_ONCE;

/// The days of a store by their names, each with the tenants that have a folder for it.
pub(super) async fn list_days(store: &Store) -> Result<BTreeMap<String, Vec<TenantId>>, ColdError> {
    let day = |folder: &String| names::file_name(folder).to_owned();
    let hours = store.folders(names::MANIFESTS).await?;
    let mut days: BTreeMap<_, _> = hours.iter().map(|one| (day(one), Vec::new())).collect();
    let folders = store.folders("").await?;
    let tenants = folders
        .iter()
        .filter_map(|one| names::tenant_of_folder(one));
    for tenants in tenants.collect::<Vec<_>>().chunks(DOWNLOADS_AT_ONCE) {
        let folders: Vec<String> = tenants.iter().map(names::tenant_folder).collect();
        let lists: Vec<_> = folders.iter().map(|one| store.folders(one)).collect();
        for (tenant, folders) in tenants.iter().zip(try_join_all(lists).await?) {
            for folder in &folders {
                days.entry(day(folder)).or_default().push(tenant.clone());
            }
        }
    }
    Ok(days)
}

/// The newest hour in a store that cannot have its date from a leap of the clock.
pub(super) async fn trusted_hour(
    store: &Store,
    bucket_nanos: u64,
) -> Result<Option<Bucket>, ColdError> {
    let mut history = History::new(bucket_nanos);
    for (name, tenants) in list_days(store).await?.iter().rev() {
        let hours = Day::list(store, name, tenants).await?.buckets();
        if !history.read(hours.into_iter().rev()) {
            break;
        }
    }
    Ok(history.trusted_hour())
}

/// The objects of one day.
pub(super) struct Day<'a> {
    store: &'a Store,
    name: &'a str,
    /// The names of the manifests of each hour.
    pub(super) manifests: BTreeMap<Bucket, Vec<String>>,
    objects: BTreeMap<TenantId, Vec<ListedObject>>,
    /// The size of each head.
    heads: BTreeMap<Bucket, BTreeMap<ArchiveId, u64>>,
}

/// An object that is missing or damaged.
pub(super) struct Fault {
    /// The owner of its traces; `None` for a manifest.
    pub(super) tenant: Option<TenantId>,
    /// A sentence for people.
    pub(super) text: String,
}

/// An archive that the store has or should have.
struct Found {
    entry: ArchiveEntry,
    is_named: bool,
    /// Its first object that is missing or damaged.
    broken: Option<String>,
}

impl<'a> Day<'a> {
    /// Lists the manifests first: while the owner goes on writing, they then name only objects that are listed too.
    pub(super) async fn list(
        store: &'a Store,
        name: &'a str,
        tenants: &[TenantId],
    ) -> Result<Self, ColdError> {
        let mut day = Self {
            store,
            name,
            manifests: BTreeMap::new(),
            objects: BTreeMap::new(),
            heads: BTreeMap::new(),
        };
        for object in store.list(&format!("{}/{name}", names::MANIFESTS)).await? {
            if let Some(bucket) = names::bucket_of_manifest(&object.name) {
                day.manifests.entry(bucket).or_default().push(object.name);
            }
        }
        day.list_tenants(tenants).await?;
        Ok(day)
    }

    async fn list_tenants(&mut self, tenants: &[TenantId]) -> Result<(), ColdError> {
        let (store, name) = (self.store, self.name);
        for tenants in tenants.chunks(DOWNLOADS_AT_ONCE) {
            let folder = |tenant| format!("{}/{name}", names::tenant_folder(tenant));
            let folders: Vec<String> = tenants.iter().map(folder).collect();
            let lists: Vec<_> = folders.iter().map(|one| store.list(one)).collect();
            for (tenant, objects) in tenants.iter().zip(try_join_all(lists).await?) {
                for object in &objects {
                    if let Some(id) = names::archive_of_head(&object.name) {
                        let heads = self.heads.entry(id.bucket).or_default();
                        heads.insert(id, object.bytes);
                    }
                }
                self.objects.insert(tenant.clone(), objects);
            }
        }
        Ok(())
    }

    /// The hours with a head or a manifest.
    pub(super) fn buckets(&self) -> BTreeSet<Bucket> {
        let buckets = self.manifests.keys().chain(self.heads.keys());
        buckets.copied().collect()
    }

    /// Whether a tenant has a head for an hour.
    pub(super) fn has_head(&self, tenant: &TenantId, bucket: Bucket) -> bool {
        let mut heads = self.heads.get(&bucket).into_iter().flatten();
        heads.any(|(id, _)| id.tenant == *tenant)
    }

    /// The manifests of an hour that can be read, and the names of the others. One that is gone was just replaced.
    pub(super) async fn read_manifests(
        &self,
        bucket: Bucket,
    ) -> Result<(Vec<Manifest>, Vec<String>), ColdError> {
        let (mut manifests, mut damaged) = (Vec::new(), Vec::new());
        for name in self.manifests.get(&bucket).into_iter().flatten() {
            let decode = |bytes: &[u8]| Manifest::decode(bytes, bucket);
            match read(self.store, (name, MAX_DOCUMENT_BYTES), &decode).await? {
                Read::Intact(manifest) => manifests.push(manifest),
                Read::Damaged => damaged.push(name.clone()),
                Read::Absent => {}
            }
        }
        Ok((manifests, damaged))
    }

    /// The manifest with all archives of an hour for the tenants that `is_wanted` accepts. `known` is the cluster's own.
    pub(super) async fn survey(
        &mut self,
        (bucket, known): (Bucket, Option<Manifest>),
        is_wanted: &(dyn Fn(&TenantId) -> bool + Sync),
    ) -> Result<(Manifest, Vec<Fault>), ColdError> {
        let (mut manifests, damaged) = self.read_manifests(bucket).await?;
        manifests.extend(known);
        let faults = damaged.iter().map(|name| Fault {
            tenant: None,
            text: format!("the manifest `{name}` is damaged; the heads of its hour take its place"),
        });
        let mut faults: Vec<Fault> = faults.collect();
        let entries = manifests.iter().flat_map(Manifest::archives);
        let named: BTreeMap<_, _> = entries.map(|entry| (entry.id.clone(), entry)).collect();
        let mut unlisted: Vec<TenantId> = named.keys().map(|id| id.tenant.clone()).collect();
        unlisted.dedup();
        unlisted.retain(|tenant| !self.objects.contains_key(tenant));
        self.list_tenants(&unlisted).await?;

        let mut heads = self.heads.remove(&bucket).unwrap_or_default();
        heads.extend(named.iter().map(|(id, one)| (id.clone(), one.head_bytes)));
        heads.retain(|id, _| is_wanted(&id.tenant));
        let mut found = Vec::new();
        for heads in Vec::from_iter(heads).chunks(DOWNLOADS_AT_ONCE) {
            let checks = heads
                .iter()
                .map(|(id, bytes)| self.check((id, *bytes), named.get(id).copied()));
            found.extend(
                try_join_all(checks.collect::<Vec<_>>())
                    .await?
                    .into_iter()
                    .flatten(),
            );
        }
        // Such an archive was never in force, or was replaced. It must not hide the spans of one that is whole.
        let is_stray = |one: &mut Found| one.broken.is_some() && !one.is_named;
        if !manifests.is_empty() {
            for stray in found.extract_if(.., is_stray) {
                faults.push(left_out(&stray.entry.id, &stray.broken.unwrap_or_default()));
            }
        }
        Ok((assemble(bucket, found, &mut faults), faults))
    }

    /// Reads the head of an archive, and looks for its objects.
    async fn check(
        &self,
        (id, bytes): (&ArchiveId, u64),
        named: Option<&ArchiveEntry>,
    ) -> Result<Option<Found>, ColdError> {
        let name = names::head(id);
        let decode = |bytes: &[u8]| match Head::decode(bytes)? {
            head if head.entry.id == *id => Ok(head),
            _ => Err(ArchiveError::Damaged("head of an archive")),
        };
        let head = read(self.store, (&name, bytes.min(MAX_DOCUMENT_BYTES)), &decode).await?;
        let (entry, broken) = match (head, named) {
            (Read::Intact(head), _) => {
                let listed = self.objects.get(&id.tenant).map_or(&[][..], Vec::as_slice);
                (head.entry.clone(), missing_object(&head, listed))
            }
            (_, Some(entry)) => (entry.clone(), Some(name)),
            (Read::Damaged, None) => (unknown_entry(id, bytes), Some(name)),
            // It has just expired.
            (Read::Absent, None) => return Ok(None),
        };
        Ok(Some(Found {
            entry,
            is_named: named.is_some(),
            broken,
        }))
    }
}

/// Stands for an archive of which nothing is known, so that every query that may need it names it.
fn unknown_entry(id: &ArchiveId, head_bytes: u64) -> ArchiveEntry {
    let (hashes, end) = (
        (id.hash >> 64) as u64,
        id.bucket
            .end(3_600 * UnixNanos::PER_SECOND)
            .plus(MAX_TIME_AHEAD_NANOS),
    );
    ArchiveEntry {
        id: id.clone(),
        source: hashes,
        head_bytes,
        bytes: head_bytes,
        starts: UnixNanos(0)..=end,
        latest_end: end,
        tallies: [(ShardId(0), Tally { spans: 0, hashes })].into(),
    }
}

fn left_out(id: &ArchiveId, object: &str) -> Fault {
    Fault {
        tenant: Some(id.tenant.clone()),
        text: format!(
            "`{object}` is missing or damaged, and the manifest of its hour does not name it: it is left out"
        ),
    }
}

/// Lists archives so that readers prefer those that are whole. A broken one whose spans others have is no fault.
fn assemble(bucket: Bucket, mut found: Vec<Found>, faults: &mut Vec<Fault>) -> Manifest {
    found.sort_by_key(|one| (one.broken.is_none(), one.is_named, one.entry.tallies.len()));
    let (mut manifest, mut broken) = (Manifest::empty(bucket), BTreeMap::new());
    for one in found {
        broken.extend(one.broken.map(|object| (one.entry.id.clone(), object)));
        manifest.add(one.entry);
    }
    for archives in manifest.tenants.values_mut() {
        let mut shards = shards_to_read(archives).into_iter();
        archives.retain(|entry| {
            let is_read = shards.next().is_some_and(|shards| !shards.is_empty());
            is_read || !broken.contains_key(&entry.id)
        });
        faults.extend(archives.iter().filter_map(|entry| {
            let object = broken.get(&entry.id)?;
            Some(Fault {
                tenant: Some(entry.id.tenant.clone()),
                text: format!(
                    "`{object}` is missing or damaged: queries that need it say that they are incomplete"
                ),
            })
        }));
    }
    manifest.tenants.retain(|_, archives| !archives.is_empty());
    manifest
}

pub(super) enum Read<T> {
    Intact(T),
    Damaged,
    Absent,
}

/// Reads an object. One of a newer format is an error.
pub(super) async fn read<T>(
    store: &Store,
    (name, most_bytes): (&str, u64),
    decode: &(dyn Fn(&[u8]) -> Result<T, ArchiveError> + Sync),
) -> Result<Read<T>, ColdError> {
    match store.get_decoded(name, most_bytes, decode).await {
        Ok(decoded) => Ok(Read::Intact(decoded?)),
        Err(StoreError::WrongBytes(_)) => Ok(Read::Damaged),
        Err(StoreError::NotFound(_)) => Ok(Read::Absent),
        Err(error) => Err(error.into()),
    }
}
