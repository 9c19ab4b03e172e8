//! The port for dry runs, which show what a policy file would have done with the recent traces in the journals.

use std::cmp::Reverse;
use std::time::Duration;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::PolicySet;
use super::decide::leaf::{LeafTest, ValueTest};
use crate::future::PortFuture;
use crate::ids::{TenantId, TraceId, UnixNanos};
use crate::limits::{DRY_RUN_EXAMPLES, KEY_TABLE_BYTES, MAX_REGEX_BYTES, PAID_CONTEXTS};
use crate::search::Receipt;

/// Replays the journals of the cluster under another policy.
pub trait DryRuns: Send + Sync {
    /// Compares the recorded verdicts with those of a file, and changes nothing. `progress` gets the part of the work
    /// that is done, 0 to 1, several times a second. Dropping the future ends the work on all nodes.
    ///
    /// # Errors
    /// `Unavailable` when a node is short of memory or has too many dry runs; `Timeout` when it takes too long.
    fn run<'a>(
        &'a self,
        request: DryRunRequest,
        progress: &'a (dyn Fn(f64) + Send + Sync),
    ) -> PortFuture<'a, DryRunAnswer>;
}

/// A file to try on the traces of a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DryRunRequest {
    /// The tenant whose traces are compared.
    pub tenant: TenantId,
    /// The caller may read all tenants, so their traces take their parts of the rate limits. Otherwise nothing about
    /// them affects the answer.
    pub may_read_all: bool,
    /// The text of a valid policy file.
    pub yaml: String,
    /// Its `decision.idle` in milliseconds.
    pub idle_ms: u64,
    /// The length of the window.
    pub last: Duration,
}

/// The result of a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DryRunAnswer {
    /// The sums over the nodes that answered.
    pub sums: DryRunSums,
    /// Operations that have kept traces now and would have none, the rarest first.
    pub lost_operations: Vec<LostOperation>,
    /// The window begins later than was asked for, because a journal has no older spans.
    pub begins_late: bool,
    /// The window ends early, because a node has replayed as much as it may.
    pub ends_early: bool,
    /// The window, in which the first spans of the compared traces arrived, and the parts that are missing.
    pub receipt: Receipt,
}

/// An operation of which no trace would be kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostOperation {
    /// The kept traces that have it now.
    pub traces: u64,
    /// Its service.
    pub service: String,
    /// The name of its spans.
    pub operation: String,
}

/// Identifies an operation of a service on all nodes.
#[must_use]
pub fn operation_key(service: &str, operation: &str) -> u64 {
    xxh3_64_with_seed(operation.as_bytes(), xxh3_64(service.as_bytes()))
}

/// The sums of a dry run, for one node or for several.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DryRunSums {
    /// The traces that both policies have decided.
    pub traces: u64,
    /// The traces that a policy has really kept.
    pub current: Volume,
    /// The traces that the file keeps.
    pub tried: Volume,
    /// The decisions of the file's policies, by ordinal. Policies at the end without any are absent.
    pub policies: Vec<PolicySums>,
    /// Dropped traces that the file keeps.
    pub gained: Changed,
    /// Kept traces that the file drops.
    pub lost: Changed,
    /// The lost traces with an error.
    pub lost_errors: Changed,
    /// Traces that users have promoted; they are not compared.
    pub promoted: u64,
    /// Traces that were dropped, and then kept because they are linked to a failed one. They count as kept.
    pub linked: u64,
    /// Traces that lack one of the two verdicts; they are not compared.
    pub undecided: u64,
    /// Traces that the tenant's budget would drop although the file keeps them.
    pub over_budget: u64,
    /// Compared traces that a policy other than the one in force has decided.
    pub of_earlier_policy: u64,
    /// Kept traces with more operations than a dry run remembers.
    pub with_unlisted_operations: u64,
    /// Spans in the tenant's newest pages, as a sample of their size on disk.
    pub stored_spans: u64,
    /// Bytes of these pages.
    pub stored_bytes: u64,
}

/// An amount of traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Volume {
    /// Their number.
    pub traces: u64,
    /// Their spans, without duplicates.
    pub spans: u64,
    /// The bytes of these as received.
    pub bytes: u64,
}

