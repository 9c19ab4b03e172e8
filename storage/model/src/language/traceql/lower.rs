//! Turns checked terms into the query tree, with the tests that indexes know wherever one says the same.

use super::advice;
use super::parser::{Parsed, Parser};
use super::term::{Loose, Shape, Term};
use crate::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use crate::query::{Expression, Field, Pattern, Value};
use crate::search::TagCondition;

impl Parser<'_> {
    /// The predicate of a term that is a condition.
    pub(super) fn predicate(&self, term: Term) -> Parsed<Predicate> {
        if let Some(predicate) = simple_predicate(&term.shape) {
            return Ok(predicate);
        }
        match term.shape {
            Shape::Not(inner) => Ok(not(self.predicate(*inner)?)),
            Shape::Logic { is_and, parts } => {
                let mut predicates = Vec::with_capacity(parts.len());
                for part in parts {
                    predicates.push(self.predicate(part)?);
                }
                Ok(if is_and {
                    all(predicates)
                } else {
                    any(predicates)
                })
            }
            _ => Ok(Test::Computed(self.expression(term)?).into()),
        }
    }

    pub(super) fn expression(&self, term: Term) -> Parsed<Expression> {
        self.expression_at(term, 0)
    }

    /// Counts the depth again, because an expression has a level for each link of a chain.
    fn expression_at(&self, term: Term, depth: usize) -> Parsed<Expression> {
        if depth > self.max_depth() {
            return Err(self.too_deep(term.span));
        }
        let below = |inner: Box<Term>| self.expression_at(*inner, depth + 1).map(Box::new);
        Ok(match term.shape {
            Shape::Constant(value) => Expression::Constant(value),
            Shape::Field(field) => Expression::Field(field),
            Shape::Huge { .. } => {
                return Err(self.error(term.span, advice::TOO_LARGE));
            }
            Shape::Loose(_) | Shape::Native(_) => {
                return Err(self.error(term.span, advice::LOOSE_ONLY));
            }
            Shape::Negate(inner) => Expression::Negate(below(inner)?),
            Shape::Not(inner) => Expression::Not(below(inner)?),
            Shape::Logic { is_and, parts } => self.chain(is_and, parts, depth)?,
            Shape::Arithmetic(left, operator, right) => {
                Expression::Arithmetic(below(left)?, operator, below(right)?)
            }
            Shape::Compare(left, comparison, right) => {
                Expression::Compare(below(left)?, comparison, below(right)?)
            }
            Shape::Match {
                subject,
                is_wanted,
                pattern,
            } => {
                let matching = if is_wanted {
                    Expression::Matches
                } else {
                    Expression::Mismatches
                };
                matching(below(subject)?, pattern)
            }
        })
    }

    fn chain(&self, is_and: bool, parts: Vec<Term>, depth: usize) -> Parsed<Expression> {
        let join = if is_and {
            Expression::And
        } else {
            Expression::Or
        };
        let depth = depth + parts.len() - 1;
        let mut chain = None;
        for part in parts {
            let right = self.expression_at(part, depth)?;
            chain = Some(match chain {
                Some(left) => join(Box::new(left), Box::new(right)),
                None => right,
            });
        }
        Ok(chain.unwrap_or(Expression::Constant(Value::Bool(is_and))))
    }
}

/// The predicate of a constant, a native test, or one field against a constant.
fn simple_predicate(shape: &Shape) -> Option<Predicate> {
    match shape {
        Shape::Constant(value) => Some(truth(*value == Value::Bool(true))),
        Shape::Native(predicate) => Some(predicate.clone()),
        Shape::Field(field) => Some(field_comparison(
            field,
            Comparison::Equal,
            &Value::Bool(true),
        )),
        Shape::Compare(left, comparison, right) => match (&left.shape, &right.shape) {
            (Shape::Field(field), Shape::Constant(value)) => {
                Some(field_comparison(field, *comparison, value))
            }
            (Shape::Field(Field::Duration), &Shape::Huge { number, .. }) => {
                Some(duration(*comparison, number.into(), number.into()))
            }
            _ => None,
        },
        Shape::Match {
            subject,
            is_wanted,
            pattern,
        } => {
            let Shape::Field(field) = &subject.shape else {
                return None;
            };
            let check = if *is_wanted {
                Check::Matches
            } else {
                Check::Mismatches
            };
            Some(Test::Field(field.clone(), check(pattern.clone())).into())
        }
        _ => None,
    }
}

