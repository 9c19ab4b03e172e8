//! The values that fields have in stored attributes, events, links and contexts.

use std::collections::BTreeSet;

use super::compare::Scalar;
use crate::added_keys::is_standard;
use crate::batch::{SpanKind, StatusCode};
use crate::otlp::parts::{RawPair, event_time, pairs, repeated, single};
use crate::otlp::{RawContext, RawSpan, RawValue, number, service_of};
use crate::query::{Field, Scope, Value};

/// The scopes in the order in which `.key` tries them.
pub(super) const SCOPES: [Scope; 5] = [
    Scope::Span,
    Scope::Resource,
    Scope::Event,
    Scope::Link,
    Scope::Instrumentation,
];

/// The key of the attribute that names the service.
pub(super) const SERVICE_KEY: &str = "service.name";

/// The stored value of a field that is no attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intrinsic<'a> {
    /// Text. Bytes that are not UTF-8 count as the replacement character, as in answers.
    Text(&'a [u8]),
    /// The id of a trace.
    TraceId(&'a [u8; 16]),
    /// The id of a span.
    SpanId(&'a [u8; 8]),
    /// A status.
    Status(StatusCode),
    /// A kind.
    Kind(SpanKind),
}

impl<'a> Intrinsic<'a> {
    pub(super) fn of_span(field: &Field, span: &RawSpan<'a>) -> Option<Self> {
        Some(match field {
            Field::Name => Self::Text(span.name),
            Field::StatusMessage => Self::Text(span.status_message),
            Field::Status => Self::Status(span.status),
            Field::Kind => Self::Kind(span.kind),
            Field::TraceId => Self::TraceId(span.trace_id.try_into().ok()?),
            _ => return None,
        })
    }

    pub(super) fn of_context(field: &Field, context: &RawContext<'a>) -> Option<Self> {
        Some(Self::Text(match field {
            Field::InstrumentationName => single(context.scope, number::SCOPE_NAME),
            Field::InstrumentationVersion => single(context.scope, number::SCOPE_VERSION),
            _ if is_service(field) => service_of(context.resource).as_bytes(),
            _ => return None,
        }))
    }

    /// A link whose id has the wrong length has none.
    pub(super) fn of_nested(field: &Field, nested: Nested, message: &'a [u8]) -> Option<Self> {
        Some(match (nested, field) {
            (Nested::Event, Field::EventName) => Self::Text(single(message, number::EVENT_NAME)),
            (Nested::Link, Field::LinkTraceId) => {
                Self::TraceId(single(message, number::LINK_TRACE_ID).try_into().ok()?)
            }
            (Nested::Link, Field::LinkSpanId) => {
                Self::SpanId(single(message, number::LINK_SPAN_ID).try_into().ok()?)
            }
            _ => return None,
        })
    }

    /// The value as a column has it.
    #[must_use]
    pub fn value(self) -> Value {
        match self {
            Self::Text(text) => Value::Text(String::from_utf8_lossy(text).into_owned()),
            Self::TraceId(id) => id_text(id),
            Self::SpanId(id) => id_text(id),
            Self::Status(status) => Value::Status(status),
            Self::Kind(kind) => Value::Kind(kind),
        }
    }

    /// Tests the value without allocating.
    pub(super) fn passes(self, test: impl FnOnce(Scalar<'_>) -> bool) -> bool {
        match self {
            Self::Text(text) => test(Scalar::Text(&String::from_utf8_lossy(text))),
            Self::TraceId(id) => test(Scalar::Text(const_hex::Buffer::<16>::new().format(id))),
            Self::SpanId(id) => test(Scalar::Text(const_hex::Buffer::<8>::new().format(id))),
            Self::Status(status) => test(Scalar::Status(status)),
            Self::Kind(kind) => test(Scalar::Kind(kind)),
        }
    }
}

/// A message of which a span may have several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nested {
    /// An event.
    Event,
    /// A link.
    Link,
}

impl Nested {
    /// The messages that have a field, if they are events or links.
    #[must_use]
    pub fn of(field: &Field) -> Option<Self> {
        match field {
            Field::Attribute(Scope::Event, _) | Field::EventName | Field::EventTimeSinceStart => {
                Some(Self::Event)
            }
            Field::Attribute(Scope::Link, _) | Field::LinkTraceId | Field::LinkSpanId => {
                Some(Self::Link)
            }
            _ => None,
        }
    }

    /// The value of a field in one message of a span that starts at `start`.
    #[must_use]
    pub fn value(self, field: &Field, message: &[u8], start: u64) -> Value {
        match field {
            Field::Attribute(_, key) => value_among(key, self.attributes(message)),
            Field::EventTimeSinceStart => {
                Value::Duration(nanos(event_time(message)).saturating_sub(nanos(start)))
            }
            _ => Intrinsic::of_nested(field, self, message).map_or(Value::Nil, Intrinsic::value),
        }
    }

    pub(super) fn scope(self) -> Scope {
        match self {
            Self::Event => Scope::Event,
            Self::Link => Scope::Link,
        }
    }

    pub(super) fn attributes(self, message: &[u8]) -> impl Iterator<Item = RawPair<'_>> {
        match self {
            Self::Event => pairs(message, number::EVENT_ATTRIBUTES),
            Self::Link => pairs(message, number::LINK_ATTRIBUTES),
        }
    }

    pub(super) fn messages(self, span: &[u8]) -> impl Iterator<Item = &[u8]> {
        match self {
            Self::Event => repeated(span, number::SPAN_EVENTS),
            Self::Link => repeated(span, number::SPAN_LINKS),
        }
    }
}

impl Field {
    /// Whether its value is that of a resource or an instrumentation scope.
    #[must_use]
    pub fn is_of_context(&self) -> bool {
        matches!(
            self,
            Self::Attribute(Scope::Resource | Scope::Instrumentation, _)
                | Self::InstrumentationName
                | Self::InstrumentationVersion
        )
    }
}

impl Value {
    /// The value of a field that occurs several times: nil, the only value that is not nil, or a list of them.
    pub fn joined(values: impl IntoIterator<Item = Self>) -> Self {
        let mut values = values.into_iter().filter(|one| !matches!(one, Self::Nil));
        let first = values.next().unwrap_or_default();
        match values.next() {
            None => first,
            Some(second) => Self::List([first, second].into_iter().chain(values).collect()),
        }
    }
}

impl From<RawValue<'_>> for Value {
    /// Maps and bytes have no value.
    fn from(value: RawValue<'_>) -> Self {
        match value {
            RawValue::Text(text) => text.into(),
            RawValue::Int(int) => Self::Int(int),
            RawValue::Double(double) => Self::Float(double),
            RawValue::Bool(holds) => Self::Bool(holds),
            RawValue::List(_) => {
                let elements = value.elements().map(Self::from);
                Self::List(elements.filter(|one| !matches!(one, Self::Nil)).collect())
            }
            RawValue::Map(_) | RawValue::Other(_) => Self::Nil,
        }
    }
}

