//! Turns the cold tier on and off, and changes its store.

use std::collections::BTreeSet;

use spandrel_model::amount::SECONDS_PER_DAY;
use spandrel_model::cold::Lacking;
use spandrel_model::error::PortError;
use spandrel_model::settings::{ClusterSetting, ColdTier, Update, longest_retention};
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::wire::cold_answer::Body as Answer;
use spandrel_runtime::wire::cold_request::Body as Request;
use spandrel_runtime::{Store, StoreError, wire};
use spandrel_storage::archive::names;

use super::ColdNode;
use super::error::ColdError;
use super::gaps::by_day;
use crate::limits::{COLD_CALL_MS, COLD_PROBE_MS};

/// The name of an object that no store has.
const ABSENT_OBJECT: &str = "trial-of-deletion";

impl ColdNode {
    pub(super) async fn turn_on(
        &self,
        author: &Author,
        url: Option<&str>,
        after_seconds: Option<u64>,
        lacking: Lacking,
    ) -> Result<(), PortError> {
        let state = self.newest_state().await?;
        let mut tier =
            ColdTier::in_force(&*state).unwrap_or(ColdTier::first(state.cluster_id, state.shards));
        tier.is_enabled = true;
        tier.url = url.map(str::to_owned).or(tier.url);
        tier.after_seconds = after_seconds.unwrap_or(tier.after_seconds);
        // The update fails if a manifest changes from here on, which the check of a copied store would have missed.
        let update = Update::new(&*state, &tier)?;
        if tier.url.is_none() && state.nodes.len() > 1 {
            let message = "a cluster needs a store that all nodes reach: name its URL, such as s3://BUCKET/PREFIX";
            return Err(PortError::invalid("url", message));
        }
        self.claim(&state, tier.url.as_deref(), lacking).await?;
        self.try_deletion(tier.url.as_deref()).await?;
        if let Some(url) = &tier.url {
            self.probe_on_all_nodes(url).await?;
        }
        self.changes.store(author, update).await?;
        if lacking == Lacking::GiveUp {
            // An adoption of the lost store cannot have ended.
            self.adopt().await?;
            self.give_up_lost_archives().await?;
        }
        // They are from the time before. Lasting ones come back with the next round.
        self.errors.lock().clear();
        self.save_settings().await.map_err(|error| {
            let message = format!(
                "the cold tier is on, but the store lacks the cluster's settings so far: {error}"
            );
            PortError::unavailable("cold_unreachable", message, PRESSURE_RETRY_MS)
        })
    }

    /// Makes a store the cluster's own. Another store must have all archives, unless the operator gives them up.
    async fn claim(
        &self,
        state: &ClusterState,
        url: Option<&str>,
        lacking: Lacking,
    ) -> Result<(), PortError> {
        let store = self.shared.cold.store(url).map_err(ColdError::from)?;
        let settings = self.shared.cold.settings(state);
        let is_other = settings
            .tier
            .as_ref()
            .is_none_or(|tier| tier.url.as_deref() != url);
        let needs_archives = lacking == Lacking::Refuse && !settings.manifests.is_empty();
        let missing = match self.probe(url).await {
            Err(ColdError::NoOwner) if needs_archives && is_other => Some(names::OWNER.to_owned()),
            Err(ColdError::NoOwner) => {
                if needs_archives && !self.has_manifest(&store).await? {
                    let message = "the store has no object `owner` and none of the cluster's hours: check that its directory is mounted, or that bucket and prefix exist. If they are lost for good, `spandrel cold on --i-accept-loss` gives them up";
                    return Err(PortError::unavailable(
                        "cold_unreachable",
                        message,
                        PRESSURE_RETRY_MS,
                    ));
                }
                store
                    .set_owner(state.cluster_id)
                    .await
                    .map_err(ColdError::from)?;
                None
            }
            Err(error @ ColdError::Behind) if is_other => {
                return Err(PortError::invalid("url", format!("{error} with this URL")));
            }
            Err(error) => return Err(error.into()),
            Ok(_) if needs_archives && is_other => self.missing_in(&store).await?,
            Ok(_) => None,
        };
        missing.map_or(Ok(()), |object| {
            let message = format!(
                "the cluster has archives, and this store lacks `{object}` or has it with another size. Run `spandrel cold off`, copy all objects of the old store, and try again. If the old store is lost, `spandrel cold on URL --i-accept-loss` gives up its hours"
            );
            Err(PortError::invalid("url", message))
        })
    }

