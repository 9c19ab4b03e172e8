//! Prints conditions, expressions, fields and values as TraceQL.

use std::fmt::{Display, Formatter, Result};

use super::literal::{duration_text, float_text, number_text, quoted};
use super::lower::may_be_nil;
use super::words::{ARITHMETIC, COMPARISONS, INTRINSICS, Level, SCOPES, spelling};
use crate::predicate::{Check, Comparison, NumberCondition, Predicate, Test};
use crate::query::{Expression, Field, Pattern, Scope, Value};

/// Writes something, in parentheses if they are needed.
pub(super) fn enclosed(
    f: &mut Formatter<'_>,
    is_needed: bool,
    write: impl FnOnce(&mut Formatter<'_>) -> Result,
) -> Result {
    let (open, close) = if is_needed { ("(", ")") } else { ("", "") };
    f.write_str(open)?;
    write(f)?;
    f.write_str(close)
}

pub(super) fn separated<T>(
    f: &mut Formatter<'_>,
    items: impl IntoIterator<Item = T>,
    separator: &str,
    write: impl Fn(&mut Formatter<'_>, T) -> Result,
) -> Result {
    for (index, item) in items.into_iter().enumerate() {
        f.write_str(if index == 0 { "" } else { separator })?;
        write(f, item)?;
    }
    Ok(())
}

/// A predicate as a filter.
pub(super) struct Braced<'p>(pub(super) &'p Predicate);

impl Display for Braced<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.0.to_string().as_str() {
            "true" => f.write_str("{}"),
            condition => write!(f, "{{ {condition} }}"),
        }
    }
}

/// Without braces.
impl Display for Predicate {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write_predicate(f, &self.normalized(), None)
    }
}

/// Writes a normalized predicate as an operand of `&&` or `||`, or alone. Few readers know that the two bind equally, so
/// a mix of them gets parentheses.
fn write_predicate(f: &mut Formatter<'_>, predicate: &Predicate, within: Option<&str>) -> Result {
    let is_mixed = |own: &str| within.is_some_and(|outer| outer != own);
    match predicate {
        Predicate::All(parts) if parts.is_empty() => f.write_str("true"),
        Predicate::Any(parts) if parts.is_empty() => f.write_str("false"),
        Predicate::All(parts) => {
            let is_one =
                matches!(&parts[..], [first, second] if unequal_key(first, second).is_some());
            enclosed(f, is_mixed("&&") && !is_one, |f| write_all(f, parts))
        }
        Predicate::Any(parts) => enclosed(f, is_mixed("||"), |f| {
            separated(f, parts, " || ", |f, part| {
                write_predicate(f, part, Some("||"))
            })
        }),
        Predicate::Not(inner) => match &**inner {
            Predicate::Test(test) if has_opposite(test) => write_test(f, test, true),
            other => {
                f.write_str("!")?;
                enclosed(f, true, |f| write_predicate(f, other, None))
            }
        },
        Predicate::Test(test) => {
            let is_chain = match test {
                Test::Duration { min, max } => {
                    is_mixed("&&") && min != max && *min > 0 && *max < u64::MAX
                }
                Test::Computed(expression) => {
                    within.is_some() && level_of(expression) == Level::Logic
                }
                _ => false,
            };
            enclosed(f, is_chain, |f| write_test(f, test, false))
        }
    }
}

fn write_all(f: &mut Formatter<'_>, mut parts: &[Predicate]) -> Result {
    while let [first, rest @ ..] = parts {
        parts = rest;
        if let [second, rest @ ..] = rest
            && let Some(test) = unequal_key(first, second)
        {
            parts = rest;
            write_test(f, test, true)?;
        } else {
            write_predicate(f, first, Some("&&"))?;
        }
        f.write_str(if parts.is_empty() { "" } else { " && " })?;
    }
    Ok(())
}

/// The negated test of two neighbours that are written as one `any.key != "x"` or `any.key !~ "p"`.
fn unequal_key<'p>(first: &Predicate, second: &'p Predicate) -> Option<&'p Test> {
    let (Predicate::Test(Test::Exists(key)), Predicate::Not(negated)) = (first, second) else {
        return None;
    };
    match &**negated {
        Predicate::Test(test @ Test::Tag(tag)) if tag.key == *key => Some(test),
        Predicate::Test(test @ Test::Pattern(Some(same), _)) if same == key => Some(test),
        _ => None,
    }
}

