//! The one check that all writes and deletions in the store pass: the store names this cluster, and is not ahead of it.
//!
//! A restored backup has the id of its cluster, so only the revision tells the two apart. Invariants:
//! - The cluster records a revision before it writes it to the store, so its own writes never put it behind.
//! - It accepts only revisions that it has recorded itself, so a copy cannot catch up by counting on its own.
//! - Each revision is the name of an object, so a late or damaged write does not lower the store's revision. If two copies
//!   write the same number, the higher tag goes on.

use std::sync::Arc;
use std::time::Duration;

use spandrel_model::settings::{
    ClusterSetting, ColdRevision, ColdSweeps, ColdTier, OwnRevisions, Update,
};
use spandrel_raft::ClusterState;
use spandrel_runtime::{ColdSettings, Store, StoreError};
use spandrel_storage::archive::names;

use super::ColdNode;
use super::error::ColdError;
use crate::limits::{COLD_CHANGE_ATTEMPTS, COLD_PROBE_MS, KEPT_REVISIONS};

/// The file by which a copy knows that it is behind when it starts without its store.
const AHEAD_FILE: &str = "store-ahead";
const ADOPTING: ColdError = ColdError::Later("the cluster is taking the store over");

/// The cluster's store, which has just passed the check.
#[derive(Clone)]
pub(super) struct OwnStore {
    pub(super) store: Store,
    /// The settings that name it.
    pub(super) tier: ColdTier,
    /// The sweeps until then.
    pub(super) sweeps: ColdSweeps,
}

impl OwnStore {
    pub(super) fn url(&self) -> Option<&str> {
        self.tier.url.as_deref()
    }
}

impl ColdNode {
    /// Opens the store for writing.
    pub(super) async fn own_store(&self) -> Result<OwnStore, ColdError> {
        let (settings, sweeps) = (self.settings(), ColdSweeps::of(&*self.state()));
        let tier = settings.tier.clone().ok_or(ColdError::Off)?;
        let store = self.shared.cold.store(tier.url.as_deref())?;
        self.check_store(tier.url.as_deref()).await?;
        if settings.is_adopting {
            return Err(ADOPTING);
        }
        Ok(OwnStore {
            store,
            tier,
            sweeps,
        })
    }

    /// The check. Returns the last revisions of the store. A rehearsal accepts any owner and any revision, because none
    /// of its writes reaches the store.
    pub(super) async fn check_store(
        &self,
        url: Option<&str>,
    ) -> Result<Vec<ColdRevision>, ColdError> {
        let (store, settings) = (self.shared.cold.store(url)?, self.settings());
        let (owner, cluster) = (self.owner_of(&store).await?, self.state().cluster_id);
        if settings.is_read_only {
            return Ok(Vec::new());
        }
        let tier = settings.tier.as_ref();
        if owner != cluster && tier.is_some_and(|tier| tier.owner == owner) {
            return Err(ADOPTING);
        }
        // A cluster whose store was taken from it still answers for its own traces, so that these can be exported.
        if owner != cluster
            && settings
                .revision()
                .is_some_and(|own| own.cluster == cluster)
        {
            return Err(ColdError::OtherOwner(owner));
        }
        let revisions = store.revisions().await?;
        let behind = self.settings_behind(&revisions).await?;
        if tier.is_some_and(|tier| tier.url.as_deref() == url) {
            self.note_ahead(url, behind.as_deref()).await;
        }
        match behind {
            _ if owner != cluster => Err(ColdError::OtherOwner(owner)),
            Some(_) => Err(ColdError::Behind),
            None => Ok(revisions),
        }
    }

    /// Records the settings that a store is ahead of, or that it is not ahead.
    async fn note_ahead(&self, url: Option<&str>, of: Option<&ColdSettings>) {
        let ahead = of.map(|of| (url.map(str::to_owned), of.revision()));
        if !self.shared.cold.findings.note_ahead(&ahead) {
            return;
        }
        let (disk, path) = (
            Arc::clone(&self.shared.env.disk),
            self.options.data_dir.join(AHEAD_FILE),
        );
        let write = move || disk.write_atomically(&path, &serde_json::to_vec(&ahead)?);
        if let Err(error) = self.shared.env.block(write).await {
            tracing::warn!(%error, "the comparison with the store was not recorded");
        }
    }

    /// Reads that record.
    pub(super) async fn recall_ahead(&self) {
        let (disk, path) = (
            Arc::clone(&self.shared.env.disk),
            self.options.data_dir.join(AHEAD_FILE),
        );
        let read = move || serde_json::from_slice(&disk.read(&path).ok()?).ok();
        self.shared
            .cold
            .findings
            .recall_ahead(self.shared.env.block(read).await);
    }

