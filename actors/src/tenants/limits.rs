//! The port for the limits of tenants.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::limits::MAX_TENANTS;
use spandrel_model::tenancy::{
    Author, DEFAULT_TIER, Limit, LimitView, LimitsChange, LimitsFile, LossView, OwnLimits,
    SamplersChange, SamplingGoal, SamplingView, Setting, TenantView, Tenants,
};
use spandrel_raft::state::Tenancy;
use spandrel_raft::state::tenancy::{Action, DocumentChange, DocumentKey};
use spandrel_runtime::quotas::{Loss, LossReason, TENANT, TIER, UseView};
use spandrel_runtime::samplers::SAMPLING;
use spandrel_runtime::{Shared, wire};
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::peers::Peers;
use super::server::use_from_wire;
use super::storage::copies;
use super::{Changes, Edit, allowed_samplers, set_document};
use crate::admin::longest_retention;
use crate::limits::{LIMITS_PER_COMMAND, PROPOSALS_AT_ONCE};

pub(crate) struct TenantsPort {
    pub(crate) shared: Arc<Shared>,
    pub(crate) changes: Changes,
    pub(crate) peers: Peers,
}

impl TenantsPort {
    fn tenancy(&self) -> Arc<Tenancy> {
        Arc::clone(&self.changes.member.settings.state().tenancy)
    }

    /// Refuses limits that do not fit the cluster and the file that they stand in.
    fn check(&self, own: &OwnLimits, file: &LimitsFile) -> Result<(), PortError> {
        let state = self.changes.member.settings.state();
        check_retention(own, state.shards)?;
        check_tier(own, &state.tenancy, file)
    }

    /// The tenants that a file names and the cluster does not know, if there is room for them.
    fn missing(&self, file: &LimitsFile) -> Result<Vec<TenantId>, PortError> {
        let tenants = file.tenants.keys();
        let missing = tenants.filter(|tenant| self.check_known(tenant).is_err());
        let missing: Vec<TenantId> = missing.cloned().collect();
        let known = self.changes.member.settings.state().tenants.len();
        if known + missing.len() > MAX_TENANTS {
            let message = format!(
                "the file has {} new tenants and the cluster {known}; there can be {MAX_TENANTS}",
                missing.len()
            );
            return Err(PortError::invalid("tenants", message));
        }
        Ok(missing)
    }

    async fn create(&self, author: &Author, tenants: Vec<TenantId>) -> Result<(), PortError> {
        let created = tenants.into_iter().map(async |tenant| {
            let edit = Edit {
                setting: "tenant".to_owned(),
                before: "",
                after: tenant.as_str(),
                action: Action::CreateTenant {
                    tenant: tenant.clone(),
                },
            };
            self.changes.propose(author, edit).await.map(drop)
        });
        // Proposals at the same time share a write of the log.
        let created = stream::iter(created).buffer_unordered(PROPOSALS_AT_ONCE);
        created.try_collect::<()>().await
    }

    fn check_known(&self, tenant: &TenantId) -> Result<(), PortError> {
        let state = self.changes.member.settings.state();
        if state.tenants.contains_key(tenant) {
            return Ok(());
        }
        let message = format!(
            "tenant `{tenant}` is unknown: create it with `spandrel tenant create {tenant}`"
        );
        Err(PortError::new(ErrorClass::NotFound, "unknown_tenant", message).with_tenant(tenant))
    }

    /// The use of a tenant in the whole cluster, and the nodes that did not answer.
    async fn use_of(&self, tenant: &TenantId) -> (UseView, Vec<NodeId>) {
        let request = Request::Use(wire::UseRequest {
            tenant: tenant.to_string(),
        });
        let (answers, silent) = self.peers.ask_all(&request).await;
        let own = self.shared.quotas.describe(tenant, self.shared.env.now());
        let others = answers.into_iter().filter_map(|answer| match answer {
            Answer::Use(answer) => Some(use_from_wire(answer)),
            _ => None,
        });
        let mut sum = own;
        for other in others {
            sum.spans_per_second += other.spans_per_second;
            sum.bytes_per_second += other.bytes_per_second;
            sum.losses.extend(other.losses);
            sum.stored_bytes += other.stored_bytes;
            sum.indexed_values = sum.indexed_values.max(other.indexed_values);
        }
        sum.stored_bytes /= copies(&self.changes.member.settings.state());
        (sum, silent)
    }

