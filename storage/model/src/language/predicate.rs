//! Conditions on single spans, as a tree.
//!
//! Every source of spans evaluates the same tree. Live traces and summaries know the classes of their spans
//! ([`Predicate::of_class`]), an index looks up what every match must have ([`Predicate::needs`]), and pages and
//! journal frames have the spans themselves ([`Condition`](crate::evaluate::Condition)).

use std::cmp::Ordering;

use crate::batch::{SpanKind, StatusCode};
use crate::otlp::RawValue;
use crate::query::{Expression, Field, Pattern, Value};
use crate::search::TagCondition;

/// A condition on one span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Predicate {
    /// Each of these holds. Every span meets an empty list.
    All(Vec<Predicate>),
    /// At least one of these holds.
    Any(Vec<Predicate>),
    /// This does not hold.
    Not(Box<Predicate>),
    /// A single test.
    Test(Test),
}

/// A test of one property of a span, which has the attributes of its resource, scope, events and links too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Test {
    /// The `service.name` of its resource.
    Service(String),
    /// Its name.
    Operation(String),
    /// Its status.
    Status(StatusCode),
    /// Its kind.
    Kind(SpanKind),
    /// Its own duration in nanoseconds, both bounds inclusive.
    Duration {
        /// The least.
        min: u64,
        /// The greatest.
        max: u64,
    },
    /// An attribute has this text.
    Tag(TagCondition),
    /// Any attribute, or the status message, has this text.
    Value(String),
    /// An attribute has this key.
    Exists(String),
    /// An attribute is a number in a range.
    Number(NumberCondition),
    /// The text of an attribute, with this key or with any, matches a pattern.
    Pattern(Option<String>, Pattern),
    /// Its name, its status message, the name of an event or the text of an attribute contains this, in any letter case.
    Contains(String),
    /// It has no parent id.
    IsRoot,
    /// A field passes a check, with the types of TraceQL: text never equals a number.
    Field(Field, Check),
    /// An expression is true.
    Computed(Expression),
}

/// A check of a field against a constant. Without a value, a field passes none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// It has a value.
    Present,
    /// It compares so with a value other than nil.
    Compare(Comparison, Value),
    /// It is text that matches.
    Matches(Pattern),
    /// It is text that does not match.
    Mismatches(Pattern),
}

/// A comparison of an attribute with a number. Text that is a number counts as one, because instrumentations send
/// status codes in both forms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NumberCondition {
    /// The attribute's key.
    pub key: String,
    /// How the attribute compares with the number.
    pub comparison: Comparison,
    /// The number.
    pub number: Number,
}

/// A relation between two values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `>=`
    AtLeast,
    /// `>`
    Greater,
}

/// A double that is a number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Number(f64);

/// Valid because it is never NaN.
impl Eq for Number {}

/// An answer from facts that may be incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// Certainly not.
    No,
    /// Only the spans can tell.
    Perhaps,
    /// Certainly.
    Yes,
}

impl From<bool> for Answer {
    fn from(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}

impl Default for Predicate {
    /// The condition that every span meets.
    fn default() -> Self {
        Self::All(Vec::new())
    }
}

impl From<Test> for Predicate {
    fn from(test: Test) -> Self {
        Self::Test(test)
    }
}

impl FromIterator<Test> for Predicate {
    /// The condition that all tests hold.
    fn from_iter<I: IntoIterator<Item = Test>>(tests: I) -> Self {
        Self::All(tests.into_iter().map(Self::Test).collect())
    }
}

impl Predicate {
    /// The condition that a field has one of these ids.
    pub fn one_of(field: &Field, ids: impl IntoIterator<Item = impl ToString>) -> Self {
        let test = |id| {
            Test::Field(
                field.clone(),
                Check::Compare(Comparison::Equal, Value::Text(id)),
            )
        };
        Self::Any(
            ids.into_iter()
                .map(|id| test(id.to_string()).into())
                .collect(),
        )
    }

    /// True when every span meets it, whatever it is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::All(parts) if parts.iter().all(Self::is_empty))
    }

    /// The answer, given that of each test.
    pub fn answer(&self, test: &dyn Fn(&Test) -> Answer) -> Answer {
        match self {
            Self::All(parts) => {
                let answers = parts.iter().map(|part| part.answer(test));
                answers.min().unwrap_or(Answer::Yes)
            }
            Self::Any(parts) => {
                let answers = parts.iter().map(|part| part.answer(test));
                answers.max().unwrap_or(Answer::No)
            }
            Self::Not(part) => match part.answer(test) {
                Answer::No => Answer::Yes,
                Answer::Perhaps => Answer::Perhaps,
                Answer::Yes => Answer::No,
            },
            Self::Test(one) => test(one),
        }
    }

    /// All its tests.
    #[must_use]
    pub fn tests(&self) -> Vec<&Test> {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::tests).collect(),
            Self::Not(part) => part.tests(),
            Self::Test(test) => vec![test],
        }
    }

    /// The tests that every matching span passes.
    #[must_use]
    pub fn required(&self) -> Vec<&Test> {
        match self {
            Self::All(parts) => parts.iter().flat_map(Self::required).collect(),
            Self::Test(test) => vec![test],
            Self::Any(_) | Self::Not(_) => Vec::new(),
        }
    }

    /// Whether a span that passes the [`required`](Self::required) tests meets it.
    #[must_use]
    pub fn is_conjunction(&self) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(Self::is_conjunction),
            Self::Test(_) => true,
            Self::Any(_) | Self::Not(_) => false,
        }
    }

    /// Calls `visit` with each field that it names. Tests that look in all scopes at once name none.
    pub fn visit_fields(&self, visit: &mut dyn FnMut(&Field)) {
        for test in self.tests() {
            match test {
                Test::Service(_) => visit(&Field::service()),
                Test::Operation(_) => visit(&Field::Name),
                Test::Status(_) => visit(&Field::Status),
                Test::Kind(_) => visit(&Field::Kind),
                Test::Duration { .. } => visit(&Field::Duration),
                Test::Field(field, _) => visit(field),
                Test::Computed(expression) => expression.visit_fields(visit),
                _ => {}
            }
        }
    }

    /// The number of its nodes, and its depth.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        let parts = match self {
            Self::All(parts) | Self::Any(parts) => parts.as_slice(),
            Self::Not(part) => std::slice::from_ref(&**part),
            Self::Test(_) => &[],
        };
        let sizes = parts.iter().map(Self::size);
        let (nodes, depth) = sizes.fold((0, 0), |(nodes, depth), (of_part, deep)| {
            (nodes + of_part, depth.max(deep))
        });
        (nodes + 1, depth + 1)
    }
}

