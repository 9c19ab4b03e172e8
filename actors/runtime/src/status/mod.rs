//! The progress and the load of a node, for the status page and the metrics.

pub(crate) mod bounds;
pub(crate) mod copy_progress;
pub(crate) mod gauges;
pub(crate) mod label;
pub(crate) mod progress;
pub(crate) mod stage;
pub(crate) mod start_phase;
pub(crate) mod top_attributes;
