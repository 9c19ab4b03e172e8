//! Parses and checks the text that people type: ids, times, conditions and cursors.

pub(crate) mod conditions;
pub(crate) mod cursor;
pub(crate) mod declared;
pub(crate) mod error;
pub(crate) mod jaeger;
#[cfg(any(test, debug_assertions))]
pub(crate) mod oracle;
pub(crate) mod parameters;
pub(crate) mod query;
pub(crate) mod scope;
pub(crate) mod search_text;
pub(crate) mod series;
pub(crate) mod services;
pub(crate) mod tag;
pub mod time;
pub mod trace_id;
