//! Tests with real processes, in one program, since each test program links the whole crate.

// clippy.toml's exception covers only functions that are marked as tests, not their helpers.
#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used)]

mod attribute_rules;
mod cluster;
mod cluster_cut_off;
mod cluster_inventory;
mod cluster_join;
mod cluster_kill;
mod cluster_memory;
mod cluster_pause;
mod cluster_recover;
mod cluster_ten_nodes;
mod command_line;
mod damaged_index;
mod helm;
mod kill_minus_nine;
mod limits_shown;
mod memory;
mod monitoring;
mod overload;
mod pressure;
mod recordings;
mod released_client;
mod s3;
mod search_conditions;
mod second_process;
mod settings;
mod tempo;
mod tenants;
mod torn_frame;
mod turn;
