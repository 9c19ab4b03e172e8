//! The outline of a trace: its spans as rows in display order, with errors, groups and the critical path. The web page
//! and the command line display the same outline.
//!
//! Everything is a pure function of the spans. Ids come from clients: they may be missing, duplicated or cyclic. A
//! chain of spans may be as long as the trace, so nothing here is recursive.

mod ahead;
mod clocks;
mod columns;
mod compare;
mod critical_path;
mod failures;
mod fault;
mod folds;
mod gaps;
mod own_time;
mod rows;
mod spans;
mod tree;
mod wire;

#[cfg(test)]
mod compare_test;
#[cfg(test)]
mod outline_test;
#[cfg(test)]
mod shared_ids_test;
#[cfg(test)]
mod test_support;

pub use self::compare::compare;
pub(crate) use self::fault::{Fault, FieldText};
pub use self::gaps::long_gaps;
pub use self::rows::{Content, FirstError, Outline, Row, Segment};
pub(crate) use self::spans::{Names, id_number, kind_number};
pub use self::spans::{Spans, UnreadableSpans};
pub(crate) use self::wire::SpanMessage;
