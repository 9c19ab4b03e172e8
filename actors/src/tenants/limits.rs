//! The port for the limits of tenants.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use spandrel_model::cold::Cold;
use spandrel_model::error::PortError;
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{NodeId, TenantId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TENANTS;
use spandrel_model::ports::Query;
use spandrel_model::settings::{ClusterSetting, Difference, Kind, StoredSettings, Update};
use spandrel_model::tenancy::{
    AppliedChange, Author, Consent, DEFAULT_TIER, DeletionView, ErasureView, KeysView, Limit,
    LimitView, LimitsFile, LossView, OwnLimits, TenantView, Tenants, Tier,
};
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::{Loss, LossReason, UseView};
use spandrel_runtime::{Shared, wire};
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::keys;
use super::peers::Peers;
use super::server::use_from_wire;
use crate::erasure::NameFinder;
use crate::limits::PROPOSALS_AT_ONCE;
use crate::membership::{Changes, check_free, command_groups};

pub(crate) struct TenantsPort {
    pub(crate) shared: Arc<Shared>,
    pub(crate) changes: Changes,
    pub(crate) peers: Peers,
    pub(crate) cold: Arc<dyn Cold>,
    pub(crate) query: Arc<dyn Query>,
    pub(crate) names: NameFinder,
    pub(crate) recovery_window_seconds: u64,
}

impl TenantsPort {
    fn state(&self) -> Arc<ClusterState> {
        self.changes.member.settings.state()
    }

    async fn create(&self, author: &Author, tenants: Vec<TenantId>) -> Result<(), PortError> {
        let created = tenants
            .into_iter()
            .map(async |tenant| self.changes.create_tenant(author, &tenant).await);
        // Proposals at the same time share a write of the log.
        let created = stream::iter(created).buffer_unordered(PROPOSALS_AT_ONCE);
        created.try_collect::<()>().await
    }

    /// The use of a tenant in the whole cluster, the nodes that did not answer, and the latest start of the others.
    async fn use_of(&self, tenant: &TenantId) -> (UseView, Vec<NodeId>, Option<UnixNanos>) {
        let (answers, silent) = self.peers.ask_all(&use_request(tenant)).await;
        let (state, now) = (self.state(), self.shared.env.now());
        let own = self
            .shared
            .quotas
            .describe((&state, self.shared.node), tenant, now);
        let others = answers.into_iter().filter_map(|answer| match answer {
            Answer::Use(answer) => Some((answer.started_at, use_from_wire(answer))),
            _ => None,
        });
        let (mut sum, mut since) = (own, Some(self.shared.storage.journal.opened_at()));
        for (started_at, other) in others {
            since = since.max(Some(UnixNanos(started_at)));
            sum.spans_per_second += other.spans_per_second;
            sum.bytes_per_second += other.bytes_per_second;
            sum.losses.extend(other.losses);
            sum.stored_part += other.stored_part;
            sum.indexed_values = sum.indexed_values.max(other.indexed_values);
            sum.indexed_keys = sum.indexed_keys.max(other.indexed_keys);
        }
        sum.stored_bytes = sum.stored_part + self.shared.quotas.archived.sum(tenant);
        (sum, silent, since)
    }

    /// Stores limits, also empty ones: a document remembers the earlier limits, which deletions respect for an hour.
    async fn store(&self, author: &Author, updates: &[Update]) -> Result<(), PortError> {
        self.changes
            .store_all(author, updates, &summary(updates))
            .await?;
        // Before the answer: the author's next query must see the new retention.
        self.shared.quotas.limits(&self.state());
        Ok(())
    }
}

pub(super) fn use_request(tenant: &TenantId) -> Request {
    let tenant = tenant.to_string();
    Request::Use(wire::UseRequest { tenant })
}

/// The limits of all tiers, and of the tenants that have any.
pub(super) fn stored_limits(state: &ClusterState) -> LimitsFile {
    let tiers = Tier::all(state).into_iter();
    let mut tenants = OwnLimits::all(state);
    tenants.retain(|_, own| !own.is_empty());
    LimitsFile {
        tiers: tiers.map(|(name, Tier(own))| (name, own)).collect(),
        tenants,
    }
}

/// One entry in the record of changes for the limits of several tiers and tenants.
fn summary(updates: &[Update]) -> Difference {
    let differences = updates.iter().map(|update| &update.difference);
    let differences: Vec<_> = differences.filter(|one| one.before != one.after).collect();
    if let [one] = differences[..] {
        return one.clone();
    }
    let text = |of: fn(&Difference) -> &String| {
        let lines = differences.iter().filter(|one| !of(one).is_empty());
        let lines = lines.map(|one| format!("{}: {}", one.setting, of(one).replace('\n', ", ")));
        lines.collect::<Vec<_>>().join("\n")
    };
    Difference {
        setting: "limits of tenants".to_owned(),
        before: text(|one| &one.before),
        after: text(|one| &one.after),
    }
}

/// Sums up the losses of all nodes by reason: those that the sampling policy intends come last.
fn sum_losses(losses: Vec<Loss>) -> Vec<LossView> {
    let mut reasons: BTreeMap<LossReason, BTreeMap<String, u64>> = BTreeMap::new();
    for loss in losses {
        let services = reasons.entry(loss.reason).or_default();
        *services.entry(loss.service).or_default() += loss.spans;
    }
    let losses = reasons.into_iter().map(|(reason, services)| {
        let spans = services.values().sum();
        let mut services: Vec<(String, u64)> = services.into_iter().collect();
        services.retain(|(name, _)| !name.is_empty());
        services.sort_by_key(|(_, spans)| Reverse(*spans));
        LossView {
            kind: reason.kind().to_owned(),
            cause: reason.cause().to_owned(),
            spans,
            services,
        }
    });
    let mut losses: Vec<LossView> = losses.collect();
    losses.sort_by_key(|loss| (loss.kind == "policy", Reverse(loss.spans)));
    losses
}

fn refuses_spans(limit: Limit) -> bool {
    matches!(
        limit,
        Limit::SpansPerSecond
            | Limit::BytesPerSecond
            | Limit::ErrorReserve
            | Limit::TraceSpans
            | Limit::TraceBytes
    )
}

/// The tenants that a file names and the cluster does not know, if there is room for them.
fn missing(state: &ClusterState, file: &LimitsFile) -> Result<Vec<TenantId>, PortError> {
    let missing = file.tenants.keys().filter(|one| !state.has_tenant(one));
    let missing: Vec<TenantId> = missing.cloned().collect();
    let known = state.tenants.len();
    if known + missing.len() > MAX_TENANTS {
        let message = format!(
            "the file has {} new tenants and the cluster {known}; there can be {MAX_TENANTS}",
            missing.len()
        );
        return Err(PortError::invalid("tenants", message));
    }
    Ok(missing)
}

/// The differences for people. The `new` tenants, which are sorted, are marked: one of them may be misspelt. So is a
/// new tier without limits, which has no other line to show.
fn differences(updates: &[Update], new: &[TenantId]) -> Vec<Difference> {
    let differences = updates.iter().filter_map(|update| {
        let mut difference = update.difference.clone();
        let found = new.binary_search_by(|tenant| tenant.as_str().cmp(&update.name));
        let is_bare_tier = update.kind == Kind::TIER
            && update.replaced.text.is_empty()
            && difference.after.is_empty();
        let is_new = is_bare_tier || (update.kind == Kind::TENANT && found.is_ok());
        if is_new {
            difference.setting += " (new)";
        }
        (is_new || difference.before != difference.after).then_some(difference)
    });
    differences.collect()
}

/// Refuses a tier that does not exist, which would mean the limits of the tier `default`.
fn check_tier(own: &OwnLimits, state: &ClusterState, file: &LimitsFile) -> Result<(), PortError> {
    let Some(tier) = &own.tier else {
        return Ok(());
    };
    if Tier::exists(state, tier) || file.tiers.contains_key(tier) {
        return Ok(());
    }
    let message = format!(
        "there is no tier `{tier}`: define it under `tiers:` in a file for `spandrel tenant apply`"
    );
    Err(PortError::invalid("tier", message))
}

impl Tenants for TenantsPort {
    fn tenant<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, TenantView> {
        Box::pin(async move {
            self.state().check_tenant(tenant)?;
            let (used, silent, counted_since) = self.use_of(tenant).await;
            let state = self.state();
            let limits = self.shared.quotas.limits(&state);
            let limits = limits.of(tenant);
            let views = Limit::ALL.map(|limit| {
                let (setting, origin) = limits.get(limit);
                let now = match limit {
                    Limit::SpansPerSecond => Some(used.spans_per_second),
                    Limit::BytesPerSecond => Some(used.bytes_per_second),
                    Limit::IndexValues => Some(used.indexed_values as f64),
                    Limit::IndexKeys => Some(used.indexed_keys as f64),
                    Limit::StoredBytes => Some(used.stored_bytes as f64),
                    _ => None,
                };
                let refused = used.losses.iter();
                let refused = refused.filter(
                    |loss| matches!(&loss.reason, LossReason::Limit(name) if name == limit.name()),
                );
                LimitView {
                    limit,
                    setting,
                    origin: origin.clone(),
                    refused: refuses_spans(limit).then(|| refused.map(|loss| loss.spans).sum()),
                    now,
                }
            });
            let own = OwnLimits::named(&*state, tenant.as_str()).unwrap_or_default();
            Ok(TenantView {
                tenant: tenant.clone(),
                tier: own.tier.unwrap_or_else(|| DEFAULT_TIER.to_owned()),
                limits: views.into(),
                losses: sum_losses(used.losses),
                counted_since,
                silent,
            })
        })
    }

    fn keys<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, KeysView> {
        Box::pin(async move {
            self.state().check_tenant(tenant)?;
            Ok(keys::gather(&self.shared, &self.peers, tenant).await)
        })
    }

    fn set_limits<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        set: &'a [(String, String)],
        unset: &'a [String],
        consent: Consent,
    ) -> PortFuture<'a, AppliedChange> {
        Box::pin(async move {
            let state = self.state();
            state.check_tenant(tenant)?;
            let mut own = OwnLimits::named(&*state, tenant.as_str()).unwrap_or_default();
            for (name, value) in set {
                let wrong = |message| PortError::invalid(name, message);
                own.set(name, value).map_err(wrong)?;
            }
            for name in unset {
                let wrong = |message| PortError::invalid(name, message);
                own.unset(name).map_err(wrong)?;
            }
            let updates = [Update::named(&*state, tenant.as_str(), Some(&own))?];
            let mut file = LimitsFile::default();
            check_tier(&own, &state, &file)?;
            file.tenants.insert(tenant.clone(), own);
            let warnings = self.check_no_loss(&state, &file, consent).await?;
            if consent != Consent::DryRun {
                self.store(author, &updates).await?;
            }
            Ok(AppliedChange {
                differences: differences(&updates, &[]),
                warnings,
            })
        })
    }

    fn apply_limits<'a>(
        &'a self,
        author: &'a Author,
        file: LimitsFile,
        consent: Consent,
    ) -> PortFuture<'a, AppliedChange> {
        Box::pin(async move {
            let (state, mut updates) = (self.state(), Vec::new());
            for (name, own) in &file.tiers {
                updates.push(Update::named(&*state, name, Some(&Tier(own.clone())))?);
                check_tier(own, &state, &file)?;
            }
            for (tenant, own) in &file.tenants {
                updates.push(Update::named(&*state, tenant.as_str(), Some(own))?);
                check_tier(own, &state, &file)?;
            }
            let missing = missing(&state, &file)?;
            for tenant in &missing {
                check_free(&state, tenant, self.shared.env.now())?;
            }
            let applied = AppliedChange {
                differences: differences(&updates, &missing),
                warnings: self.check_no_loss(&state, &file, consent).await?,
            };
            updates.retain(|update| !update.is_in_force);
            if consent == Consent::DryRun {
                return Ok(applied);
            }
            self.create(author, missing).await?;
            for some in command_groups(&updates) {
                self.store(author, some).await?;
            }
            Ok(applied)
        })
    }

    fn delete<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        accepts_loss: bool,
    ) -> PortFuture<'a, ()> {
        Box::pin(self.delete_tenant(author, tenant, accepts_loss))
    }

    fn erase_names<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        texts: &'a [String],
        accepts_loss: bool,
    ) -> PortFuture<'a, ()> {
        Box::pin((self.changes).erase_names(&self.names, author, (tenant, texts), accepts_loss))
    }

    fn erase<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        traces: &'a [TraceId],
    ) -> PortFuture<'a, usize> {
        Box::pin(async move {
            self.changes
                .erase(&self.names, author, (tenant, traces))
                .await
        })
    }

    fn erasure(&self) -> ErasureView {
        self.changes.erasure_view()
    }

    fn deletion<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, DeletionView> {
        Box::pin(self.view_deletion(tenant))
    }

    fn probabilities(&self) -> BTreeMap<(TenantId, String), f64> {
        self.shared.samplers.probabilities(&self.state())
    }

    fn first_with_traces(&self, tenants: &[TenantId]) -> Option<TenantId> {
        let quotas = &self.shared.quotas;
        let is_stored = |tenant: &&TenantId| {
            !quotas.stored.hours(tenant).is_empty() || quotas.archived.sum(tenant) > 0
        };
        let sender = || tenants.iter().find(|tenant| quotas.is_active(tenant));
        tenants.iter().find(is_stored).or_else(sender).cloned()
    }

    fn limits(&self) -> BoxFuture<'_, LimitsFile> {
        Box::pin(async move { stored_limits(&self.state()) })
    }
}
