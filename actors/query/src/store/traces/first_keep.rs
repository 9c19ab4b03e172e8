//! A trace whose late spans outlast the journal has several keeps. A fetch shows the first one.

use spandrel_model::ids::UnixNanos;
use spandrel_model::verdict::{CONTINUED, UNCHECKED};

use crate::limits::RIVAL_KEEPS_MS;

/// The time at which a policy or a user first kept a trace.
#[derive(Clone, Copy)]
pub(crate) struct FirstKeep(Option<UnixNanos>);

impl FirstKeep {
    /// Takes the policy and the time of each keep.
    pub(crate) fn among<'a>(keeps: impl IntoIterator<Item = (&'a str, UnixNanos)>) -> Self {
        let own = keeps
            .into_iter()
            .filter(|(policy, _)| !only_adds_spans(policy));
        Self(own.map(|(_, decided_at)| decided_at).min())
    }

    /// Whether a decision was made for late spans alone, so that a fetch prefers any other.
    pub(crate) fn outranks(self, policy: &str, decided_at: UnixNanos) -> bool {
        let is_much_later = |first| decided_at.since(first) > RIVAL_KEEPS_MS * UnixNanos::PER_MILLI;
        only_adds_spans(policy) || self.0.is_some_and(is_much_later)
    }
}

/// Whether a keep by this policy has only added late spans to a trace.
pub(crate) fn only_adds_spans(policy: &str) -> bool {
    matches!(policy, CONTINUED | UNCHECKED)
}
