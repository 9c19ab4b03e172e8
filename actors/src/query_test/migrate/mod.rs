//! Queries of data that earlier releases have stored.

mod blocks;
mod summaries;
