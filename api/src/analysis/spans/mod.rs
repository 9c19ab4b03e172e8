//! The spans of a trace as a bounded table, with a few numbers for each span and each name once. Outlines, loops, flows,
//! the doctor and Jaeger's API add their own columns. Ids come from clients, and may be missing, repeated or cyclic.

mod decoded;
mod names;
mod scope;
mod table;
mod untimed;

pub use self::decoded::UnreadableSpans;
pub(crate) use self::decoded::{Decoded, decode, id_number};
pub(crate) use self::names::{Name, Names, beginning};
pub(crate) use self::table::{Columns, Span, Table};
pub(crate) use scope::Scope;
