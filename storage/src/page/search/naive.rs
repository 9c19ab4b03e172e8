//! The definition of each test and expression, on decoded spans and without regard to speed.
#![allow(clippy::cast_possible_truncation, clippy::cast_precision_loss)]

use std::cmp::Ordering;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::added_keys::is_standard;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::evaluate::Need;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Arithmetic, Expression, Field, Scope, Value};

use super::generated::SCOPES;

/// A span with its context.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) span: Span,
    pub(super) resource: Resource,
    pub(super) scope: InstrumentationScope,
}

/// An attribute, or an entry of a map under its dotted key.
struct Entry<'a> {
    key: String,
    is_in_map: bool,
    value: Option<&'a Any>,
}

impl Entry<'_> {
    fn has_key(&self, key: &str) -> bool {
        self.key == key && !(self.is_in_map && is_standard(key))
    }

    /// The texts that answers show for the value or its elements.
    fn texts(&self) -> Vec<String> {
        let scalars = scalars(&value_of(self.value));
        [false, true]
            .iter()
            .flat_map(|json| scalars.iter().map(|one| text(one, *json)))
            .collect()
    }

    fn has_text(&self, wanted: &str) -> bool {
        fn is_list(value: &Value, wanted: &str) -> bool {
            let Value::List(elements) = value else {
                return false;
            };
            let plain = |text: &str| text.replace(['"', '\\', ' '], "");
            let shown = |json| {
                scalars(value)
                    .iter()
                    .map(|one| text(one, json))
                    .collect::<Vec<_>>()
            };
            [false, true]
                .iter()
                .any(|json| plain(&format!("[{}]", shown(*json).join(","))) == plain(wanted))
                || elements.iter().any(|one| is_list(one, wanted))
        }
        self.texts().iter().any(|text| text == wanted) || is_list(&value_of(self.value), wanted)
    }
}

fn inner(value: Option<&AnyValue>) -> Option<&Any> {
    value?.value.as_ref()
}

fn entries<'a>(pairs: &'a [KeyValue], outer: Option<&str>) -> Vec<Entry<'a>> {
    fn within<'a>(key: &str, value: Option<&'a Any>) -> Vec<Entry<'a>> {
        match value {
            Some(Any::KvlistValue(map)) => entries(&map.values, Some(key)),
            Some(Any::ArrayValue(array)) => array
                .values
                .iter()
                .flat_map(|one| within(key, inner(Some(one))))
                .collect(),
            _ => Vec::new(),
        }
    }
    let of_pair = |pair: &'a KeyValue| {
        let key = outer.map_or(pair.key.clone(), |outer| format!("{outer}.{}", pair.key));
        let (is_in_map, value) = (outer.is_some(), inner(pair.value.as_ref()));
        let below = within(&key, value);
        [Entry {
            key,
            is_in_map,
            value,
        }]
        .into_iter()
        .chain(below)
    };
    pairs.iter().flat_map(of_pair).collect()
}

fn value_of(value: Option<&Any>) -> Value {
    match value {
        Some(Any::StringValue(text)) => Value::Text(text.clone()),
        Some(Any::IntValue(int)) => Value::Int(*int),
        Some(Any::DoubleValue(double)) => Value::Float(*double),
        Some(Any::BoolValue(holds)) => Value::Bool(*holds),
        Some(Any::ArrayValue(array)) => {
            let elements = array.values.iter().map(|one| value_of(inner(Some(one))));
            Value::List(elements.filter(|one| *one != Value::Nil).collect())
        }
        _ => Value::Nil,
    }
}

/// The value, or the elements of a list at any depth.
pub(super) fn scalars(value: &Value) -> Vec<Value> {
    match value {
        Value::Nil => Vec::new(),
        Value::List(elements) => elements.iter().flat_map(scalars).collect(),
        _ => vec![value.clone()],
    }
}

fn several(mut values: Vec<Value>) -> Value {
    values.retain(|value| *value != Value::Nil);
    match values.len() {
        0 | 1 => values.pop().unwrap_or_default(),
        _ => Value::List(values),
    }
}

fn text(value: &Value, json: bool) -> String {
    match value {
        Value::Text(text) => text.clone(),
        Value::Int(int) => int.to_string(),
        Value::Float(double) if json && *double > 1e18 => format!("{double:e}").replace('e', "e+"),
        Value::Float(double) if json => format!("{double:?}"),
        Value::Float(double) => double.to_string(),
        Value::Bool(holds) => holds.to_string(),
        _ => unreachable!("attributes have no such value"),
    }
}

fn hex(id: &[u8], len: usize) -> Value {
    let digits: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    Value::Text(format!("{digits:0>0$}", 2 * len))
}

