//! The one evaluator of queries.
//!
//! A source of spans implements [`SpanRows`]: [`MessageRows`] for messages, `BatchRows` for policies, and the storage
//! crate for pages. It supplies columns, and shows its distinct values to a [`Probe`]. All meaning is here,
//! so every source gives the same answer.

mod batch;
mod column;
mod compare;
mod condition;
mod expression;
mod fields;
mod implied;
mod key_sizes;
mod messages;
mod needles;
mod needs;
mod prepare;
mod probe;
mod projection;
mod rows;
mod series;
mod text;
mod trace;
mod wanted;

#[cfg(test)]
mod condition_test;

pub use column::Column;
pub use condition::{Condition, ContextMatch};
pub use fields::{AttributeFields, Intrinsic, Nested, attribute_value, context_value, leads_to};
pub use key_sizes::{KeyNumber, KeySizes};
pub use messages::MessageRows;
pub use needs::Need;
pub use probe::{AttributeProbe, Probe};
pub use projection::Projection;
pub use rows::{Evidence, RowsError, SpanRows, all_rows, set_rows};
pub use series::{Accumulator, SeriesError, WeightedRows, check_series, finish, upstream_weights};
pub use trace::{Spanset, TraceColumns, TraceQuery, TraceRows};

pub(crate) use batch::BatchRows;
pub(crate) use expression::computed;
pub(crate) use prepare::longer_keys;
pub(crate) use text::is_other_text_of_double;
