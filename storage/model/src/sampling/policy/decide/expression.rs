//! A compiled policy: a boolean expression over leaf bits, facts, samplers and rate limits.

use smallvec::SmallVec;

use super::facts::TraceFacts;
use super::leaf::LeafBits;
use super::probability::{Randomness, product};
use super::upstream::Upstream;
use crate::ids::{TenantId, UnixNanos};
use crate::verdict::{BUDGET_READING, CERTAIN, LimiterReading};

/// A boolean expression that a trace satisfies or not.
#[derive(Debug)]
pub(crate) enum Expression {
    /// Every trace.
    Always,
    /// Some span of the trace satisfied the leaf condition with this bit.
    Leaf(LeafBits),
    /// The time from the earliest start to the latest end in whole milliseconds; both bounds are inclusive.
    Duration { min_ms: u64, max_ms: Option<u64> },
    /// The number of spans; both bounds are inclusive.
    SpanCount { min: u32, max: Option<u32> },
    /// The trace belongs to one of these tenants.
    Tenant(Vec<TenantId>),
    /// The tier of the tenant satisfies the condition with this bit. No span can change that.
    Tier(LeafBits),
    /// A fixed share of the traces is kept.
    Sample {
        probability: u64,
        randomness: Randomness,
    },
    /// The token bucket with this ordinal has enough tokens.
    Bucket { limiter: u8, cost: Cost },
    /// The `throughput` or `dynamic` limiter with this ordinal keeps an adaptive share of the traces.
    Adaptive { limiter: u8 },
    /// All parts hold. They are ordered by [`Class`], so that limiters are read last.
    All(Vec<Expression>),
    /// At least one of the conditions holds; they contain neither sampler nor limit.
    Any(Vec<Expression>),
    /// The condition does not hold; it contains neither sampler nor limit.
    Not(Box<Expression>),
    /// The first sub-policy that keeps the trace decides, if its bucket has enough tokens.
    Composite(Vec<Share>),
}

/// A sub-policy of a composite with the token bucket of its share.
#[derive(Debug)]
pub(crate) struct Share {
    pub(crate) expression: Expression,
    pub(crate) limiter: u8,
}

/// The number of tokens that a trace takes from a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    Spans,
    Bytes,
}

impl Cost {
    /// The cost in thousandths of a token.
    pub(crate) fn of(self, facts: &TraceFacts<'_>) -> u64 {
        let tokens = match self {
            Self::Spans => u64::from(facts.span_count),
            Self::Bytes => facts.bytes,
        };
        tokens.saturating_mul(1_000)
    }
}

/// The inputs that an expression depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    /// The facts of the trace alone.
    Condition,
    /// The facts and the trace id.
    Sampled,
    /// The level of a limiter as well.
    Limited,
}

/// The vote of a policy on a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Vote {
    /// True to keep the trace.
    pub(crate) keep: bool,
    /// The probability with which such a trace is kept, in 2^-32; 0 when the conditions do not hold.
    probability_by_trace_id: u64,
    probability_by_salt: u64,
}

impl Vote {
    const YES: Self = Self {
        keep: true,
        probability_by_trace_id: CERTAIN,
        probability_by_salt: CERTAIN,
    };
    pub(crate) const NO: Self = Self {
        keep: false,
        probability_by_trace_id: 0,
        probability_by_salt: 0,
    };

    fn condition(holds: bool) -> Self {
        if holds { Self::YES } else { Self::NO }
    }

    /// The probability with which such a trace is kept, in 2^-32.
    pub(crate) fn probability(self) -> u64 {
        product(self.probability_by_trace_id, self.probability_by_salt)
    }

    /// Multiplies the probability of a keep by the factor of the tenant's budget. Both use the same randomness, so the
    /// traces that remain are those that the lower probability alone would have kept.
    pub(crate) fn within_budget(self, facts: &TraceFacts<'_>, levels: &mut Levels<'_>) -> Self {
        let level = (levels.source)(BUDGET_READING);
        if level >= CERTAIN {
            return self;
        }
        let limiter = BUDGET_READING;
        levels.readings.push(LimiterReading { limiter, level });
        let probability = product(self.probability_by_trace_id, level).max(1);
        self.and(sampled(Randomness::Trace, probability, facts, levels))
    }

    /// Combines two votes that must both keep the trace. Samplers that use the same randomness are consistent: the
    /// combined probability is the smaller one. Salted samplers are independent: their probabilities multiply.
    fn and(self, other: Self) -> Self {
        Self {
            keep: self.keep && other.keep,
            probability_by_trace_id: self
                .probability_by_trace_id
                .min(other.probability_by_trace_id),
            probability_by_salt: product(self.probability_by_salt, other.probability_by_salt),
        }
    }
}

