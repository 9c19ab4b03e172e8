//! The input and the result of a sampling decision.

use smallvec::SmallVec;

use super::keys::SamplingKey;
use super::leaf::LeafBits;
use super::upstream::Upstream;
use crate::ids::{TenantId, TraceId, UnixNanos};
use crate::policy::Contexts;
use crate::verdict::{LimiterReading, Verdict};

/// Everything that a policy can read of a trace. All of it is recorded in the verdict or in the journal, so that a
/// decision can be recomputed and checked.
#[derive(Debug, Clone, Copy)]
pub struct TraceFacts<'a> {
    /// The tenant that owns the trace.
    pub tenant: &'a TenantId,
    /// The trace.
    pub trace_id: TraceId,
    /// The union of [`BoundPolicy::observe`](crate::policy::BoundPolicy::observe) over its spans, and the
    /// [`TierBits`](crate::policy::TierBits) of its tenant's tier.
    pub bits: LeafBits,
    /// Earliest start of its spans.
    pub start: UnixNanos,
    /// Latest end of its spans.
    pub end: UnixNanos,
    /// Number of its spans, without duplicates.
    pub span_count: u32,
    /// Total size of its spans in bytes, and `context_bytes`.
    pub bytes: u64,
    /// The bytes that large resources and scopes add to its size. A budget counts `contexts` instead.
    pub context_bytes: u64,
    /// True when some span has the status `error`. All other traces are called healthy.
    pub error: bool,
    /// Earlier samplers' threshold and randomness, from its `tracestate`.
    pub upstream: Option<Upstream>,
    /// The memory pressure level, 0 to 3. It is only recorded with the verdict. Pressure influences decisions through
    /// [`crate::policy::Limiters::set_tightening`], which changes the levels that a decision reads.
    pub pressure: u8,
    /// The distinct keys of its classes and values. Like the budget, they only influence the levels that a decision reads.
    pub keys: &'a [SamplingKey],
    /// The tenant's limit `kept_bytes_per_day`.
    pub budget: Option<u64>,
    /// Its resources and scopes, if the tenant has that limit.
    pub contexts: Option<&'a Contexts>,
}

/// The result of a sampling decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Keep or drop.
    pub verdict: Verdict,
    /// The policy that decided, by its ordinal; [`crate::verdict::NO_POLICY`] when no policy voted.
    pub policy: u16,
    /// The probability with which such a trace is kept, in 2^-32. For a trace that a sampler rejected, that of the
    /// sampler; 0 when a drop policy or no policy decided.
    pub probability: u64,
    /// The limiters that were read, in this order, with their levels.
    pub limiters: SmallVec<[LimiterReading; 2]>,
}
