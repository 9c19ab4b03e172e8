//! The admin port: status, settings, nodes, flush.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use spandrel_cluster::withdrawal::is_last_holder;
use spandrel_model::cluster::{ClusterView, NewJoinToken};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::ports::{Admin, NodeStatus};
use spandrel_model::settings::{Kind, StoredSettings, Update};
use spandrel_model::tenancy::Author;
use spandrel_pages::{FlushError, Pages};
use spandrel_query::QueryPort;
use spandrel_raft::state::NodeState;
use spandrel_runtime::disk_hang::DISK_HANGS;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{Gauges, Shared};

use crate::clock::ClockWatch;
use crate::cold::ColdNode;
use crate::counts::CountsNode;
use crate::membership::{Changes, Member};
use crate::tenants::{Peers, disk_shortage};

pub(crate) struct AdminPort {
    pub(crate) shared: Arc<Shared>,
    pub(crate) member: Member,
    pub(crate) changes: Changes,
    pub(crate) pages: Pages,
    pub(crate) clock: Arc<ClockWatch>,
    pub(crate) cold: Arc<ColdNode>,
    pub(crate) counts: Arc<CountsNode>,
    pub(crate) query: QueryPort,
}

fn unavailable(reason: impl std::fmt::Display) -> PortError {
    PortError::unavailable("settings", reason.to_string(), PRESSURE_RETRY_MS)
}

impl AdminPort {
    /// The table of the members, with the lost and damaged blocks and the copies of those that answer.
    async fn view(&self) -> ClusterView {
        let mut view = self.member.view().await;
        view.disk_shortage = disk_shortage(&self.shared, &self.member.settings.state());
        let peers = &Peers {
            member: self.member.clone(),
        };
        let asked = view.nodes.iter_mut().map(|one| async move {
            if one.node == self.shared.node {
                let progress = &self.shared.copy_progress;
                one.lost_blocks = progress.lost_for_good.load(Ordering::Relaxed);
                one.damaged_blocks = progress.damaged.lock().len() as u64;
                one.copying = *progress.copying.lock();
            } else if one.version.is_some() {
                (one.lost_blocks, one.damaged_blocks, one.copying) =
                    peers.older_data(one.node).await.unwrap_or_default();
            }
        });
        join_all(Vec::from_iter(asked)).await;
        view
    }

    fn is_leaving(&self) -> bool {
        let state = self.member.settings.state();
        state
            .nodes
            .get(&self.shared.node)
            .is_some_and(|own| own.state == NodeState::Draining)
    }
}

