//! A test of stored values, which a source applies once to each distinct one.

use std::cell::OnceCell;
use std::sync::Arc;

use super::compare::Scalar;
use super::fields::{Intrinsic, Nested, leads_to, of_context};
use super::needles::Needles;
use super::wanted::Wanted;
use crate::otlp::parts::{RawPair, delimited};
use crate::otlp::{RawContext, RawSpan, RawValue, number};
use crate::query::{Field, Scope};

/// A span passes if its context, one of its intrinsics or attributes, or one of its events or links does. Copies are
/// cheap and have the same [`identity`](Self::identity).
#[derive(Debug, Clone)]
pub struct Probe(Arc<Prepared>);

#[derive(Debug)]
struct Prepared {
    target: Target,
    reads_context: bool,
    reads_attributes: bool,
    reads_events: bool,
    reads_links: bool,
    /// It reads more than the context.
    reads_span: bool,
}

/// What a probe looks for, and where.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) wanted: Wanted,
    /// The fields other than attributes that it tests.
    pub(super) intrinsics: Vec<Field>,
    /// The scopes whose attributes it tests.
    pub(super) scopes: Vec<Scope>,
    /// The key of these attributes; `None` for any.
    pub(super) key: Option<String>,
    /// Other keys, each with its own test.
    pub(super) longer_keys: Vec<(String, Wanted)>,
    /// An event or a link does not pass if a value with the key is this.
    pub(super) excluded: Option<Wanted>,
    pub(super) needles: Needles,
}

/// A `Span` message whose single fields are read at most once.
#[derive(Debug, Clone)]
pub(super) struct Message<'a> {
    pub(super) bytes: &'a [u8],
    head: OnceCell<RawSpan<'a>>,
}

impl<'a> Message<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        let head = OnceCell::new();
        Self { bytes, head }
    }

    pub(super) fn head(&self) -> &RawSpan<'a> {
        self.head.get_or_init(|| RawSpan::read(self.bytes))
    }
}

impl Probe {
    pub(super) fn new(target: Target) -> Self {
        let has = |scope| target.scopes.contains(&scope);
        let intrinsics = || target.intrinsics.iter();
        let reads = |nested: Nested| {
            has(nested.scope()) || intrinsics().any(|field| Nested::of(field) == Some(nested))
        };
        let (reads_events, reads_links) = (reads(Nested::Event), reads(Nested::Link));
        Self(Arc::new(Prepared {
            reads_context: has(Scope::Resource)
                || has(Scope::Instrumentation)
                || intrinsics().any(Field::is_of_context),
            reads_attributes: has(Scope::Span),
            reads_span: has(Scope::Span)
                || reads_events
                || reads_links
                || !intrinsics().all(Field::is_of_context),
            reads_events,
            reads_links,
            target,
        }))
    }

    /// A number that no other probe has while this one or a copy exists, so that results can be cached.
    #[must_use]
    pub fn identity(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Whether a context can pass.
    #[must_use]
    pub fn reads_context(&self) -> bool {
        self.0.reads_context
    }

    /// Whether anything but a context can pass.
    #[must_use]
    pub fn reads_span(&self) -> bool {
        self.0.reads_span
    }

    /// Whether an event, or a link, can pass.
    #[must_use]
    pub fn reads_nested(&self, nested: Nested) -> bool {
        match nested {
            Nested::Event => self.0.reads_events,
            Nested::Link => self.0.reads_links,
        }
    }

    /// Whether it tests a field that is no attribute.
    #[must_use]
    pub fn reads(&self, field: &Field) -> bool {
        self.0.target.intrinsics.contains(field)
    }

    /// Whether the value of a field that it [`reads`](Self::reads) passes.
    #[must_use]
    pub fn passes(&self, value: Intrinsic<'_>) -> bool {
        let target = &self.0.target;
        // A search in all values does not mean the empty text that stands for an absent field.
        if value == Intrinsic::Text(&[]) && !target.scopes.is_empty() {
            return false;
        }
        value.passes(|scalar| target.wanted.is_scalar(scalar))
    }

    /// The test of the span attributes with a key; `None` if none of them can pass.
    #[must_use]
    pub fn attribute<'p>(&'p self, key: &'p [u8]) -> Option<AttributeProbe<'p>> {
        let probe = self.0.target.attribute(key)?;
        (self.0.reads_attributes && std::str::from_utf8(key).is_ok()).then_some(probe)
    }

    /// Whether an attribute of a span or a resource passes.
    pub(super) fn passes_pair(&self, scope: Scope, pair: RawPair<'_>) -> bool {
        self.0.target.scopes.contains(&scope) && self.0.target.is(pair)
    }

    /// Whether a resource or its scope passes.
    #[must_use]
    pub fn passes_context(&self, context: &RawContext<'_>) -> bool {
        let target = &self.0.target;
        let has_attribute = |scope: &Scope| of_context(*scope, context).any(|one| target.is(one));
        self.0.reads_context
            && (self.passes_any(|field| Intrinsic::of_context(field, context))
                || target.scopes.iter().any(has_attribute))
    }

    /// Whether an event or a link passes.
    #[must_use]
    pub fn passes_nested(&self, nested: Nested, message: &[u8]) -> bool {
        self.0.target.needles.may_be_in(message) && self.walk_nested(nested, message)
    }

    /// Whether a `Span` message passes, apart from its context.
    #[must_use]
    pub fn passes_span(&self, span: &[u8]) -> bool {
        self.passes_message(&Message::new(span))
    }

    /// False when a byte search shows that a `Span` message does not pass.
    #[must_use]
    #[inline]
    pub fn may_pass_span(&self, span: &[u8]) -> bool {
        self.0.reads_span && self.0.target.needles.may_be_in(span)
    }

    pub(super) fn passes_message(&self, span: &Message<'_>) -> bool {
        let probe = &*self.0;
        let passes_part = |(number, part): (u32, &[u8])| match number {
            number::SPAN_ATTRIBUTES if probe.reads_attributes => {
                RawPair::read(part).is_some_and(|pair| probe.target.is(pair))
            }
            number::SPAN_EVENTS if probe.reads_events => self.walk_nested(Nested::Event, part),
            number::SPAN_LINKS if probe.reads_links => self.walk_nested(Nested::Link, part),
            _ => false,
        };
        let reads_parts = probe.reads_attributes || probe.reads_events || probe.reads_links;
        self.may_pass_span(span.bytes)
            && ((reads_parts && delimited(span.bytes).any(passes_part))
                || self.passes_any(|field| Intrinsic::of_span(field, span.head())))
    }

    fn walk_nested(&self, nested: Nested, message: &[u8]) -> bool {
        let target = &self.0.target;
        let is_excluded = |pair: RawPair<'_>| {
            let excluded = target.key.as_ref().zip(target.excluded.as_ref());
            excluded.is_some_and(|(key, wanted)| has(key, wanted, pair.key, pair.value()))
        };
        let has_attribute = || {
            nested.attributes(message).any(|pair| target.is(pair))
                && !(target.excluded.is_some() && nested.attributes(message).any(is_excluded))
        };
        (target.scopes.contains(&nested.scope()) && has_attribute())
            || self.passes_any(|field| Intrinsic::of_nested(field, nested, message))
    }

