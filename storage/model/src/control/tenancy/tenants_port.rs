//! The port for the limits of tenants.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    AllowedSamplers, Author, DeletionView, ErasureView, Limit, LimitsChange, LimitsFile, Origin,
    SamplingGoals, Setting,
};
use crate::future::{BoxFuture, PortFuture};
use crate::ids::{NodeId, TenantId, TraceId, UnixNanos};

/// How far a change of limits may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// It is only checked and described.
    DryRun,
    /// It is made, unless it hides stored traces.
    Change,
    /// It is made even then.
    Loss,
}

/// The effects of a change of limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedChange {
    /// The tiers and tenants that change.
    pub differences: Vec<LimitsChange>,
    /// A sentence for each tenant whose retention or limit on stored bytes becomes lower.
    pub warnings: Vec<String>,
}

/// A limit of a tenant, for operators.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitView {
    /// The limit.
    pub limit: Limit,
    /// Its value.
    pub setting: Setting,
    /// The source of the value.
    pub origin: Origin,
    /// The use in the whole cluster now; `None` if it is not measured.
    pub now: Option<f64>,
    /// Spans that it refused in the last 24 hours; estimated, because most refused requests are not read.
    pub refused: Option<u64>,
}

/// Lost spans of the last 24 hours, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossView {
    /// `limit`, `full`, `failed`, `rejected` or `policy`; or `failed_traces`, which counts traces in place of spans.
    pub kind: String,
    /// The limit, the fault, or the policy.
    pub cause: String,
    /// Their number.
    pub spans: u64,
    /// Their services, the largest first, as far as they are known.
    pub services: Vec<(String, u64)>,
}

/// A tenant, for operators.
#[derive(Debug, Clone, PartialEq)]
pub struct TenantView {
    /// Its name.
    pub tenant: TenantId,
    /// Its tier.
    pub tier: String,
    /// Its limits.
    pub limits: Vec<LimitView>,
    /// Its lost spans, the most first.
    pub losses: Vec<LossView>,
    /// The latest start of a node, which has forgotten its earlier losses.
    pub counted_since: Option<UnixNanos>,
    /// Nodes that did not answer: the numbers lack theirs.
    pub silent: Vec<NodeId>,
}

/// The treatment that the value index gave an attribute key when it last met it. Among nodes that differ, the greatest
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    /// Its values are indexed.
    Indexed,
    /// A rule leaves it out.
    NoIndex,
    /// The limit `index_keys` leaves it out.
    BeyondLimit,
}

/// The attribute keys of a tenant in the value index, for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeysView {
    /// The keys of this hour and the one before, as far as the nodes remember them.
    pub keys: BTreeMap<String, KeyState>,
    /// The keys that count against `index_keys` in this hour, on the node with the most; an estimate if they are many.
    pub indexed: u64,
    /// The keys beyond that limit, likewise.
    pub beyond_limit: u64,
    /// Nodes that did not answer.
    pub silent: Vec<NodeId>,
}

/// The samplers of programs, for operators.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SamplingView {
    /// What they should keep.
    pub goals: SamplingGoals,
    /// The probability that this node tells each service with a target, by tenant and name.
    pub probabilities: BTreeMap<(TenantId, String), f64>,
    /// The samplers that are answered without a token.
    pub allowed: AllowedSamplers,
}

/// Shows and changes the limits of tenants.
pub trait Tenants: Send + Sync {
    /// Describes a tenant.
    ///
    /// # Errors
    /// `NotFound`.
    fn tenant<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, TenantView>;

    /// Says which attribute keys of a tenant the nodes index.
    ///
    /// # Errors
    /// `NotFound`.
    fn keys<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, KeysView>;

    /// Sets and removes limits of a tenant by their names.
    ///
    /// # Errors
    /// `NotFound`; `Invalid` with the rule that a name or a value breaks, or as [`Self::apply_limits`]; `Unavailable`.
    fn set_limits<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        set: &'a [(String, String)],
        unset: &'a [String],
        consent: Consent,
    ) -> PortFuture<'a, AppliedChange>;

    /// Replaces the limits of the tiers and tenants in a file, and returns the differences. Creates tenants that are
    /// unknown. A dry run changes nothing, and neither does a file with a fault.
    ///
    /// # Errors
    /// `Invalid` for a tier that does not exist, and with the code `loss` for a change beyond the consent; `Unavailable`.
    fn apply_limits<'a>(
        &'a self,
        author: &'a Author,
        file: LimitsFile,
        consent: Consent,
    ) -> PortFuture<'a, AppliedChange>;

    /// Deletes a tenant with its traces and settings. A tenant that is deleted already stays as it is.
    ///
    /// # Errors
    /// `NotFound`; `Invalid` for `default`, and with the code `loss` unless the loss is accepted; `Unavailable`.
    fn delete<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        accepts_loss: bool,
    ) -> PortFuture<'a, ()>;

    /// The progress of a tenant's last deletion.
    ///
    /// # Errors
    /// `NotFound`.
    fn deletion<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, DeletionView>;

    /// Hides traces of a tenant, and has all nodes and the store remove them. That also checks the traces of earlier calls.
    /// Returns the number of traces whose names may stay in the counts.
    ///
    /// # Errors
    /// `NotFound`; `Invalid` for too many traces or a store that is only read; `Unavailable`, also while a node is older.
    fn erase<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        traces: &'a [TraceId],
    ) -> PortFuture<'a, usize>;

    /// Has all nodes replace the names that contain one of these texts, in the counts that a tenant has so far.
    ///
    /// # Errors
    /// As [`Self::erase`]; `Invalid` also for no such name, too many, or a loss that is not accepted.
    fn erase_names<'a>(
        &'a self,
        author: &'a Author,
        tenant: &'a TenantId,
        texts: &'a [String],
        accepts_loss: bool,
    ) -> PortFuture<'a, ()>;

    /// The progress of the last erasure.
    fn erasure(&self) -> ErasureView;

    /// The probability that this node tells each service with a target, by tenant and name.
    fn probabilities(&self) -> BTreeMap<(TenantId, String), f64>;

    /// The first of these tenants that has traces in the blocks of this node, else the first that has lately sent spans
    /// to it. This is a hint that needs no disk and no other node: a tenant that it passes over may have traces too.
    fn first_with_traces(&self, tenants: &[TenantId]) -> Option<TenantId>;

    /// The limits of all tiers and tenants that have some.
    fn limits(&self) -> BoxFuture<'_, LimitsFile>;
}
