//! The grammar of what stands between braces.

use super::lexer::{self, Kind};
use super::parser::{Counted, Parsed, Parser};
use super::term::{Loose, Shape, Term, Type};
use super::words::{self, Level};
use super::{QueryError, advice};
use crate::predicate::{Comparison, Predicate, Test};
use crate::query::{Arithmetic, Field, Value};

/// An operator between two terms.
#[derive(Clone, Copy, PartialEq)]
enum Operator {
    And,
    Or,
    Compare(Comparison),
    Matches,
    Mismatches,
    Arithmetic(Arithmetic),
}

impl Operator {
    fn of(symbol: &str) -> Option<Self> {
        match symbol {
            "&&" => Some(Self::And),
            "||" => Some(Self::Or),
            "=~" => Some(Self::Matches),
            "!~" => Some(Self::Mismatches),
            _ => words::meaning(words::COMPARISONS, symbol)
                .map(Self::Compare)
                .or_else(|| words::meaning(words::ARITHMETIC, symbol).map(Self::Arithmetic)),
        }
    }

    fn level(self) -> Level {
        match self {
            Self::And | Self::Or => Level::Logic,
            Self::Compare(_) | Self::Matches | Self::Mismatches => Level::Comparison,
            Self::Arithmetic(operator) => Level::of_arithmetic(operator),
        }
    }
}

impl Parser<'_> {
    /// Reads a filter with its braces.
    pub(super) fn filter(&mut self) -> Parsed<Predicate> {
        self.count(Counted::Conditions)?;
        self.expect("{")?;
        if self.eat("}") {
            return Ok(Predicate::default());
        }
        let term = self.term(Level::Logic)?;
        if !self.eat("}") {
            return Err(match self.peek() {
                "," => self.error_here("conditions are joined with && or ||, not with a comma"),
                "|" => self.error_here(
                    "write || for \"or\", or close the filter with } before the next stage",
                ),
                _ => self.unexpected("an operator or \"}\""),
            });
        }
        self.check_condition(&term)?;
        self.predicate(term)
    }

    /// Reads operands and the operators between them that bind at least so tightly.
    pub(super) fn term(&mut self, least: Level) -> Parsed<Term> {
        let mut left = self.operand()?;
        while let Some(operator) = Operator::of(self.peek()).filter(|next| next.level() >= least) {
            let right = self.right_side(&left, operator)?;
            left = self.combined(left, operator, right)?;
        }
        Ok(left)
    }

    /// Reads an operator and what follows it.
    fn right_side(&mut self, left: &Term, operator: Operator) -> Parsed<Term> {
        let level = operator.level();
        if level != Level::Comparison {
            self.count(Counted::Conditions)?;
        }
        self.advance();
        match level {
            Level::Power => return self.nested(|parser| parser.term(Level::Power)),
            Level::Comparison => self.refuse_unquoted(left.of)?,
            _ => {}
        }
        self.term(level.above())
    }

    fn combined(&mut self, left: Term, operator: Operator, right: Term) -> Parsed<Term> {
        match operator {
            Operator::And => self.logic(left, true, right),
            Operator::Or => self.logic(left, false, right),
            Operator::Compare(comparison) => self.comparison(left, comparison, right),
            Operator::Matches => self.matching(left, true, right),
            Operator::Mismatches => self.matching(left, false, right),
            Operator::Arithmetic(operator) => self.arithmetic(left, operator, right),
        }
    }

    /// Refuses a value that lacks its quotes, such as `GET` or `/cart/items`, as a whole.
    fn refuse_unquoted(&self, other: Type) -> Parsed<()> {
        let next = self.peek();
        let is_known = words::meaning(words::INTRINSICS, next).is_some()
            || words::meaning(words::CONSTANTS, next).is_some()
            || next.starts_with("parent.")
            || self.is_call();
        if !(self.token.kind == Kind::Word && !is_known || matches!(next, "/" | "*")) {
            return Ok(());
        }
        let start = self.token.span.start;
        let mut words = self
            .text
            .split_at(start)
            .1
            .split(|c| !lexer::continues_key(c));
        let word = words.next().unwrap_or_default();
        Err(self.error(start..start + word.len(), advice::for_value(word, other)))
    }

    /// Whether the next token is followed by a parenthesis.
    fn is_call(&self) -> bool {
        self.token.kind == Kind::Word
            && self.source(&lexer::token_at(self.text, self.token.span.end).span) == "("
    }

    fn operand(&mut self) -> Parsed<Term> {
        let start = self.token.span.start;
        let symbol = self.peek();
        let least = match symbol {
            "(" => Level::Logic,
            "-" | "!" => Level::Sign,
            _ => return self.atom(),
        };
        self.advance();
        let inner = self.nested(|parser| parser.term(least))?;
        self.prefixed(symbol, start, inner)
    }

    fn prefixed(&mut self, symbol: &str, start: usize, mut inner: Term) -> Parsed<Term> {
        match symbol {
            "-" => self.negative(start, inner),
            "!" => self.negation(start, inner),
            _ if self.eat(")") => {
                inner.span = self.since(start);
                Ok(inner)
            }
            _ => Err(self.unexpected("an operator or \")\"")),
        }
    }

    fn atom(&mut self) -> Parsed<Term> {
        let start = self.token.span.start;
        let shape = match self.token.kind.clone() {
            Kind::Word if self.is_call() => self.call()?,
            Kind::Word => match words::meaning(words::CONSTANTS, self.peek()) {
                Some(value) => Shape::Constant(value),
                None => Shape::Field(self.peeked_intrinsic()?),
            },
            Kind::Attribute(Some(scope), key) => Shape::Field(Field::Attribute(scope, key)),
            Kind::Attribute(None, key) => Shape::Loose(Loose::Key(key)),
            Kind::EveryAttribute => Shape::Loose(Loose::Every),
            Kind::Text(text) => Shape::Constant(Value::Text(text)),
            Kind::Numeral(numeral) => Shape::of_numeral(numeral),
            _ => return Err(self.unexpected("a field or a value")),
        };
        self.advance();
        Ok(Term::leaf(shape, self.since(start)))
    }

    /// Reads `contains("text")` or `number(any.key)` up to its closing parenthesis.
    fn call(&mut self) -> Parsed<Shape> {
        let name = self.peek();
        if !matches!(name, "contains" | "number") {
            return Err(self.no_function(name));
        }
        self.advance();
        self.expect("(")?;
        let shape = match (name, self.token.kind.clone()) {
            ("contains", Kind::Text(text)) => {
                self.count(Counted::Patterns)?;
                Shape::Native(Test::Contains(text).into())
            }
            ("contains", _) => return Err(self.unexpected("a text, as in contains(\"timeout\")")),
            (_, Kind::Attribute(None, key)) => Shape::Loose(Loose::Number(key)),
            _ => return Err(self.unexpected("any.key, as in number(any.retries)")),
        };
        self.advance();
        if self.peek() != ")" {
            return Err(self.unexpected("\")\""));
        }
        Ok(shape)
    }

    fn no_function(&self, name: &str) -> QueryError {
        let message = if words::STAGES.contains(&name) || words::FUNCTIONS.contains(&name) {
            format!("{name}() is a stage; write it after the filter, as in {{ … }} | {name}(…)")
        } else {
            let found = advice::excerpt(name);
            let unknown = || {
                format!(
                    "{found} is no function; a filter has contains(\"text\") and =~ \"pattern\""
                )
            };
            advice::for_operator_word(name).unwrap_or_else(unknown)
        };
        self.error_here(message)
    }
}