/// Reads the levels of the limiters, and records each reading and what a keep would take.
pub(crate) struct Levels<'l> {
    source: &'l mut dyn FnMut(u8) -> u64,
    pub(crate) readings: SmallVec<[LimiterReading; 2]>,
    /// The cost if the current policy decides: limiters with thousandths of a token.
    pub(crate) takes: SmallVec<[(u8, u64); 2]>,
}

impl<'l> Levels<'l> {
    pub(crate) fn new(source: &'l mut dyn FnMut(u8) -> u64) -> Self {
        Self {
            source,
            readings: SmallVec::new(),
            takes: SmallVec::new(),
        }
    }

    fn read(&mut self, limiter: u8) -> u64 {
        let level = (self.source)(limiter);
        self.readings.push(LimiterReading { limiter, level });
        level
    }

    /// Records the decision of earlier samplers as a reading of its own.
    fn note(&mut self, upstream: Option<Upstream>) {
        let reading = upstream.map(Upstream::reading);
        if let Some(reading) = reading.filter(|reading| !self.readings.contains(reading)) {
            self.readings.push(reading);
        }
    }

    fn bucket_has(&mut self, limiter: u8, thousandths: u64) -> bool {
        let enough = self.read(limiter) >= thousandths;
        if enough {
            self.takes.push((limiter, thousandths));
        }
        enough
    }
}

impl Expression {
    /// The inputs that it depends on.
    pub(crate) fn class(&self) -> Class {
        match self {
            Self::Always
            | Self::Leaf(_)
            | Self::Duration { .. }
            | Self::SpanCount { .. }
            | Self::Tenant(_)
            | Self::Tier(_)
            | Self::Any(_)
            | Self::Not(_) => Class::Condition,
            Self::Sample { .. } => Class::Sampled,
            Self::Bucket { .. } | Self::Adaptive { .. } | Self::Composite(_) => Class::Limited,
            Self::All(parts) => parts
                .iter()
                .map(Self::class)
                .max()
                .unwrap_or(Class::Condition),
        }
    }

    /// Evaluates the expression for a trace.
    pub(crate) fn vote(&self, facts: &TraceFacts<'_>, levels: &mut Levels<'_>) -> Vote {
        match self {
            Self::Always => Vote::YES,
            Self::Leaf(bit) | Self::Tier(bit) => Vote::condition(facts.bits & bit != 0),
            Self::Duration { min_ms, max_ms } => {
                let ms = duration_ms(facts);
                Vote::condition(ms >= *min_ms && max_ms.is_none_or(|max| ms <= max))
            }
            Self::SpanCount { min, max } => Vote::condition(
                facts.span_count >= *min && max.is_none_or(|max| facts.span_count <= max),
            ),
            Self::Tenant(tenants) => Vote::condition(tenants.contains(facts.tenant)),
            Self::Sample {
                probability,
                randomness,
            } => sampled(*randomness, *probability, facts, levels),
            Self::Bucket { limiter, cost } => {
                Vote::condition(levels.bucket_has(*limiter, cost.of(facts)))
            }
            Self::Adaptive { limiter } => {
                let probability = levels.read(*limiter).min(CERTAIN);
                sampled(Randomness::Trace, probability, facts, levels)
            }
            Self::All(parts) => all(parts, facts, levels),
            Self::Any(parts) => {
                Vote::condition(parts.iter().any(|part| part.vote(facts, levels).keep))
            }
            Self::Not(part) => Vote::condition(!part.vote(facts, levels).keep),
            Self::Composite(shares) => composite(shares, facts, levels),
        }
    }

    /// True when it keeps the trace and no later span can change that: bits are only ever set, the trace only gets
    /// longer, and counts only grow. A rate limit is never final, because it can run out at any time.
    pub(crate) fn is_finally_true(&self, facts: &TraceFacts<'_>) -> bool {
        match self {
            Self::Always => true,
            Self::Leaf(bit) | Self::Tier(bit) => facts.bits & bit != 0,
            Self::Duration { min_ms, max_ms } => max_ms.is_none() && duration_ms(facts) >= *min_ms,
            Self::SpanCount { min, max } => max.is_none() && facts.span_count >= *min,
            Self::Tenant(tenants) => tenants.contains(facts.tenant),
            Self::Sample {
                probability,
                randomness,
            } => randomness.keeps(facts, *probability),
            Self::Bucket { .. } | Self::Adaptive { .. } | Self::Composite(_) => false,
            Self::All(parts) => parts.iter().all(|part| part.is_finally_true(facts)),
            Self::Any(parts) => parts.iter().any(|part| part.is_finally_true(facts)),
            Self::Not(part) => part.is_finally_false(facts),
        }
    }

