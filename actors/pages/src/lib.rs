//! Pages: moves kept traces from the journal to the blocks and the index, and repairs stored data between nodes.
//!
//! | module | does |
//! |---|---|
//! | `pager` | builds pages from kept traces, ships them to followers, and stores the pages that a primary ships |
//! | `indexer` | adds the summaries of pages to the index |
//! | `value_indexer` | adds the attribute values of pages to the value index |
//! | `re_replication` | copies stored data that has too few holders |
//! | `moves` | moves older hours from full disks to emptier ones |
//! | `anti_entropy` | compares stored data with its other holders, and fetches the spans that this node lacks |
//! | `erasure` | writes blocks again without erased traces |
//!
//! [`Pages`] starts all actors.

#![allow(missing_docs)] // internal to the node; comments would repeat most names

mod anti_entropy;
mod erasure;
mod error;
mod indexer;
pub mod limits;
mod meters;
mod moves;
mod pager;
mod pages;
mod re_replication;
mod value_indexer;

pub use erasure::{has_erased, remove_outdated_indexes, rewrite_block};
pub use error::WriteError;
#[cfg(any(test, debug_assertions))]
pub use pager::check_any;
pub use pager::{Compared, SpansFrom, commit_pages};
pub use pages::{FlushError, PageParts, Pages};
pub use value_indexer::index_values;