    async fn replace(
        &self,
        author: &Author,
        changed: Vec<(DocumentKey, OwnLimits)>,
    ) -> Result<(), PortError> {
        let tenancy = self.tenancy();
        let changes = changed.iter().map(|(key, own)| {
            let known = tenancy.documents.get(key);
            DocumentChange {
                key: key.clone(),
                expected_version: known.map_or(0, |known| known.version),
                // Also without limits: the document remembers the earlier ones, which deletions respect for an hour.
                text: Some(own.to_json()),
            }
        });
        let texts = differences(&tenancy, &changed, &[]);
        let setting = match &*texts {
            [one] => one.setting.clone(),
            _ => "limits of tenants".to_owned(),
        };
        let text = |of: fn(&LimitsChange) -> &String| {
            let lines = texts.iter().filter(|change| !of(change).is_empty());
            let lines = lines.map(|change| match texts.len() {
                1 => of(change).clone(),
                _ => format!("{}: {}", change.setting, of(change).replace('\n', ", ")),
            });
            lines.collect::<Vec<_>>().join("\n")
        };
        let edit = Edit {
            setting,
            before: &text(|change| &change.before),
            after: &text(|change| &change.after),
            action: Action::SetDocuments {
                changes: changes.collect(),
            },
        };
        self.changes.propose(author, edit).await?;
        // Before the answer: the author's next query must see the new retention.
        self.shared
            .quotas
            .limits(&self.changes.member.settings.state());
        Ok(())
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
        Limit::SpansPerSecond | Limit::BytesPerSecond | Limit::TraceSpans | Limit::TraceBytes
    )
}

/// Refuses a retention for which the settings could not name the holders of all data.
fn check_retention(own: &OwnLimits, shards: u16) -> Result<(), PortError> {
    let most = longest_retention(shards);
    match own.limits.get(&Limit::Retention) {
        Some(Setting::Of(seconds)) if *seconds > most => {
            let days = most / 86_400;
            let message = format!("the retention can be at most {days}d with {shards} shards");
            Err(PortError::invalid("retention", message))
        }
        _ => Ok(()),
    }
}

fn own_limits(tenancy: &Tenancy, key: &DocumentKey) -> OwnLimits {
    let document = tenancy.documents.get(key);
    document.map_or_else(OwnLimits::default, |document| {
        OwnLimits::from_json(&document.text)
    })
}

/// The `new` tenants, which are sorted, are marked: one of them may be misspelt.
fn differences(
    tenancy: &Tenancy,
    changed: &[(DocumentKey, OwnLimits)],
    new: &[TenantId],
) -> Vec<LimitsChange> {
    let changes = changed.iter().filter_map(|(key, own)| {
        let found = new.binary_search_by(|tenant| tenant.as_str().cmp(&key.name));
        let is_new = key.kind == TENANT && found.is_ok();
        let mark = if is_new { " (new)" } else { "" };
        let change = LimitsChange {
            setting: format!("{} {}{mark}", key.kind, key.name),
            before: own_limits(tenancy, key).describe(),
            after: own.describe(),
        };
        (is_new || change.before != change.after).then_some(change)
    });
    changes.collect()
}

/// Refuses a tier that does not exist, which would mean the limits of the tier `default`.
fn check_tier(own: &OwnLimits, tenancy: &Tenancy, file: &LimitsFile) -> Result<(), PortError> {
    let Some(tier) = &own.tier else {
        return Ok(());
    };
    let exists = tier == DEFAULT_TIER
        || tenancy.document(TIER, tier).is_some()
        || file.tiers.contains_key(tier);
    if exists {
        return Ok(());
    }
    let message = format!(
        "there is no tier `{tier}`: define it under `tiers:` in a file for `spandrel tenant apply`"
    );
    Err(PortError::invalid("tier", message))
}

