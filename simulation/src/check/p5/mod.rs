//! P5: searches, lists and series agree with what the clients sent.

mod names;
pub(super) mod search;
pub(super) mod series;
pub(super) mod truth;
