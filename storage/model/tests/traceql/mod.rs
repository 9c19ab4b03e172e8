//! TraceQL as its callers see it.

mod completion;
mod errors;
mod limits;
mod manual;
mod meanings;
mod round_trip;

use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::traceql::parse;

fn parsed(query: &str) -> Statement {
    parse(query).unwrap_or_else(|error| panic!("{query}: {error}"))
}

/// The predicate of a condition without braces.
fn condition(text: &str) -> Predicate {
    match parsed(&format!("{{ {text} }}")) {
        Statement::Search(Spansets::Filter(predicate)) => predicate,
        other => panic!("{other} is no filter"),
    }
}
