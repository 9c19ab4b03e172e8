//! The resources and scopes of traces, which a budget pays for as cost counts them: each pair once in an hour.

use std::collections::BTreeSet;

use crate::ids::UnixNanos;
use crate::otlp::RawContext;

/// Distinct pairs of a resource and a scope, each as a short hash and a size.
#[derive(Debug, Clone, Default)]
pub struct Contexts(BTreeSet<(u32, u32)>);

impl Contexts {
    /// Adds a pair unless it has it.
    #[allow(clippy::cast_possible_truncation)] // a part of the hash is enough, and requests are smaller than 4 GiB
    pub fn insert(&mut self, context: &RawContext<'_>) {
        self.0
            .insert((context.cost_hash() as u32, context.cost_bytes() as u32));
    }

    /// Its memory in bytes. The nodes of the tree are at least half full, except the first.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        128 + 16 * self.0.len()
    }
}

/// The resources and scopes that a tenant has paid for in the current hour.
#[derive(Debug, Clone, Default)]
pub(super) struct Paid {
    hour: u64,
    contexts: Contexts,
}

impl Paid {
    /// Forgets all in a new hour, or if they are more than `most`.
    pub(super) fn advance(&mut self, now: UnixNanos, most: usize) {
        let hour = now.0 / UnixNanos::PER_HOUR;
        if hour != self.hour || self.contexts.0.len() > most {
            (self.hour, self.contexts) = (hour, Contexts::default());
        }
    }

    /// The bytes of those that are still to be paid for.
    pub(super) fn due(&self, contexts: &Contexts) -> u64 {
        let unpaid = contexts.0.difference(&self.contexts.0);
        unpaid.map(|&(_, bytes)| u64::from(bytes)).sum()
    }

    pub(super) fn add(&mut self, contexts: &Contexts) {
        self.contexts.0.extend(&contexts.0);
    }
}
