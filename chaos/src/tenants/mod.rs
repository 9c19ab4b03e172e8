//! Tenants on real nodes: one that sends too much beside one that does not, and thousands at once.
//!
//! A scenario fails when a promise that does not depend on the machine's speed is broken. It returns the times.

mod many;
mod neighbours;
mod sender;

pub use many::{Many, ManyReport};
pub use neighbours::{Neighbours, NeighboursReport};