fn field_comparison(field: &Field, comparison: Comparison, value: &Value) -> Predicate {
    let test = match (field, comparison, value) {
        (_, _, Value::Nil) => {
            let present = Test::Field(field.clone(), Check::Present);
            return negated_if(comparison == Comparison::Equal, present);
        }
        (Field::Duration, _, &(Value::Int(nanos) | Value::Duration(nanos))) => {
            return duration(comparison, nanos.into(), nanos.into());
        }
        #[allow(clippy::cast_possible_truncation)] // it saturates, far beyond any duration
        (Field::Duration, _, Value::Float(nanos)) if !nanos.is_nan() => {
            return duration(comparison, nanos.floor() as i128, nanos.ceil() as i128);
        }
        (Field::NestedSetParent, Comparison::Less, Value::Int(0)) => Some(Test::IsRoot),
        (_, Comparison::Equal | Comparison::NotEqual, _) => class_test(field, value),
        _ => None,
    };
    match test {
        Some(test) => negated_if(comparison == Comparison::NotEqual, test),
        None => Test::Field(field.clone(), Check::Compare(comparison, value.clone())).into(),
    }
}

/// The test for equality of a field that every span has.
fn class_test(field: &Field, value: &Value) -> Option<Test> {
    match (field, value) {
        (Field::Name, Value::Text(name)) => Some(Test::Operation(name.clone())),
        (Field::Status, Value::Status(status)) => Some(Test::Status(*status)),
        (Field::Kind, Value::Kind(kind)) => Some(Test::Kind(*kind)),
        (_, Value::Text(name)) if *field == Field::service() => Some(Test::Service(name.clone())),
        _ => None,
    }
}

/// Compares the span's duration with a number that lies between two whole nanoseconds, or on them.
fn duration(comparison: Comparison, floor: i128, ceiling: i128) -> Predicate {
    let longest = i128::from(u64::MAX);
    let (min, max) = match comparison {
        Comparison::Equal | Comparison::NotEqual => (ceiling, floor),
        Comparison::Less => (0, ceiling.saturating_sub(1)),
        Comparison::AtMost => (0, floor),
        Comparison::AtLeast => (ceiling, longest),
        Comparison::Greater => (floor.saturating_add(1), longest),
    };
    let range = match (u64::try_from(min.max(0)), u64::try_from(max.min(longest))) {
        (Ok(min), Ok(max)) if min <= max => Test::Duration { min, max }.into(),
        _ => truth(false),
    };
    if comparison == Comparison::NotEqual {
        not(range)
    } else {
        range
    }
}

/// Whether `= nil` may follow a field.
pub(super) fn may_be_nil(field: &Field) -> bool {
    matches!(field, Field::Attribute(..)) && *field != Field::service()
}

/// Writes hexadecimal text that is compared with an id as ids are written: in lowercase, with its leading zeros.
pub(super) fn normalize_id(field: &Field, text: &mut String) {
    let digits = match field {
        Field::SpanId | Field::ParentId | Field::LinkSpanId => 16,
        Field::TraceId | Field::LinkTraceId => 32,
        _ => return,
    };
    let significant = text.trim_start_matches('0');
    if !text.is_empty()
        && significant.len() <= digits
        && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        *text = format!("{:0>digits$}", significant.to_ascii_lowercase());
    }
}

/// The native test for a comparison of `any.key`, `number(any.key)` or `.*`.
pub(super) fn loose_comparison(
    loose: &Loose,
    comparison: Comparison,
    value: Option<&Value>,
) -> Result<Predicate, &'static str> {
    let value = value.ok_or(advice::LOOSE_ONLY)?;
    let is_negated = comparison == Comparison::NotEqual;
    let is_equality = is_negated || comparison == Comparison::Equal;
    match loose {
        Loose::Key(key) if is_equality && *value == Value::Nil => {
            Ok(negated_if(!is_negated, Test::Exists(key.clone())))
        }
        Loose::Key(key) if is_equality => {
            let tag = TagCondition {
                key: key.clone(),
                value: loose_text(value)?,
            };
            Ok(of_key(key, is_negated, Test::Tag(tag)))
        }
        Loose::Every if is_equality => Ok(negated_if(is_negated, Test::Value(loose_text(value)?))),
        Loose::Every => Err(
            ".* is compared with =, !=, =~ or !~; for an order, name the key, as in any.key > 5",
        ),
        Loose::Key(key) | Loose::Number(key) => {
            let number = value.number().and_then(Number::new);
            let number = number
                .ok_or("this comparison needs a number; to order text, write span.key or .key")?;
            let key = key.clone();
            Ok(Test::Number(NumberCondition {
                key,
                comparison,
                number,
            })
            .into())
        }
    }
}

