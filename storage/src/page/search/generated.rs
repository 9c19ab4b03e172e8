//! Generates spans and predicates from so few keys and values that most tests hold for some spans and not for others.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, span};
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::query::{Arithmetic, Expression, Field, Pattern, Scope, Value};
use spandrel_model::search::TagCondition;
use spandrel_model::splitmix;

pub(super) const KEYS: [&str; 9] = [
    "a",
    "b",
    "a.b",
    "a.b.c",
    "a:x",
    "http",
    "http.route",
    "service.name",
    "absent",
];
const ENTRY_KEYS: [&str; 4] = ["b", "c", "b.c", "route"];
const TEXTS: [&str; 14] = [
    "",
    "a",
    "ab",
    "Grüße",
    "7",
    "3",
    "3.0",
    "0",
    "true",
    "x:7",
    "[7, \"a\"]",
    "1e+21",
    "unknown_service",
    "Order 123456789 has\nfailed",
];
const PARTS: [&str; 8] = ["", "A", "GRÜ", "3.", "TRU", "order 1", "9007", "."];
const PATTERNS: [&str; 9] = [
    "a",
    "a|ab",
    "(7|3\\.0)",
    ".*",
    "a.+",
    "Order.*failed",
    "unknown.*",
    "\\d+",
    "0+[12]",
];
const INTS: [i64; 7] = [0, 3, 7, -1, (1 << 53) + 1, 1 << 60, i64::MIN];
const DOUBLES: [f64; 8] = [
    0.0,
    -0.0,
    3.0,
    0.5,
    9_007_199_254_740_992.0,
    1_152_921_504_606_846_976.0,
    1e21,
    f64::NAN,
];
pub(super) const SCOPES: [Scope; 6] = [
    Scope::Unscoped,
    Scope::Span,
    Scope::Resource,
    Scope::Event,
    Scope::Link,
    Scope::Instrumentation,
];
pub(super) const INTRINSICS: [Field; 14] = [
    Field::Name,
    Field::Status,
    Field::StatusMessage,
    Field::Kind,
    Field::Duration,
    Field::SpanId,
    Field::ParentId,
    Field::TraceId,
    Field::EventName,
    Field::EventTimeSinceStart,
    Field::LinkTraceId,
    Field::LinkSpanId,
    Field::InstrumentationName,
    Field::InstrumentationVersion,
];

/// A source of choices, by its seed.
pub(super) struct Choices {
    state: u64,
    /// Compiled once, because that takes longer than a test.
    patterns: Vec<Pattern>,
}

