//! Counts of all spans before sampling: calls, errors and durations by service, and the edges between services.
//!
//! Spans and edges are both [`Rows`] with four names and a [`CallCounts`]. A node counts into its [`CountTable`], and saves
//! that to sheets, one for each tenant and minute. Queries add sheets up.
//!
//! Invariant: a bound never loses a count. It replaces names by [`OTHER`], so totals stay true.

mod answers;
mod call_counts;
mod erased;
mod hosts;
mod keys;
pub mod limits;
mod map;
#[cfg(test)]
mod map_test;
mod parts;
mod places;
mod propagation;
mod range;
mod rows;
mod scopes;
mod statistics;
mod table;
mod totals;
mod withdrawn;

pub use answers::{
    Grouping, KindFilter, MapAnswer, MapEdge, MapNode, MapRequest, NodeType, Scoping,
    ServiceTotals, SpanTotal, StatisticsAnswer, StatisticsRequest, StatisticsSeries, StepValues,
};
pub use call_counts::CallCounts;
pub use erased::{ErasedNames, ListedNames, NameUses, names_containing};
pub use keys::{Correction, EdgeKind, OTHER, RowKey, Subject, UNKNOWN, UNNAMED};
pub use map::EdgeSums;
pub use parts::{parts_of, put_address, put_scope};
pub use propagation::{Propagation, PropagationCheck};
pub use range::{CountRange, CountedAt, Minute};
pub use rows::{Cell, Detail, Row, RowBounds, Rows};
pub use statistics::StatisticsSums;
pub use table::{CountTable, Counted, TenantCounter};
pub use totals::Totals;
