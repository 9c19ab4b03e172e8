//! Tenants, their limits, and the sampling of their programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use spandrel_model::tenancy::{
    ArchivesLeft, DeletionView, KeyState, KeysView, LimitView, LimitsChange, LossView,
    SamplingGoal, SamplingGoals, SamplingView, TenantView,
};

use super::serde_with_decimal as decimal;
use crate::input::time::Instant;

/// `GET /v1/tenant` and `GET /v1/admin/tenants/{tenant}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantResponse {
    /// The tenant.
    pub tenant: String,
    /// Its tier.
    pub tier: String,
    /// Its limits.
    pub limits: Vec<LimitRow>,
    /// Its lost spans of the last 24 hours, the most first.
    pub losses: Vec<LossRow>,
    /// The failed traces that its daily budget has dropped in the last 24 hours.
    #[serde(default)]
    pub failed_traces_over_budget: u64,
    /// The latest start of a node, which has forgotten its earlier losses.
    pub counted_since: Option<Instant>,
    /// Nodes that did not answer: the numbers lack theirs.
    pub silent_nodes: Vec<String>,
}

/// `DELETE /v1/admin/tenants/{tenant}` and `GET /v1/admin/tenants/{tenant}/deletion`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletionResponse {
    /// The tenant.
    pub tenant: String,
    /// The time from which its name can be used again.
    pub free_at: Instant,
    /// The state of its objects in the cold store.
    pub archives: ArchivesLeft,
    /// The reason why the cold tier fails while they are being deleted.
    pub error: Option<String>,
    /// The places that keep some of its data for a while, for people.
    pub remains: Vec<String>,
}

impl DeletionResponse {
    pub(crate) fn new(tenant: String, view: DeletionView) -> Self {
        let on_nodes = [
            "its spans in the journals, for the recovery window",
            "its spans and summaries in blocks, until each is sealed and written again",
        ];
        let in_store = match view.archives {
            ArchivesLeft::NoStore => None,
            ArchivesLeft::ReadOnly => {
                Some("all its archives, because the cluster only reads its store")
            }
            ArchivesLeft::Deleting | ArchivesLeft::Deleted => {
                Some("the versions and copies of objects that the store itself keeps")
            }
        };
        Self {
            tenant,
            free_at: Instant(view.free_at),
            archives: view.archives,
            error: view.error,
            remains: on_nodes
                .into_iter()
                .chain(in_store)
                .map(str::to_owned)
                .collect(),
        }
    }
}

/// `GET /v1/tenant/keys`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantKeysResponse {
    /// The attribute keys that the value index has met in this hour and the one before, as far as the nodes remember them.
    pub keys: BTreeMap<String, KeyState>,
    /// The keys that count against `index_keys` in this hour, on the node with the most; an estimate if they are many.
    #[serde(with = "decimal")]
    pub indexed: u64,
    /// The keys beyond that limit, likewise.
    #[serde(with = "decimal")]
    pub beyond_limit: u64,
    /// Nodes that did not answer: their keys are missing.
    pub silent_nodes: Vec<String>,
}

impl From<KeysView> for TenantKeysResponse {
    fn from(view: KeysView) -> Self {
        Self {
            keys: view.keys,
            indexed: view.indexed,
            beyond_limit: view.beyond_limit,
            silent_nodes: view.silent.iter().map(|node| node.0.to_string()).collect(),
        }
    }
}

/// A limit that is in force.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitRow {
    /// Its name.
    pub limit: String,
    /// Its value, such as `20,000`, `100MB` or `unlimited`.
    pub value: String,
    /// The source of the value: `tenant`, `tier NAME` or `built-in`.
    pub from: String,
    /// The use in the whole cluster now; null if it is not measured.
    pub now: Option<f64>,
    /// Spans that it refused in the last 24 hours, estimated.
    pub refused: Option<u64>,
}

