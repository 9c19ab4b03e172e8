//! Makes a store the cluster's own, after `node start --from-cold`, `node recover --take-over` and `cold adopt`: replaces
//! `owner`, takes the retentions, and writes new manifests for all archives.
//!
//! The setting `ColdTier.owner` names the cluster from which the store may be taken. It becomes the own id last, and until
//! then no node archives or expires anything. Each day's manifests come into force together with the record of the
//! progress, so an interrupted adoption continues with the next day.

mod command;
mod retentions;

use std::collections::BTreeSet;
use std::time::Duration;

use spandrel_model::amount::counted;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::{
    Adoption, ClusterSetting, ColdDay, ColdOrigin, ColdSweeps, ColdTier, StoredSettings, Update,
};
use spandrel_model::tenancy::{Author, Erasure};
use spandrel_raft::ClusterState;
use spandrel_runtime::Store;
use spandrel_storage::archive::{ArchiveError, Manifest, names};

use super::error::ColdError;
use super::founding::failed;
use super::inventory::{Day, list_days};
use super::saved::read_settings;
use super::{ColdNode, OwnStore};
use crate::limits::{
    ADOPTION_ATTEMPTS, ADOPTION_REVISION_STEP, COLD_RETRY_MS, NAMED_ADOPTION_FAULTS,
};
use crate::options::StartError;

/// The record of this cluster's adoption.
fn progress(state: &ClusterState) -> Adoption {
    let own = Adoption::in_force(state).filter(|one| one.cluster == state.cluster_id);
    own.unwrap_or_else(|| Adoption {
        cluster: state.cluster_id,
        ..Adoption::default()
    })
}

/// Whether the adoption is that of a cluster which is being founded from its store. It has no block then.
fn is_founding(state: &ClusterState) -> bool {
    let is_founded =
        ColdOrigin::in_force(state).is_some_and(|origin| origin.cluster == state.cluster_id);
    is_founded && !progress(state).is_by_command
}

impl ColdNode {
    /// Returns once a cluster that is founded from its store can answer queries for all archives.
    pub(crate) async fn finish_founding(&self) -> Result<(), StartError> {
        self.finish_adoption().await.map_err(|error| match error {
            ColdError::OtherOwner(owner) => failed(format!(
                "cluster {owner:016x} has taken the store over since this node first started. To take it from that cluster, start again with an empty data directory"
            )),
            ColdError::Archive(ArchiveError::Newer(_)) => failed(error),
            error => failed(format!("{error}. The same command continues the work")),
        })
    }

    /// Adopts the store and downloads its catalogue. It tries again as long as that makes progress.
    async fn finish_adoption(&self) -> Result<(), ColdError> {
        let (mut failures, mut reached) = (0, String::new());
        loop {
            let error = match self.adopt_and_download().await {
                end @ (Ok(())
                | Err(
                    ColdError::OtherOwner(_) | ColdError::Archive(ArchiveError::Newer(_)),
                )) => return end,
                Err(error) => error,
            };
            let last_day = progress(&self.state()).last_day;
            failures = if last_day == reached { failures + 1 } else { 1 };
            reached = last_day;
            if failures >= ADOPTION_ATTEMPTS {
                return Err(error);
            }
            tracing::warn!(%error, "the archives are not adopted yet, and it is tried again");
            tokio::time::sleep(Duration::from_millis(COLD_RETRY_MS) * failures).await;
        }
    }

    async fn adopt_and_download(&self) -> Result<(), ColdError> {
        self.adopt().await?;
        self.download_readable().await
    }

