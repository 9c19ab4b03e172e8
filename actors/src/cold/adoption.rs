//! Makes a store that of a cluster with a new id, after `node start --from-cold` and after `node recover`: replaces
//! `owner`, and writes new manifests for all archives.
//!
//! The setting `ColdTier.owner` names the cluster from which the store may be taken. It becomes the own id last, and until
//! then no node archives or expires anything. Each day's manifests come into force together with the record of the
//! progress, so an interrupted adoption continues with the next day.

use std::collections::BTreeSet;
use std::time::Duration;

use spandrel_model::amount::counted;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::{
    Adoption, ClusterSetting, ColdDay, ColdOrigin, ColdTier, StoredSettings, Update,
};
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterState;
use spandrel_storage::archive::{ArchiveError, Manifest, names};

use super::error::ColdError;
use super::founding::failed;
use super::inventory::{Day, list_days};
use super::{ColdNode, OwnStore};
use crate::limits::{ADOPTION_ATTEMPTS, COLD_RETRY_MS, NAMED_ADOPTION_FAULTS};
use crate::node::StartError;

/// The record of this cluster's adoption.
fn progress(state: &ClusterState) -> Adoption {
    let own = Adoption::in_force(state).filter(|one| one.cluster == state.cluster_id);
    own.unwrap_or_else(|| Adoption {
        cluster: state.cluster_id,
        ..Adoption::default()
    })
}

/// Whether the cluster was founded from its store with its present id. It then has no block from before the adoption.
fn is_founded(state: &ClusterState) -> bool {
    ColdOrigin::in_force(state).is_some_and(|origin| origin.cluster == state.cluster_id)
}

impl ColdNode {
    /// Returns once a cluster that is founded from its store can answer queries for all archives.
    pub(crate) async fn finish_founding(&self) -> Result<(), StartError> {
        let (mut failures, mut reached) = (0, String::new());
        loop {
            let error = match self.adopt_and_download().await {
                Ok(()) => return Ok(()),
                Err(ColdError::OtherOwner(owner)) => {
                    return Err(failed(format!(
                        "cluster {owner:016x} has taken the store over since this node first started. To take it from that cluster, start again with an empty data directory"
                    )));
                }
                Err(error @ ColdError::Archive(ArchiveError::Newer(_))) => {
                    return Err(failed(error));
                }
                Err(error) => error,
            };
            let last_day = progress(&self.state()).last_day;
            failures = if last_day == reached { failures + 1 } else { 1 };
            reached = last_day;
            if failures >= ADOPTION_ATTEMPTS {
                return Err(failed(format!(
                    "{error}. The same command continues the work"
                )));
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
        match store.owner().await?.ok_or(ColdError::NoOwner)? {
            owner if owner == state.cluster_id || settings.is_read_only => {}
            owner if owner == tier.owner => store.set_owner(state.cluster_id).await?,
            owner => return Err(ColdError::OtherOwner(owner)),
        }
        let mut days = list_days(&store).await?;
        for bucket in settings.manifests.keys() {
            days.entry(names::day(*bucket)).or_default();
        }
        let (own, last_day) = (OwnStore { store, tier }, progress(&state).last_day);
        for (day, tenants) in days.iter().filter(|(day, _)| **day > last_day) {
            self.adopt_day(&own, day, tenants).await?;
        }
        let (state, mut tier) = self.adopting_state(&own).await?;
        tier.owner = state.cluster_id;
        if is_founded(&state) {
            tier.moved_before = tier.moved_before.max(self.current_bucket());
        }
        let updates = [
            Update::new(&*state, &tier)?,
            Update::new(&*state, &progress(&state))?,
        ];
        self.store_unrecorded(&updates).await?;
        tracing::info!(days = days.len(), "the archives of the store are adopted");
        Ok(())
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
        self.check_owner(&own.store).await?;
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
            let manifest = self.adopt_hour(&mut day, bucket, &mut adoption).await?;
            let number = self.write_manifest(own, &manifest).await?;
            manifests.0.extend(number.map(|number| (bucket, number)));
        }
        let Some(last) = buckets.last() else {
            return Ok(());
        };
        if is_founded(&state) {
            tier.moved_before = tier.moved_before.max(Bucket(last.0.saturating_add(1)));
        }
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
        self.check_owner(&own.store).await?;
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
        bucket: Bucket,
        adoption: &mut Adoption,
    ) -> Result<Manifest, ColdError> {
        let known = self.with_catalogue(move |catalogue| catalogue.manifest(bucket));
        let known = known.await?.map(|(_, manifest)| manifest);
        let (now, is_read_only) = (self.shared.env.now(), self.settings().is_read_only);
        let retentions = self.shared.quotas.retentions(&self.state(), now);
        let bucket_nanos = self.shared.storage.bucket_nanos;
        let is_kept =
            |tenant: &TenantId| bucket >= retentions.first_kept(tenant, now, bucket_nanos);
        let is_wanted = |tenant: &TenantId| !is_read_only || is_kept(tenant);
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
