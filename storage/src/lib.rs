//! The disk of a node: the [`journal`] of everything acknowledged, the columnar [`page`]s and [`block`] files of what
//! was kept, the search [`index`] over them, the index of attribute [`values`], the [`archive`]s of the cold tier, and
//! [`disk`], the trait through which every file is opened.
//!
//! Invariants:
//! - Data that a commit has returned for survives a power loss.
//! - Every frame, page, batch of summaries and index segment has a checksum of its own and fails alone.
//! - Both indexes are derived from the blocks and may be deleted at any time.
//!
//! May depend on `model`. Owns redb, tantivy and zstd: none of their types leaves the crate, except through
//! `Backend`, which lets redb use a disk, and `GuardedWrites`. Must never know an actor or a socket, read a clock or start a
//! thread: every call blocks, the caller chooses the thread and passes the time. The crate decides nothing: its callers
//! say which traces are kept, and when to trim and expire.
//!
//! The bytes are described in `docs/internals/formats.md`. Tests with [`disk::SimulatedDisk`], which loses, tears and fails
//! writes: `tests/journal_crash.rs` and `src/block/block_test.rs` crash at seeded points,
//! `tests/journal_failed_sync.rs` fails every sync. `tests/journal_salvage.rs` flips bytes in every page.

pub mod archive;
pub mod block;
mod bloom;
pub mod byte_cache;
mod compression;
pub mod counts;
pub mod disk;
pub mod guard;
pub mod index;
pub mod journal;
pub mod limits;
pub mod page;
mod reopened;
pub mod values;
mod wire;