fn integer(value: &Value) -> Option<i128> {
    match value {
        Value::Int(int) | Value::Duration(int) => Some((*int).into()),
        Value::Float(double) if double.fract() == 0.0 && double.abs() < 1e30 => {
            Some(*double as i128)
        }
        _ => None,
    }
}

fn is_same_type(a: &Value, b: &Value) -> bool {
    std::mem::discriminant(a) == std::mem::discriminant(b) || a.number().and(b.number()).is_some()
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (integer(a).zip(integer(b)), a.number().zip(b.number())) {
        (Some((a, b)), _) => Some(a.cmp(&b)),
        (_, Some((a, b))) => a.partial_cmp(&b),
        _ => is_same_type(a, b).then(|| a.cmp(b)),
    }
}

fn has_empty_list(value: &Value) -> bool {
    matches!(value, Value::List(all) if all.is_empty() || all.iter().any(has_empty_list))
}

fn compares(left: &Value, comparison: Comparison, right: &Value) -> bool {
    let any = |holds: &dyn Fn(&Value, &Value) -> bool| {
        scalars(left)
            .iter()
            .any(|a| scalars(right).iter().any(|b| holds(a, b)))
    };
    let is_equal = any(&|a, b| order(a, b) == Some(Ordering::Equal));
    match comparison {
        _ if *left == Value::Nil || *right == Value::Nil => false,
        Comparison::Equal => is_equal,
        Comparison::NotEqual => {
            !is_equal && (any(&is_same_type) || has_empty_list(left) || has_empty_list(right))
        }
        _ => any(&|a, b| {
            let has_order = matches!(a, Value::Text(_)) || a.number().is_some();
            has_order && order(a, b).is_some_and(|order| comparison.admits(order))
        }),
    }
}

fn passes(value: &Value, check: &Check) -> bool {
    let texts = scalars(value)
        .into_iter()
        .filter(|one| matches!(one, Value::Text(_)));
    let texts: Vec<String> = texts.map(|one| text(&one, false)).collect();
    match check {
        Check::Present => *value != Value::Nil,
        Check::Compare(comparison, constant) => compares(value, *comparison, constant),
        Check::Matches(pattern) => texts.iter().any(|text| pattern.matches(text)),
        Check::Mismatches(pattern) => {
            (!texts.is_empty() || has_empty_list(value))
                && !texts.iter().any(|text| pattern.matches(text))
        }
    }
}

fn arithmetic(left: &Value, operator: Arithmetic, right: &Value) -> Value {
    use Arithmetic::{Add, Divide, Multiply, Power, Remainder, Subtract};
    let (Some(a), Some(b)) = (left.number(), right.number()) else {
        return Value::Nil;
    };
    if (b == 0.0 && matches!(operator, Divide | Remainder))
        || (operator == Power && a == 0.0 && b < 0.0)
    {
        return Value::Nil;
    }
    let whole = |value: &Value| integer(value).filter(|_| !matches!(value, Value::Float(_)));
    let exact = whole(left)
        .zip(whole(right))
        .and_then(|(a, b)| match operator {
            Add => Some(a + b),
            Subtract => Some(a - b),
            Multiply => Some(a * b),
            Divide if matches!(left, Value::Duration(_)) && a % b != 0 => None,
            Divide => Some(a / b),
            // Its quotient overflows.
            Remainder => i64::try_from(a / b).ok().map(|_| a % b),
            Power => a.checked_pow(b.try_into().ok()?),
        });
    let durations = [left, right].map(|one| matches!(one, Value::Duration(_)));
    let double = match operator {
        Add => a + b,
        Subtract => a - b,
        Multiply => a * b,
        Divide => a / b,
        Remainder => a % b,
        Power => a.powf(b),
    };
    match (
        exact.and_then(|exact| i64::try_from(exact).ok()),
        operator,
        durations,
    ) {
        (Some(int), _, [false, false]) => Value::Int(int),
        (Some(nanos), Add | Subtract | Remainder, _)
        | (Some(nanos), Multiply | Divide, [true, false])
        | (Some(nanos), Multiply, [false, true]) => Value::Duration(nanos),
        _ if double.is_nan() => Value::Nil,
        _ => Value::Float(double),
    }
}

