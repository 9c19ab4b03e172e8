//! The settings of a cluster, and the ports through which clients reach a node.

pub mod cluster;
pub mod cold;
pub mod disk_forecast;
pub mod edits;
pub mod ports;
pub mod settings;
pub mod tenancy;
