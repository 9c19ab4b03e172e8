//! Admission of spans: memory credit, the windows of tenants, the reserve for errors, and the pressure of memory, disk
//! and followers. Scans and background work are admitted here too, so that they leave room for spans.

pub(crate) mod background;
mod backpressure;
pub(crate) mod connections;
pub(crate) mod credit_wait;
pub mod disk_hang;
pub(crate) mod disk_room;
pub(crate) mod error_reserve;
pub(crate) mod fair_shares;
pub(crate) mod follower_pressure;
pub(crate) mod pressure;
pub(crate) mod reads;
pub(crate) mod scans;
