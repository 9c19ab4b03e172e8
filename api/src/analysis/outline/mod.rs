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
mod folds;
mod gaps;
mod labels;
mod loops;
mod merged;
mod own_time;
mod recovery;
mod rows;
mod spans;
mod tree;
mod waits;

#[cfg(test)]
mod compare_test;
#[cfg(test)]
mod failures_test;
#[cfg(test)]
mod outline_test;
#[cfg(test)]
mod shared_ids_test;
#[cfg(test)]
mod test_support;

pub use self::compare::compare;
pub use self::gaps::long_gaps;
pub(crate) use self::merged::Merged;
pub(crate) use self::recovery::described;
pub use self::rows::{Content, FirstError, Outline, Row, Segment};
pub use self::spans::Spans;
pub(crate) use self::waits::{Step, Waits};
pub use super::spans::UnreadableSpans;
