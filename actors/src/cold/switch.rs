//! Turns the cold tier on and off, and changes its store.

use spandrel_model::amount::SECONDS_PER_DAY;
use spandrel_model::error::PortError;
use spandrel_model::ids::Bucket;
use spandrel_model::settings::{ClusterSetting, ColdTier, Update, VERSION_0_2, longest_retention};
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::wire::cold_answer::Body as Answer;
use spandrel_runtime::wire::cold_request::Body as Request;
use spandrel_runtime::{Store, StoreError, wire};
use spandrel_storage::archive::names;

use super::ColdNode;
use super::coverage::missing_objects;
use super::error::ColdError;
use crate::limits::{COLD_CALL_MS, COLD_PROBE_MS};

impl ColdNode {
    pub(super) async fn turn_on(
        &self,
        author: &Author,
        url: Option<&str>,
        after_seconds: Option<u64>,
    ) -> Result<(), PortError> {
        let state = self.newest_state().await?;
        let before = ColdTier::in_force(&*state);
        let mut tier = before.clone().unwrap_or(ColdTier {
            url: None,
            is_enabled: true,
            after_seconds: ColdTier::default_after(state.shards),
            owner: state.cluster_id,
            moved_before: Bucket(0),
            revision: 0,
        });
        tier.is_enabled = true;
        tier.url = url.map(str::to_owned).or(tier.url);
        tier.after_seconds = after_seconds.unwrap_or(tier.after_seconds);
        // The update fails if a manifest changes from here on, which the check of a copied store would have missed.
        let update = Update::new(&*state, &tier)?;
        if tier.url.is_none() && state.nodes.len() > 1 {
            let message = "a cluster needs a store that all nodes reach: name its URL, such as s3://BUCKET/PREFIX";
            return Err(PortError::invalid("url", message));
        }
        self.changes.check_nodes(VERSION_0_2)?;
        let is_other = before.is_none_or(|before| before.url != tier.url);
        self.claim(&state, tier.url.as_deref(), is_other).await?;
        if let Some(url) = &tier.url {
            self.probe_on_all_nodes(url).await?;
        }
        self.changes.store(author, update).await?;
        self.save_settings().await.map_err(|error| {
            let message = format!(
                "the cold tier is on, but the store lacks the cluster's settings so far: {error}"
            );
            PortError::unavailable("cold_unreachable", message, PRESSURE_RETRY_MS)
        })
    }

    /// Makes a store the cluster's own. While archives exist, it must be that already and have them all.
    async fn claim(
        &self,
        state: &ClusterState,
        url: Option<&str>,
        is_other: bool,
    ) -> Result<(), PortError> {
        let store = self.shared.cold.store(url).map_err(ColdError::from)?;
        let has_archives = !self.shared.cold.settings(state).manifests.is_empty();
        let missing = match self.probe(url).await {
            Err(ColdError::NoOwner) if !has_archives => {
                return Ok(store
                    .set_owner(state.cluster_id)
                    .await
                    .map_err(ColdError::from)?);
            }
            Err(ColdError::NoOwner) if is_other => Some(names::OWNER.to_owned()),
            Err(error) => return Err(error.into()),
            Ok(()) if is_other && has_archives => self.missing_in(&store).await?,
            Ok(()) => None,
        };
        missing.map_or(Ok(()), |object| {
            let message = format!(
                "the cluster has archives, and this store lacks `{object}` or has it with another size. Run `spandrel cold off`, copy all objects of the old store, and try again"
            );
            Err(PortError::invalid("url", message))
        })
    }

    /// The first object of the manifests and their archives that a copy of the store lacks.
    async fn missing_in(&self, store: &Store) -> Result<Option<String>, ColdError> {
        let manifests = store.list(names::MANIFESTS).await?;
        for &bucket in self.settings().manifests.keys() {
            let (number, manifest) = self.manifest(bucket).await?;
            let name = number.map(|number| names::manifest(bucket, number));
            let is_listed =
                |name: &String| manifests.binary_search_by(|one| one.name.cmp(name)).is_ok();
            if let Some(name) = name.filter(|name| !is_listed(name)) {
                return Ok(Some(name));
            }
            for (tenant, archives) in &manifest.tenants {
                let listed = store.list(&names::day_folder(tenant, bucket)).await?;
                for entry in archives {
                    let missing: Vec<String> = match self.head(store, entry).await {
                        Ok(head) => missing_objects(&head, &listed).collect(),
                        Err(error) if error.is_about_one_object() => vec![names::head(&entry.id)],
                        Err(error) => return Err(error),
                    };
                    for name in missing {
                        if !self.is_lost(&name).await {
                            return Ok(Some(name));
                        }
                        tracing::warn!(object = name, "the old store lacks an object too");
                    }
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