    /// True when it does not keep the trace and no later span can change that.
    pub(crate) fn is_finally_false(&self, facts: &TraceFacts<'_>) -> bool {
        match self {
            Self::Always | Self::Leaf(_) | Self::Bucket { .. } | Self::Adaptive { .. } => false,
            Self::Duration { max_ms, .. } => max_ms.is_some_and(|max| duration_ms(facts) > max),
            Self::SpanCount { max, .. } => max.is_some_and(|max| facts.span_count > max),
            Self::Tenant(tenants) => !tenants.contains(facts.tenant),
            Self::Tier(bit) => facts.bits & bit == 0,
            Self::Sample {
                probability,
                randomness,
            } => !randomness.keeps(facts, *probability),
            Self::All(parts) => parts.iter().any(|part| part.is_finally_false(facts)),
            Self::Any(parts) => parts.iter().all(|part| part.is_finally_false(facts)),
            Self::Not(part) => part.is_finally_true(facts),
            Self::Composite(shares) => shares
                .iter()
                .all(|share| share.expression.is_finally_false(facts)),
        }
    }

    /// True when it gives every trace of the tenant a chance, and records that chance. A token bucket does not: it
    /// keeps for certain until it is empty. `tier` has the conditions that the tenant's tier satisfies.
    pub(crate) fn samples_all(&self, tenant: &TenantId, tier: LeafBits) -> bool {
        match self {
            Self::Always | Self::Adaptive { .. } => true,
            Self::Sample { probability, .. } => *probability > 0,
            Self::Tenant(tenants) => tenants.contains(tenant),
            Self::Tier(bit) => tier & bit != 0,
            Self::All(parts) => parts.iter().all(|part| part.samples_all(tenant, tier)),
            Self::Not(part) => part.excludes(tenant, tier),
            _ => false,
        }
    }

    /// True when it holds for no trace of the tenant, whatever its spans are.
    pub(crate) fn excludes(&self, tenant: &TenantId, tier: LeafBits) -> bool {
        match self {
            Self::Tenant(tenants) => !tenants.contains(tenant),
            Self::Tier(bit) => tier & bit == 0,
            Self::All(parts) => parts.iter().any(|part| part.excludes(tenant, tier)),
            Self::Not(part) => part.samples_all(tenant, tier),
            _ => false,
        }
    }

    /// True when it has a sampler with a `hash_salt`.
    pub(crate) fn has_salt(&self) -> bool {
        match self {
            Self::Sample { randomness, .. } => *randomness != Randomness::Trace,
            Self::All(parts) => parts.iter().any(Self::has_salt),
            Self::Composite(shares) => shares.iter().any(|share| share.expression.has_salt()),
            _ => false,
        }
    }

    /// True when it keeps every trace by definition.
    pub(crate) fn is_always(&self) -> bool {
        match self {
            Self::Always => true,
            Self::All(parts) => parts.iter().all(Self::is_always),
            Self::Any(parts) => parts.iter().any(Self::is_always),
            _ => false,
        }
    }

    /// The greatest probability that it can ever record, in 2^-32.
    pub(crate) fn max_probability(&self) -> u64 {
        match self {
            Self::Sample { probability, .. } => *probability,
            Self::All(parts) => parts
                .iter()
                .map(Self::max_probability)
                .min()
                .unwrap_or(CERTAIN),
            _ => CERTAIN,
        }
    }
}

/// Whole milliseconds from the earliest start to the latest end.
fn duration_ms(facts: &TraceFacts<'_>) -> u64 {
    facts.end.since(facts.start) / UnixNanos::PER_MILLI
}

fn sampled(
    randomness: Randomness,
    probability: u64,
    facts: &TraceFacts<'_>,
    levels: &mut Levels<'_>,
) -> Vote {
    levels.note(facts.upstream);
    let vote = Vote {
        keep: randomness.keeps(facts, probability),
        ..Vote::YES
    };
    match randomness {
        Randomness::Trace => Vote {
            probability_by_trace_id: probability,
            ..vote
        },
        Randomness::Salted(_) => Vote {
            probability_by_salt: probability,
            ..vote
        },
    }
}

fn all(parts: &[Expression], facts: &TraceFacts<'_>, levels: &mut Levels<'_>) -> Vote {
    let mut vote = Vote::YES;
    for part in parts {
        vote = vote.and(part.vote(facts, levels));
        if !vote.keep {
            break;
        }
    }
    vote
}

fn composite(shares: &[Share], facts: &TraceFacts<'_>, levels: &mut Levels<'_>) -> Vote {
    for share in shares {
        let takes = levels.takes.len();
        let vote = share.expression.vote(facts, levels);
        if !vote.keep {
            levels.takes.truncate(takes);
        } else {
            let enough = levels.bucket_has(share.limiter, Cost::Spans.of(facts));
            return if enough { vote } else { Vote::NO };
        }
    }
    Vote::NO
}
