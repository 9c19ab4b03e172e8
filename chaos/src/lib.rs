//! Spandrel under real faults: real processes, real kills, and an oracle for the promises.
//!
//! A test starts nodes with [`node_process`], sends them what [`workload`] makes, notes in [`history`] what was
//! acknowledged, breaks something, and asks [`oracle`] which promise the responses break. The first two touch the
//! machine; the last two are pure, so that the simulation uses them as they are.
//!
//! For several nodes, [`cluster_process`] makes a cluster, [`load`] is its clients, [`link_proxy`] cuts nodes off, and
//! [`examination`] queries every node. A node may have a disk ([`small_disk`]) and a clock ([`shift_file`]) of its own.
//!
//! The program of this crate (`main.rs`) strikes a cluster under load with one fault after the other; [`attempts`] is
//! the history of its clients. It also measures how well [`tenants`] are kept apart.
//!
//! **API boundary.** Tests know the API, the metrics and the names of files, and never look inside a node.
//!
//! # Not verified
//! - Faults that the operating system does not produce on demand: torn writes and lost syncs are left to the
//!   simulation.
//! - Two nodes at fault at once.
//! - Shares of successful exports and the time for which exports are refused: both are printed, not judged.

pub mod attempts;
pub mod cluster_process;
pub mod examination;
pub mod history;
pub mod http;
pub mod limits;
pub mod link_proxy;
pub mod load;
pub mod node_process;
pub mod observe;
pub mod oracle;
pub mod ports;
pub mod shift_file;
pub mod small_disk;
pub mod tenants;
pub mod workload;
