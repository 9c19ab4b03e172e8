//! The error of a query, with its place.

use std::ops::Range;

/// Why a text is no query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct QueryError {
    /// What is wrong, and what to write instead.
    pub message: String,
    /// The bytes of the text that it is about. Empty where something is missing at the end.
    pub span: Range<usize>,
    /// The line where they begin, from 1.
    pub line: usize,
    /// Their first character in that line, from 1.
    pub column: usize,
}

impl QueryError {
    pub(super) fn new(text: &str, span: Range<usize>, message: String) -> Self {
        let before = text.get(..span.start).unwrap_or(text);
        let last_line = before.rsplit('\n').next().unwrap_or_default();
        Self {
            message,
            span,
            line: before.matches('\n').count() + 1,
            column: last_line.chars().count() + 1,
        }
    }
}
