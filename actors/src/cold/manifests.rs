//! Changes the manifest of an hour: writes a new one, and names it in the settings by compare-and-set.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::Bucket;
use spandrel_model::settings::{ClusterSetting, ColdDay, ColdSweeps, ColdTier, Update};
use spandrel_raft::ClusterState;
use spandrel_storage::archive::{Manifest, names};

use super::error::ColdError;
use super::{ColdNode, OwnStore};
use crate::limits::{COLD_CHANGE_ATTEMPTS, COLD_CONFLICT_PAUSE_MS};

/// A manifest that is garbage unless it is in force, once the settings have a later revision: no change that names it can
/// be applied after that.
struct Candidate {
    number: u64,
    revision: u64,
}

impl ColdNode {
    /// Puts an edited manifest in force, and downloads it. It repeats the edit on the newest manifest after a conflict.
    pub(super) async fn change_manifest(
        &self,
        own: &OwnStore,
        bucket: Bucket,
        edit: &(dyn Fn(&mut Manifest) + Sync),
    ) -> Result<(), ColdError> {
        let (mut garbage, mut proposed) = (Vec::new(), None);
        let mut error = ColdError::Later("other nodes keep changing the manifests");
        for _ in 0..=COLD_CHANGE_ATTEMPTS {
            let state = self.newest_state().await?;
            let tier = ColdTier::in_force(&*state).ok_or(ColdError::Off)?;
            if (&tier.url, tier.owner) != (&own.tier.url, own.tier.owner) {
                return Err(ColdError::Later("the cluster has another store now"));
            }
            if proposed.is_some() {
                self.write_revision(own).await?;
            }
            let day = ColdDay::named(&*state, &ColdDay::name_of(bucket)).unwrap_or_default();
            let in_force = day.0.get(&bucket).copied();
            let is_garbage =
                |one: &mut Candidate| one.revision < tier.revision && Some(one.number) != in_force;
            for one in garbage.extract_if(.., is_garbage).collect::<Vec<_>>() {
                // One that stays takes a little room, and nothing reads it.
                let _ = own.store.delete(&names::manifest(bucket, one.number)).await;
            }
            let (number, before) = self.manifest(bucket).await?;
            let mut manifest = before.clone();
            edit(&mut manifest);
            if proposed == Some(in_force) || (number == in_force && manifest == before) {
                return Ok(());
            }
            if number != in_force {
                continue;
            }
            if own.sweeps.is_under_way() || ColdSweeps::of(&*state) != own.sweeps {
                return Err(ColdError::Later("an erasure has swept the store meanwhile"));
            }
            let next = self.write_manifest(own, &manifest).await?;
            // This checks the store again: a directory that was unmounted has taken the writes and ignored the deletions.
            let advance = self.next_revision(own, &state).await?;
            let revision = tier.revision;
            garbage.extend(
                [in_force, next]
                    .into_iter()
                    .flatten()
                    .map(|number| Candidate { number, revision }),
            );
            proposed = Some(next);
            let named = self
                .name_manifests(&state, &[(bucket, next)], advance)
                .await;
            if let Err(failed) = named {
                error = failed;
                let pause = self.shared.env.random_number() % COLD_CONFLICT_PAUSE_MS;
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
        }
        Err(error)
    }

    /// Returns the number in its name; `None` for a manifest without archives, which is not written.
    pub(super) async fn write_manifest(
        &self,
        own: &OwnStore,
        manifest: &Manifest,
    ) -> Result<Option<u64>, ColdError> {
        if manifest.tenants.is_empty() {
            return Ok(None);
        }
        let number = self.shared.env.random_number();
        let name = names::manifest(manifest.bucket, number);
        if let Err(error) = own
            .store
            .put_verified(&name, manifest.encode().into())
            .await
        {
            let _ = own.store.delete(&name).await;
            return Err(error.into());
        }
        Ok(Some(number))
    }

    /// Puts manifests of one day in force, in one step with the next revision of the store.
    pub(super) async fn name_manifests(
        &self,
        state: &ClusterState,
        numbers: &[(Bucket, Option<u64>)],
        advance: Option<Update>,
    ) -> Result<(), ColdError> {
        let Some(name) = numbers.first().map(|(bucket, _)| ColdDay::name_of(*bucket)) else {
            return Ok(());
        };
        let mut day = ColdDay::named(state, &name).unwrap_or_default();
        for &(bucket, number) in numbers {
            day.0.remove(&bucket);
            day.0.extend(number.map(|number| (bucket, number)));
        }
        let mut tier = ColdTier::in_force(state).ok_or(ColdError::Off)?;
        tier.revision += 1;
        let day = Some(&day).filter(|day| !day.0.is_empty());
        let mut updates = vec![
            Update::named(state, &name, day)?,
            Update::new(state, &tier)?,
        ];
        updates.extend(advance);
        self.store_unrecorded(&updates).await
    }

    /// Replicates changes that the node makes by itself. They do not enter the record of changes.
    pub(super) async fn store_unrecorded(&self, updates: &[Update]) -> Result<(), ColdError> {
        Ok(self.changes.store_unrecorded(updates).await?)
    }

    /// Has the hours before this one moved, because this node needs the room.
    pub(crate) async fn move_for_room(&self, before: Bucket) {
        if let Err(error) = self.raise_moved_before(before).await {
            tracing::warn!(%error, "the oldest hour was not moved to make room");
        }
    }

    /// Makes queries read the archives of hours whose last blocks are lost. Earlier hours move with them.
    pub(crate) async fn fall_back_on_archives(&self, lost: &[Bucket]) -> Result<(), PortError> {
        let settings = self.settings();
        let archived = lost
            .iter()
            .filter(|bucket| settings.manifests.contains_key(bucket));
        if let Some(last) = archived.max() {
            self.raise_moved_before(Bucket(last.0.saturating_add(1)))
                .await?;
        }
        Ok(())
    }

    /// Raises `moved_before` to a bucket, unless it is there already.
    pub(super) async fn raise_moved_before(&self, to: Bucket) -> Result<(), ColdError> {
        let mut outcome = Ok(());
        for _ in 0..COLD_CHANGE_ATTEMPTS {
            let state = self.newest_state().await?;
            let mut tier = ColdTier::in_force(&*state).ok_or(ColdError::Off)?;
            if tier.moved_before >= to {
                return Ok(());
            }
            tier.moved_before = to;
            outcome = self.store_unrecorded(&[Update::new(&*state, &tier)?]).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}
