//! The duties of the Raft leader: it adopts the store, keeps the settings there current, moves hours by their age, ends
//! restores, and has expired archives deleted.

use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::settings::{ClusterSetting, ColdDay, Restore, Update};

use super::ColdNode;
use super::error::ColdError;
use super::saved::Saved;

/// The state that the leader keeps between rounds.
#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The Raft index and the part of an hour at which it last found nothing to expire.
    checked: Option<(u64, u64)>,
    /// The hour in which it last looked for expired objects that no manifest names.
    swept: Option<Bucket>,
    /// The settings that are in the store, and the Raft index and the hour at which these were last found current.
    pub(super) saved: Option<Saved>,
    pub(super) saved_at: Option<(u64, Bucket)>,
}

/// The leader looks for expired archives so many times an hour, besides after each change of the settings.
const CHECKS_PER_HOUR: u64 = 60;

impl ColdNode {
    /// Whether this node leads and is not cut off. Otherwise it may not know that a retention is longer again.
    pub(crate) async fn is_leader(&self) -> bool {
        self.member.settings.leads() && self.contact.is_fresh().await
    }

    /// One round.
    pub(super) async fn lead(&self) -> Result<(), ColdError> {
        if !self.is_leader().await {
            // The next leader may change the store.
            *self.leading.lock() = Leading::default();
            return Ok(());
        }
        // A store that fails must not keep restores from ending.
        self.end_restores().await?;
        self.adopt().await?;
        if self.settings().is_read_only {
            return self.delete_when_due().await;
        }
        // A full store takes no settings, and the expiry is what makes room.
        let saved = self.begin_revisions().await;
        let saved = saved.and(self.save_changed_settings().await);
        self.move_by_age().await?;
        self.delete_when_due().await.and(saved)
    }

    async fn begin_revisions(&self) -> Result<(), ColdError> {
        if self.settings().revisions.is_some() || self.settings().is_read_only {
            return Ok(());
        }
        self.advance_revision(&self.own_store().await?).await
    }

    async fn delete_when_due(&self) -> Result<(), ColdError> {
        let part = self.shared.env.expiry_time().0
            / (self.shared.storage.bucket_nanos / CHECKS_PER_HOUR).max(1);
        let check = Some((self.state().applied_index, part));
        if self.leading.lock().checked != check {
            if self.settings().is_read_only {
                self.forget_deleted_archives().await?;
            } else {
                // A damaged manifest must not keep a deleted tenant in the store.
                let expired = self.expire().await;
                self.empty_deleted_tenants().await.and(expired)?;
                self.sweep_when_due().await?;
            }
            self.leading.lock().checked = check;
        }
        Ok(())
    }

    async fn sweep_when_due(&self) -> Result<(), ColdError> {
        let (swept, hour) = (self.leading.lock().swept, self.current_bucket());
        if swept != Some(hour) {
            let is_new_day =
                swept.is_none_or(|swept| ColdDay::name_of(swept) != ColdDay::name_of(hour));
            self.sweep(is_new_day).await?;
            self.leading.lock().swept = Some(hour);
        }
        Ok(())
    }

    async fn move_by_age(&self) -> Result<(), ColdError> {
        let settings = self.settings();
        let Some(tier) = settings.tier.as_ref().filter(|tier| tier.is_enabled) else {
            return Ok(());
        };
        let due = |now| -> Bucket { self.shared.storage.expired_before(now, tier.after_seconds) };
        if due(self.shared.env.expiry_time()) <= tier.moved_before {
            return Ok(());
        }
        self.own_store().await?;
        self.raise_moved_before(due(self.agreed_time().await?))
            .await
    }

    async fn end_restores(&self) -> Result<(), ColdError> {
        let (state, now) = (self.state(), self.shared.env.expiry_time());
        let mut restores = Restore::all::<String>(&*state);
        restores.retain(|_, restore| restore.until <= now);
        let ended = restores
            .keys()
            .map(|name| Update::named::<Restore>(&*state, name, None));
        let ended = ended.collect::<Result<Vec<_>, _>>()?;
        if ended.is_empty() {
            return Ok(());
        }
        self.store_unrecorded(&ended).await
    }

    /// The latest time that the clocks of this node and of a majority have reached. Each node has its own blocks, but the
    /// archives are the only copy.
    pub(super) async fn agreed_time(&self) -> Result<UnixNanos, ColdError> {
        let (others, own) = (self.ask_storage().await, self.shared.env.expiry_time());
        let mut times: Vec<UnixNanos> = others.iter().map(|(now, _)| *now).chain([own]).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        let agreed = times.get(self.state().nodes.len() / 2);
        Ok(own.min(*agreed.ok_or(ColdError::Later("too few nodes have told their time"))?))
    }
}