/// The traces that one policy decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PolicySums {
    /// The traces that it keeps.
    pub kept: Volume,
    /// The number that it drops.
    pub dropped: u64,
}

/// Traces whose verdict changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changed {
    /// Their number.
    pub traces: u64,
    /// The newest ones with their arrival, the newest first: the journal keeps these for longest.
    pub examples: Vec<(UnixNanos, TraceId)>,
}

/// Adds without overflow, because the numbers may come from another node.
fn increase(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

impl Volume {
    /// Adds other traces.
    pub fn add(&mut self, other: Self) {
        increase(&mut self.traces, other.traces);
        increase(&mut self.spans, other.spans);
        increase(&mut self.bytes, other.bytes);
    }
}

impl Changed {
    /// Counts a trace.
    pub fn count(&mut self, arrival: UnixNanos, trace_id: TraceId) {
        self.traces += 1;
        self.offer((arrival, trace_id));
    }

    fn offer(&mut self, example: (UnixNanos, TraceId)) {
        let place = self
            .examples
            .binary_search_by_key(&Reverse(example), |known| Reverse(*known));
        if let Err(place @ ..DRY_RUN_EXAMPLES) = place {
            self.examples.insert(place, example);
            self.examples.truncate(DRY_RUN_EXAMPLES);
        }
    }

    fn add(&mut self, other: &Self) {
        increase(&mut self.traces, other.traces);
        for example in &other.examples {
            self.offer(*example);
        }
    }
}

impl DryRunSums {
    /// The sums of the policy with this ordinal.
    pub fn policy(&mut self, ordinal: usize) -> &mut PolicySums {
        if self.policies.len() <= ordinal {
            self.policies.resize(ordinal + 1, PolicySums::default());
        }
        &mut self.policies[ordinal]
    }

    /// Adds the sums of other shards.
    pub fn add(&mut self, other: &Self) {
        self.current.add(other.current);
        self.tried.add(other.tried);
        for (ordinal, more) in other.policies.iter().enumerate() {
            let sum = self.policy(ordinal);
            sum.kept.add(more.kept);
            increase(&mut sum.dropped, more.dropped);
        }
        self.gained.add(&other.gained);
        self.lost.add(&other.lost);
        self.lost_errors.add(&other.lost_errors);
        for (sum, more) in [
            (&mut self.traces, other.traces),
            (&mut self.promoted, other.promoted),
            (&mut self.linked, other.linked),
            (&mut self.undecided, other.undecided),
            (&mut self.over_budget, other.over_budget),
            (&mut self.of_earlier_policy, other.of_earlier_policy),
            (
                &mut self.with_unlisted_operations,
                other.with_unlisted_operations,
            ),
            (&mut self.stored_spans, other.stored_spans),
            (&mut self.stored_bytes, other.stored_bytes),
        ] {
            increase(sum, more);
        }
    }
}

impl PolicySet {
    /// True when the file has a rate limit, which the tenants of a node share.
    #[must_use]
    pub fn has_rate_limits(&self) -> bool {
        !self.limiters().is_empty()
    }

    /// The names of the policies, in the order of their ordinals.
    pub fn policy_names(&self) -> impl Iterator<Item = &str> {
        let names = (0..).map(|ordinal| self.policy_name(ordinal));
        names.take_while(|name| !name.is_empty())
    }

    /// A generous estimate of its memory in bytes, with its limiters and that of the budgets. A filter counts as one
    /// regular expression, and each limiter as a `dynamic` one.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let patterns = self.leaves().iter().map(|leaf| match &leaf.test {
            LeafTest::Attribute {
                test: ValueTest::Match(patterns),
                ..
            } => patterns.len(),
            LeafTest::Filter(..) => 1,
            _ => 0,
        });
        let tables = (self.limiters().len() + 1) * KEY_TABLE_BYTES + 16 * PAID_CONTEXTS;
        (patterns.sum::<usize>() * MAX_REGEX_BYTES + tables + 4 * self.yaml().len()) as u64
    }
}
