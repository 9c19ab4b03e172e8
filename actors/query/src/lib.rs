//! Queries: a trace by its id, searches, names, surveys, time series. A module imports only those of later rows.
//!
//! | module | does |
//! |---|---|
//! | `port`, `server` | answer clients, and the coordinators of other nodes |
//! | `kinds` | each kind of query with its work, its merge and its messages; knows no tier |
//! | `coordinator` | admits a query, asks the holders of its data, and turns to others if one fails; knows no kind |
//! | `message` | the parts that messages between nodes share |
//! | `store` | reads live traces, blocks and archives |
//! | `plan` | which node is asked for what; pure |
//! | `coverage`, `paid`, `limits` | what was not read and why, credit for memory, and bounds |
//!
//! Conditions on traces are evaluated by `spandrel_model::search_plan` on live entries and summaries, and those on spans
//! by `spandrel_model::evaluate::Condition` on frames and pages.

#![allow(missing_docs)] // a crate of the node alone: most names say what a comment would repeat

mod coordinator;
mod coverage;
mod kinds;
pub mod limits;
mod message;
mod paid;
mod plan;
mod port;
mod server;
mod store;

pub use coordinator::{Coordinator, CoordinatorParts};
pub use coverage::NEXT_PAGE_GOES_ON;
pub use server::QueryServer;
#[cfg(any(test, debug_assertions))]
pub use server::message_oracle::check_any;
pub use store::QueryPort;
