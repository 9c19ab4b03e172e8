//! `cold adopt`: checks that the cluster may take a store, and begins its adoption.

use std::sync::Arc;

use spandrel_model::cold::AdoptRequest;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::settings::{
    Adoption, ClusterSetting, ColdTier, Difference, Kind, OwnRevisions, Update,
};
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterState;
use spandrel_runtime::Store;
use spandrel_storage::archive::SavedSettings;

use crate::cold::ColdNode;
use crate::cold::error::ColdError;
use crate::cold::saved::read_settings;

impl ColdNode {
    /// Records that the store is to be adopted. The leader continues from there if this node ends.
    pub(in crate::cold) async fn begin_adoption(
        &self,
        author: &Author,
        request: &AdoptRequest,
    ) -> Result<(), PortError> {
        let state = self.newest_state().await?;
        let first = request
            .url
            .as_ref()
            .map(|_| ColdTier::first(state.cluster_id, state.shards));
        let mut tier = ColdTier::in_force(&*state).or(first).ok_or_else(|| {
            PortError::invalid(
                "url",
                "the cluster has no store: name it, as in `spandrel cold adopt URL`",
            )
        })?;
        let is_other = request.url.is_some() && request.url != tier.url;
        tier.url = request.url.clone().or(tier.url);
        let store = self
            .shared
            .cold
            .store(tier.url.as_deref())
            .map_err(ColdError::from)?;
        let owner = self.owner_of(&store).await?;
        check_settings(&state, read_settings(&store).await?.as_ref(), request)?;
        tier.owner = match owner {
            owner if owner == state.cluster_id => ColdTier::NO_OTHER_OWNER,
            owner if request.takes_over => owner,
            owner => return Err(ColdError::OtherOwner(owner).into()),
        };
        if is_other && !request.accepts_loss {
            self.check_copy(&state, &store).await?;
        }
        let adoption = Adoption {
            cluster: state.cluster_id,
            is_by_command: true,
            ..Adoption::default()
        };
        let mut updates = vec![
            Update::new(&*state, &tier)?,
            Update::new(&*state, &adoption)?,
        ];
        updates.extend(self.overtaking_revision(&store, &state).await?);
        let difference = Difference {
            setting: Kind::ADOPTION.label.to_owned(),
            before: format!("cluster {owner:016x}"),
            after: self.shared.cold.shown_url(tier.url.as_deref()),
        };
        self.changes.store_all(author, &updates, &difference).await
    }

    /// Another store must have all archives of the cluster, unless the store is newer and has replaced some.
    async fn check_copy(&self, state: &ClusterState, store: &Store) -> Result<(), PortError> {
        let stored = store.revisions().await.map_err(ColdError::from)?.pop();
        let own = OwnRevisions::in_force(state).map(|own| own.newest.number);
        if stored.map(|revision| revision.number) > own {
            return Ok(());
        }
        self.missing_in(store).await?.map_or(Ok(()), |object| {
            let message = format!(
                "this store lacks `{object}`, as an old or partial copy would, so stored traces may be out of reach. Copy all objects of the cluster's store, or confirm it with --i-accept-loss"
            );
            Err(PortError::new(ErrorClass::Invalid, "loss", message))
        })
    }

    /// The work that the command waits for. Returns its errors.
    pub(in crate::cold) async fn run_adoption(self: Arc<Self>) -> Vec<String> {
        let adopted = self.finish_adoption().await;
        // They are from the time before. Lasting ones come back with the next round.
        self.errors.lock().clear();
        Vec::from_iter(adopted.err().map(|error| error.to_string()))
    }
}

fn check_settings(
    state: &ClusterState,
    saved: Option<&SavedSettings>,
    request: &AdoptRequest,
) -> Result<(), PortError> {
    match saved {
        Some(saved) if (saved.routing_key, saved.shards) != (state.routing_key, state.shards) => {
            let message = "the store is that of an unrelated cluster, whose traces this one would not find. Start a node on an empty directory with `--from-cold URL` instead";
            Err(PortError::invalid("url", message))
        }
        None if !request.accepts_loss => {
            let message = "the store's object `settings` is missing or damaged, so its archives would expire by the retentions of this cluster: check these, and confirm it with --i-accept-loss";
            Err(PortError::new(ErrorClass::Invalid, "loss", message))
        }
        _ => Ok(()),
    }
}
