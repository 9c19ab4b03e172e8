//! Tail-sampling policies: parsing, compilation, evaluation of spans, and decisions on compact facts.
//!
//! A policy file (`docs/reference/policies.md`) becomes a [`PolicySet`]: boolean expressions over *leaf conditions* ("some span of
//! the trace satisfies X" or "its tenant is of tier Y", one bit each), facts of the trace (duration, span count,
//! tenant), samplers on the trace id and rate limits. A [`BoundPolicy`] determines the bits of each span as it arrives,
//! and [`TierBits`] those of the tier. To decide about the trace, [`PolicySet::decide`] needs only its [`TraceFacts`]
//! and the node's [`Limiters`], and no spans.
//!
//! [`PolicySet::recompute`] can repeat every decision from the data in its verdict.

mod compile;
mod decide;
pub mod dry_run;
mod error;
mod flows;
mod import;
mod limiters;
mod other_types;
mod set;
mod yaml;

pub use decide::bound::BoundPolicy;
pub use decide::facts::{Decision, TraceFacts};
pub use decide::keys::{SamplingKey, ValueKeys};
pub use decide::leaf::LeafBits;
pub use decide::probability::fraction;
pub use decide::tiers::TierBits;
pub use decide::upstream::Upstream;
pub use error::PolicyError;
pub use flows::{Flows, LINKED};
pub use import::{Import, import_collector};
pub use limiters::Limiters;
pub use limiters::bucket::Bucket as TokenBucket;
pub use limiters::contexts::Contexts;
pub use set::PolicySet;

/// The policy of a new cluster: keep traces with errors and those slower than 1 s; keep up to 100 healthy traces a
/// second per node, rare ones first when there are more; keep the traces that are linked to a failed one.
pub const DEFAULT_POLICY: &str = include_str!("default.yaml");
/// The policy of `--keep-all`: keep every trace.
pub const KEEP_ALL_POLICY: &str = include_str!("keep_all.yaml");

#[cfg(test)]
pub(crate) mod test_support;
