//! Reads a page: its columns, the names of its attributes, and its spans byte for byte.

mod encoded;
pub(crate) mod hashes;
pub(crate) mod names;
mod projected;
pub(crate) mod reader;
pub(crate) mod rebuild;
mod sizes;
pub(crate) mod times;
mod varints;
