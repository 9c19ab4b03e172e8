//! The search index over the summaries of the blocks: per bucket some tantivy segments, each one file, and a manifest
//! that names the valid segments and the last summary that they cover. `docs/internals/formats.md` describes the files.
//!
//! The index is derived: whatever is wrong with it, it is dropped and built again from the block. It answers conditions
//! on service, operation and status of one span exactly, because a document holds the combinations that occurred. For
//! conditions on attributes it mostly narrows the candidates. No threads, no clock.
//!
//! A segment is written under a temporary name, synced and renamed, then the manifest in the same way. Files that no
//! manifest names are removed at start, and so is the index of a bucket whose manifest is damaged. An index of another
//! block is not used. To drop a bucket, its manifest is removed durably before its segments. A segment's checksum is
//! compared when it is first opened, not at start, which would read the whole index.

mod blob;
mod build;
mod cache;
mod error;
mod limits;
mod manifest;
mod names;
mod query;
mod schema;
mod search;
mod segment;
mod store;
mod survey;
mod term_table;
mod terms;
mod write;

#[cfg(test)]
mod damage_test;
#[cfg(test)]
mod index_test;

pub use error::IndexError;
pub use limits::{DEFAULT_OPEN_SEGMENTS, MAX_HITS, MAX_INDEX_NAMES, MAX_SEGMENT_DOCUMENTS};
pub use query::covers;
pub use search::{IndexAnswer, IndexHit, IndexQuery};
pub use store::{IndexOptions, IndexStore};
pub use survey::{IndexSnapshot, IndexedTrace, SegmentPart};
