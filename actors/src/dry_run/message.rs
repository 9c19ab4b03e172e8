//! Converts the sums and failures of dry runs to the messages between nodes, and back.

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::limits::{DRY_RUN_EXAMPLES, MAX_POLICIES};
use spandrel_model::policy::dry_run::{Changed, DryRunSums, PolicySums, Volume};
use spandrel_runtime::wire;

/// The reason why a node has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// It is short of memory.
    Pressure,
    /// It has too many dry runs.
    Busy,
    /// Any other reason, for people. The other nodes still give a result.
    Other(String),
}

impl Failure {
    pub(super) fn other(reason: impl ToString) -> Self {
        Self::Other(reason.to_string())
    }

    pub(super) fn encode(self) -> wire::DryRunFailure {
        let (kind, reason) = match self {
            Self::Pressure => (1, String::new()),
            Self::Busy => (2, String::new()),
            Self::Other(reason) => (3, reason),
        };
        wire::DryRunFailure { kind, reason }
    }

    pub(super) fn decode(failure: wire::DryRunFailure) -> Self {
        match failure.kind {
            1 => Self::Pressure,
            2 => Self::Busy,
            _ => Self::Other(failure.reason),
        }
    }
}

/// The message with these sums; its other fields are empty.
pub(super) fn encode_sums(sums: &DryRunSums) -> wire::DryRunSums {
    let policy = |policy: &PolicySums| wire::DryRunPolicy {
        kept: Some(encode_volume(policy.kept)),
        dropped: policy.dropped,
    };
    wire::DryRunSums {
        traces: sums.traces,
        current: Some(encode_volume(sums.current)),
        tried: Some(encode_volume(sums.tried)),
        policies: sums.policies.iter().map(policy).collect(),
        gained: Some(encode_changed(&sums.gained)),
        lost: Some(encode_changed(&sums.lost)),
        lost_errors: Some(encode_changed(&sums.lost_errors)),
        promoted: sums.promoted,
        linked: sums.linked,
        undecided: sums.undecided,
        over_budget: sums.over_budget,
        of_earlier_policy: sums.of_earlier_policy,
        with_unlisted_operations: sums.with_unlisted_operations,
        stored_spans: sums.stored_spans,
        stored_bytes: sums.stored_bytes,
        ..wire::DryRunSums::default()
    }
}

pub(super) fn decode_sums(sums: &wire::DryRunSums) -> DryRunSums {
    let policy = |policy: &wire::DryRunPolicy| PolicySums {
        kept: decode_volume(policy.kept),
        dropped: policy.dropped,
    };
    let policies = sums.policies.iter().take(MAX_POLICIES);
    DryRunSums {
        traces: sums.traces,
        current: decode_volume(sums.current),
        tried: decode_volume(sums.tried),
        policies: policies.map(policy).collect(),
        gained: sums.gained.as_ref().map(decode_changed).unwrap_or_default(),
        lost: sums.lost.as_ref().map(decode_changed).unwrap_or_default(),
        lost_errors: sums
            .lost_errors
            .as_ref()
            .map(decode_changed)
            .unwrap_or_default(),
        promoted: sums.promoted,
        linked: sums.linked,
        undecided: sums.undecided,
        over_budget: sums.over_budget,
        of_earlier_policy: sums.of_earlier_policy,
        with_unlisted_operations: sums.with_unlisted_operations,
        stored_spans: sums.stored_spans,
        stored_bytes: sums.stored_bytes,
    }
}

fn encode_volume(volume: Volume) -> wire::DryRunVolume {
    wire::DryRunVolume {
        traces: volume.traces,
        spans: volume.spans,
        bytes: volume.bytes,
    }
}

fn decode_volume(volume: Option<wire::DryRunVolume>) -> Volume {
    let volume = volume.unwrap_or_default();
    Volume {
        traces: volume.traces,
        spans: volume.spans,
        bytes: volume.bytes,
    }
}

fn encode_changed(changed: &Changed) -> wire::DryRunChanged {
    let example = |(arrival, trace_id): &(UnixNanos, TraceId)| wire::DryRunExample {
        arrival: arrival.0,
        trace_id: trace_id.0.to_vec().into(),
    };
    wire::DryRunChanged {
        traces: changed.traces,
        examples: changed.examples.iter().map(example).collect(),
    }
}

fn decode_changed(changed: &wire::DryRunChanged) -> Changed {
    let example = |example: &wire::DryRunExample| {
        let trace_id = TraceId(example.trace_id[..].try_into().ok()?);
        Some((UnixNanos(example.arrival), trace_id))
    };
    let examples = changed.examples.iter().take(DRY_RUN_EXAMPLES);
    Changed {
        traces: changed.traces,
        examples: examples.filter_map(example).collect(),
    }
}