/// The native test for a regular expression on `any.key` or `.*`.
pub(super) fn loose_match(
    loose: &Loose,
    is_wanted: bool,
    pattern: Pattern,
) -> Result<Predicate, &'static str> {
    match loose {
        Loose::Key(key) => Ok(of_key(
            key,
            !is_wanted,
            Test::Pattern(Some(key.clone()), pattern),
        )),
        Loose::Every => Ok(negated_if(!is_wanted, Test::Pattern(None, pattern))),
        Loose::Number(_) => Err("a regular expression needs text; leave out number()"),
    }
}

/// The text by which a native test finds a constant.
fn loose_text(value: &Value) -> Result<String, &'static str> {
    let text = match value {
        Value::Text(text) => Some(text.clone()),
        Value::Int(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Float(number) => {
            serde_json::Number::from_f64(*number).map(|number| number.to_string())
        }
        _ => None,
    };
    text.ok_or("any.key and .* are compared by their text; put this value in double quotes")
}

/// A test of a key, or its opposite, which a span without the key does not pass either.
fn of_key(key: &str, is_negated: bool, test: Test) -> Predicate {
    if is_negated {
        return all([Test::Exists(key.to_owned()).into(), not(test.into())]);
    }
    test.into()
}

fn negated_if(is_negated: bool, test: Test) -> Predicate {
    if is_negated {
        not(test.into())
    } else {
        test.into()
    }
}

pub(super) fn truth(holds: bool) -> Predicate {
    if holds {
        Predicate::All(Vec::new())
    } else {
        Predicate::Any(Vec::new())
    }
}

fn not(predicate: Predicate) -> Predicate {
    match predicate {
        Predicate::Not(inner) => *inner,
        Predicate::All(parts) if parts.is_empty() => truth(false),
        Predicate::Any(parts) if parts.is_empty() => truth(true),
        other => Predicate::Not(Box::new(other)),
    }
}

/// All of several normalized predicates. Neighbouring bounds of the duration become one range.
pub(super) fn all(parts: impl IntoIterator<Item = Predicate>) -> Predicate {
    let mut flat = Vec::new();
    let parts = parts.into_iter().flat_map(|part| match part {
        Predicate::All(inner) => inner,
        other => vec![other],
    });
    for part in parts {
        match (flat.last_mut(), part) {
            (
                Some(Predicate::Test(Test::Duration { min, max })),
                Predicate::Test(Test::Duration {
                    min: least,
                    max: most,
                }),
            ) => (*min, *max) = (least.max(*min), most.min(*max)),
            (_, part) => flat.push(part),
        }
    }
    if flat.contains(&truth(false)) {
        return truth(false);
    }
    <[Predicate; 1]>::try_from(flat).map_or_else(Predicate::All, |[one]| one)
}

/// Any of several normalized predicates.
pub(super) fn any(parts: impl IntoIterator<Item = Predicate>) -> Predicate {
    let parts = parts.into_iter().flat_map(|part| match part {
        Predicate::Any(inner) => inner,
        other => vec![other],
    });
    let flat: Vec<Predicate> = parts.collect();
    if flat.contains(&truth(true)) {
        return truth(true);
    }
    <[Predicate; 1]>::try_from(flat).map_or_else(Predicate::Any, |[one]| one)
}

impl Predicate {
    /// The same condition in the form that the parser returns: no list has one part, a constant or a part of its own
    /// kind, no negation is double, and neighbouring bounds of the duration are one range.
    #[must_use]
    pub fn normalized(&self) -> Self {
        let each = |parts: &[Self]| parts.iter().map(Self::normalized).collect::<Vec<_>>();
        match self {
            Self::All(parts) => all(each(parts)),
            Self::Any(parts) => any(each(parts)),
            Self::Not(inner) => not(inner.normalized()),
            Self::Test(_) => self.clone(),
        }
    }
}
