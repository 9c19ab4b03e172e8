//! The inputs and the results of a step of the assembler.

use parking_lot::Mutex;
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Limiters;
use spandrel_model::tenancy::TenantLimits;
use spandrel_model::verdict::VerdictRecord;

use crate::settings::CompiledSettings;

/// Whether a trace without an entry was decided before.
#[derive(Debug, Clone, PartialEq)]
pub enum PriorVerdict {
    /// It was not decided within the time that the journal covers.
    None,
    /// It may have been: search the journal and call [`super::ShardState::confirm`].
    Ask,
    Decided(Box<EarlierVerdict>),
}

/// An earlier decision about a trace.
#[derive(Debug, Clone, PartialEq)]
pub struct EarlierVerdict {
    /// The newest one.
    pub record: VerdictRecord,
    /// It is so old that other replicas may have deleted it from their journals.
    pub is_fading: bool,
}

/// Knows which traces were decided before, from memory alone.
pub trait VerdictHistory {
    /// Looks up the trace of a span in record `lsn`.
    fn prior(&self, shard: ShardId, tenant: &TenantId, trace_id: TraceId, lsn: Lsn)
    -> PriorVerdict;

    /// The time since which it knows all verdicts.
    fn known_since(&self) -> UnixNanos {
        UnixNanos(0)
    }
}

/// Inputs of a step from outside the state.
#[derive(Clone, Copy)]
pub struct Step<'a> {
    /// The settings that the spans were scanned with, or the current ones.
    pub settings: &'a CompiledSettings,
    /// The current tiers and limits of the tenants.
    pub limits: &'a TenantLimits,
    /// Earlier decisions.
    pub decided: &'a dyn VerdictHistory,
    /// Rate limiters of the node.
    pub limiters: &'a Mutex<Limiters>,
    /// Memory pressure of the node, 0 to 3.
    pub pressure: u8,
    /// Time by the clock of the primary.
    pub now: UnixNanos,
    /// This node is the primary of the shard and decides. A follower applies the verdicts in the records.
    pub decides: bool,
}

/// The waits of a policy that are over for a trace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Waited {
    /// The trace has had no span for `idle`.
    pub(crate) is_idle: bool,
    /// The trace has been open for `max_age`.
    pub(crate) is_old: bool,
}

impl Step<'_> {
    pub(crate) fn waited(&self, version: u32, opened_at: UnixNanos, last_at: UnixNanos) -> Waited {
        let set = self.settings.policy(version).set();
        // A trace that arrived in a wrong year must not wait for that year.
        let has_passed = |at: UnixNanos, ms: u64| {
            self.now.since(at) >= ms * UnixNanos::PER_MILLI || at.leaps_from(self.now)
        };
        Waited {
            is_idle: has_passed(last_at, set.decision_idle_ms()),
            is_old: has_passed(opened_at, set.decision_max_age_ms()),
        }
    }
}

/// Work that a step leaves to the caller.
#[derive(Debug, Default, PartialEq)]
pub struct Effects {
    /// Verdicts to write to the journal as one record of the shard; then call [`super::ShardState::verdicts_committed`].
    pub verdicts: Vec<VerdictRecord>,
    /// Traces to search for in the journal; then call [`super::ShardState::confirm`].
    pub confirm: Vec<(TenantId, TraceId)>,
    /// Keeps to repeat in the journal, because other replicas may have trimmed them. These replicas would wait forever for
    /// a verdict on the late spans.
    pub repeated: Vec<VerdictRecord>,
}

/// Counts of the spans that a step has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Applied {
    /// New spans.
    pub spans: u64,
    /// Spans that the entry had already, with the same bytes.
    pub duplicates: u64,
    /// New spans with the id of another span of the trace.
    pub conflicts: u64,
    /// New spans of traces that were decided before.
    pub late: u64,
}