impl NumberCondition {
    /// Whether the value, or an element of a list, is a number in the range.
    #[must_use]
    pub fn admits(&self, value: RawValue<'_>) -> bool {
        !value.visit_single(&mut |single| !self.admits_single(single))
    }

    fn admits_single(&self, value: RawValue<'_>) -> bool {
        let order = match value {
            RawValue::Int(int) => Some(self.number.order_of_int(int)),
            other => other
                .number()
                .and_then(|number| number.partial_cmp(&self.number.0)),
        };
        order.is_some_and(|order| self.comparison.admits(order))
    }
}

impl Comparison {
    /// Whether it holds between two values in this order.
    #[must_use]
    pub fn admits(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::AtMost => order.is_le(),
            Self::AtLeast => order.is_ge(),
            Self::Greater => order.is_gt(),
        }
    }
}

impl Number {
    /// `None` for NaN.
    #[must_use]
    pub fn new(number: f64) -> Option<Self> {
        (!number.is_nan()).then_some(Self(number))
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> f64 {
        self.0
    }

    /// The exact order of an integer relative to this number: above 2^53, doubles do not have every integer.
    #[allow(clippy::cast_possible_truncation)] // the value is in range
    pub(crate) fn order_of_int(self, int: i64) -> Ordering {
        /// 2^63
        const END: f64 = 9_223_372_036_854_775_808.0;
        if self.0 >= END {
            return Ordering::Less;
        }
        if self.0 < -END {
            return Ordering::Greater;
        }
        let floor = self.0.floor();
        int.cmp(&(floor as i64)).then(if self.0 > floor {
            Ordering::Less
        } else {
            Ordering::Equal
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::SpanClass;

    fn compares(comparison: Comparison, number: f64, value: RawValue<'_>) -> bool {
        let number = Number::new(number).unwrap();
        let key = String::new();
        NumberCondition {
            key,
            comparison,
            number,
        }
        .admits(value)
    }

    #[test]
    fn numbers_are_compared_by_value_whatever_their_type() {
        use Comparison::{AtLeast, AtMost, Greater, Less};
        for value in [
            RawValue::Int(500),
            RawValue::Double(500.0),
            RawValue::Text("500"),
            // an array of the integers 7 and 500
            RawValue::List(&[0x0a, 2, 0x18, 7, 0x0a, 3, 0x18, 0xf4, 3]),
        ] {
            assert!(compares(AtLeast, 500.0, value), "{value:?}");
            assert!(compares(Greater, 499.5, value));
            assert!(!compares(Greater, 500.0, value));
        }
        assert!(compares(AtMost, 500.0, RawValue::Int(500)));
        assert!(!compares(Less, 500.0, RawValue::Int(500)));
        assert!(compares(Less, -0.5, RawValue::Int(-1)));
        assert!(!compares(Less, 1.0, RawValue::Text("fast")));
        assert!(!compares(Less, 1.0, RawValue::Bool(false)));
        assert!(!compares(AtLeast, 0.0, RawValue::Double(f64::NAN)));
    }

    #[test]
    fn large_integers_are_compared_exactly() {
        let limit = 9_007_199_254_740_992.0; // 2^53
        let next = RawValue::Int(9_007_199_254_740_993);
        assert!(compares(Comparison::Greater, limit, next));
        let most = RawValue::Int(i64::MAX);
        assert!(compares(
            Comparison::Less,
            9_223_372_036_854_775_808.0,
            most
        ));
        assert!(compares(Comparison::Less, f64::INFINITY, most));
        let least = RawValue::Int(i64::MIN);
        assert!(compares(Comparison::Greater, f64::NEG_INFINITY, least));
    }

    #[test]
    fn a_class_answers_what_it_knows() {
        let class = SpanClass {
            service: "cart".into(),
            operation: "GET /".into(),
            kind: SpanKind::Server,
            status: StatusCode::Unset,
        };
        let test = |test: Test| Predicate::Test(test);
        let cart = || test(Test::Service("cart".to_owned()));
        let slow = || test(Test::Duration { min: 9, max: 10 });
        let other = || test(Test::Kind(SpanKind::Client));
        for (predicate, answer) in [
            (Predicate::default(), Answer::Yes),
            (Predicate::All(vec![cart(), slow()]), Answer::Perhaps),
            (Predicate::All(vec![slow(), other()]), Answer::No),
            (Predicate::Any(vec![slow(), cart()]), Answer::Yes),
            (Predicate::Any(vec![]), Answer::No),
            (Predicate::Not(Box::new(other())), Answer::Yes),
            (Predicate::Not(Box::new(slow())), Answer::Perhaps),
        ] {
            assert_eq!(predicate.of_class(&class), answer, "{predicate:?}");
        }
    }
}