/// Lost spans with one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LossRow {
    /// `limit`, `full`, `rejected` or `policy`.
    pub kind: String,
    /// The limit, the fault, or the policy: `none` if none keeps such traces.
    pub cause: String,
    /// Their number.
    #[serde(with = "decimal")]
    pub spans: u64,
    /// Their services, the largest first, as far as they are known.
    #[serde(default)]
    pub services: Vec<LostService>,
    /// Advice on how to avoid the loss.
    #[serde(default)]
    pub advice: String,
}

/// The lost spans of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LostService {
    /// Its name.
    pub service: String,
    /// Their number.
    #[serde(with = "decimal")]
    pub spans: u64,
}

/// `POST /v1/admin/tenants/{tenant}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SetLimitsRequest {
    /// Values by the names of limits; `tier` too.
    pub set: BTreeMap<String, String>,
    /// Names of limits that are inherited from now on.
    pub unset: Vec<String>,
}

/// `GET /v1/admin/limits`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsResponse {
    /// The tiers and tenants that have limits.
    pub yaml: String,
}

/// `POST /v1/admin/limits`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyLimitsRequest {
    /// Tiers and tenants.
    pub yaml: String,
    /// Whether to return the differences only.
    #[serde(default)]
    pub dry_run: bool,
}

/// The differences that a change of limits makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedLimits {
    /// The tiers and tenants that change.
    #[serde(default)]
    pub changes: Vec<ChangedLimits>,
    /// A sentence for each tenant whose retention becomes shorter, or whose daily budget falls far below what it keeps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A tier or tenant whose limits change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangedLimits {
    /// Such as `tier gold`.
    pub setting: String,
    /// Its limits before, one a line.
    pub before: String,
    /// Its limits from then on, one a line.
    pub after: String,
}

/// `GET /v1/admin/sampling`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SamplingResponse {
    /// The goals for the samplers of programs.
    pub goals: Vec<SamplingRow>,
    /// The services that are steered to a target, with the probability that their samplers are told now.
    #[serde(default)]
    pub steered: Vec<SteeredService>,
    /// The services whose samplers are answered without a token.
    #[serde(default)]
    pub without_token: Vec<AllowedSampler>,
}

/// A service that is steered to a target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SteeredService {
    /// The tenant.
    pub tenant: String,
    /// The service.
    pub service: String,
    /// The probability that its samplers are told now.
    pub probability: f64,
}

/// A service whose samplers are answered without a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedSampler {
    /// The tenant for which they are answered.
    pub tenant: String,
    /// The service; `*` for all that are not listed.
    pub service: String,
}

/// `POST /v1/admin/sampling/without-token`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AllowSamplersRequest {
    /// The tenant.
    pub tenant: String,
    /// Services whose samplers need no token from now on; `*` for all that are not listed.
    pub allow: Vec<String>,
    /// Services to take off the list.
    pub disallow: Vec<String>,
}

/// The goal for the samplers of a service: a part or a number of its traces to keep.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SamplingRow {
    /// The tenant.
    pub tenant: String,
    /// The service; empty for all that are not named.
    pub service: String,
    /// The part of the traces, 0.0001 to 1.
    pub probability: Option<f64>,
    /// Traces a second, in the whole cluster.
    pub target: Option<f64>,
}

/// `POST /v1/admin/sampling`. Without `probability` and `target`, the setting is deleted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SetSamplingRequest {
    /// The tenant.
    pub tenant: String,
    /// The service; empty for all that are not named.
    pub service: String,
    /// The part of the traces, 0.0001 to 1.
    pub probability: Option<f64>,
    /// Traces a second, in the whole cluster.
    pub target: Option<f64>,
}

impl From<SamplingGoals> for SamplingResponse {
    fn from(goals: SamplingGoals) -> Self {
        let rows = goals.into_iter().flat_map(|(tenant, services)| {
            services.into_iter().map(move |(service, goal)| {
                let (probability, target) = match goal {
                    SamplingGoal::Probability(value) => (Some(value), None),
                    SamplingGoal::Target(value) => (None, Some(value)),
                };
                SamplingRow {
                    tenant: tenant.to_string(),
                    service,
                    probability,
                    target,
                }
            })
        });
        Self {
            goals: rows.collect(),
            steered: Vec::new(),
            without_token: Vec::new(),
        }
    }
}

