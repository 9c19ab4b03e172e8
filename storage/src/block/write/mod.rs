//! Changes a block: commits pages, seals it, and removes tenants from it.

pub(crate) mod builder;
pub(crate) mod commit;
pub(crate) mod marks;
pub(crate) mod prune;
pub(crate) mod rewrite;
#[cfg(test)]
mod rewrite_test;
pub(crate) mod seal;