impl Choices {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            state: seed,
            patterns: PATTERNS.map(|source| Pattern::new(source).unwrap()).into(),
        }
    }

    pub(super) fn below(&mut self, end: u8) -> u8 {
        u8::try_from(splitmix::next(&mut self.state) % u64::from(end)).unwrap()
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[usize::from(self.below(all.len().try_into().unwrap()))].clone()
    }

    fn some<T>(&mut self, most: u8, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(most + 1)).map(|_| one(self)).collect()
    }

    fn text(&mut self) -> String {
        self.pick(&TEXTS).to_owned()
    }

    fn key(&mut self) -> String {
        self.pick(&KEYS).to_owned()
    }

    fn any_value(&mut self, depth: u8) -> AnyValue {
        let value = match self.below(if depth == 0 { 9 } else { 13 }) {
            0..=2 => Some(Any::StringValue(self.text())),
            3 | 4 => Some(Any::IntValue(self.pick(&INTS))),
            5 | 6 => Some(Any::DoubleValue(self.pick(&DOUBLES))),
            7 => Some(Any::BoolValue(self.below(2) == 0)),
            8 => self.pick(&[None, Some(Any::BytesValue(b"a".to_vec()))]),
            9 | 10 => {
                let values = self.some(3, |all| all.any_value(depth - 1));
                Some(Any::ArrayValue(ArrayValue { values }))
            }
            _ => {
                let values = self.pairs(&ENTRY_KEYS, 3, depth - 1);
                Some(Any::KvlistValue(KeyValueList { values }))
            }
        };
        AnyValue { value }
    }

    fn pairs(&mut self, keys: &[&str], most: u8, depth: u8) -> Vec<KeyValue> {
        self.some(most, |all| KeyValue {
            key: all.pick(keys).to_owned(),
            value: Some(all.any_value(depth)),
            ..KeyValue::default()
        })
    }

    fn attributes(&mut self, most: u8) -> Vec<KeyValue> {
        self.pairs(&KEYS[..KEYS.len() - 1], most, 2)
    }

    pub(super) fn context(&mut self) -> (Resource, InstrumentationScope) {
        let mut resource = Resource {
            attributes: self.attributes(2),
            ..Resource::default()
        };
        if self.below(2) == 0 {
            (resource.attributes).push(spandrel_test_spans::text("service.name", self.text()));
        }
        let scope = InstrumentationScope {
            name: self.text(),
            version: self.text(),
            attributes: self.attributes(1),
            ..InstrumentationScope::default()
        };
        (resource, scope)
    }

    fn id(&mut self, len: usize) -> Vec<u8> {
        id(len, self.pick(&[1, 2, 0xab]))
    }

    /// A span of a trace; it has events and links only if `is_nested`.
    pub(super) fn span(&mut self, trace: u8, is_nested: bool) -> Span {
        let start = 1_000 + u64::from(self.below(5));
        let most = u8::from(is_nested) * 2;
        let status = Status {
            message: self.pick(&["", "", "a", TEXTS[13]]).to_owned(),
            code: self.below(4).into(),
        };
        Span {
            trace_id: id(16, trace),
            span_id: self.id(8),
            parent_span_id: [Vec::new(), vec![0; 8], self.id(8), self.id(8)]
                [usize::from(self.below(4))]
            .clone(),
            trace_state: self.pick(&["", "", "ot=th:8"]).to_owned(),
            name: self.text(),
            kind: self.below(7).into(),
            start_time_unix_nano: start,
            end_time_unix_nano: start + u64::from(self.below(10)) - 1,
            attributes: self.attributes(4),
            events: self.some(most, |all| span::Event {
                time_unix_nano: 1_000 + u64::from(all.below(9)),
                name: all.text(),
                attributes: all.attributes(2),
                ..span::Event::default()
            }),
            links: self.some(most, |all| span::Link {
                trace_id: all.id(16),
                span_id: all.id(8),
                attributes: all.attributes(1),
                ..span::Link::default()
            }),
            status: (self.below(3) > 0).then_some(status),
            ..Span::default()
        }
    }

    fn comparison(&mut self) -> Comparison {
        use Comparison::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
        self.pick(&[
            Equal, Equal, Equal, NotEqual, NotEqual, Less, AtMost, AtLeast, Greater,
        ])
    }

    fn pattern(&mut self) -> Pattern {
        let at = self.below(PATTERNS.len().try_into().unwrap());
        self.patterns[usize::from(at)].clone()
    }

    fn status(&mut self) -> StatusCode {
        StatusCode::from_wire(self.below(3).into())
    }

    fn kind(&mut self) -> SpanKind {
        SpanKind::from_wire(self.below(6).into())
    }

    /// A double other than NaN.
    fn double(&mut self) -> f64 {
        self.pick(&DOUBLES[..DOUBLES.len() - 1])
    }

    fn number(&mut self) -> Value {
        match self.below(3) {
            0 => Value::Int(self.pick(&INTS)),
            1 => Value::Float(self.double()),
            _ => Value::Duration(self.below(8).into()),
        }
    }

    fn constant(&mut self, field: &Field) -> Value {
        match (field, self.below(7)) {
            (_, 0) => self.number(),
            (Field::Status, _) => Value::Status(self.status()),
            (Field::Kind, _) => Value::Kind(self.kind()),
            (
                Field::SpanId
                | Field::ParentId
                | Field::TraceId
                | Field::LinkTraceId
                | Field::LinkSpanId,
                _,
            ) => self
                .pick(&["1", "AB", "0000000000000002", "0", "no id"])
                .into(),
            (Field::Duration | Field::EventTimeSinceStart, _) | (Field::Attribute(..), 1 | 2) => {
                self.number()
            }
            (Field::Attribute(..), 3) => Value::Bool(self.below(2) == 0),
            _ => Value::Text(self.text()),
        }
    }

    fn field(&mut self) -> Field {
        match self.below(3) {
            0 => self.pick(&INTRINSICS),
            _ => Field::Attribute(self.pick(&SCOPES), self.key()),
        }
    }

    pub(super) fn expression(&mut self, depth: u8) -> Expression {
        use Arithmetic::{Add, Divide, Multiply, Power, Remainder, Subtract};
        let choice = self.below(if depth == 0 { 4 } else { 15 });
        let one = |all: &mut Self| Box::new(all.expression(depth - 1));
        match choice {
            0 => Expression::Constant(self.number()),
            1 => Expression::Field(self.pick(&[Field::Duration, Field::Name, Field::service()])),
            2 | 3 => Expression::Field(self.field()),
            4 => Expression::Negate(one(self)),
            5 => Expression::Not(one(self)),
            6 => Expression::And(one(self), one(self)),
            7 => Expression::Or(one(self), one(self)),
            8..=10 => {
                let operator = self.pick(&[Add, Subtract, Multiply, Divide, Remainder, Power]);
                Expression::Arithmetic(one(self), operator, one(self))
            }
            11 => Expression::Matches(one(self), self.pattern()),
            12 => Expression::Mismatches(one(self), self.pattern()),
            13 => Expression::Compare(
                one(self),
                self.comparison(),
                Box::new(Expression::Constant(Value::Nil)),
            ),
            _ => Expression::Compare(one(self), self.comparison(), one(self)),
        }
    }

    /// A test that native parameters can express.
    pub(super) fn native_test(&mut self) -> Test {
        match self.below(15) {
            0 => Test::Service(self.text()),
            1 => Test::Operation(self.text()),
            2 => Test::Status(self.status()),
            3 => Test::Kind(self.kind()),
            4 => Test::Duration {
                min: self.below(5).into(),
                max: self.pick(&[3, 6, u64::MAX]),
            },
            5 => Test::Value(self.text()),
            6 => Test::Exists(self.key()),
            7 => Test::Number(NumberCondition {
                key: self.key(),
                comparison: self.comparison(),
                number: Number::new(self.double()).unwrap(),
            }),
            8 => Test::Pattern(Some(self.key()), self.pattern()),
            9 => Test::Pattern(None, self.pattern()),
            10 => Test::Contains(self.pick(&PARTS).to_owned()),
            11 => Test::IsRoot,
            _ => Test::Tag(TagCondition {
                key: self.key(),
                value: self.text(),
            }),
        }
    }

    /// Any test that a single span can answer.
    pub(super) fn test(&mut self) -> Test {
        let field = self.field();
        let check = match self.below(12) {
            0..=2 => return self.native_test(),
            3 => {
                let (left, right) = (self.expression(1).into(), self.expression(1).into());
                return Test::Computed(Expression::Compare(left, self.comparison(), right));
            }
            4 => Check::Present,
            5 => Check::Matches(self.pattern()),
            6 => Check::Mismatches(self.pattern()),
            _ => Check::Compare(self.comparison(), self.constant(&field)),
        };
        Test::Field(field, check)
    }

    pub(super) fn predicate(&mut self, depth: u8, test: fn(&mut Self) -> Test) -> Predicate {
        let part = |all: &mut Self| all.predicate(depth - 1, test);
        match self.below(if depth == 0 { 1 } else { 7 }) {
            0..=3 => Predicate::Test(test(self)),
            4 => Predicate::All(self.some(3, part)),
            5 => Predicate::Any(self.some(3, part)),
            _ => Predicate::Not(Box::new(part(self))),
        }
    }
}

/// An id with leading zeros.
pub(super) fn id(len: usize, last: u8) -> Vec<u8> {
    [vec![0; len - 1], vec![last]].concat()
}