impl Admin for AdminPort {
    fn status(&self) -> BoxFuture<'_, NodeStatus> {
        Box::pin(async move {
            let (shared, state) = (&self.shared, self.member.settings.state());
            let settings = shared.settings.load();
            let set = settings.current().set();
            let blocks = shared.storage.blocks.buckets().unwrap_or_default();
            let hangs = shared
                .pressure
                .disk_hang
                .hangs()
                .then(|| DISK_HANGS.to_owned());
            let not_ready = hangs.or_else(|| self.member.not_ready());
            let lost_for_good = shared.copy_progress.lost_for_good.load(Ordering::Relaxed);
            let in_repair =
                (shared.storage.blocks.lost().len() as u64).saturating_sub(lost_for_good);
            NodeStatus {
                node: shared.node,
                cluster: format!("{:016x}", state.cluster_id),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                ready: not_ready.is_none(),
                not_ready_because: not_ready.unwrap_or_default(),
                shards: state.shards,
                pressure: shared.pressure.shown(),
                credit_capacity_bytes: shared.pool.capacity(),
                credit_used_bytes: shared.pool.used(),
                open_traces: Gauges::total(&shared.gauges.open_traces),
                uncompared_buckets: shared.copy_progress.uncompared.load(Ordering::Relaxed)
                    + in_repair,
                differing_buckets: shared.copy_progress.differing.load(Ordering::Relaxed)
                    + lost_for_good,
                unpaged_traces: Gauges::total(&shared.gauges.unpaged_traces),
                journal_bytes: shared.storage.journal.bytes_on_disk(),
                block_bytes: blocks.iter().map(|block| block.bytes).sum(),
                index_bytes: shared.storage.index_bytes(),
                journal_since: shared.storage.journal.covered_since(),
                index_watermark: self.query.index_watermark(),
                policy_version: set.version(),
                policies: set.describe(),
                retention_seconds: state.retention_seconds,
                expiry_paused_because: self.clock.pause(),
                paging_fails_because: (shared.gauges.paging_failure.lock().as_ref()).map(
                    |failure| {
                        format!(
                            "{} kept traces stay in the journal: {}",
                            failure.traces, failure.reason
                        )
                    },
                ),
                oldest_release: crate::directory::identity::OLDEST_RELEASE.to_owned(),
                bounds: shared.bounds.current(),
            }
        })
    }

    fn settings(&self) -> Arc<dyn StoredSettings> {
        self.member.settings.state()
    }

    fn store<'a>(&'a self, author: &'a Author, update: Update) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let is_compiled = matches!(update.kind, Kind::POLICY | Kind::INDEXED_KEYS);
            self.changes.store(author, update).await?;
            if !is_compiled {
                return Ok(());
            }
            // Before the answer, so that the author's next trace gets the new policy or keys, and the current tiers.
            let state = self.member.settings.state();
            self.shared.quotas.limits(&state);
            let adopted = self.shared.settings.adopt(&state);
            adopted.map_err(|error| PortError::internal(error.to_string()))
        })
    }

    fn create_tenant<'a>(&'a self, author: &'a Author, tenant: TenantId) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let created = self.changes.create_tenant(author, &tenant).await;
            created.map_err(|error| match error.class {
                ErrorClass::Invalid if error.code != "tenant_deleted" => {
                    let limit = PortError::new(error.class, "too_many_tenants", error.message);
                    limit.with_tenant(&tenant)
                }
                _ => error,
            })
        })
    }

    fn cluster(&self) -> BoxFuture<'_, ClusterView> {
        Box::pin(async move {
            if !self.is_leaving() {
                return self.view().await;
            }
            // In this order, because a holder stops reporting a lost block only after the records have changed.
            let doubtful = u32::try_from(self.pages.doubtful_copies().await).unwrap_or(u32::MAX);
            let mut view = self.view().await;
            if let Some(own) = view
                .nodes
                .iter_mut()
                .find(|one| one.node == self.shared.node)
            {
                own.needed_copies = own.needed_copies.max(doubtful);
            }
            view
        })
    }

    fn leave_node(&self, accepts_loss: bool) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let was_leaving = self.is_leaving();
            self.member.leave(accepts_loss).await?;
            if was_leaving {
                return Ok(());
            }
            // The others check their copies while this node can still replace them.
            self.repair().await
        })
    }

    fn remove_node(&self, node: NodeId, accepts_loss: bool) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let now = Bucket::containing(self.shared.env.now(), self.shared.storage.bucket_nanos);
            self.member.remove(node, accepts_loss, now).await?;
            let state = self.member.settings.state();
            let mut lost = Vec::from_iter(state.holders.keys().copied());
            lost.retain(|bucket| is_last_holder(&state, node, *bucket));
            // The node is gone either way, and answers name its hours as missing.
            if let Err(error) = self.cold.fall_back_on_archives(&lost).await {
                tracing::warn!(%error, "queries read the archives of the removed node's hours only after `spandrel cold move`");
            }
            Ok(())
        })
    }

    fn repair(&self) -> PortFuture<'_, ()> {
        Box::pin(async move { self.pages.repair().await.map_err(unavailable) })
    }

    fn give_up_lost_blocks<'a>(&'a self, author: &'a Author) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let state = self
                .member
                .settings
                .linearizable()
                .await
                .map_err(unavailable)?;
            let mut lost = Vec::from_iter(self.shared.storage.blocks.lost().into_keys());
            lost.retain(|bucket| is_last_holder(&state, self.shared.node, *bucket));
            // First, because answers call themselves complete afterwards.
            self.cold.fall_back_on_archives(&lost).await?;
            let (by, address) = (&author.token, &author.address);
            tracing::info!(by, address, ?lost, "giving up lost blocks on request");
            self.pages.accept_loss(lost).await.map_err(unavailable)
        })
    }

    fn create_join_token<'a>(&'a self, author: &'a Author) -> PortFuture<'a, NewJoinToken> {
        Box::pin(self.changes.create_join_token(author))
    }

    fn replace_link_secret<'a>(&'a self, author: &'a Author) -> PortFuture<'a, ()> {
        Box::pin(self.changes.replace_link_secret(author))
    }

    fn resume_expiry<'a>(&'a self, author: &'a Author, accepts_loss: bool) -> PortFuture<'a, ()> {
        Box::pin(async move {
            self.clock.resume(accepts_loss).await?;
            tracing::info!(
                by = author.token,
                address = author.address,
                "the clock was confirmed"
            );
            Ok(())
        })
    }

    fn flush(&self) -> PortFuture<'_, ()> {
        Box::pin(async move {
            self.pages.flush().await.map_err(|error| match error {
                FlushError::Stopping => unavailable(error),
                FlushError::Failed(error) => {
                    PortError::unavailable("flush", error.to_string(), PRESSURE_RETRY_MS)
                }
            })?;
            self.counts.flush(&self.query.shards).await
        })
    }
}
