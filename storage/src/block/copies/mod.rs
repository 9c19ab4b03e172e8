//! Compares a block with its copies on other nodes, and exports the fragments that they or the archives lack.

pub(crate) mod damaged;
pub(crate) mod export;
#[cfg(test)]
mod export_test;
pub(crate) mod frozen;
mod ids;
pub(crate) mod inventory;
#[cfg(test)]
mod inventory_test;
pub(crate) mod packed;
mod repeats;
