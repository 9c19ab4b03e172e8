//! The tables of an answer, which show where time goes whether or not anything has changed.

pub(super) mod calls;
pub(super) mod tree;