#[async_trait]
impl Tenants for TenantsPort {
    async fn tenant(&self, tenant: &TenantId) -> Result<TenantView, PortError> {
        self.check_known(tenant)?;
        let (used, silent) = self.use_of(tenant).await;
        let tenancy = self.tenancy();
        let state = self.changes.member.settings.state();
        let limits = self.shared.quotas.limits(&state);
        let limits = limits.of(tenant);
        let views = Limit::ALL.map(|limit| {
            let (setting, origin) = limits.get(limit);
            let now = match limit {
                Limit::SpansPerSecond => Some(used.spans_per_second),
                Limit::BytesPerSecond => Some(used.bytes_per_second),
                Limit::IndexValues => Some(used.indexed_values as f64),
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
        let own = own_limits(&tenancy, &DocumentKey::new(TENANT, tenant.as_str()));
        Ok(TenantView {
            tenant: tenant.clone(),
            tier: own.tier.unwrap_or_else(|| DEFAULT_TIER.to_owned()),
            limits: views.into(),
            losses: sum_losses(used.losses),
            silent,
        })
    }

    async fn set_limits(
        &self,
        author: &Author,
        tenant: &TenantId,
        set: &[(String, String)],
        unset: &[String],
    ) -> Result<(), PortError> {
        self.check_known(tenant)?;
        let tenancy = self.tenancy();
        let key = DocumentKey::new(TENANT, tenant.as_str());
        let mut own = own_limits(&tenancy, &key);
        for (name, value) in set {
            let wrong = |message| PortError::invalid(name, message);
            own.set(name, value).map_err(wrong)?;
        }
        for name in unset {
            let wrong = |message| PortError::invalid(name, message);
            own.unset(name).map_err(wrong)?;
        }
        self.check(&own, &LimitsFile::default())?;
        self.replace(author, vec![(key, own)]).await
    }

    async fn apply_limits(
        &self,
        author: &Author,
        file: LimitsFile,
        dry_run: bool,
    ) -> Result<Vec<LimitsChange>, PortError> {
        let tenancy = self.tenancy();
        for own in file.tiers.values().chain(file.tenants.values()) {
            self.check(own, &file)?;
        }
        let missing = self.missing(&file)?;
        let tiers = file.tiers.iter();
        let tiers = tiers.map(|(name, own)| (DocumentKey::new(TIER, name), own.clone()));
        let tenants = file.tenants.iter();
        let tenants =
            tenants.map(|(name, own)| (DocumentKey::new(TENANT, name.as_str()), own.clone()));
        let changed: Vec<_> = tiers.chain(tenants).collect();
        let differences = differences(&tenancy, &changed, &missing);
        if dry_run {
            return Ok(differences);
        }
        self.create(author, missing).await?;
        let is_changed = |(key, own): &(DocumentKey, OwnLimits)| {
            let is_new_tier = key.kind == TIER && !tenancy.documents.contains_key(key);
            is_new_tier || own_limits(&tenancy, key) != *own
        };
        let changed: Vec<_> = changed.into_iter().filter(is_changed).collect();
        for some in changed.chunks(LIMITS_PER_COMMAND) {
            self.replace(author, some.to_vec()).await?;
        }
        Ok(differences)
    }

    async fn set_sampling(
        &self,
        author: &Author,
        tenant: &TenantId,
        service: &str,
        goal: Option<SamplingGoal>,
    ) -> Result<(), PortError> {
        self.check_known(tenant)?;
        let goal = goal.map(SamplingGoal::checked).transpose();
        let goal = goal.map_err(|message| PortError::invalid("sampling", message))?;
        let state = self.changes.member.settings.state();
        let goals = self.shared.samplers.goals(&state);
        let mut services = goals.get(tenant).cloned().unwrap_or_default();
        let before = services.get(service).copied();
        if goal.is_none() && before.is_none() {
            let message = format!("the samplers of tenant `{tenant}` have no such setting");
            return Err(PortError::new(ErrorClass::NotFound, "no_sampling", message));
        }
        match goal {
            Some(goal) => drop(services.insert(service.to_owned(), goal)),
            None => drop(services.remove(service)),
        }
        let text = serde_json::to_string(&services);
        let text = text.map_err(|error| PortError::internal(error.to_string()))?;
        let known = state.tenancy.document(SAMPLING, tenant.as_str());
        let text = (!services.is_empty()).then_some(text);
        let describe = |goal: Option<SamplingGoal>| match goal {
            Some(SamplingGoal::Probability(value)) => format!("probability {value}"),
            Some(SamplingGoal::Target(value)) => format!("target {value}"),
            None => String::new(),
        };
        let edit = Edit {
            setting: format!("sampling {tenant} {service}").trim_end().to_owned(),
            before: &describe(before),
            after: &describe(goal),
            action: set_document(SAMPLING, tenant.as_str(), known, text),
        };
        self.changes.propose(author, edit).await.map(drop)
    }

    async fn allow_samplers(
        &self,
        author: &Author,
        change: &SamplersChange,
    ) -> Result<(), PortError> {
        self.check_known(&change.tenant)?;
        allowed_samplers::change(&self.changes, author, change).await
    }

    async fn sampling(&self) -> SamplingView {
        let state = self.changes.member.settings.state();
        let samplers = &self.shared.samplers;
        SamplingView {
            goals: Arc::unwrap_or_clone(samplers.goals(&state)),
            probabilities: samplers.probabilities(&state),
            allowed: allowed_samplers::read(&state.tenancy),
        }
    }

    async fn limits(&self) -> LimitsFile {
        let tenancy = self.tenancy();
        let own = |(name, document): (&str, &Arc<spandrel_raft::state::tenancy::Document>)| {
            (name.to_owned(), OwnLimits::from_json(&document.text))
        };
        let tenants = tenancy.of_kind(TENANT).map(own);
        LimitsFile {
            tiers: tenancy.of_kind(TIER).map(own).collect(),
            tenants: tenants
                .filter(|(_, own)| !own.is_empty())
                .filter_map(|(name, own)| Some((name.parse().ok()?, own)))
                .collect(),
        }
    }
}
