//! Verdicts: the sampling decisions about traces, each with all of its inputs, so that a decision can be recomputed
//! and checked.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use crate::policy::{LINKED, TraceFacts, Upstream};
pub use crate::tracestate::CERTAIN;

/// Keep or drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Verdict {
    /// The spans stay in the journal until the recovery window has passed, and are stored nowhere else.
    Drop = 0,
    /// The spans are stored in a block.
    Keep = 1,
}

/// Why a trace was decided at that moment. The numbers are stored on disk: never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Trigger {
    /// The root had ended and no span came for `decision_idle`.
    Idle = 0,
    /// The trace was open for `decision_max_age`.
    MaxAge = 1,
    /// The trace reached its cap of spans or bytes.
    Cap = 2,
    /// No later span could change a keep.
    EarlyKeep = 3,
    /// Memory pressure on the node.
    Pressure = 4,
    /// A late span made the policy say keep.
    LateSpan = 5,
    /// A user asked to keep the trace, or it is linked to a failed one.
    Promoted = 6,
}

impl Trigger {
    /// The word that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::MaxAge => "max_age",
            Self::Cap => "cap",
            Self::EarlyKeep => "early_keep",
            Self::Pressure => "pressure",
            Self::LateSpan => "late_span",
            Self::Promoted => "promoted",
        }
    }

    /// Whether its keeps replace a drop.
    #[must_use]
    pub fn follows_drop(self) -> bool {
        matches!(self, Self::LateSpan | Self::Promoted)
    }

    /// Decodes the number that is stored on disk.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::Idle,
            1 => Self::MaxAge,
            2 => Self::Cap,
            3 => Self::EarlyKeep,
            4 => Self::Pressure,
            5 => Self::LateSpan,
            6 => Self::Promoted,
            _ => return None,
        })
    }
}

/// The level of a rate limiter when a decision read it, in fixed point so that the decision can be recomputed
/// exactly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct LimiterReading {
    /// The limiter, by its ordinal in the compiled policy; 253 in stored records, where it means nothing; 254 for the tenant's budget; 255 for
    /// the sampling probability reported by earlier samplers.
    pub limiter: u8,
    /// Its level before the decision: thousandths of a token for buckets, otherwise a probability in 2^-32.
    pub level: u64,
}

/// One decision, as the journal stores it.
///
/// A trace can have several: the newest one in the order of its shard is valid, and a later one can only turn a drop
/// into a keep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerdictRecord {
    /// The tenant that owns the trace.
    pub tenant: TenantId,
    /// The trace.
    pub trace_id: TraceId,
    /// Keep or drop.
    pub verdict: Verdict,
    /// Why the trace was decided at that moment.
    pub trigger: Trigger,
    /// The memory pressure level at that time, 0 to 3.
    pub pressure: u8,
    /// Version of the policy set.
    pub policy_version: u32,
    /// The policy that decided, by its ordinal in that version; `NO_POLICY` when no policy voted.
    pub policy: u16,
    /// The leaf conditions of the policy set that were true (see `policy::LeafBits`); they determine how each policy
    /// voted.
    pub votes: u128,
    /// The probability with which such a trace is kept, in 2^-32; 2^32 means 1.
    pub probability: u64,
    /// The levels of the rate limiters that the policies read.
    pub limiters: SmallVec<[LimiterReading; 2]>,
    /// When the trace was decided, by the clock of the primary.
    pub decided_at: UnixNanos,
    /// The bucket of the trace's blocks: the time of its first record, by the clock of the primary.
    pub bucket: Bucket,
    /// The last record of the shard that the decision took into account.
    pub input_lsn: Lsn,
    /// Earliest start of its spans.
    pub start: UnixNanos,
    /// Latest end of its spans. It is 0 if none has a time, and `start` is then a time of receipt.
    pub end: UnixNanos,
    /// Number of its spans, without duplicates.
    pub span_count: u32,
    /// The records of the shard that hold its spans, ascending.
    pub references: SmallVec<[Lsn; 4]>,
}

impl VerdictRecord {
    /// Whether this is a drop, or a keep that replaced one.
    #[must_use]
    pub fn follows_drop(&self) -> bool {
        self.verdict == Verdict::Drop || self.trigger.follows_drop()
    }

    /// Whether a policy keeps the trace, and the tenant's budget has dropped it.
    #[must_use]
    pub fn is_over_budget(&self) -> bool {
        let mut readings = self.limiters.iter();
        self.verdict == Verdict::Drop && readings.any(|reading| reading.limiter == BUDGET_READING)
    }

    /// The facts that the decision was based on; policies read nothing else of a trace.
    /// [`crate::policy::PolicySet::recompute`] uses them to decide again.
    #[must_use]
    pub fn facts(&self) -> TraceFacts<'_> {
        TraceFacts {
            tenant: &self.tenant,
            trace_id: self.trace_id,
            bits: self.votes,
            start: self.start,
            end: self.end,
            span_count: self.span_count,
            bytes: 0,
            error: false,
            upstream: Upstream::recorded(&self.limiters),
            pressure: self.pressure,
            keys: &[],
            budget: None,
            context_bytes: 0,
            contexts: None,
        }
    }
}

impl VerdictRecord {
    /// The keep as a primary repeats it once the spans that it has read are in blocks. A replica that learns of the keep
    /// only now stores just the later spans.
    #[must_use]
    pub fn without_references(mut self) -> Self {
        self.references.clear();
        self
    }
}

/// [`LimiterReading::limiter`] of the budget's factor. It is recorded only if it is below 1 and a policy keeps the trace.
pub(crate) const BUDGET_READING: u8 = 254;
/// [`VerdictRecord::policy`] when the trace was dropped because no policy voted, or by the tenant's budget.
pub const NO_POLICY: u16 = u16::MAX;
/// [`VerdictRecord::policy`] of a trace that a user promoted.
pub const PROMOTED_POLICY: u16 = u16::MAX - 1;
/// [`VerdictRecord::policy`] of a trace that is kept because it is linked to a failed one. Its probability is 0: the
/// traces that were sampled already stand for it.
pub const LINKED_POLICY: u16 = u16::MAX - 2;
/// [`VerdictRecord::policy`] of late spans whose trace is in a block or an archive, but not in the journal any more. The
/// record repeats the time and the probability of the first keep.
pub const CONTINUED_POLICY: u16 = u16::MAX - 3;
/// [`VerdictRecord::policy`] of spans that may belong to a kept trace which cannot be looked up. Its probability is 0, as
/// that of [`LINKED_POLICY`].
pub const UNCHECKED_POLICY: u16 = u16::MAX - 4;
/// The name of [`CONTINUED_POLICY`].
pub const CONTINUED: &str = "(continued)";
/// The name of [`UNCHECKED_POLICY`].
pub const UNCHECKED: &str = "(unchecked)";

/// Identifies a trace within a node, in entries, verdicts and fragments.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceKey {
    /// Its shard.
    pub shard: ShardId,
    /// The tenant that owns the trace.
    pub tenant: TenantId,
    /// The trace.
    pub trace_id: TraceId,
}

/// The name of an ordinal in [`VerdictRecord::policy`] that belongs to no policy set.
#[must_use]
pub fn reserved_name(policy: u16) -> Option<&'static str> {
    Some(match policy {
        NO_POLICY => "",
        PROMOTED_POLICY => "promoted",
        LINKED_POLICY => LINKED,
        CONTINUED_POLICY => CONTINUED,
        UNCHECKED_POLICY => UNCHECKED,
        _ => return None,
    })
}
