//! The kinds of query. Each reads a store, merges the answers of several holders, and has its messages between nodes. None
//! knows where a span lies.

pub(crate) mod counts;
pub(crate) mod divided;
pub(crate) mod names;
pub(crate) mod search;
pub(crate) mod series;
pub(crate) mod survey;
pub(crate) mod trace;
