//! Archives: the form in which traces lie in an object store. `docs/internals/formats.md` describes the bytes.
//!
//! An archive has the traces that one block had of one tenant, for some or all shards. Its body consists of formats that
//! blocks have too: the pages (*parts*), their summaries, a run from attribute values to parts, and a run from trace ids
//! to parts. The body is cut into objects, and the [`Head`] says where each piece lies. A [`Manifest`] lists the
//! archives of an hour, and the [`Catalogue`] is a node's copy of all manifests, heads and trace ids.
//!
//! Invariants:
//! - An archive has exactly the spans of its tallies.
//! - The objects of an archive are named by the hash of their content, so a repeated or delayed write is harmless.
//! - Every piece lies within one object and has a checksum, so it takes one request and fails alone.
//!
//! Nothing here talks to a store: callers send the [`Request`]s and pass the bytes in.

mod catalogue;
mod codec;
mod columns;
mod continued;
mod error;
mod head;
pub mod limits;
mod manifest;
pub mod names;
mod part;
mod request;
mod restored;
mod settings;
mod vocabulary;
mod writer;

#[cfg(test)]
mod archive_test;
#[cfg(test)]
mod catalogue_test;

pub use catalogue::{Catalogue, CatalogueHour, Filing};
pub use columns::PartColumns;
pub use continued::decode_continued;
pub use error::ArchiveError;
pub use head::{BodyObject, Head, IdGroups, Part};
pub use manifest::{ArchiveEntry, ArchiveId, Manifest, shards_to_read};
pub use request::Request;
pub use restored::RestoredObjects;
pub use settings::{SavedDocument, SavedSettings};
pub use vocabulary::Vocabulary;
pub use writer::{ArchiveSource, ArchiveWriter, Object};
