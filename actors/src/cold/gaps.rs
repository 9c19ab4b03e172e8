//! Compares the manifests in force with the lists of a store, a day at a time, and gives up the archives that it lacks.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_runtime::{ListedObject, Store};
use spandrel_storage::archive::{ArchiveEntry, ArchiveId, Manifest, names, shards_to_read};

use super::ColdNode;
use super::coverage::{all_objects, is_intact, missing_objects};
use super::error::ColdError;

/// The objects of an hour that a store lacks.
pub(super) struct Gap {
    pub(super) bucket: Bucket,
    /// The number in the name of the manifest.
    pub(super) number: u64,
    /// `None` if neither the catalogue nor the cluster's store has it intact.
    pub(super) manifest: Option<Manifest>,
    pub(super) lacks_manifest: bool,
    /// The missing or damaged objects of each archive that has some.
    pub(super) archives: BTreeMap<ArchiveId, Vec<String>>,
}

impl Gap {
    pub(super) fn manifest_name(&self) -> String {
        names::manifest(self.bucket, self.number)
    }

    /// The broken archives that queries need, of the tenants that `is_kept` accepts. An unknown manifest counts as one.
    pub(super) fn lost(&self, is_kept: &dyn Fn(&TenantId) -> bool) -> u64 {
        let Some(manifest) = &self.manifest else {
            return 1;
        };
        let archives = manifest.tenants.values();
        let archives = archives.flat_map(|all| all.iter().zip(shards_to_read(all)));
        let lost = archives.filter(|(ArchiveEntry { id, .. }, shards)| {
            !shards.is_empty() && self.archives.contains_key(id) && is_kept(&id.tenant)
        });
        lost.count() as u64
    }

    /// The manifest without the broken archives.
    fn rest(&self) -> Manifest {
        let mut rest = self
            .manifest
            .clone()
            .unwrap_or(Manifest::empty(self.bucket));
        rest.tenants.retain(|_, archives| {
            archives.retain(|entry| !self.archives.contains_key(&entry.id));
            !archives.is_empty()
        });
        rest
    }
}

/// Groups ascending hours by their days.
pub(super) fn by_day<'a>(hours: impl IntoIterator<Item = &'a Bucket>) -> Vec<Vec<Bucket>> {
    let hours = Vec::from_iter(hours.into_iter().copied());
    let days = hours.chunk_by(|one, next| names::day(*one) == names::day(*next));
    days.map(<[Bucket]>::to_vec).collect()
}

impl ColdNode {
    /// The gaps in some hours of one day. It compares names and sizes, and reads only the `suspects`.
    pub(super) async fn gaps(
        &self,
        store: &Store,
        hours: &[Bucket],
        suspects: &BTreeSet<String>,
    ) -> Result<Vec<Gap>, ColdError> {
        // The manifests come before the lists, because the objects that they name were written before them.
        let mut gaps = self.manifests_of(hours).await?;
        let Some(first) = gaps.first().map(|gap| gap.bucket) else {
            return Ok(gaps);
        };
        let listed = store
            .list(&format!("{}/{}", names::MANIFESTS, names::day(first)))
            .await?;
        let mut tenants = BTreeSet::new();
        for gap in &mut gaps {
            let name = gap.manifest_name();
            gap.lacks_manifest |= !listed.iter().any(|object| object.name == name);
            tenants.extend(
                gap.manifest
                    .iter()
                    .flat_map(|of| of.tenants.keys().cloned()),
            );
        }
        for tenant in &tenants {
            let listed = store.list(&names::day_folder(tenant, first)).await?;
            for gap in &mut gaps {
                for entry in gap.manifest.as_ref().map_or(&[][..], |of| of.of(tenant)) {
                    let broken = self.broken_objects(store, entry, &listed, suspects).await?;
                    if !broken.is_empty() {
                        gap.archives.insert(entry.id.clone(), broken);
                    }
                }
            }
        }
        gaps.retain(|gap| gap.lacks_manifest || !gap.archives.is_empty());
        Ok(gaps)
    }

    /// An empty gap for each of these hours that has a manifest.
    async fn manifests_of(&self, hours: &[Bucket]) -> Result<Vec<Gap>, ColdError> {
        let mut gaps = Vec::new();
        for &bucket in hours {
            let in_force = self.settings().manifests.get(&bucket).copied();
            let (number, manifest) = match self.manifest(bucket).await {
                Ok((number, manifest)) => (number, Some(manifest)),
                Err(error) if error.is_loss() => (in_force, None),
                Err(error) => return Err(error),
            };
            gaps.extend(number.map(|number| Gap {
                bucket,
                number,
                lacks_manifest: manifest.is_none(),
                manifest,
                archives: BTreeMap::new(),
            }));
        }
        Ok(gaps)
    }

    async fn broken_objects(
        &self,
        store: &Store,
        entry: &ArchiveEntry,
        listed: &[ListedObject],
        suspects: &BTreeSet<String>,
    ) -> Result<Vec<String>, ColdError> {
        let head = match self.head(store, entry).await {
            Err(error) if error.is_loss() => return Ok(vec![names::head(&entry.id)]),
            head => head?,
        };
        let mut broken: Vec<String> = missing_objects(&head, listed).collect();
        for object in all_objects(&head) {
            if !suspects.contains(&object.name) || broken.contains(&object.name) {
                continue;
            }
            let _credit = self.credit(object.bytes).await?;
            if !is_intact(store, &object.name, object.bytes).await? {
                broken.push(object.name);
            }
        }
        Ok(broken)
    }

    /// The gaps of the cluster's own store that two looks have found, each between two checks of its owner. So a directory
    /// that is unmounted for a while has none.
    pub(super) async fn confirmed_gaps(
        &self,
        hours: &[Bucket],
        suspects: &BTreeSet<String>,
    ) -> Result<Vec<Gap>, ColdError> {
        let gaps = self
            .gaps(&self.own_store().await?.store, hours, suspects)
            .await?;
        if gaps.is_empty() {
            return Ok(gaps);
        }
        let hours = Vec::from_iter(gaps.into_iter().map(|gap| gap.bucket));
        let mut gaps = self
            .gaps(&self.own_store().await?.store, &hours, suspects)
            .await?;
        self.own_store().await?;
        let settings = self.shared.cold.settings(&*self.newest_state().await?);
        gaps.retain(|gap| settings.manifests.get(&gap.bucket) == Some(&gap.number));
        Ok(gaps)
    }

    /// Removes the archives that the store lacks from the manifests. It deletes none of their objects.
    pub(super) async fn give_up_lost_archives(&self) -> Result<(), ColdError> {
        let suspects = self.all_suspects().await?;
        for hours in by_day(self.settings().manifests.keys()) {
            // The change is for this state, so it fails if a node archives one of the hours again meanwhile.
            let state = self.newest_state().await?;
            let gaps = self.confirmed_gaps(&hours, &suspects).await?;
            if gaps.is_empty() {
                continue;
            }
            let (own, mut numbers) = (self.own_store().await?, Vec::new());
            for gap in &gaps {
                numbers.push((gap.bucket, self.write_manifest(&own, &gap.rest()).await?));
            }
            let advance = self.next_revision(&own, &state).await?;
            self.name_manifests(&state, &numbers, advance).await?;
            self.write_revision(&own).await?;
            for gap in &gaps {
                let (bucket, archives) = (gap.bucket.0, gap.archives.len());
                tracing::warn!(bucket, archives, "gave up archives that the store lacks");
                // One that stays takes a little room, and nothing reads it.
                let _ = own.store.delete(&gap.manifest_name()).await;
            }
        }
        self.download_readable().await
    }
}
