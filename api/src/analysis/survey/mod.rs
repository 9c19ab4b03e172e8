//! Statistics over all traces that a filter finds: their number, times and durations, and the attributes that
//! distinguish the failed or slow ones.
//!
//! The nodes count the traces and draw a sample of them (`Query::survey`). Only comparisons read spans, of some traces in
//! that sample.

mod columns;
pub(super) mod differences;
mod distribution;
mod failure;
mod outcomes;
mod outliers;
mod page;
mod sample;
mod selection;
mod shared;
mod surveyor;
mod trace_reader;

pub(crate) use self::columns::add_columns;
pub(crate) use self::differences::{ComparedValues, Comparison, differences};
pub(crate) use self::distribution::distribution;
pub(crate) use self::outcomes::outcomes;
pub(crate) use self::page::search_selected;
pub(super) use self::sample::rounded;
pub(crate) use self::selection::Selection;
pub(crate) use self::shared::SharedSamples;
pub(crate) use self::surveyor::Surveyor;
pub(crate) use self::trace_reader::{SharedSpans, TraceReader};
