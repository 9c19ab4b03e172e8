//! Reads what is complete of a filter that is still being typed.
//!
//! A condition that is left out counts as true, so the result admits every span, however that condition is finished.

use super::lexer::Kind;
use super::lower::{all, any, truth};
use super::parser::{Counted, Origin, Parser};
use super::term::Shape;
use super::words::Level;
use crate::predicate::Predicate;

/// The complete conditions of a filter such as `{ resource.service.name = "a" && span.x = }`. Stages after the filter
/// are ignored. Any other text, such as several filters with an operator between them, admits every span.
#[must_use]
pub fn parse_unfinished(text: &str) -> Predicate {
    let Ok(mut parser) = Parser::new(text, Origin::User) else {
        return truth(true);
    };
    if !parser.eat("{") {
        return truth(true);
    }
    let conditions = parser.complete_conditions(None);
    let is_closed = parser.eat("}");
    if parser.token.kind == Kind::End || is_closed && matches!(parser.peek(), "|" | "with") {
        return conditions;
    }
    truth(true)
}

impl Parser<'_> {
    /// Reads conditions up to a closing brace or parenthesis, without the one at the cursor.
    pub(super) fn complete_conditions(&mut self, cursor: Option<usize>) -> Predicate {
        let mut conditions = self.complete_condition(cursor);
        while matches!(self.peek(), "&&" | "||") {
            let is_and = self.peek() == "&&";
            self.advance();
            let next = self.complete_condition(cursor);
            // Every `||` may add a level to the tree.
            let is_too_deep = |conditions: &Predicate| conditions.size().1 > self.max_depth();
            if is_and {
                conditions = all([conditions, next]);
            } else if is_too_deep(&conditions) {
                conditions = truth(true);
            } else {
                conditions = any([conditions, next]);
            }
        }
        conditions
    }

    fn complete_condition(&mut self, cursor: Option<usize>) -> Predicate {
        let start = self.read_to;
        if self.has_room_for_condition() && self.count(Counted::Conditions).is_ok() {
            if let Some(group) = self.group_of_conditions(cursor) {
                return group;
            }
            self.seek(start);
            if let Some(condition) = self.whole_condition(cursor) {
                return condition;
            }
            self.seek(start);
        }
        self.skip_condition();
        truth(true)
    }

    fn group_of_conditions(&mut self, cursor: Option<usize>) -> Option<Predicate> {
        if !self.eat("(") {
            return None;
        }
        let group = self
            .nested(|parser| Ok(parser.complete_conditions(cursor)))
            .ok()?;
        self.eat(")");
        self.is_after_condition().then_some(group)
    }

    fn whole_condition(&mut self, cursor: Option<usize>) -> Option<Predicate> {
        let start = self.read_to;
        let term = self.term(Level::Comparison).ok()?;
        let is_edited = cursor.is_some_and(|at| (start..=self.token.span.start).contains(&at));
        // A field alone is more likely the start of a comparison than a boolean.
        if is_edited || !self.is_after_condition() || matches!(term.shape, Shape::Field(_)) {
            return None;
        }
        self.check_condition(&term).ok()?;
        self.predicate(term).ok()
    }

    fn is_after_condition(&self) -> bool {
        self.token.kind == Kind::End || matches!(self.peek(), "&&" | "||" | ")" | "}")
    }

    fn skip_condition(&mut self) {
        let mut open = 0_usize;
        while self.token.kind != Kind::End
            && self.peek() != "}"
            && (open > 0 || !self.is_after_condition())
        {
            match self.peek() {
                "(" => open += 1,
                ")" => open -= 1,
                _ => {}
            }
            self.advance();
        }
    }
}