/// Whether another operator says exactly that the test fails.
fn has_opposite(test: &Test) -> bool {
    match test {
        Test::Service(_) | Test::Operation(_) | Test::Status(_) | Test::Kind(_) => true,
        Test::Value(_) | Test::Exists(_) | Test::Pattern(None, _) | Test::Contains(_) => true,
        Test::Duration { min, max } => min == max,
        Test::Field(field, Check::Present) => may_be_nil(field),
        _ => false,
    }
}

fn write_test(f: &mut Formatter<'_>, test: &Test, is_negated: bool) -> Result {
    let (equals, differs, matches, not) = if is_negated {
        ("!=", "=", "!~", "!")
    } else {
        ("=", "!=", "=~", "")
    };
    match test {
        Test::Service(name) => write!(f, "{} {equals} {}", Field::service(), quoted(name)),
        Test::Operation(name) => write!(f, "name {equals} {}", quoted(name)),
        Test::Status(status) => write!(f, "status {equals} {}", status.as_str()),
        Test::Kind(kind) => write!(f, "kind {equals} {}", kind.as_str()),
        Test::Duration { min, max } if min == max => {
            write!(f, "duration {equals} {}", duration_text(*min))
        }
        Test::Duration { min, max } => write_durations(f, *min, *max),
        Test::Tag(tag) => write!(
            f,
            "{} {equals} {}",
            attribute(None, &tag.key),
            quoted(&tag.value)
        ),
        Test::Value(value) => write!(f, ".* {equals} {}", quoted(value)),
        Test::Exists(key) => write!(f, "{} {differs} nil", attribute(None, key)),
        Test::Number(NumberCondition {
            key,
            comparison,
            number,
        }) => {
            let (key, operator) = (attribute(None, key), spelling(COMPARISONS, comparison));
            let number = number_text(number.get());
            match comparison {
                Comparison::Equal | Comparison::NotEqual => {
                    write!(f, "number({key}) {operator} {number}")
                }
                _ => write!(f, "{key} {operator} {number}"),
            }
        }
        Test::Pattern(Some(key), pattern) => write!(
            f,
            "{} {matches} {}",
            attribute(None, key),
            pattern_text(pattern)
        ),
        Test::Pattern(None, pattern) => write!(f, ".* {matches} {}", pattern_text(pattern)),
        Test::Contains(text) => write!(f, "{not}contains({})", quoted(text)),
        Test::IsRoot => f.write_str("nestedSetParent < 0"),
        Test::Field(field, Check::Present) => write!(f, "{field} {differs} nil"),
        Test::Field(field, Check::Compare(comparison, value)) => {
            write!(f, "{field} {} {value}", spelling(COMPARISONS, comparison))
        }
        Test::Field(field, Check::Matches(pattern)) => {
            write!(f, "{field} =~ {}", pattern_text(pattern))
        }
        Test::Field(field, Check::Mismatches(pattern)) => {
            write!(f, "{field} !~ {}", pattern_text(pattern))
        }
        Test::Computed(expression) => expression.fmt(f),
    }
}

/// Writes each bound with the operator that makes it rounder: `> 1s`, not `>= 1.000000001s`.
fn write_durations(f: &mut Formatter<'_>, min: u64, max: u64) -> Result {
    let bound = |operator: &str, inclusive: u64, exclusive: Option<u64>| {
        let zeros = |nanos: u64| {
            (1..=9)
                .take_while(|n| nanos.is_multiple_of(10_u64.pow(*n)))
                .count()
        };
        match exclusive.filter(|exclusive| zeros(*exclusive) > zeros(inclusive)) {
            Some(exclusive) => format!("duration {operator} {}", duration_text(exclusive)),
            None => format!("duration {operator}= {}", duration_text(inclusive)),
        }
    };
    let lower = (min > 0 || max == u64::MAX).then(|| bound(">", min, min.checked_sub(1)));
    let upper = (max < u64::MAX).then(|| bound("<", max, Some(max + 1)));
    separated(f, lower.into_iter().chain(upper), " && ", |f, text| {
        f.write_str(&text)
    })
}

