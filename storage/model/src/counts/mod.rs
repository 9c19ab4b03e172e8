//! Counts of spans before sampling, and of the traces that a search finds.

pub mod services;
pub mod survey;
