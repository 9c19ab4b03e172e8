//! Expressions as they are written, with their types. Building one checks its operands and folds constants.

use std::ops::Range;

use super::literal::Numeral;
use super::parser::{Counted, Origin, Parsed, Parser};
use super::{QueryError, advice, lower};
use crate::evaluate::computed;
use crate::limits::MAX_REGEX_BYTES;
use crate::predicate::{Comparison, Predicate};
use crate::query::{Arithmetic, Field, Pattern, Value};

/// What can be compared with what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    /// Text, a number or a boolean: only the span can tell.
    Attribute,
    Text,
    /// Also a duration.
    Number,
    Bool,
    Status,
    Kind,
    Nil,
}

pub(super) struct Term {
    pub(super) shape: Shape,
    pub(super) of: Type,
    pub(super) span: Range<usize>,
    depth: usize,
}

pub(super) enum Shape {
    Constant(Value),
    /// An integer or a duration of 2^63 or more. Only the duration of a span can be that long.
    Huge {
        number: u64,
        is_duration: bool,
    },
    Field(Field),
    /// The left side of a native test.
    Loose(Loose),
    /// A whole native test.
    Native(Predicate),
    Negate(Box<Term>),
    Not(Box<Term>),
    /// A chain of `&&`, or else of `||`.
    Logic {
        is_and: bool,
        parts: Vec<Term>,
    },
    Arithmetic(Box<Term>, Arithmetic, Box<Term>),
    /// A lone constant is on the right.
    Compare(Box<Term>, Comparison, Box<Term>),
    /// `=~`, or else `!~`.
    Match {
        subject: Box<Term>,
        is_wanted: bool,
        pattern: Pattern,
    },
}

pub(super) enum Loose {
    /// `any.key`
    Key(String),
    /// `number(any.key)`
    Number(String),
    /// `.*`
    Every,
}

impl Type {
    pub(super) fn of_value(value: &Value) -> Self {
        match value {
            Value::Nil => Self::Nil,
            Value::Text(_) => Self::Text,
            Value::Int(_) | Value::Float(_) | Value::Duration(_) => Self::Number,
            Value::Bool(_) => Self::Bool,
            Value::Status(_) => Self::Status,
            Value::Kind(_) => Self::Kind,
            Value::List(_) => Self::Attribute,
        }
    }

    pub(super) fn of_field(field: &Field) -> Self {
        match field {
            Field::Attribute(..) => Self::Attribute,
            Field::Status => Self::Status,
            Field::Kind => Self::Kind,
            Field::Duration
            | Field::TraceDuration
            | Field::EventTimeSinceStart
            | Field::Size
            | Field::ChildCount
            | Field::NestedSetLeft
            | Field::NestedSetRight
            | Field::NestedSetParent => Self::Number,
            Field::Name
            | Field::StatusMessage
            | Field::SpanId
            | Field::ParentId
            | Field::TraceId
            | Field::RootName
            | Field::RootService
            | Field::EventName
            | Field::LinkTraceId
            | Field::LinkSpanId
            | Field::InstrumentationName
            | Field::InstrumentationVersion => Self::Text,
        }
    }

    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Attribute => "an attribute",
            Self::Text => "text",
            Self::Number => "a number",
            Self::Bool => "a boolean",
            Self::Status => "a status",
            Self::Kind => "a kind",
            Self::Nil => "no value",
        }
    }

    /// Whether a value of this type can be one of the other.
    pub(super) fn can_be(self, other: Self) -> bool {
        self == other
            || self == Self::Attribute && matches!(other, Self::Text | Self::Number | Self::Bool)
    }
}

impl Shape {
    pub(super) fn of_numeral(numeral: Numeral) -> Self {
        let (number, is_duration) = match numeral {
            Numeral::Float(float) => return Self::Constant(Value::Float(float)),
            Numeral::Int(number) => (number, false),
            Numeral::Duration(nanos) => (nanos, true),
        };
        Self::whole(i128::from(number), is_duration).unwrap_or(Self::Huge {
            number,
            is_duration,
        })
    }