/// A pattern with backslashes is easier to read between backticks.
fn pattern_text(pattern: &Pattern) -> String {
    let source = pattern.source();
    if source.contains('\\') && !source.contains(|c: char| c == '`' || c.is_control()) {
        return format!("`{source}`");
    }
    quoted(source)
}

/// The name of an attribute in a scope, or in all at once.
pub(super) fn attribute(scope: Option<Scope>, key: &str) -> String {
    let prefix = spelling(SCOPES, &scope);
    let is_number = scope == Some(Scope::Unscoped) && key.starts_with(|c: char| c.is_ascii_digit());
    if key.is_empty()
        || is_number
        || !key
            .chars()
            .all(|c| c.is_alphanumeric() || "._-/:@".contains(c))
    {
        return format!("{prefix}{}", quoted(key));
    }
    format!("{prefix}{key}")
}

impl Display for Field {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Attribute(scope, key) => f.write_str(&attribute(Some(*scope), key)),
            intrinsic => f.write_str(spelling(INTRINSICS, intrinsic)),
        }
    }
}

/// As a constant. A list, which only a span can have, is written in brackets.
impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Text(text) => f.write_str(&quoted(text)),
            Self::Int(number) => write!(f, "{number}"),
            Self::Float(number) => f.write_str(&float_text(*number)),
            Self::Bool(holds) => write!(f, "{holds}"),
            Self::Duration(nanos) => {
                let sign = if *nanos < 0 { "-" } else { "" };
                write!(f, "{sign}{}", duration_text(nanos.unsigned_abs()))
            }
            Self::Status(status) => f.write_str(status.as_str()),
            Self::Kind(kind) => f.write_str(kind.as_str()),
            Self::List(elements) => {
                f.write_str("[")?;
                separated(f, elements, ", ", |f, element| element.fmt(f))?;
                f.write_str("]")
            }
        }
    }
}

impl Display for Expression {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let level = level_of(self);
        let (left, operator, right) = match self {
            Self::Constant(value) => return value.fmt(f),
            Self::Field(field) => return field.fmt(f),
            Self::Negate(inner) | Self::Not(inner) => {
                f.write_str(if matches!(self, Self::Not(_)) {
                    "!"
                } else {
                    "-"
                })?;
                return write_operand(f, inner, Level::Sign);
            }
            Self::Matches(subject, pattern) | Self::Mismatches(subject, pattern) => {
                write_operand(f, subject, level.above())?;
                let operator = if matches!(self, Self::Matches(..)) {
                    "=~"
                } else {
                    "!~"
                };
                return write!(f, " {operator} {}", pattern_text(pattern));
            }
            Self::And(left, right) => (left, "&&", right),
            Self::Or(left, right) => (left, "||", right),
            Self::Arithmetic(left, operator, right) => {
                (left, spelling(ARITHMETIC, operator), right)
            }
            Self::Compare(left, comparison, right) => {
                (left, spelling(COMPARISONS, comparison), right)
            }
        };
        let (of_left, of_right) = match (self, &**left) {
            (Self::And(..), Self::And(..)) | (Self::Or(..), Self::Or(..)) => (level, level.above()),
            _ if level == Level::Power => (Level::Operand, Level::Sign),
            (Self::Arithmetic(..), _) => (level, level.above()),
            _ => (level.above(), level.above()),
        };
        write_operand(f, left, of_left)?;
        write!(f, " {operator} ")?;
        write_operand(f, right, of_right)
    }
}

fn write_operand(f: &mut Formatter<'_>, operand: &Expression, least: Level) -> Result {
    enclosed(f, level_of(operand) < least, |f| operand.fmt(f))
}

fn level_of(expression: &Expression) -> Level {
    match expression {
        Expression::Constant(value) if value.number().is_some_and(f64::is_sign_negative) => {
            Level::Sign
        }
        Expression::Constant(_) | Expression::Field(_) => Level::Operand,
        Expression::Negate(_) | Expression::Not(_) => Level::Sign,
        Expression::And(..) | Expression::Or(..) => Level::Logic,
        Expression::Arithmetic(_, operator, _) => Level::of_arithmetic(*operator),
        Expression::Compare(..) | Expression::Matches(..) | Expression::Mismatches(..) => {
            Level::Comparison
        }
    }
}
