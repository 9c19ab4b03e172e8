//! Dry runs of a policy file.

pub(super) mod dry_run;
mod trial;