    fn whole(number: i128, is_duration: bool) -> Option<Self> {
        let value = if is_duration {
            Value::Duration
        } else {
            Value::Int
        };
        Some(Self::Constant(value(i64::try_from(number).ok()?)))
    }

    fn of(&self) -> Type {
        match self {
            Self::Constant(value) => Type::of_value(value),
            Self::Field(field) => Type::of_field(field),
            Self::Loose(_) => Type::Attribute,
            Self::Huge { .. } | Self::Negate(_) | Self::Arithmetic(..) => Type::Number,
            Self::Native(_)
            | Self::Not(_)
            | Self::Logic { .. }
            | Self::Compare(..)
            | Self::Match { .. } => Type::Bool,
        }
    }
}

impl Term {
    pub(super) fn leaf(shape: Shape, span: Range<usize>) -> Self {
        let of = shape.of();
        Self {
            shape,
            of,
            span,
            depth: 0,
        }
    }

    pub(super) fn constant(&self) -> Option<&Value> {
        match &self.shape {
            Shape::Constant(value) => Some(value),
            _ => None,
        }
    }

    fn is_literal(&self) -> bool {
        matches!(self.shape, Shape::Constant(_) | Shape::Huge { .. })
    }
}

impl Parser<'_> {
    /// A term above others, of which the deepest has this depth.
    fn above(&self, depth: usize, shape: Shape, span: Range<usize>) -> Parsed<Term> {
        if depth >= self.max_depth() {
            return Err(self.too_deep(span));
        }
        Ok(Term {
            depth: depth + 1,
            ..Term::leaf(shape, span)
        })
    }

    /// "`term` is text", for a message.
    fn described(&self, term: &Term) -> String {
        format!(
            "{} is {}",
            advice::shortened(self.source(&term.span)),
            term.of.noun()
        )
    }

    pub(super) fn check_type(&self, term: &Term, wanted: Type, rule: &str) -> Parsed<()> {
        if term.of.can_be(wanted) {
            return Ok(());
        }
        Err(self.error(
            term.span.clone(),
            format!("{rule}, but {}", self.described(term)),
        ))
    }

    pub(super) fn check_condition(&self, term: &Term) -> Parsed<()> {
        let rule = match term.constant() {
            Some(Value::Text(_)) => {
                "a condition is needed here, such as contains(\"text\") or name = \"text\""
            }
            _ => "a condition is needed here, such as status = error",
        };
        self.check_type(term, Type::Bool, rule)
    }

    pub(super) fn negative(&self, start: usize, inner: Term) -> Parsed<Term> {
        self.check_type(&inner, Type::Number, "- needs a number")?;
        let span = self.since(start);
        let constant = match &inner.shape {
            Shape::Constant(Value::Float(number)) if !number.is_nan() => {
                Some(Shape::Constant(Value::Float(-number)))
            }
            Shape::Constant(value) => folded(&Value::Int(0), Arithmetic::Subtract, value),
            Shape::Huge {
                number,
                is_duration,
            } => Shape::whole(-i128::from(*number), *is_duration),
            _ => None,
        };
        match constant {
            Some(shape) => Ok(Term::leaf(shape, span)),
            None => self.above(inner.depth, Shape::Negate(inner.into()), span),
        }
    }

    pub(super) fn negation(&self, start: usize, inner: Term) -> Parsed<Term> {
        self.check_type(
            &inner,
            Type::Bool,
            "! needs a condition, as in !(name = \"a\")",
        )?;
        let span = self.since(start);
        match inner.constant() {
            Some(Value::Bool(holds)) => Ok(truth(!holds, span)),
            _ => self.above(inner.depth, Shape::Not(inner.into()), span),
        }
    }

    pub(super) fn logic(&self, left: Term, is_and: bool, right: Term) -> Parsed<Term> {
        self.check_condition(&left)?;
        self.check_condition(&right)?;
        let span = left.span.start..right.span.end;
        if let (Some(&Value::Bool(a)), Some(&Value::Bool(b))) = (left.constant(), right.constant())
        {
            return Ok(truth(if is_and { a && b } else { a || b }, span));
        }
        let (mut parts, depth) = match left.shape {
            Shape::Logic {
                is_and: same,
                parts,
            } if same == is_and => (parts, left.depth - 1),
            _ => {
                let depth = left.depth;
                (vec![left], depth)
            }
        };
        let depth = depth.max(right.depth);
        parts.push(right);
        self.above(depth, Shape::Logic { is_and, parts }, span)
    }

    pub(super) fn arithmetic(&self, left: Term, operator: Arithmetic, right: Term) -> Parsed<Term> {
        for side in [&left, &right] {
            self.check_type(side, Type::Number, "arithmetic needs numbers")?;
        }
        let span = left.span.start..right.span.end;
        let constants = left.constant().zip(right.constant());
        if let Some(constant) = constants.and_then(|(a, b)| folded(a, operator, b)) {
            return Ok(Term::leaf(constant, span));
        }
        let depth = left.depth.max(right.depth);
        self.above(
            depth,
            Shape::Arithmetic(left.into(), operator, right.into()),
            span,
        )
    }

    pub(super) fn comparison(
        &self,
        left: Term,
        comparison: Comparison,
        right: Term,
    ) -> Parsed<Term> {
        let span = left.span.start..right.span.end;
        let (left, comparison, mut right) = if left.is_literal() && !right.is_literal() {
            (right, mirrored(comparison), left)
        } else {
            (left, comparison, right)
        };
        if let Shape::Loose(loose) = &left.shape {
            if matches!(right.shape, Shape::Huge { .. }) {
                return Err(self.error(right.span, advice::TOO_LARGE));
            }
            let test = lower::loose_comparison(loose, comparison, right.constant());
            let test = test.map_err(|message| self.error(span.clone(), message))?;
            return Ok(Term::leaf(Shape::Native(test), span));
        }
        self.check_comparison(&left, comparison, &right, &span)?;
        if let (Some(a), Some(b)) = (left.constant(), right.constant()) {
            let is_present =
                (*a == Value::Nil) != (*b == Value::Nil) && comparison == Comparison::NotEqual;
            return Ok(truth(is_present || a.compares(comparison, b), span));
        }
        if let (Shape::Field(field), Shape::Constant(Value::Text(text))) =
            (&left.shape, &mut right.shape)
            && is_equality(comparison)
        {
            lower::normalize_id(field, text);
        }
        let depth = left.depth.max(right.depth);
        self.above(
            depth,
            Shape::Compare(left.into(), comparison, right.into()),
            span,
        )
    }

    fn check_comparison(
        &self,
        left: &Term,
        comparison: Comparison,
        right: &Term,
        span: &Range<usize>,
    ) -> Parsed<()> {
        let refused = |message: String| Err(self.error(span.clone(), message));
        let has_nil = left.of == Type::Nil || right.of == Type::Nil;
        if !(has_nil || left.of.can_be(right.of) || right.of.can_be(left.of)) {
            return Err(self.mismatch(left, right, span.clone()));
        }
        let is_unordered =
            |term: &&Term| !matches!(term.of, Type::Attribute | Type::Text | Type::Number);
        if let Some(term) = [left, right].into_iter().find(is_unordered)
            && !is_equality(comparison)
        {
            return refused(format!(
                "{}, which has no order; write = or !=",
                self.described(term)
            ));
        }
        match &left.shape {
            Shape::Field(field)
                if has_nil && comparison == Comparison::Equal && !lower::may_be_nil(field) =>
            {
                refused(format!(
                    "{field} cannot be compared with = nil; {}",
                    instead_of_nil(field)
                ))
            }
            _ => Ok(()),
        }
    }

    fn mismatch(&self, left: &Term, right: &Term, span: Range<usize>) -> QueryError {
        let written = advice::shortened(self.source(&right.span));
        let advice = match (left.of, right.of) {
            (Type::Status | Type::Kind, _) => {
                format!("write {}, without quotes", advice::choices(left.of))
            }
            (Type::Number, Type::Text) => {
                "write a number or a duration without quotes, such as 200ms".to_owned()
            }
            (Type::Text | Type::Attribute, _) if right.is_literal() => {
                format!("for text, write \"{written}\"")
            }
            _ if matches!(left.shape, Shape::Not(_)) => {
                "to negate a comparison, write !(a = b)".to_owned()
            }
            _ if matches!(left.shape, Shape::Compare(..)) => {
                "join two comparisons with &&".to_owned()
            }
            _ => "they cannot be compared".to_owned(),
        };
        let (left, right) = (self.described(left), self.described(right));
        self.error(span, format!("{left}, but {right}; {advice}"))
    }

    pub(super) fn matching(&mut self, left: Term, is_wanted: bool, right: Term) -> Parsed<Term> {
        self.check_type(&left, Type::Text, "a regular expression needs text")?;
        let Some(Value::Text(source)) = right.constant() else {
            return Err(self.error(
                right.span,
                "a regular expression is a text in quotes, such as \"GET .*\"",
            ));
        };
        self.count(Counted::Patterns)?;
        let pattern = match self.origin {
            Origin::Policy => Pattern::within(source, MAX_REGEX_BYTES),
            Origin::User | Origin::Peer => Pattern::new(source),
        };
        let pattern = pattern.map_err(|reason| {
            let message = advice::for_pattern(source, &reason.to_string());
            self.error(right.span.clone(), message)
        })?;
        let span = left.span.start..right.span.end;
        match &left.shape {
            Shape::Constant(Value::Text(text)) => {
                Ok(truth(pattern.matches(text) == is_wanted, span))
            }
            Shape::Loose(loose) => {
                let test = lower::loose_match(loose, is_wanted, pattern);
                let test = test.map_err(|message| self.error(span.clone(), message))?;
                Ok(Term::leaf(Shape::Native(test), span))
            }
            _ => {
                let (depth, subject) = (left.depth, left.into());
                self.above(
                    depth,
                    Shape::Match {
                        subject,
                        is_wanted,
                        pattern,
                    },
                    span,
                )
            }
        }
    }
}