    /// The check within a short time.
    pub(super) async fn probe(&self, url: Option<&str>) -> Result<Vec<ColdRevision>, ColdError> {
        let patience = Duration::from_millis(COLD_PROBE_MS);
        let checked = tokio::time::timeout(patience, self.check_store(url)).await;
        checked.unwrap_or_else(|_| {
            let reason = format!("the store does not answer within {} s", patience.as_secs());
            Err(StoreError::Failed(reason).into())
        })
    }

    /// A store without an owner counts as absent, as an empty mount point should.
    pub(super) async fn owner_of(&self, store: &Store) -> Result<u64, ColdError> {
        match store.owner().await {
            Err(StoreError::WrongBytes(_)) if !self.settings().is_read_only => {
                Err(ColdError::DamagedOwner(self.state().cluster_id))
            }
            owner => owner?.ok_or(ColdError::NoOwner),
        }
    }

    /// The newest settings, if the store is ahead of them and not only of this node's copy.
    async fn settings_behind(
        &self,
        revisions: &[ColdRevision],
    ) -> Result<Option<Arc<ColdSettings>>, ColdError> {
        let behind = || {
            Some(self.settings()).filter(|own| {
                revisions
                    .last()
                    .is_some_and(|stored| own.is_behind(*stored))
            })
        };
        if behind().is_some() {
            self.newest_state().await?;
        }
        Ok(behind())
    }

    /// One round of every node, by which its queries and its sweeper learn that the cluster is behind. It also completes a
    /// revision whose write was interrupted.
    pub(super) async fn watch_store(&self) -> Result<(), ColdError> {
        let settings = self.settings();
        let url = settings.tier.as_ref().ok_or(ColdError::Off)?.url.as_deref();
        let probed = self.probe(url).await;
        let is_conclusive = matches!(probed, Ok(_) | Err(ColdError::OtherOwner(_)));
        self.shared.cold.findings.end_look(is_conclusive);
        if probed?.last() < settings.revision().as_ref() {
            self.write_revision(&self.own_store().await?).await?;
        }
        Ok(())
    }

    /// Checks the store, and gives it the cluster's revision unless it has that.
    pub(super) async fn write_revision(&self, own: &OwnStore) -> Result<(), ColdError> {
        let stored = self.check_store(own.url()).await?;
        let Some(revision) = self
            .settings()
            .revision()
            .filter(|one| !stored.contains(one))
        else {
            return Ok(());
        };
        let content = format!("{}\n", revision.number).into();
        own.store
            .put_verified(&names::revision(revision), content)
            .await?;
        // A copy of the cluster may have written the same number meanwhile.
        let stored = self.check_store(own.url()).await?;
        for old in stored.iter().rev().skip(KEPT_REVISIONS) {
            // One that stays goes with the next revision.
            let _ = own.store.delete(&names::revision(*old)).await;
        }
        Ok(())
    }

    /// Checks the store, and returns the update for the revision after that of `state`; `None` without revisions. The
    /// caller stores it, and then calls [`Self::write_revision`].
    pub(super) async fn next_revision(
        &self,
        own: &OwnStore,
        state: &ClusterState,
    ) -> Result<Option<Update>, ColdError> {
        self.write_revision(own).await?;
        let next = || self.revision_after(state, None, 1);
        (!self.settings().is_read_only).then(next).transpose()
    }

    /// The update for a revision that lies `step` beyond the cluster's, and beyond `stored`.
    pub(super) fn revision_after(
        &self,
        state: &ClusterState,
        stored: Option<ColdRevision>,
        step: u64,
    ) -> Result<Update, ColdError> {
        let own = OwnRevisions::in_force(state);
        let last = stored.max(own.as_ref().map(|own| own.newest));
        let revision = ColdRevision {
            number: last.map_or(0, |last| last.number).saturating_add(step),
            cluster: state.cluster_id,
            tag: self.shared.env.random_number(),
        };
        Ok(Update::new(state, &OwnRevisions::after(own, revision))?)
    }

    /// Puts all earlier copies of the cluster behind the store.
    pub(super) async fn advance_revision(&self, own: &OwnStore) -> Result<(), ColdError> {
        let mut outcome = Ok(());
        for _ in 0..COLD_CHANGE_ATTEMPTS {
            let state = self.newest_state().await?;
            let Some(next) = self.next_revision(own, &state).await? else {
                return Ok(());
            };
            outcome = self.store_unrecorded(&[next]).await;
            if outcome.is_ok() {
                return self.write_revision(own).await;
            }
        }
        outcome
    }
}
