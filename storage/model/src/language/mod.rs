//! The query language: its tree, parser, plans and evaluator.

pub mod evaluate;
pub mod predicate;
pub mod query;
pub mod search;
pub mod search_plan;
pub mod series;
pub mod template;
pub mod traceql;
