//! TraceQL: from text to the tree of [`query`](crate::query), and back. docs/reference/traceql.md defines the language.
//!
//! The parser is a Pratt parser over a lexer with a mode for attribute names. It checks types and folds constants while
//! it reads, and lowers conditions to the tests that indexes know. `Display` prints a tree as TraceQL that parses to
//! the same tree, so the text is also the form in which nodes exchange queries.

mod advice;
mod complete;
mod error;
mod filter;
mod lexer;
mod literal;
mod lower;
mod metrics;
mod parser;
mod place;
mod policy;
mod print;
mod print_filter;
mod stages;
mod term;
mod unfinished;
mod words;

pub use complete::{Completion, Wanted, Word, WordKind, complete};
pub use error::QueryError;
pub use literal::quoted;
pub(crate) use policy::parse_policy;
pub use unfinished::parse_unfinished;

use crate::query::{Field, Statement};
use parser::{Origin, Parser};

/// Parses a query that a user wrote.
///
/// # Errors
/// When it is malformed, compares what cannot be compared, or exceeds a limit.
pub fn parse(text: &str) -> Result<Statement, QueryError> {
    Parser::new(text, Origin::User)?.statement()
}

/// Whether a query has the hint `with(sample=false)`, which the tree of a search does not keep.
#[must_use]
pub fn forbids_sample(text: &str) -> bool {
    Parser::new(text, Origin::User)
        .is_ok_and(|mut parser| matches!(parser.allows_sample(), Ok(false)))
}

/// Parses a query that another node printed. Its limits leave room for what that node added to the user's query.
///
/// # Errors
/// As [`parse`].
pub fn parse_from_peer(text: &str) -> Result<Statement, QueryError> {
    Parser::new(text, Origin::Peer)?.statement()
}

/// Parses the name of an attribute or an intrinsic, such as `span.http.route` or `status`.
///
/// # Errors
/// When the text is anything else.
pub fn parse_field(text: &str) -> Result<Field, QueryError> {
    let mut parser = Parser::new(text, Origin::User)?;
    let field = parser.field()?;
    parser.end("the end of the field")?;
    Ok(field)
}
