//! The port of the cold tier.

use std::sync::Arc;

use futures_util::future::join3;
use spandrel_model::cold::{AdoptRequest, Cold, ColdStatus, Lacking};
use spandrel_model::error::PortError;
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::limits::MAX_RETENTION_SECONDS;
use spandrel_model::settings::{ClusterSetting, ColdTier, Restore, StoredSettings, Update};
use spandrel_model::tenancy::Author;
use spandrel_runtime::wire::ColdTask;

use super::error::ColdError;
use super::{ColdNode, losses};
use crate::limits::COLD_CHANGE_ATTEMPTS;

pub(crate) struct ColdPort(pub(crate) Arc<ColdNode>);

impl ColdPort {
    /// Repeats a change while it fails because the nodes have changed the same setting meanwhile, as they do with every
    /// archive.
    async fn repeated<F: Future<Output = Result<(), PortError>>>(
        &self,
        change: impl Fn() -> F,
    ) -> Result<(), PortError> {
        let version = || self.0.state().current(ColdTier::KIND).version;
        for _ in 1..COLD_CHANGE_ATTEMPTS {
            let before = version();
            match change().await {
                Err(error) if matches!(error.code, "settings" | "cold") && version() != before => {}
                outcome => return outcome,
            }
        }
        change().await
    }
}

impl Cold for ColdPort {
    fn status(&self) -> BoxFuture<'_, ColdStatus> {
        Box::pin(async move {
            let node = &self.0;
            // First, so that a status without progress has all results of the command.
            let (progress, command_error) = node.work.shown();
            let settings = node.settings();
            let tier = settings.tier.as_ref();
            let probe = async { Some(node.probe(tier?.url.as_deref()).await) };
            let (probed, own, others) = join3(probe, node.own_storage(), node.ask_storage()).await;
            let others: Vec<_> = others.into_iter().map(|(_, storage)| storage).collect();
            let is_reachable = matches!(probed, Some(Ok(_)));
            let is_behind = matches!(probed, Some(Err(ColdError::Behind)));
            let other_owner = match probed {
                Some(Err(ColdError::OtherOwner(owner))) => Some(owner),
                _ => None,
            };
            let store_error = probed.and_then(Result::err).map(|error| error.to_string());
            let node_error = [&own].into_iter().chain(&others).find_map(|storage| {
                Some(format!(
                    "node {}: {}",
                    storage.node.0,
                    storage.error.as_ref()?
                ))
            });
            let moved_before = Some(settings.moved_before()).filter(|bucket| bucket.0 > 0);
            let mut status = ColdStatus {
                is_enabled: tier.is_some_and(|tier| tier.is_enabled),
                is_read_only: settings.is_read_only,
                warnings: node.adoption_warnings(),
                url: tier.map(|tier| node.shared.cold.shown_url(tier.url.as_deref())),
                after_seconds: tier.map_or(0, |tier| tier.after_seconds),
                is_reachable,
                other_owner,
                is_behind,
                error: store_error.or(command_error.clone()),
                command_error,
                progress,
                moved_before: moved_before
                    .map(|bucket| bucket.start(node.shared.storage.bucket_nanos)),
                archived: node.archived(),
                restores: node.restores(),
                own,
                others,
            };
            let lost = losses::describe(status.lost_archives());
            status.error = status.error.or(lost).or(node_error);
            status
        })
    }

    fn turn_on<'a>(
        &'a self,
        author: &'a Author,
        url: Option<&'a str>,
        after_seconds: Option<u64>,
        lacking: Lacking,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move {
            self.0.check_writable()?;
            self.repeated(|| self.0.turn_on(author, url, after_seconds, lacking))
                .await
        })
    }

    fn start_adopt<'a>(&'a self, author: &'a Author, request: AdoptRequest) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let node = &self.0;
            node.check_writable()?;
            node.work.check_idle()?;
            self.repeated(|| node.begin_adoption(author, &request))
                .await?;
            node.start_work(Arc::clone(node).run_adoption())
        })
    }

    fn start_verify(&self) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let node = &self.0;
            node.check_writable()?;
            let tier = ColdTier::in_force(&*node.newest_state().await?).ok_or(ColdError::Off)?;
            node.probe(tier.url.as_deref()).await?;
            node.start_command(ColdTask::Verify)
        })
    }

    fn turn_off<'a>(&'a self, author: &'a Author) -> PortFuture<'a, ()> {
        Box::pin(async move {
            self.0.check_writable()?;
            self.repeated(|| self.0.turn_off(author)).await
        })
    }

    fn start_move<'a>(&'a self, author: &'a Author, older_than_seconds: u64) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let (node, shared) = (&self.0, &self.0.shared);
            node.check_writable()?;
            node.work.check_idle()?;
            let state = node.newest_state().await?;
            let tier = ColdTier::in_force(&*state).filter(|tier| tier.is_enabled);
            node.probe(tier.ok_or(ColdError::Off)?.url.as_deref())
                .await?;
            let present = Bucket::containing(shared.present(&state), shared.storage.bucket_nanos);
            let all = Bucket(present.0.saturating_add(1));
            let (before, task) = match older_than_seconds {
                0 => (all, ColdTask::MoveAll),
                seconds => (
                    shared
                        .storage
                        .expired_before(shared.env.now(), seconds)
                        .min(all),
                    ColdTask::Move,
                ),
            };
            node.raise_moved_before(before).await?;
            let (by, address) = (&author.token, &author.address);
            tracing::info!(
                by,
                address,
                before = before.0,
                "moving hours to the cold tier on request"
            );
            node.start_command(task)
        })
    }

    fn start_restore<'a>(
        &'a self,
        author: &'a Author,
        mut restore: Restore,
        seconds: u64,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let node = &self.0;
            node.work.check_idle()?;
            if seconds > MAX_RETENTION_SECONDS {
                return Err(PortError::invalid(
                    "for",
                    "a restore can last at most 3650d",
                ));
            }
            let state = node.newest_state().await?;
            ColdTier::in_force(&*state).ok_or(ColdError::Off)?;
            restore
                .tenant
                .as_ref()
                .map_or(Ok(()), |tenant| state.check_tenant(tenant))?;
            restore.until = node.shared.env.now().plus(seconds * UnixNanos::PER_SECOND);
            let update = Update::named(&*state, &restore.name(), Some(&restore))?;
            node.download_readable().await?;
            if node.restored_objects(vec![restore]).await?.is_empty() {
                let message = "no moved archive has spans of this time and tenant. Hours that have not moved need no restore: `spandrel cold status` shows which have";
                return Err(PortError::invalid("from", message));
            }
            node.changes.store(author, update).await?;
            node.start_command(ColdTask::Restore)
        })
    }
}
