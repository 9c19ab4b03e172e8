//! Queries: a trace by its id, searches, names, surveys, time series.
//!
//! | module | does |
//! |---|---|
//! | `coordinator` | answers a client: plans which nodes to ask, asks them, merges their responses |
//! | `server` | answers the coordinators of other nodes |
//! | `port` | one node's part of a response, for both |
//! | `trace`, `search`, `names`, `dropped` | the queries over one node's data |
//! | `cells` | which node counts which hours of which shards, for series and surveys |
//! | `series` | the sums of time series over some cells of one node |
//! | `survey` | counts all traces of some cells that a filter finds |
//! | `planned`, `index_use`, `sources`, `live`, `needles`, `columns`, `verify` | where a search finds candidates, and how it checks them; `search` evaluates whole traces |
//! | `whole`, `paid` | read whole traces, and pay for memory that grows, for searches and series |
//! | `cold` | reads the archives of moved hours, on the coordinator, after the nodes have answered |
//! | `message` | the protobuf messages between coordinator and server |
//!
//! Conditions on traces are evaluated by `spandrel_model::search_plan` on live entries and summaries, and those on spans
//! by `spandrel_model::evaluate::Condition` on frames and pages.

#![allow(missing_docs)] // a crate of the node alone: most names say what a comment would repeat

mod cells;
mod cold;
mod columns;
mod coordinator;
mod dropped;
mod first_keep;
mod found;
mod frame_spans;
mod gate;
mod index_use;
pub mod limits;
mod live;
mod message;
mod missing;
mod names;
mod needles;
mod paid;
mod part;
mod pieces;
mod plan;
mod planned;
mod port;
mod reader;
mod readers;
mod removals;
mod search;
mod series;
mod server;
mod sources;
mod stored_ids;
mod survey;
mod trace;
mod verify;
mod whole;

pub use coordinator::{Coordinator, CoordinatorParts};
pub use found::{Reached, SearchPart};
#[cfg(any(test, feature = "testing"))]
pub use message::check_any;
pub use part::NodePart;
pub use port::QueryPort;
pub use server::QueryServer;

pub(crate) use port::{block_error, storage_error, stored_decision, stored_fragments};
