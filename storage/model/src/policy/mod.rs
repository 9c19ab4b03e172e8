//! Tail-sampling policies: parsing, compilation, evaluation of spans, and decisions on compact facts.
//!
//! A policy file (`docs/policy.md`) becomes a [`PolicySet`]: boolean expressions over *leaf conditions* ("some span of
//! the trace satisfies X", one bit each), facts of the trace (duration, span count, tenant), samplers on the trace id
//! and rate limits. A [`BoundPolicy`] determines the bits of each span as it arrives. To decide about the trace,
//! [`PolicySet::decide`] needs only its [`TraceFacts`] and the node's [`Limiters`], and no spans.
//!
//! [`PolicySet::recompute`] can repeat every decision from the data in its verdict.

mod bound;
mod bucket;
mod compile;
mod compile_conditions;
mod compile_limits;
mod emit;
mod error;
mod expression;
mod facts;
mod fields;
mod import;
mod import_composite;
mod import_find;
mod import_policy;
mod import_values;
mod leaf;
mod limiters;
mod other_types;
mod priority;
mod probability;
mod re2;
mod set;
mod shared_bucket;
mod throughput;
mod tree;
mod upstream;
mod values;

pub use bound::BoundPolicy;
pub(crate) use emit::quote;
pub use error::PolicyError;
pub use facts::{Decision, TraceFacts};
pub use import::{Import, import_collector};
pub use leaf::LeafBits;
pub use limiters::Limiters;
pub use set::PolicySet;
pub use upstream::Upstream;
pub(crate) use upstream::derived_randomness;

/// The policy of a new cluster: keep traces with errors and those slower than 1 s; keep up to 100 healthy traces a
/// second per node, and sample them down to that rate when there are more.
pub const DEFAULT_POLICY: &str = include_str!("default.yaml");
/// The policy of `--keep-all`: keep every trace.
pub const KEEP_ALL_POLICY: &str = include_str!("keep_all.yaml");

#[cfg(test)]
mod decide_test;
#[cfg(test)]
mod errors_test;
#[cfg(test)]
mod import_test;
#[cfg(test)]
mod limiters_test;
#[cfg(test)]
mod properties_test;
#[cfg(test)]
mod test_support;
#[cfg(test)]
mod types_test;
