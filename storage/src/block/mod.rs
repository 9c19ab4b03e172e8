//! Block files: the pages, resources, locators and summaries of one time bucket, in one redb file each.
//! `docs/internals/formats.md` describes the tables.
//!
//! Kept traces are committed as pages with their summaries in one durable transaction. Pages are not journaled, which
//! would write every kept span twice: the spans stay in the journal until the transaction has returned. Traces are
//! found by id through a filter and the locator, and searched on the columns of the pages. Retention removes whole
//! files.
//!
//! A page that the disk wrote to the wrong place has valid checksums and wrong keys, and redb follows its branches
//! without noticing. So every walk over a table checks that its keys were asked for and ascend, and a fetch that finds
//! nothing checks the neighbours of the key (`error`, `misdirected_test`). A misplaced page above the leaves is found
//! only when nodes compare their blocks.

mod continued;
mod copies;
mod digests;
mod error;
mod file;
mod filter;
pub mod limits;
mod locators;
mod losses;
mod markers;
mod migrate;
mod open_files;
mod read;
mod schema;
mod store;
mod summaries;
mod write;

#[cfg(test)]
mod block_life_test;
#[cfg(test)]
pub(crate) mod block_test;
#[cfg(test)]
mod failed_sync_test;
#[cfg(test)]
mod losses_test;
#[cfg(test)]
mod misdirected_test;

pub use continued::ContinuedTrace;
pub use copies::export::{BlockExport, PagePlace, Wanted};
pub use copies::frozen::{BlockVersion, Census, CensusTaker, FrozenBlock, ShardTallies};
pub use copies::inventory::{Inventory, Slice, Tally};
pub use error::BlockError;
pub use read::FragmentLocation;
pub use read::distinct::Counting;
pub use read::fragments::VisitSpan;
pub use read::scan::{FoundFragment, find_fragments};
pub use read::snapshot::{BlockSnapshot, ListedPage};
pub use store::{BlockInfo, BlockOptions, BlockStore};
pub use write::builder::{BlockWriteBuilder, PageMemory, SpanAmount};
pub use write::commit::BlockWrite;
pub use write::rewrite::BlockRewrite;

pub(crate) use copies::packed::page_of;
pub(crate) use error::{corrupt, panic_as_damage};
pub(crate) use write::commit::durable;