/// Whether it is `resource.service.name`.
pub(super) fn is_service(field: &Field) -> bool {
    matches!(field, Field::Attribute(Scope::Resource, key) if key == SERVICE_KEY)
}

/// Whether the maps in an attribute with `key` may have an entry with the dotted key `wanted`. Standard keys are not
/// looked for in maps, because summaries do not list such values.
#[must_use]
#[inline]
pub fn leads_to(key: &[u8], wanted: &str) -> bool {
    let wanted_bytes = wanted.as_bytes();
    wanted_bytes.get(key.len()) == Some(&b'.')
        && wanted_bytes.starts_with(key)
        && !is_standard(wanted)
}

/// The value that one attribute has for the key `wanted`: its own, or those of entries of its maps.
#[must_use]
pub fn attribute_value(wanted: &str, key: &[u8], value: RawValue<'_>) -> Value {
    if key == wanted.as_bytes() {
        return value.into();
    }
    let mut values = Vec::new();
    if let (true, Ok(key)) = (leads_to(key, wanted), std::str::from_utf8(key)) {
        value.visit_leaves(key, &mut |dotted, leaf| {
            if dotted == wanted {
                values.push(leaf.into());
            }
        });
    }
    Value::joined(values)
}

pub(super) fn value_among<'a>(wanted: &str, pairs: impl Iterator<Item = RawPair<'a>>) -> Value {
    let pairs = pairs.filter(|pair| pair.key == wanted.as_bytes() || leads_to(pair.key, wanted));
    Value::joined(pairs.map(|pair| attribute_value(wanted, pair.key, pair.value())))
}

