//! Spandrel's binary, server and client in one: the command line, the settings, the composition of a node from the
//! other crates, the trace waterfall in the terminal, and the generator of demonstration traffic, which is also the
//! load generator.
//!
//! Invariants:
//! - No logic of the product: the other crates decide, store and respond.
//! - Text from spans is hostile. Everything that reaches a terminal is escaped first (`waterfall::escape`).
//!
//! [`config`] turns flags, environment, file and defaults into one typed value, checked once. [`commands`] has a file
//! for each command; `node/start.rs` composes the server. [`program`] gets its clock as an argument:
//! `examples/shifted_clock.rs` is the same program with a clock that the chaos runner shifts.
//!
//! `tests/architecture` checks rules of the whole repository, such as the direction of imports and the length of
//! files. `SPANDREL_UPDATE_GOLDEN=1` rewrites the drawings in `waterfall/testdata` and `docs/reference/commands.md`.

mod allocator;
pub mod authority;
pub mod cli;
mod client_tls;
pub mod commands;
pub mod config;
mod container;
pub mod data_dir;
pub mod demo;
mod exporter;
mod founding;
pub mod host_port;
pub mod hub_links;
pub mod key_file;
mod link_expiry;
pub mod link_streams;
mod listener;
mod local_token;
pub mod output;
mod private;
pub mod program;
pub mod progress;
mod small_disk;
pub mod store;
pub mod system_clock;
mod text_file;
mod user_path;
pub mod waterfall;