    /// Adopts the store, unless that is done.
    pub(super) async fn adopt(&self) -> Result<(), ColdError> {
        let _adopting = self.adopting.lock().await;
        let (state, settings) = (self.state(), self.settings());
        let tier = settings.tier.clone().ok_or(ColdError::Off)?;
        if tier.owner == state.cluster_id {
            return Ok(());
        }
        let store = self.shared.cold.store(tier.url.as_deref())?;
        let sweeps = ColdSweeps::of(&*state);
        let own = OwnStore {
            store,
            tier,
            sweeps,
        };
        if !settings.is_read_only {
            self.take_store(&own, &state).await?;
        }
        let mut days = list_days(&own.store).await?;
        for bucket in settings.manifests.keys() {
            days.entry(names::day(*bucket)).or_default();
        }
        let last_day = progress(&state).last_day;
        for (day, tenants) in days.iter().filter(|(day, _)| **day > last_day) {
            self.adopt_day(&own, day, tenants).await?;
        }
        let (state, mut tier) = self.adopting_state(&own).await?;
        tier.owner = state.cluster_id;
        if is_founding(&state) {
            let hour = Bucket::containing(
                self.shared.env.expiry_time(),
                self.shared.storage.bucket_nanos,
            );
            tier.moved_before = tier.moved_before.max(hour);
        }
        let mut updates = vec![
            Update::new(&*state, &tier)?,
            Update::new(&*state, &progress(&state))?,
        ];
        updates.extend(self.next_revision(&own, &state).await?);
        self.store_unrecorded(&updates).await?;
        tracing::info!(days = days.len(), "the archives of the store are adopted");
        self.write_revision(&own).await
    }

    /// Stops the previous writer of the store, and then takes its retentions and its erased traces.
    async fn take_store(&self, own: &OwnStore, state: &ClusterState) -> Result<(), ColdError> {
        if self.owner_of(&own.store).await? == own.tier.owner {
            if let Some(revision) = self.overtaking_revision(&own.store, state).await? {
                self.store_unrecorded(&[revision]).await?;
            }
            own.store.set_owner(state.cluster_id).await?;
        }
        self.write_revision(own).await?;
        match read_settings(&own.store).await? {
            Some(saved) => {
                self.take_retentions(&saved).await?;
                self.take_erasures(&saved).await
            }
            // The operator has accepted that, unless the directory was unmounted meanwhile.
            None => self.check_store(own.url()).await.map(drop),
        }
    }

    /// The update for a revision beyond that of a store; `None` if the store has none.
    async fn overtaking_revision(
        &self,
        store: &Store,
        state: &ClusterState,
    ) -> Result<Option<Update>, ColdError> {
        let stored = store.revisions().await?.pop();
        stored
            .map(|_| self.revision_after(state, stored, ADOPTION_REVISION_STEP))
            .transpose()
    }

    /// The newest settings, if the adoption may go on.
    async fn adopting_state(
        &self,
        own: &OwnStore,
    ) -> Result<(std::sync::Arc<ClusterState>, ColdTier), ColdError> {
        let state = self.newest_state().await?;
        let tier = ColdTier::in_force(&*state).ok_or(ColdError::Off)?;
        if (&tier.url, tier.owner) != (&own.tier.url, own.tier.owner) {
            return Err(ColdError::Later("the cold tier has changed meanwhile"));
        }
        self.check_store(own.url()).await?;
        Ok((state, tier))
    }