impl Row {
    /// The entries of each message of a scope.
    fn holders(&self, scope: Scope) -> Vec<Vec<Entry<'_>>> {
        let lists: Vec<&[KeyValue]> = match scope {
            Scope::Unscoped => {
                return SCOPES[1..]
                    .iter()
                    .flat_map(|one| self.holders(*one))
                    .collect();
            }
            Scope::Span => vec![&self.span.attributes],
            Scope::Resource => vec![&self.resource.attributes],
            Scope::Event => self
                .span
                .events
                .iter()
                .map(|one| &one.attributes[..])
                .collect(),
            Scope::Link => self
                .span
                .links
                .iter()
                .map(|one| &one.attributes[..])
                .collect(),
            Scope::Instrumentation => vec![&self.scope.attributes],
        };
        lists
            .into_iter()
            .map(|pairs| entries(pairs, None))
            .collect()
    }

    fn any(&self, scope: Scope, holds: impl Fn(&Entry<'_>) -> bool) -> bool {
        self.holders(scope).iter().flatten().any(holds)
    }

    pub(super) fn service(&self) -> &str {
        let mut pairs = self.resource.attributes.iter();
        let name = pairs.find_map(|pair| match inner(pair.value.as_ref()) {
            Some(Any::StringValue(name)) if pair.key == "service.name" => Some(name.as_str()),
            _ => None,
        });
        name.filter(|name| !name.is_empty())
            .unwrap_or("unknown_service")
    }

    pub(super) fn status(&self) -> StatusCode {
        StatusCode::from_wire(self.span.status.as_ref().map_or(0, |status| status.code))
    }

    fn message(&self) -> &str {
        self.span
            .status
            .as_ref()
            .map_or("", |status| &status.message)
    }

    fn duration(&self) -> u64 {
        (self.span.end_time_unix_nano).saturating_sub(self.span.start_time_unix_nano)
    }

    /// The value of a field in each event or link, or its only one.
    fn values(&self, field: &Field) -> Vec<Value> {
        let (span, events, links) = (&self.span, self.span.events.iter(), self.span.links.iter());
        let since_start = |time: u64| time as i128 - span.start_time_unix_nano as i128;
        vec![match field {
            _ if *field == Field::service() => self.service().into(),
            Field::Attribute(Scope::Unscoped, key) => {
                let scoped = SCOPES[1..]
                    .iter()
                    .map(|scope| Field::Attribute(*scope, key.clone()));
                let mut values = scoped.map(|field| self.values(&field));
                return values
                    .find(|all| all.iter().any(|one| *one != Value::Nil))
                    .unwrap_or_default();
            }
            Field::Attribute(scope, key) => {
                let of_holder = |entries: &Vec<Entry<'_>>| {
                    let entries = entries.iter().filter(|entry| entry.has_key(key));
                    several(entries.map(|entry| value_of(entry.value)).collect())
                };
                return self.holders(*scope).iter().map(of_holder).collect();
            }
            Field::EventName => return events.map(|event| event.name.as_str().into()).collect(),
            Field::EventTimeSinceStart => {
                return events
                    .map(|one| Value::Duration(since_start(one.time_unix_nano) as i64))
                    .collect();
            }
            Field::LinkTraceId => return links.map(|link| hex(&link.trace_id, 16)).collect(),
            Field::LinkSpanId => return links.map(|link| hex(&link.span_id, 8)).collect(),
            Field::Name => span.name.as_str().into(),
            Field::Status => Value::Status(self.status()),
            Field::StatusMessage => self.message().into(),
            Field::Kind => Value::Kind(SpanKind::from_wire(span.kind)),
            Field::Duration => Value::Duration(self.duration().cast_signed()),
            Field::SpanId => hex(&span.span_id, 8),
            Field::ParentId => hex(&span.parent_span_id, 8),
            Field::TraceId => hex(&span.trace_id, 16),
            Field::InstrumentationName => self.scope.name.as_str().into(),
            Field::InstrumentationVersion => self.scope.version.as_str().into(),
            // Any value does for a field that needs the trace.
            _ => Value::Int(span.kind.into()),
        }]
    }

    pub(super) fn value(&self, expression: &Expression) -> Value {
        let holds = |one: &Expression| self.value(one) == Value::Bool(true);
        let nil = Expression::Constant(Value::Nil);
        Value::Bool(match expression {
            Expression::Constant(value) => return value.clone(),
            Expression::Field(field) => return several(self.values(field)),
            Expression::Negate(one) => {
                return arithmetic(&Value::Int(0), Arithmetic::Subtract, &self.value(one));
            }
            Expression::Arithmetic(a, operator, b) => {
                return arithmetic(&self.value(a), *operator, &self.value(b));
            }
            Expression::Not(one) => !holds(one),
            Expression::And(a, b) => holds(a) && holds(b),
            Expression::Or(a, b) => holds(a) || holds(b),
            Expression::Compare(a, Comparison::Equal, b) if **b == nil => {
                self.value(a) == Value::Nil
            }
            Expression::Compare(a, Comparison::NotEqual, b) if **b == nil => {
                self.value(a) != Value::Nil
            }
            Expression::Compare(a, comparison, b) => {
                compares(&self.value(a), *comparison, &self.value(b))
            }
            Expression::Matches(one, pattern) => {
                passes(&self.value(one), &Check::Matches(pattern.clone()))
            }
            Expression::Mismatches(one, pattern) => {
                passes(&self.value(one), &Check::Mismatches(pattern.clone()))
            }
        })
    }

    fn passes_check(&self, field: &Field, check: &Check) -> bool {
        let digits = match field {
            Field::SpanId | Field::ParentId | Field::LinkSpanId => 16,
            Field::TraceId | Field::LinkTraceId => 32,
            _ => 0,
        };
        let check = match (field, check) {
            // A map is present, though it has no value.
            (Field::Attribute(scope, key), Check::Present)
                if self.any(*scope, |one| one.has_key(key)) =>
            {
                return true;
            }
            (_, Check::Compare(comparison, Value::Text(id))) if digits > 0 => &Check::Compare(
                *comparison,
                Value::Text(format!("{id:0>digits$}").to_lowercase()),
            ),
            _ => check,
        };
        self.values(field).iter().any(|value| passes(value, check))
    }

    /// Whether the status message or the text of any attribute passes.
    fn any_text(&self, passes: &dyn Fn(&str) -> bool) -> bool {
        (!self.message().is_empty() && passes(self.message()))
            || self.any(Scope::Unscoped, |entry| {
                entry.texts().iter().any(|text| passes(text))
            })
    }

    pub(super) fn passes(&self, test: &Test) -> bool {
        let anywhere = |holds: &dyn Fn(&Entry<'_>) -> bool| self.any(Scope::Unscoped, holds);
        match test {
            Test::Service(service) => self.service() == service,
            Test::Operation(name) => self.span.name == *name,
            Test::Status(status) => self.status() == *status,
            Test::Kind(kind) => SpanKind::from_wire(self.span.kind) == *kind,
            Test::Duration { min, max } => *min <= self.duration() && self.duration() <= *max,
            Test::IsRoot => self.span.parent_span_id.iter().all(|byte| *byte == 0),
            Test::Tag(tag) if is_standard(&tag.key) => {
                anywhere(&|one| one.has_key(&tag.key) && one.has_text(&tag.value))
            }
            Test::Tag(tag) => anywhere(&|entry| {
                let whole = format!("{}:{}", tag.key, tag.value);
                let rest = whole.strip_prefix(&format!("{}:", entry.key));
                entry.key.len() >= tag.key.len() && rest.is_some_and(|rest| entry.has_text(rest))
            }),
            Test::Value(wanted) => {
                self.any_text(&|text| text == wanted) || anywhere(&|one| one.has_text(wanted))
            }
            Test::Exists(key) => anywhere(&|entry| entry.has_key(key)),
            Test::Number(condition) => anywhere(&|entry| {
                let number = |value: Value| match value {
                    Value::Text(text) => text.parse().map_or(Value::Nil, Value::Float),
                    other => other,
                };
                let limit = Value::Float(condition.number.get());
                let mut orders = scalars(&value_of(entry.value))
                    .into_iter()
                    .filter_map(|one| order(&number(one), &limit));
                entry.has_key(&condition.key)
                    && orders.any(|order| condition.comparison.admits(order))
            }),
            Test::Pattern(None, pattern) => self.any_text(&|text| pattern.matches(text)),
            Test::Pattern(Some(key), pattern) => anywhere(&|entry| {
                entry.has_key(key) && entry.texts().iter().any(|text| pattern.matches(text))
            }),
            Test::Contains(part) => {
                let has = |text: &str| text.to_lowercase().contains(&part.to_lowercase());
                has(&self.span.name)
                    || self.span.events.iter().any(|event| has(&event.name))
                    || self.any_text(&has)
            }
            Test::Field(field, check) => self.passes_check(field, check),
            Test::Computed(expression) => self.value(expression) == Value::Bool(true),
        }
    }

    pub(super) fn meets(&self, predicate: &Predicate) -> bool {
        match predicate {
            Predicate::All(parts) => parts.iter().all(|part| self.meets(part)),
            Predicate::Any(parts) => parts.iter().any(|part| self.meets(part)),
            Predicate::Not(part) => !self.meets(part),
            Predicate::Test(test) => self.passes(test),
        }
    }

    pub(super) fn has(&self, need: &Need) -> bool {
        match need {
            Need::Text { key, text: wanted } => {
                let has_text = |entry: &Entry<'_>| {
                    let mut listed = scalars(&value_of(entry.value)).into_iter();
                    listed.any(|one| text(&one, false) == *wanted)
                        || (wanted.starts_with('[') && entry.has_text(wanted))
                };
                (key.is_none() && self.message() == wanted)
                    || self.any(Scope::Unscoped, |one| {
                        key.as_ref().is_none_or(|key| one.key == *key) && has_text(one)
                    })
            }
            Need::Key(key) => self.any(Scope::Unscoped, |entry| entry.key == *key),
            Need::Link(trace) => self.span.links.iter().any(|link| link.trace_id == trace.0),
        }
    }
}