    /// Without this, credentials that cannot delete would show only when the first hour expires. Stores check the right
    /// before they look for the object.
    async fn try_deletion(&self, url: Option<&str>) -> Result<(), PortError> {
        let store = self.shared.cold.store(url).map_err(ColdError::from)?;
        store.delete(ABSENT_OBJECT).await.map_err(|error| {
            let message = format!("nodes delete expired archives, but a deletion fails: {error}");
            PortError::unavailable("cold_unreachable", message, PRESSURE_RETRY_MS)
        })
    }

    /// Whether a store has a manifest that is in force, which an empty mount point has not.
    async fn has_manifest(&self, store: &Store) -> Result<bool, ColdError> {
        let (listed, settings) = (store.list(names::MANIFESTS).await?, self.settings());
        Ok(settings.manifests.iter().any(|(bucket, number)| {
            let name = names::manifest(*bucket, *number);
            listed.binary_search_by(|one| one.name.cmp(&name)).is_ok()
        }))
    }

    /// The first object of the manifests and their archives that a copy of the store lacks.
    pub(super) async fn missing_in(&self, store: &Store) -> Result<Option<String>, ColdError> {
        for hours in by_day(self.settings().manifests.keys()) {
            for gap in self.gaps(store, &hours, &BTreeSet::new()).await? {
                if gap.lacks_manifest {
                    return Ok(Some(gap.manifest_name()));
                }
                for name in Vec::from_iter(gap.archives.into_values().flatten()) {
                    if !self.is_lost(&name).await {
                        return Ok(Some(name));
                    }
                    tracing::warn!(object = name, "the old store lacks an object too");
                }
            }
        }
        Ok(None)
    }

    /// Whether the present store works and lacks an object, which no copy can have then.
    async fn is_lost(&self, name: &str) -> bool {
        match self.own_store().await {
            Ok(own) => matches!(own.store.get(name, 0).await, Err(StoreError::NotFound(_))),
            Err(_) => false,
        }
    }

    async fn probe_on_all_nodes(&self, url: &str) -> Result<(), PortError> {
        let request = Request::Probe(wire::ColdProbe {
            url: url.to_owned(),
        });
        for (node, answer) in self.ask_all(&request, COLD_PROBE_MS + COLD_CALL_MS).await {
            let reason = match answer {
                Ok(Answer::Probe(wire::ColdOutcome { error: None })) => continue,
                Ok(Answer::Probe(wire::ColdOutcome { error: Some(error) })) | Err(error) => error,
                Ok(_) => "its answer cannot be read".to_owned(),
            };
            let message = format!(
                "every node must reach the same store, with its own credentials, and node {} does not: {reason}",
                node.0
            );
            return Err(PortError::unavailable(
                "cold_unreachable",
                message,
                PRESSURE_RETRY_MS,
            ));
        }
        Ok(())
    }

    pub(super) async fn turn_off(&self, author: &Author) -> Result<(), PortError> {
        let state = self.newest_state().await?;
        let Some(mut tier) = ColdTier::in_force(&*state).filter(|tier| tier.is_enabled) else {
            return Ok(());
        };
        let most = longest_retention(state.shards);
        if self.shared.quotas.limits(&state).retentions().last() > Some(&most) {
            let (days, shards) = (most / SECONDS_PER_DAY, state.shards);
            let message = format!(
                "without the cold tier a retention can be at most {days}d with {shards} shards: shorten those of the cluster, its tiers and its tenants first"
            );
            return Err(PortError::invalid("retention", message));
        }
        tier.is_enabled = false;
        self.changes
            .store(author, Update::new(&*state, &tier)?)
            .await
    }
}