    async fn adopt_day(
        &self,
        own: &OwnStore,
        name: &str,
        tenants: &[TenantId],
    ) -> Result<(), ColdError> {
        // The updates are for this state, so they fail if another node has adopted the day meanwhile.
        let (state, mut tier) = self.adopting_state(own).await?;
        let mut adoption = progress(&state);
        if adoption.last_day.as_str() >= name {
            return Ok(());
        }
        let mut day = Day::list(&own.store, name, tenants).await?;
        let in_force = self.settings().manifests.clone().into_keys();
        let mut buckets = day.buckets();
        buckets.extend(in_force.filter(|bucket| names::day(*bucket) == name));
        let mut manifests = ColdDay::default();
        for &bucket in &buckets {
            let known = self.with_catalogue(move |catalogue| catalogue.manifest(bucket));
            let known = known.await?.map(|(_, manifest)| manifest);
            let manifest = self
                .adopt_hour(&mut day, (bucket, known.clone()), &mut adoption)
                .await?;
            // No block may have the spans of an unknown archive, and queries read archives only in moved hours.
            let known = known.unwrap_or(Manifest::empty(bucket));
            if manifest
                .archives()
                .any(|one| !known.of(&one.id.tenant).contains(one))
            {
                tier.moved_before = tier.moved_before.max(Bucket(bucket.0.saturating_add(1)));
            }
            let number = self.write_manifest(own, &manifest).await?;
            manifests.0.extend(number.map(|number| (bucket, number)));
        }
        let Some(last) = buckets.last() else {
            return Ok(());
        };
        tier.revision += 1;
        name.clone_into(&mut adoption.last_day);
        let manifests = Some(&manifests).filter(|day| !day.0.is_empty());
        let updates = [
            Update::named(&*state, &ColdDay::name_of(*last), manifests)?,
            Update::new(&*state, &tier)?,
            Update::new(&*state, &adoption)?,
        ];
        self.store_unrecorded(&updates).await?;
        tracing::info!(day = name, "adopted the archives of a day");
        // A cluster that has taken the store over meanwhile may rely on any manifest that was listed.
        self.check_store(own.url()).await?;
        for replaced in day.manifests.values().flatten() {
            // One that stays takes a little room, and nothing reads it.
            let _ = own.store.delete(replaced).await;
        }
        Ok(())
    }

    /// The new manifest of an hour. It lists expired archives too, because the expiry deletes only what manifests list.
    async fn adopt_hour(
        &self,
        day: &mut Day<'_>,
        (bucket, known): (Bucket, Option<Manifest>),
        adoption: &mut Adoption,
    ) -> Result<Manifest, ColdError> {
        let (now, is_read_only) = (self.shared.env.expiry_time(), self.settings().is_read_only);
        let retentions = self.shared.quotas.retentions(&self.state(), now);
        let bucket_nanos = self.shared.storage.bucket_nanos;
        let is_kept =
            |tenant: &TenantId| bucket >= retentions.first_kept(tenant, now, bucket_nanos);
        let is_wanted = |tenant: &TenantId| !is_read_only || is_kept(tenant);
        // The archives that this cluster knows may have been replaced by an erasure, and are no loss then.
        let known = known.filter(|_| Erasure::last(&*self.state()) == Erasure(0));
        let (manifest, faults) = day.survey((bucket, known), &is_wanted).await?;
        for fault in faults {
            if fault.tenant.as_ref().is_none_or(is_kept) {
                note_fault(adoption, fault.text);
            }
        }
        // The settings may be a few seconds older than the last archives.
        let state = self.state();
        let tenants = manifest.tenants.keys();
        let unknown = tenants.filter(|tenant| !state.has_tenant(tenant) && is_kept(tenant));
        for tenant in unknown.collect::<BTreeSet<_>>() {
            let text = match self.changes.create_tenant(&Author::default(), tenant).await {
                Ok(()) => "it was created, with the default limits".to_owned(),
                Err(error) if error.class == spandrel_model::error::ErrorClass::Invalid => {
                    format!("it cannot be created: {}", error.message)
                }
                Err(error) => return Err(error.into()),
            };
            let text = format!("tenant `{tenant}` has archives, but the settings lack it; {text}");
            note_fault(adoption, text);
        }
        Ok(manifest)
    }

    /// The faults that the last adoption has found, for the status.
    pub(super) fn adoption_warnings(&self) -> Vec<String> {
        let adoption = Adoption::in_force(&*self.state()).unwrap_or_default();
        let more = adoption
            .faults
            .saturating_sub(adoption.first_faults.len() as u64);
        let more = (more > 0).then(|| {
            let more = counted(more, "more fault", "more faults");
            format!("{more}, which the log of the leader of that time names")
        });
        let faults = adoption.first_faults.into_iter().chain(more);
        faults
            .map(|fault| format!("at the takeover: {fault}"))
            .collect()
    }
}

fn note_fault(adoption: &mut Adoption, text: String) {
    tracing::warn!("{text}");
    adoption.faults += 1;
    if adoption.first_faults.len() < NAMED_ADOPTION_FAULTS {
        adoption.first_faults.push(text);
    }
}
