//! Tests of the repository's rules and of the built program. They are one test binary, because each would link the
//! whole program.

// clippy.toml allows these in test functions only, not in their helpers.
#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used)]

mod access;
mod allocator;
mod architecture;
mod backup;
mod browser;
mod deploy;
mod doctor;
mod documents;
mod explain;
mod exporters;
mod link_certificates;
mod policies;
mod searching;
mod services;
mod spellings;
mod transfer;
