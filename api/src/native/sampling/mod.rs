//! The routes that show the effect and the cost of sampling.

pub(super) mod cost;
pub(super) mod dry_run;
mod trial;
