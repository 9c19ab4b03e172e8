//! Finds where in the grammar a cursor stands, from the tokens before it. It needs no valid query.

use super::lexer::{self, Kind, Token};
use super::words::{self, FUNCTIONS};
use crate::limits::MAX_QUERY_DEPTH;

/// A bracket that is open.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Frame<'t> {
    /// The whole text, or parentheses outside filters.
    Query,
    /// Braces, whose conditions begin at this byte.
    Filter(usize),
    /// Parentheses in an expression.
    Group,
    /// The arguments of a function with this name.
    Call(&'t str),
}

/// What stands before a cursor, and under it.
pub(super) struct Place<'t> {
    text: &'t str,
    before: Vec<Token>,
    /// From the outermost, each with whether a metrics function has occurred in it.
    frames: Vec<(Frame<'t>, bool)>,
    /// The frame that the token before the cursor closes.
    pub(super) closed: Option<Frame<'t>>,
    /// Whether the token before that one closes the arguments of a function.
    pub(super) is_after_call: bool,
    /// The token that is being typed.
    pub(super) current: Option<Token>,
}

impl<'t> Place<'t> {
    /// `None` in a comment, and after far more open brackets than a query may have: each `}` looks through them.
    pub(super) fn of(text: &'t str, at: usize) -> Option<Self> {
        let mut place = Self {
            text,
            before: Vec::new(),
            frames: vec![(Frame::Query, false)],
            closed: None,
            is_after_call: false,
            current: None,
        };
        let mut read_to = 0;
        loop {
            let token = lexer::token_at(text, read_to);
            if token.span.start >= at {
                return (!lexer::ends_in_comment(text.get(read_to..at)?)).then_some(place);
            }
            if token.span.end > at || token.span.end == at && place.may_continue(&token) {
                place.current = Some(token);
                return Some(place);
            }
            read_to = token.span.end;
            place.pass(token);
            if place.frames.len() > 2 * MAX_QUERY_DEPTH {
                return None;
            }
        }
    }

    /// Whether a token that ends at the cursor is still being typed.
    fn may_continue(&self, token: &Token) -> bool {
        match token.kind {
            Kind::Symbol => self.source(token) == "!" && self.is_after_operand(),
            Kind::Text(_) => false,
            _ => true,
        }
    }

    fn pass(&mut self, token: Token) {
        self.is_after_call = matches!(self.closed.take(), Some(Frame::Call(_)));
        match self.source(&token) {
            "{" => self.open(Frame::Filter(token.span.end)),
            "(" => self.open(match (self.token(1).map(|last| &last.kind), self.frame()) {
                (Some(Kind::Word), _) => Frame::Call(self.word(1)),
                (_, Frame::Query) => Frame::Query,
                _ => Frame::Group,
            }),
            "}" => {
                let filter = self
                    .frames
                    .iter()
                    .rposition(|(frame, _)| matches!(frame, Frame::Filter(_)));
                if let Some(index) = filter {
                    self.close(index);
                }
            }
            ")" if self.frames.len() > 1 && !matches!(self.frame(), Frame::Filter(_)) => {
                self.close(self.frames.len() - 1);
            }
            _ => {}
        }
        self.before.push(token);
    }

    fn open(&mut self, frame: Frame<'t>) {
        let is_series = matches!(frame, Frame::Call(name) if FUNCTIONS.contains(&name));
        self.frames.push((frame, is_series));
    }

    /// Closes a frame and those in it.
    fn close(&mut self, index: usize) {
        let closed = self.frames.drain(index..).next();
        if let (Some((frame, has_series)), Some((_, outer))) = (closed, self.frames.last_mut()) {
            self.closed = Some(frame);
            *outer |= has_series;
        }
    }

    pub(super) fn frame(&self) -> Frame<'t> {
        self.frames.last().map_or(Frame::Query, |(frame, _)| *frame)
    }

    /// Whether series stand before the cursor.
    pub(super) fn is_series(&self) -> bool {
        self.frames.last().is_some_and(|(_, is_series)| *is_series)
    }

    /// Where the conditions of the filter around the cursor begin.
    pub(super) fn filter_start(&self) -> Option<usize> {
        self.frames.iter().rev().find_map(|(frame, _)| match frame {
            Frame::Filter(start) => Some(*start),
            _ => None,
        })
    }

    /// A token before the cursor; 1 is the last.
    pub(super) fn token(&self, back: usize) -> Option<&Token> {
        self.before.get(self.before.len().checked_sub(back)?)
    }

    /// That token as it is written, or nothing.
    pub(super) fn word(&self, back: usize) -> &'t str {
        self.token(back).map_or("", |token| self.source(token))
    }

    pub(super) fn source(&self, token: &Token) -> &'t str {
        self.text.get(token.span.clone()).unwrap_or_default()
    }

    pub(super) fn is_after_operand(&self) -> bool {
        self.word(1) == ")" || self.token(1).is_some_and(|last| last.kind != Kind::Symbol)
    }

    /// Whether that token compares two values.
    pub(super) fn is_comparison(&self, back: usize) -> bool {
        let word = self.word(back);
        matches!(word, "=~" | "!~") || words::meaning(words::COMPARISONS, word).is_some()
    }
}
