//! A condition on spans, prepared once for many pages and messages.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::otlp::{RawContext, RawValue, visit_all_attributes, visit_context_attributes};
use spandrel_model::predicate::{Predicate, Test};

use super::attribute::WantedAttribute;
use super::compare::RawSpan;
use crate::page::context::service_of;
use crate::values::{Lookup, ValueHasher, WantedHashes};

/// A [`Predicate`] prepared for evaluation on pages and spans.
#[derive(Debug, Clone)]
pub struct PageCondition<'a> {
    pub(crate) root: Node,
    pub(crate) tests: Vec<WantedProperty<'a>>,
    /// The tests that every matching span passes.
    pub(crate) required: Vec<usize>,
    /// Of each of these groups, every matching span passes one test at least.
    alternatives: Vec<Vec<usize>>,
}

/// A node of a predicate.
#[derive(Debug, Clone)]
pub(crate) enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    /// The index of a test.
    Test(usize),
}

/// A test of one property.
#[derive(Debug, Clone)]
pub(crate) enum WantedProperty<'a> {
    Service(&'a str),
    Operation(&'a str),
    Status(StatusCode),
    Kind(SpanKind),
    Duration { min: u64, max: u64 },
    Attribute(Box<WantedAttribute<'a>>),
}

/// Which tests a resource and a scope pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContextMatch(Vec<bool>);

impl ContextMatch {
    pub(crate) fn passes(&self, test: usize) -> bool {
        self.0.get(test).copied().unwrap_or(false)
    }
}

impl<'a> PageCondition<'a> {
    /// Parses the condition's values once.
    #[must_use]
    pub fn new(predicate: &'a Predicate) -> Self {
        let mut condition = Self {
            root: Node::All(Vec::new()),
            tests: Vec::new(),
            required: Vec::new(),
            alternatives: Vec::new(),
        };
        condition.root = condition.add(predicate, true);
        condition
    }

    fn add(&mut self, predicate: &'a Predicate, is_required: bool) -> Node {
        let mut all = |parts: &'a [Predicate], is_required: bool| {
            let parts = parts.iter().map(|part| self.add(part, is_required));
            parts.collect()
        };
        match predicate {
            Predicate::All(parts) => Node::All(all(parts, is_required)),
            Predicate::Any(parts) => {
                let parts: Vec<Node> = all(parts, false);
                let tests = parts.iter().map(|part| match part {
                    Node::Test(number) => Some(*number),
                    _ => None,
                });
                if is_required {
                    self.alternatives.extend(tests.collect::<Option<Vec<_>>>());
                }
                Node::Any(parts)
            }
            Predicate::Not(part) => Node::Not(Box::new(self.add(part, false))),
            Predicate::Test(test) => {
                let number = self.tests.len();
                self.tests.push(WantedProperty::new(test));
                if is_required {
                    self.required.push(number);
                }
                Node::Test(number)
            }
        }
    }

    /// For each attribute that a matching span must have, the value hashes of which it has at least one. Attributes that
    /// cannot be looked up are left out.
    #[must_use]
    pub fn lookup(&self, hasher: &ValueHasher) -> Lookup {
        let of_test = |test: &usize| match self.tests.get(*test)? {
            WantedProperty::Attribute(wanted) => wanted.value_hashes(hasher),
            _ => None,
        };
        let required = self.required.iter().filter_map(of_test);
        let alternatives = self.alternatives.iter().filter_map(|tests| {
            let hashes: Option<Vec<WantedHashes>> = tests.iter().map(of_test).collect();
            let none = WantedHashes {
                hashes: Vec::new(),
                keys: Some(Vec::new()),
            };
            Some(hashes?.into_iter().fold(none, WantedHashes::or))
        });
        Lookup {
            hasher: *hasher,
            attributes: required.chain(alternatives).collect(),
        }
    }

    /// Evaluates the tests on a resource and a scope.
    #[must_use]
    pub fn match_context(&self, context: &RawContext<'_>) -> ContextMatch {
        let service = |test: &WantedProperty<'_>| matches!(test, WantedProperty::Service(service) if service_of(context.resource) == *service);
        let mut passed: Vec<bool> = self.tests.iter().map(service).collect();
        if self.has_attributes() {
            // Ignoring the error is safe: messages that passed the scanner are well-formed.
            let _ = visit_context_attributes(context, &mut |key, value| {
                self.mark_attributes(&mut passed, key, value);
            });
        }
        ContextMatch(passed)
    }

    /// The result for a context that need not be evaluated.
    pub(crate) fn no_match(&self) -> ContextMatch {
        ContextMatch(vec![false; self.tests.len()])
    }

    /// Evaluates the condition on a `Span` message, given the result for its context. The attributes of its events and
    /// links count as its own.
    #[must_use]
    pub fn match_span(&self, span: &[u8], context: &ContextMatch) -> bool {
        let cannot_pass = |number: &usize| {
            !context.passes(*number)
                && match self.tests.get(*number) {
                    Some(WantedProperty::Service(_)) => true,
                    Some(WantedProperty::Attribute(wanted)) => !wanted.may_be_in(span),
                    _ => false,
                }
        };
        if self.required.iter().any(cannot_pass) {
            return false;
        }
        let raw = RawSpan::read(span);
        let mut passed = context.0.clone();
        for (test, passed) in self.tests.iter().zip(&mut passed) {
            match test {
                WantedProperty::Service(_) | WantedProperty::Attribute(_) => {}
                WantedProperty::Operation(name) => *passed = name.as_bytes() == raw.name,
                WantedProperty::Status(status) => *passed = raw.status == *status,
                WantedProperty::Kind(kind) => *passed = raw.kind == *kind,
                WantedProperty::Duration { min, max } => {
                    *passed = (*min..=*max).contains(&raw.end.saturating_sub(raw.start));
                }
            }
        }
        let fails = |number: &usize| {
            let is_attribute =
                matches!(self.tests.get(*number), Some(WantedProperty::Attribute(_)));
            !is_attribute && passed.get(*number) == Some(&false)
        };
        if self.required.iter().any(fails) {
            return false;
        }
        if self.has_attributes() {
            let _ = visit_all_attributes(span, &mut |key, value| {
                self.mark_attributes(&mut passed, key, value);
            });
        }
        self.root.holds(&passed)
    }

    fn has_attributes(&self) -> bool {
        let mut tests = self.tests.iter();
        tests.any(|test| matches!(test, WantedProperty::Attribute(_)))
    }

    fn mark_attributes(&self, passed: &mut [bool], key: &str, value: RawValue<'_>) {
        for (passed, test) in passed.iter_mut().zip(&self.tests) {
            if let (false, WantedProperty::Attribute(wanted)) = (*passed, test) {
                *passed = wanted.admits(key, value);
            }
        }
    }
}

impl<'a> WantedProperty<'a> {
    fn new(test: &'a Test) -> Self {
        match test {
            Test::Service(service) => Self::Service(service),
            Test::Operation(name) => Self::Operation(name),
            Test::Status(status) => Self::Status(*status),
            Test::Kind(kind) => Self::Kind(*kind),
            Test::Duration { min, max } => Self::Duration {
                min: *min,
                max: *max,
            },
            Test::Tag(tag) => Self::Attribute(Box::new(WantedAttribute::tag(tag))),
            Test::Value(text) => Self::Attribute(Box::new(WantedAttribute::value(text))),
            Test::Exists(key) => Self::Attribute(Box::new(WantedAttribute::exists(key))),
            Test::Number(condition) => {
                Self::Attribute(Box::new(WantedAttribute::number(condition)))
            }
            _ => Self::Duration { min: 1, max: 0 },
        }
    }
}

impl Node {
    fn holds(&self, passed: &[bool]) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(|part| part.holds(passed)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(passed)),
            Self::Not(part) => !part.holds(passed),
            Self::Test(number) => passed.get(*number).copied().unwrap_or(false),
        }
    }
}
