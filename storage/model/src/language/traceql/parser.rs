//! The parser's position in the text, and its count of what the limits bound.

use std::ops::Range;

use super::lexer::{self, Kind, Token};
use super::{QueryError, advice, words};
use crate::limits::{
    MAX_PEER_QUERY_BYTES, MAX_PEER_QUERY_CONDITIONS, MAX_POLICY_QUERY_BYTES,
    MAX_QUERY_AGGREGATIONS, MAX_QUERY_BYTES, MAX_QUERY_CONDITIONS, MAX_QUERY_DEPTH,
    MAX_QUERY_PATTERNS, MAX_QUERY_STAGES, MAX_SELECTED_FIELDS, PEER_QUERY_FACTOR,
};
use crate::query::Field;

pub(super) type Parsed<T> = Result<T, QueryError>;

/// Who wrote a query, which decides its limits and its functions.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin {
    User,
    Policy,
    Peer,
}

/// What a query may have only so many of.
#[derive(Clone, Copy)]
pub(super) enum Counted {
    Conditions,
    Stages,
    Patterns,
    /// Changes between `&&` and `||` outside filters: the printer sets parentheses for each.
    Alternations,
    Selected,
    Aggregations,
}

pub(super) struct Parser<'t> {
    pub(super) text: &'t str,
    pub(super) origin: Origin,
    /// The token that is read next.
    pub(super) token: Token,
    /// The end of the token before it.
    pub(super) read_to: usize,
    /// What the limits of depth, stages and patterns are multiplied by.
    factor: usize,
    max_conditions: usize,
    nesting: usize,
    counts: [usize; Counted::Aggregations as usize + 1],
}

impl<'t> Parser<'t> {
    pub(super) fn new(text: &'t str, origin: Origin) -> Parsed<Self> {
        let (most, factor, max_conditions) = match origin {
            Origin::User => (MAX_QUERY_BYTES, 1, MAX_QUERY_CONDITIONS),
            Origin::Policy => (MAX_POLICY_QUERY_BYTES, 1, MAX_QUERY_CONDITIONS),
            Origin::Peer => (
                MAX_PEER_QUERY_BYTES,
                PEER_QUERY_FACTOR,
                MAX_PEER_QUERY_CONDITIONS,
            ),
        };
        if text.len() > most {
            let message = format!(
                "the query has {} bytes, and the limit is {most}",
                text.len()
            );
            let excess = text.floor_char_boundary(most)..text.len();
            return Err(QueryError::new(text, excess, message));
        }
        Ok(Self {
            text,
            origin,
            token: lexer::token_at(text, 0),
            read_to: 0,
            factor,
            max_conditions,
            nesting: 0,
            counts: Default::default(),
        })
    }

    /// Continues with the first token at or after a byte.
    pub(super) fn seek(&mut self, from: usize) {
        self.read_to = from;
        self.token = lexer::token_at(self.text, from);
    }

    pub(super) fn advance(&mut self) {
        self.seek(self.token.span.end);
    }

