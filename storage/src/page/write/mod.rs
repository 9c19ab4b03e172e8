//! Builds a page: splits spans into fields and encodes these as columns.

pub(crate) mod builder;
pub(crate) mod cardinality;
pub(crate) mod dissect;
pub(crate) mod encoder;
pub(crate) mod keys;
mod recent;
pub(crate) mod sketch;
