//! Converts queries for a trace by id between nodes.

use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::{DecisionView, TraceAbsence, TraceExtent};
use spandrel_model::search::MissingPart;
use spandrel_model::verdict::{CERTAIN, Trigger, Verdict};
use spandrel_runtime::wire;
use spandrel_runtime::wire::trace_answer::Outcome;

use crate::message::{
    Malformed, decode_missing, decode_state, encode_missing, encode_state, malformed,
};
use crate::store::{TraceHead, unknown_since};

/// One node's response about a trace.
#[derive(Debug, PartialEq)]
pub(crate) enum OpenedTrace {
    Found(OpenedPart),
    Absent(TraceAbsence),
}

/// One node's part of a trace, with the first bytes of its spans.
#[derive(Debug, PartialEq)]
pub(crate) struct OpenedPart {
    pub(crate) head: TraceHead,
    pub(crate) missing: Vec<MissingPart>,
    pub(crate) first: wire::TracePiece,
    /// The id of the reader for the rest; 0 if `first` is all.
    pub(crate) reader: u64,
}

pub(crate) fn encode_trace(trace: OpenedTrace) -> wire::TraceAnswer {
    let outcome = match trace {
        OpenedTrace::Absent(TraceAbsence::Dropped(decision)) => {
            Outcome::Dropped(encode_decision(&decision))
        }
        OpenedTrace::Absent(TraceAbsence::Unknown { retained_since, .. }) => {
            Outcome::UnknownSince(retained_since.0)
        }
        // Holders do not look at the erased traces; coordinators do.
        OpenedTrace::Absent(TraceAbsence::Erased) => Outcome::UnknownSince(0),
        OpenedTrace::Found(part) => Outcome::Found(wire::FoundPart {
            state: encode_state(part.head.state),
            missing: encode_missing(&part.missing),
            decision: part.head.decision.as_ref().map(encode_decision),
            is_in_doubt: part.head.is_in_doubt,
            span_count: part.head.span_count,
            extent: part.head.extent.map(|extent| wire::TraceExtent {
                start: extent.start.0,
                end: extent.end.0,
            }),
            probability: part.head.probability,
            first: Some(part.first),
            reader: part.reader,
        }),
    };
    wire::TraceAnswer {
        outcome: Some(outcome),
    }
}

pub(crate) fn decode_trace(answer: wire::TraceAnswer) -> Result<OpenedTrace, Malformed> {
    let outcome = answer.outcome.ok_or_else(malformed("outcome"))?;
    Ok(match outcome {
        Outcome::Dropped(decision) => {
            OpenedTrace::Absent(TraceAbsence::Dropped(decode_decision(&decision)?))
        }
        Outcome::UnknownSince(since) => OpenedTrace::Absent(unknown_since(UnixNanos(since))),
        Outcome::Found(part) => {
            let first = part.first.ok_or_else(malformed("first"))?;
            if (part.reader == 0) != first.last {
                return Err(malformed("reader")());
            }
            OpenedTrace::Found(OpenedPart {
                missing: decode_missing(part.missing)?,
                head: TraceHead {
                    state: decode_state(part.state)?,
                    decision: part.decision.as_ref().map(decode_decision).transpose()?,
                    is_in_doubt: part.is_in_doubt,
                    span_count: part.span_count,
                    extent: part.extent.map(|extent| TraceExtent {
                        start: UnixNanos(extent.start),
                        end: UnixNanos(extent.end),
                    }),
                    probability: part.probability.min(CERTAIN),
                },
                first,
                reader: part.reader,
            })
        }
    })
}

pub(crate) fn encode_decision(decision: &DecisionView) -> wire::TraceDecision {
    wire::TraceDecision {
        verdict: decision.verdict as u32,
        policy: decision.policy.clone(),
        trigger: decision.trigger as u32,
        policy_version: decision.policy_version,
        probability: decision.probability,
        decided_at: decision.decided_at.0,
        recoverable_until: decision.recoverable_until.map(|until| until.0),
        limited_by: decision.limited_by.clone(),
    }
}

pub(crate) fn decode_decision(decision: &wire::TraceDecision) -> Result<DecisionView, Malformed> {
    let trigger = u8::try_from(decision.trigger).ok();
    let trigger = trigger.and_then(Trigger::from_number);
    let is_probability = (0.0..=1.0).contains(&decision.probability);
    Ok(DecisionView {
        verdict: match decision.verdict {
            0 => Verdict::Drop,
            1 => Verdict::Keep,
            _ => return Err(malformed("verdict")()),
        },
        policy: decision.policy.clone(),
        limited_by: decision.limited_by.clone(),
        trigger: trigger.ok_or_else(malformed("trigger"))?,
        policy_version: decision.policy_version,
        probability: is_probability
            .then_some(decision.probability)
            .ok_or_else(malformed("probability"))?,
        decided_at: UnixNanos(decision.decided_at),
        recoverable_until: decision.recoverable_until.map(UnixNanos),
    })
}