    pub(super) fn source(&self, span: &Range<usize>) -> &'t str {
        self.text.get(span.clone()).unwrap_or_default()
    }

    /// The next token as it is written. A text has its quotes, so it never equals a word or a symbol.
    pub(super) fn peek(&self) -> &'t str {
        self.source(&self.token.span)
    }

    /// From a byte to the end of what has been read.
    pub(super) fn since(&self, start: usize) -> Range<usize> {
        start..self.read_to.max(start)
    }

    /// Reads this word or symbol, if it is next.
    pub(super) fn eat(&mut self, wanted: &str) -> bool {
        let is_next = self.peek() == wanted;
        if is_next {
            self.advance();
        }
        is_next
    }

    /// Reads a word or symbol of a table, if one is next.
    pub(super) fn eat_from<T: Clone>(&mut self, table: &[(&str, T)]) -> Option<T> {
        words::meaning(table, self.peek()).inspect(|_| self.advance())
    }

    pub(super) fn expect(&mut self, symbol: &str) -> Parsed<()> {
        if self.eat(symbol) {
            return Ok(());
        }
        Err(self.unexpected(&format!("\"{symbol}\"")))
    }

    pub(super) fn end(&self, expected: &str) -> Parsed<()> {
        match self.token.kind {
            Kind::End => Ok(()),
            _ => Err(self.unexpected(expected)),
        }
    }

    pub(super) fn error(&self, span: Range<usize>, message: impl Into<String>) -> QueryError {
        QueryError::new(self.text, span, message.into())
    }

    /// An error at the next token.
    pub(super) fn error_here(&self, message: impl Into<String>) -> QueryError {
        self.error(self.token.span.clone(), message)
    }

    /// The error for a next token that does not fit.
    pub(super) fn unexpected(&self, expected: &str) -> QueryError {
        let found = self.peek();
        self.error_here(match &self.token.kind {
            Kind::Invalid(message) => message.clone(),
            Kind::End => format!("expected {expected}, but the query ends"),
            _ => advice::for_operator_word(found).unwrap_or_else(|| {
                format!("expected {expected}, but found {}", advice::excerpt(found))
            }),
        })
    }

    /// Counts one more, and refuses it past the limit.
    pub(super) fn count(&mut self, counted: Counted) -> Parsed<()> {
        let (most, what) = match counted {
            Counted::Conditions => (
                self.max_conditions,
                "conditions; one regular expression can replace many, as in =~ \"a|b|c\"",
            ),
            Counted::Stages => (
                MAX_QUERY_STAGES * self.factor,
                "filters, stages and operations on series",
            ),
            Counted::Patterns => (
                MAX_QUERY_PATTERNS * self.factor,
                "regular expressions and calls of contains; join those of one field, as in =~ \"a.*|b.*\"",
            ),
            Counted::Alternations => (self.max_depth(), "changes between && and ||"),
            Counted::Selected => (MAX_SELECTED_FIELDS, "selected fields"),
            Counted::Aggregations => (MAX_QUERY_AGGREGATIONS, "metrics functions"),
        };
        let count = &mut self.counts[counted as usize];
        *count += 1;
        if *count > most {
            return Err(self.error_here(format!("the query has more than {most} {what}")));
        }
        Ok(())
    }

    /// Whether a further condition would be counted. An error takes time in proportion to the text before it.
    pub(super) fn has_room_for_condition(&self) -> bool {
        self.counts[Counted::Conditions as usize] < self.max_conditions
    }

    pub(super) fn max_depth(&self) -> usize {
        MAX_QUERY_DEPTH * self.factor
    }

    pub(super) fn too_deep(&self, span: Range<usize>) -> QueryError {
        let most = self.max_depth();
        self.error(
            span,
            format!("the query nests more than {most} parentheses or operators"),
        )
    }

    /// Reads something one level deeper. Every recursion without another bound goes through here.
    pub(super) fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.nesting >= self.max_depth() {
            return Err(self.too_deep(self.token.span.clone()));
        }
        self.nesting += 1;
        let result = read(self);
        self.nesting -= 1;
        result
    }

    /// Reads one item or more, with commas between them.
    pub(super) fn list<T>(
        &mut self,
        most: usize,
        what: &str,
        mut item: impl FnMut(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(",") {
            if items.len() >= most {
                return Err(self.error_here(format!("the list has more than {most} {what}")));
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// The intrinsic that the next word names.
    pub(super) fn peeked_intrinsic(&self) -> Parsed<Field> {
        let word = self.peek();
        words::meaning(words::INTRINSICS, word)
            .ok_or_else(|| self.error_here(advice::for_field(word)))
    }

    /// Reads the name of an attribute or an intrinsic.
    pub(super) fn field(&mut self) -> Parsed<Field> {
        let field = match &self.token.kind {
            Kind::Attribute(Some(scope), key) => Field::Attribute(*scope, key.clone()),
            Kind::Attribute(None, _) | Kind::EveryAttribute => {
                return Err(self.error_here(advice::LOOSE_ONLY));
            }
            Kind::Word => self.peeked_intrinsic()?,
            _ => return Err(self.unexpected("a field, such as name or span.http.route")),
        };
        self.advance();
        Ok(field)
    }
}
