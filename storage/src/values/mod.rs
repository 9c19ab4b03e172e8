//! The value index finds order ids, user ids and other values that are too many for the search index: it says which
//! pages of a block, and which frames of the journal, may contain a value. `docs/internals/formats.md` describes its files.
//!
//! [`ValueHasher`] turns the attributes of spans and resources into hashes of 64 bits. A frame has a Bloom filter of
//! its hashes. A block has runs: sorted lists from hash to page, so that the work of a lookup hardly grows with the
//! number of pages.
//!
//! The answers may name pages and frames without the value, but never leave one out that has it.
//!
//! Rules and a limit keep keys out of the runs: `page_values` gathers the keys of a page, `tenant_keys` and `block_keys`
//! choose among them, and `omissions` records the choice in the run.

mod block_keys;
mod detached;
mod filter;
mod group;
mod hash;
mod id_layout;
pub mod limits;
mod lookup;
mod merge;
mod needs;
mod omissions;
mod page_values;
mod run;
mod run_file;
mod run_writer;
mod sort;
mod store;
mod tenant_keys;

#[cfg(test)]
mod omissions_test;
#[cfg(test)]
mod run_test;

pub use block_keys::{BlockKeys, KeyChooser};
pub use detached::HeldRuns;
pub use filter::{FrameFilter, FrameHashes};
pub use hash::ValueHasher;
pub use lookup::Lookup;
pub use omissions::Omissions;
pub use run_writer::{HashedPages, PageHashes};
pub use store::{FoundPages, ValueCoverage, ValueIndex};
pub use tenant_keys::{IndexPolicy, KeyCounts, SeenKey};

pub(crate) use detached::{DetachedRun, GroupCheck, IdRunBuilder, RunCopy};
pub(crate) use id_layout::{IdEntry, IdLayout};
pub(crate) use page_values::PageValues;
