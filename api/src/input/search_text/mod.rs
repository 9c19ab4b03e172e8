//! Reads what people type into the search box or give to `spandrel query`: TraceQL, a trace id, conditions, or words.

mod clause;
mod pieces;

use spandrel_model::error::PortError;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Join, Spansets, Statement};
use spandrel_model::traceql;

use self::pieces::{Piece, pieces};
use crate::input::conditions::{Condition, Conditions};
use crate::input::error::InputError;
use crate::input::query::check_text;
use crate::input::tag::strip_quoted;
use crate::input::trace_id::find_trace_id;
use crate::limits::MAX_CONDITIONS;

/// The name of the parameter.
const TEXT: &str = "text";

/// The conditions that a text stands for.
pub(crate) fn read_text(text: &str) -> Result<Vec<Condition>, InputError> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    if let Some(query) = traceql_in(text)? {
        return Ok(vec![Condition::Query(query)]);
    }
    if let Some(id) = find_trace_id(text) {
        return Ok(vec![Condition::Trace(id)]);
    }
    check_text(TEXT, text.trim())?;
    let all_words = || Ok(vec![Condition::Words(text.trim().to_owned())]);
    let pieces = pieces(text);
    match pieces.as_slice() {
        [Piece::Clause(_), ..] => conditions(text, &pieces),
        // Messages have conditions of their own: `no row with id = 5`.
        [Piece::Words(_), Piece::Clause(first), ..] if first.has_clear_key() => {
            conditions(text, &pieces).or_else(|_| all_words())
        }
        _ => all_words(),
    }
}

/// Whether a text is read as a whole query, valid or not, rather than as conditions or words.
pub(crate) fn is_query(text: &str) -> bool {
    begins_as_query(text) || text.contains('{') && traceql::parse(text).is_ok()
}

/// Whether a text begins with a filter. JSON, such as a line of a log, does not.
fn begins_as_query(text: &str) -> bool {
    let start = text.trim_start_matches(|letter: char| letter == '(' || letter.is_whitespace());
    start.strip_prefix('{').is_some_and(|inner| {
        let after_key = strip_quoted(inner.trim_start()).map(|(_, rest)| rest.trim_start());
        !after_key.is_some_and(|rest| rest.starts_with(':'))
    })
}

/// The query, if the text is TraceQL. A fault is an error only in a text that begins as a query does.
fn traceql_in(text: &str) -> Result<Option<Statement>, InputError> {
    if begins_as_query(text) {
        let parsed = traceql::parse(text).map(Some);
        return parsed.map_err(|error| InputError::in_query(TEXT, text, &error));
    }
    Ok(if text.contains('{') {
        traceql::parse(text).ok()
    } else if text.contains('(') {
        // A filter without its braces. Those without parentheses are read as conditions.
        traceql::parse(&format!("{{ {text} }}")).ok()
    } else {
        None
    })
}

fn conditions(text: &str, pieces: &[Piece<'_>]) -> Result<Vec<Condition>, InputError> {
    let counted = pieces.iter().filter(|piece| **piece != Piece::Or);
    if counted.count() > MAX_CONDITIONS {
        let message = format!("`{TEXT}` has more than {MAX_CONDITIONS} conditions");
        return Err(PortError::invalid(TEXT, message).into());
    }
    let mut alternatives = Vec::new();
    for alternative in pieces.split(|piece| *piece == Piece::Or) {
        let mut list = Vec::new();
        for piece in alternative {
            match piece {
                Piece::Clause(clause) => {
                    let wrong = |message| InputError::at(TEXT, text, &clause.place, message);
                    list.push(clause.condition().map_err(wrong)?);
                }
                Piece::Words(words) => list.push(Condition::Words((*words).to_owned())),
                Piece::Or => {}
            }
        }
        alternatives.push(list);
    }
    if alternatives.len() == 1 {
        return Ok(alternatives.concat());
    }
    let searches = alternatives.into_iter().map(|list| {
        let has_query = true;
        Conditions {
            list,
            has_query,
            ..Conditions::default()
        }
        .into_search()
    });
    let searches = searches.collect::<Result<Vec<_>, _>>()?;
    let query = searches.into_iter().reduce(either).unwrap_or_default();
    Ok(vec![Condition::Query(Statement::Search(query))])
}

fn either(one: Spansets, other: Spansets) -> Spansets {
    match (one, other) {
        (Spansets::Filter(one), Spansets::Filter(other)) => {
            let alternatives = [one, other].into_iter().flat_map(|part| match part {
                Predicate::Any(parts) => parts,
                part => vec![part],
            });
            Predicate::Any(alternatives.collect()).into()
        }
        (one, other) => Spansets::Join(Box::new(one), Join::Or, Box::new(other)),
    }
}

#[cfg(test)]
mod search_text_test;
