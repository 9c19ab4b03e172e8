//! Policies, their verdicts, and the summaries of kept traces.

pub mod policy;
pub mod summary;
pub mod verdict;
