//! The columnar page: kept traces of one tenant, encoded once, rebuilt byte for byte. `docs/internals/formats.md` describes the
//! bytes.
//!
//! A page holds fragments of traces, its rows sorted by (shard, trace id, fragment). Each field of a span and each
//! attribute key has a column of its own. Columns are compressed in small groups, so that a reader fetches only those
//! that it needs.
//!
//! A repeated attribute key gets a further column. A field that is unknown or has an unusual encoding keeps its bytes, and
//! the columns have its meaning too, so searches never read those bytes. A whole span keeps its bytes only if it repeats
//! a single field such as its name, has ids of an unusual length, another trace id than its fragment, or more than
//! `limits` allow. So a rebuilt span always equals its original, and so does the hash that recognises duplicates.

mod context;
mod digest;
mod error;
mod field;
mod layout;
pub mod limits;
mod marks;
mod read;
mod renumber;
mod search;
mod shapes;
mod sums;
mod values;
mod write;

#[cfg(test)]
mod page_test;
#[cfg(test)]
pub(crate) mod testing;

pub use context::{ContextHash, StoredContext, distinct_parts, read_context};
pub use error::{CorruptPage, PageError, PageFull};
pub use field::ValueKind;
pub use marks::FragmentMark;
pub use read::names::{visit_operations, visit_texts};
pub use read::reader::{AttributeColumnView, PageBytes, PagePart, PageReader, Unpacked};
pub use read::rebuild::RebuiltSpan;
pub use search::contexts::Contexts;
pub use search::rows::PageRows;
pub use sums::{PageSums, SumRows};
pub use write::builder::{EncodedPage, FragmentHead, PageBuilder, PageSpan, PlacedFragment};
pub use write::cardinality::{Cardinality, KeyValues};

pub(crate) use digest::{Bounds, Digest, KeyList, KnownDigest};
pub(crate) use search::compare::stored_value;
pub(crate) use sums::encode_sums;
pub(crate) use write::dissect::split_attribute;
pub(crate) use write::merger::PageMerger;
pub(crate) use write::sketch::Sketch;