impl From<SamplingView> for SamplingResponse {
    fn from(view: SamplingView) -> Self {
        let steered = view.probabilities.into_iter();
        let steered = steered.map(|((tenant, service), probability)| SteeredService {
            tenant: tenant.into(),
            service,
            probability,
        });
        let allowed = view.allowed.services();
        let allowed = allowed.map(|(service, tenant)| AllowedSampler {
            tenant: tenant.to_string(),
            service: service.clone(),
        });
        Self {
            steered: steered.collect(),
            without_token: allowed.collect(),
            ..Self::from(view.goals)
        }
    }
}

impl From<TenantView> for TenantResponse {
    fn from(view: TenantView) -> Self {
        let limit = |limit: LimitView| LimitRow {
            limit: limit.limit.name().to_owned(),
            value: limit.limit.show(limit.setting),
            from: limit.origin.to_string(),
            now: limit.now,
            refused: limit.refused,
        };
        let loss = |loss: LossView| LossRow {
            kind: loss.kind,
            cause: loss.cause,
            spans: loss.spans,
            services: loss
                .services
                .into_iter()
                .map(|(service, spans)| LostService { service, spans })
                .collect(),
            advice: String::new(),
        };
        // That kind counts traces, whose spans are in the row of the budget.
        let (failed, losses): (Vec<_>, Vec<_>) = view
            .losses
            .into_iter()
            .partition(|loss| loss.kind == "failed_traces");
        let silent = view.silent.iter();
        Self {
            tenant: view.tenant.into(),
            tier: view.tier,
            limits: view.limits.into_iter().map(limit).collect(),
            losses: losses.into_iter().map(loss).collect(),
            failed_traces_over_budget: failed.iter().map(|loss| loss.spans).sum(),
            counted_since: view.counted_since.map(Instant),
            silent_nodes: silent.map(|node| node.0.to_string()).collect(),
        }
        .with_advice()
    }
}

impl TenantResponse {
    /// Adds the advice to each loss.
    fn with_advice(mut self) -> Self {
        for loss in &mut self.losses {
            loss.advice = advice(loss, &self.tenant);
        }
        self
    }
}

fn advice(loss: &LossRow, tenant: &str) -> String {
    let raise = |limit: &str| {
        format!("an administrator can raise the limit: spandrel tenant set {tenant} {limit}=...")
    };
    match (&*loss.kind, &*loss.cause) {
        ("limit", limit) if limit.starts_with("trace_") => format!(
            "the spans are gone; find out why the trace is so large, or {}",
            raise(limit)
        ),
        ("limit", limit @ "error_reserve") => format!(
            "error spans among the refused ones that were not stored all the same; {}",
            raise(limit)
        ),
        ("limit", limit) => format!(
            "estimated, and each attempt counts: most clients try again for some seconds; {}",
            raise(limit)
        ),
        ("policy", "none") => "no sampling policy keeps their traces".to_owned(),
        ("policy", "kept_bytes_per_day") => "the daily budget thins the traces that the policy keeps: raise it, or see by `spandrel tenant cost` what takes it".to_owned(),
        ("policy", name) => {
            format!("the sampling policy `{name}` drops them, or has reached its rate limit")
        }
        ("failed", _) => "each attempt counts, and clients try again; `spandrel node status` shows nodes that are down".to_owned(),
("full", "disk_reserve") => {
            "clients try again; an administrator can free disk space or add nodes".to_owned()
        }
        ("full", "low_priority") => {
            "clients try again; the sampling policy gives this tenant low priority, and an administrator can change that, \
             raise --memory or add nodes"
                .to_owned()
        }
        ("full", _) => {
            "clients try again; an administrator can raise --memory or add nodes".to_owned()
        }
        (_, "erased") => "an administrator has erased their traces".to_owned(),
        _ => "fix the sender".to_owned(),
    }
}

impl From<LimitsChange> for ChangedLimits {
    fn from(change: LimitsChange) -> Self {
        Self {
            setting: change.setting,
            before: change.before,
            after: change.after,
        }
    }
}
