//! Evaluates compiled policies: conditions on single spans, the facts of a trace, and the expressions over both.

pub(crate) mod bound;
#[cfg(test)]
mod decide_test;
pub(crate) mod expression;
pub(crate) mod facts;
pub(crate) mod keys;
pub(crate) mod leaf;
mod outcome;
pub(crate) mod priority;
pub(crate) mod probability;
#[cfg(test)]
mod properties_test;
pub(crate) mod tiers;
#[cfg(test)]
mod tiers_test;
#[cfg(test)]
mod types_test;
pub(crate) mod upstream;