/// The result of arithmetic on constants. Without one the operation stays, because the constant `nil` would turn a
/// comparison into a test for presence.
fn folded(left: &Value, operator: Arithmetic, right: &Value) -> Option<Shape> {
    let result = computed(left, operator, right);
    (result != Value::Nil).then_some(Shape::Constant(result))
}

fn truth(holds: bool, span: Range<usize>) -> Term {
    Term::leaf(Shape::Constant(Value::Bool(holds)), span)
}

fn is_equality(comparison: Comparison) -> bool {
    matches!(comparison, Comparison::Equal | Comparison::NotEqual)
}

/// The comparison with its sides exchanged.
fn mirrored(comparison: Comparison) -> Comparison {
    match comparison {
        Comparison::Less => Comparison::Greater,
        Comparison::AtMost => Comparison::AtLeast,
        Comparison::AtLeast => Comparison::AtMost,
        Comparison::Greater => Comparison::Less,
        Comparison::Equal | Comparison::NotEqual => comparison,
    }
}

fn instead_of_nil(field: &Field) -> String {
    match field {
        Field::Attribute(..) => format!(
            "a resource without one has \"{}\"",
            crate::limits::UNKNOWN_SERVICE
        ),
        Field::ParentId => "for spans without a parent, write nestedSetParent < 0".to_owned(),
        Field::EventName | Field::EventTimeSinceStart | Field::LinkTraceId | Field::LinkSpanId => {
            format!("for spans without one, write !({field} != nil)")
        }
        _ => "every span has it".to_owned(),
    }
}
