//! Answers that are computed from the port `Query`, for any protocol. Nothing here knows HTTP or gRPC.

pub(crate) mod budget;
pub(crate) mod chosen;
pub(crate) mod completion;
pub(crate) mod cost;
mod cut_results;
pub(crate) mod cuts;
pub(crate) mod daily_budget;
pub(crate) mod demo;
pub(crate) mod distinct;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod find;
pub(crate) mod flow;
pub(crate) mod hints;
mod needle;
pub mod outline;
pub(crate) mod probe;
pub(crate) mod read;
pub(crate) mod search;
pub(crate) mod series;
pub(crate) mod services;
pub(crate) mod slots;
pub(crate) mod spans;
pub(crate) mod survey;
pub(crate) mod words;
