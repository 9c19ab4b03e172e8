//! Tests with whole nodes in one process. They form one program, because linking each test file separately would take
//! longer.

// clippy.toml exempts only functions that are marked as tests, not their helpers.
#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used)]

mod access;
mod accidents;
mod bounds;
mod copies;
mod counts;
mod deletion;
mod dropped;
mod dry_run;
mod erasure;
mod error_reserve;
mod fairness;
mod flows;
mod full_disk;
mod inventory;
mod late;
mod limits;
mod membership;
mod migrate;
mod mover;
mod node;
mod pages;
mod peer_bytes;
mod policy;
mod rates;
mod replica_count;
mod replication;
mod retention;
mod returning;
mod sampling;
mod settings;
mod store_accidents;
mod support;
mod takeover;