/// The value of a field that [`Field::is_of_context`].
#[must_use]
pub fn context_value(field: &Field, context: &RawContext<'_>) -> Value {
    match (Intrinsic::of_context(field, context), field) {
        (Some(intrinsic), _) => intrinsic.value(),
        (None, Field::Attribute(scope, key)) => value_among(key, of_context(*scope, context)),
        (None, _) => Value::Nil,
    }
}

/// The attributes that a context has in a scope.
pub(super) fn of_context<'a>(
    scope: Scope,
    context: &RawContext<'a>,
) -> impl Iterator<Item = RawPair<'a>> + use<'a> {
    match scope {
        Scope::Resource => pairs(context.resource, number::RESOURCE_ATTRIBUTES),
        Scope::Instrumentation => pairs(context.scope, number::SCOPE_ATTRIBUTES),
        _ => pairs(&[], 0),
    }
}

pub(super) fn id_text(id: &[u8]) -> Value {
    Value::Text(const_hex::encode(id))
}

pub(super) fn nanos(time: u64) -> i64 {
    i64::try_from(time).unwrap_or(i64::MAX)
}

/// Collects the attributes that have a value, for [`SpanRows::attribute_fields`](super::SpanRows::attribute_fields).
#[derive(Debug, Default)]
pub struct AttributeFields {
    /// The keys of each of the [`SCOPES`].
    keys: [BTreeSet<String>; SCOPES.len()],
}

impl AttributeFields {
    /// Adds an attribute and the entries of its maps.
    pub fn add(&mut self, scope: Scope, key: &[u8], value: RawValue<'_>) {
        let Ok(key) = std::str::from_utf8(key) else {
            return;
        };
        value.visit_leaves(key, &mut |dotted, leaf| {
            let has_value = !matches!(leaf, RawValue::Map(_) | RawValue::Other(_));
            if has_value && (dotted.len() == key.len() || !is_standard(dotted)) {
                self.add_key(scope, dotted);
            }
        });
    }

    /// Adds a key that is known to have a value.
    pub fn add_key(&mut self, scope: Scope, key: &str) {
        let mut scopes = SCOPES.iter().zip(&mut self.keys);
        if let Some((_, keys)) = scopes.find(|(known, _)| **known == scope)
            && !keys.contains(key)
        {
            keys.insert(key.to_owned());
        }
    }

    /// Adds the attributes of a resource and a scope.
    pub fn add_context(&mut self, context: &RawContext<'_>) {
        self.add_key(Scope::Resource, SERVICE_KEY);
        for scope in [Scope::Resource, Scope::Instrumentation] {
            of_context(scope, context).for_each(|pair| self.add(scope, pair.key, pair.value()));
        }
    }

    /// Adds the attributes of an event or a link.
    pub fn add_nested(&mut self, nested: Nested, message: &[u8]) {
        for pair in nested.attributes(message) {
            self.add(nested.scope(), pair.key, pair.value());
        }
    }

    /// Adds the attributes of a span, its events and its links.
    pub fn add_span(&mut self, span: &[u8]) {
        for pair in pairs(span, number::SPAN_ATTRIBUTES) {
            self.add(Scope::Span, pair.key, pair.value());
        }
        for nested in [Nested::Event, Nested::Link] {
            let messages = nested.messages(span);
            messages.for_each(|message| self.add_nested(nested, message));
        }
    }

    /// The fields, sorted.
    #[must_use]
    pub fn finish(self) -> Vec<Field> {
        let scopes = SCOPES.into_iter().zip(self.keys);
        scopes
            .flat_map(|(scope, keys)| {
                keys.into_iter()
                    .map(move |key| Field::Attribute(scope, key))
            })
            .collect()
    }
}