    fn passes_any<'a>(&self, value: impl Fn(&Field) -> Option<Intrinsic<'a>>) -> bool {
        let mut values = self.0.target.intrinsics.iter().filter_map(value);
        values.any(|value| self.passes(value))
    }
}

impl Target {
    /// Each key with its test.
    fn keys(&self) -> impl Iterator<Item = (&str, &Wanted)> {
        let longer = self.longer_keys.iter();
        let first = self.key.as_deref().map(|key| (key, &self.wanted));
        (first.into_iter()).chain(longer.map(|(key, wanted)| (key.as_str(), wanted)))
    }

    #[inline]
    fn attribute<'p>(&'p self, key: &'p [u8]) -> Option<AttributeProbe<'p>> {
        let (mut own, mut has_entries) = (None, false);
        if self.key.is_none() {
            (own, has_entries) = (Some(&self.wanted), true);
        }
        for (known, wanted) in self.keys() {
            if known.as_bytes() == key {
                own = Some(wanted);
            }
            has_entries |= leads_to(key, known);
        }
        (own.is_some() || has_entries).then_some(AttributeProbe {
            target: self,
            key,
            own,
        })
    }

    #[inline]
    fn is(&self, pair: RawPair<'_>) -> bool {
        let passes = |probe: AttributeProbe<'_>| match pair.text() {
            Some(text) => probe.passes_text(text),
            None => probe.passes(pair.value()),
        };
        self.attribute(pair.key).is_some_and(passes) && std::str::from_utf8(pair.key).is_ok()
    }
}

/// Whether an attribute, or an entry of its maps, has the key `known` and a wanted value.
fn has(known: &str, wanted: &Wanted, key: &[u8], value: RawValue<'_>) -> bool {
    if known.as_bytes() == key {
        return wanted.is(value);
    }
    let mut found = false;
    if let (true, Ok(key)) = (leads_to(key, known), std::str::from_utf8(key)) {
        value.visit_leaves(key, &mut |dotted, leaf| {
            found = found || (dotted == known && wanted.is(leaf));
        });
    }
    found
}

/// The test of the values of attributes with one key.
#[derive(Debug, Clone, Copy)]
pub struct AttributeProbe<'p> {
    target: &'p Target,
    key: &'p [u8],
    /// The test of the value itself; `None` if only entries of maps can pass.
    own: Option<&'p Wanted>,
}

impl AttributeProbe<'_> {
    /// False when no value with the type of `sample` passes.
    #[must_use]
    pub fn may_pass_like(&self, sample: RawValue<'_>) -> bool {
        let may_pass = |sample| self.own.is_some_and(|wanted| wanted.may_be_like(sample));
        Scalar::of_raw(sample).is_none_or(may_pass)
    }

    /// Whether a text passes, given its bytes.
    #[must_use]
    #[inline]
    pub fn passes_text(&self, text: &[u8]) -> bool {
        self.own.is_some_and(|wanted| wanted.is_text(text))
    }

    /// Whether a value passes.
    #[must_use]
    pub fn passes(&self, value: RawValue<'_>) -> bool {
        if !matches!(value, RawValue::List(_) | RawValue::Map(_)) {
            return self.own.is_some_and(|wanted| wanted.is(value));
        }
        let target = self.target;
        if target.key.is_some() {
            let mut keys = target.keys();
            return keys.any(|(known, wanted)| has(known, wanted, self.key, value));
        }
        let mut found = false;
        value.visit_leaves("", &mut |_, leaf| found = found || target.wanted.is(leaf));
        found
    }
}
