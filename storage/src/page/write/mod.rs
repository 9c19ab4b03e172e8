//! Builds a page: from the fields of spans, or from the columns of other pages.

pub(crate) mod builder;
pub(crate) mod cardinality;
pub(crate) mod columns;
pub(crate) mod dissect;
pub(crate) mod encoder;
pub(crate) mod keys;
pub(crate) mod merger;
mod recent;
pub(crate) mod sketch;
