//! Turns a predicate into a tree of probes.

use super::fields::{SCOPES, SERVICE_KEY, is_service};
use super::needles::Needles;
use super::probe::{Probe, Target};
use super::text::{PartOfText, WholeText};
use super::wanted::Wanted;
use crate::added_keys::{KEY_SEPARATORS, is_standard};
use crate::ids::SpanId;
use crate::limits::MAX_LONGER_KEYS;
use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::query::{Expression, Field, Scope, Value};
use crate::search::TagCondition;

/// A node of a prepared predicate.
#[derive(Debug, Clone)]
pub(super) enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    /// The index of a probe.
    Probe(usize),
    /// A node that only holds where the probe with this index passes, which is quicker to rule out.
    Guarded(usize, Box<Node>),
    /// The duration is in a range, both bounds inclusive.
    Duration(u64, u64),
    /// The duration compares so with a constant.
    DurationIs(Comparison, Value),
    SpanId(SpanId),
    ParentId(SpanId),
    /// A check of a field that is not stored as such.
    Column(Field, Check),
    Computed(Expression),
}

/// Collects the probes of a tree.
#[derive(Debug, Default)]
pub(super) struct Preparation {
    pub(super) probes: Vec<Probe>,
}

impl Preparation {
    pub(super) fn node(&mut self, predicate: &Predicate) -> Node {
        match predicate {
            Predicate::All(parts) => Node::All(self.cheapest_first(parts)),
            Predicate::Any(parts) => Node::Any(self.cheapest_first(parts)),
            Predicate::Not(part) => not(self.node(part)),
            Predicate::Test(test) => self.test(test),
        }
    }

    fn cheapest_first(&mut self, parts: &[Predicate]) -> Vec<Node> {
        let mut parts: Vec<&Predicate> = parts.iter().collect();
        parts.sort_by_cached_key(|part| cost(part));
        parts.into_iter().map(|part| self.node(part)).collect()
    }

    fn test(&mut self, test: &Test) -> Node {
        let equal = |value| Check::Compare(Comparison::Equal, value);
        match test {
            Test::Service(name) => self.field(&Field::service(), &equal(name.as_str().into())),
            Test::Operation(name) => self.field(&Field::Name, &equal(name.as_str().into())),
            Test::Status(status) => self.field(&Field::Status, &equal(Value::Status(*status))),
            Test::Kind(kind) => self.field(&Field::Kind, &equal(Value::Kind(*kind))),
            Test::Duration { min, max } => Node::Duration(*min, *max),
            Test::IsRoot => Node::ParentId(SpanId([0; 8])),
            Test::Tag(tag) => self.probe(of_tag(tag)),
            Test::Exists(key) => self.probe(keyed(&SCOPES, key, Wanted::Anything)),
            Test::Number(number) => {
                self.probe(keyed(&SCOPES, &number.key, Wanted::Number(number.clone())))
            }
            Test::Pattern(Some(key), pattern) => {
                self.probe(keyed(&SCOPES, key, Wanted::TextLike(pattern.clone())))
            }
            Test::Pattern(None, pattern) => {
                self.probe(anywhere(&[], Wanted::TextLike(pattern.clone())))
            }
            Test::Value(text) => self.probe(anywhere(&[], Wanted::Text(WholeText::new(text)))),
            Test::Contains(text) if text.is_empty() => Node::All(Vec::new()),
            Test::Contains(text) => {
                let names = [Field::Name, Field::EventName];
                self.probe(anywhere(&names, Wanted::TextWith(PartOfText::new(text))))
            }
            Test::Field(field, check) => self.field(field, &with_padded_id(field, check)),
            Test::Computed(expression) => Node::Computed(expression.clone()),
        }
    }

    fn field(&mut self, field: &Field, check: &Check) -> Node {
        match (field, check) {
            (_, Check::Compare(_, Value::List(_))) => Node::Column(field.clone(), check.clone()),
            (Field::Attribute(Scope::Unscoped, key), _) => self.unscoped(key, check),
            (Field::Attribute(scope, key), _) if !is_service(field) => {
                self.attribute(*scope, key, check)
            }
            (Field::Duration, Check::Compare(comparison, value)) => {
                Node::DurationIs(*comparison, value.clone())
            }
            (Field::SpanId | Field::ParentId, _) => {
                of_id(field, check).unwrap_or_else(|| Node::Column(field.clone(), check.clone()))
            }
            (Field::Duration | Field::Size | Field::TraceId | Field::EventTimeSinceStart, _) => {
                Node::Column(field.clone(), check.clone())
            }
            _ if field.needs_trace() => Node::Column(field.clone(), check.clone()),
            _ => self.probe(intrinsic(field, Wanted::of(check))),
        }
    }

    /// Each event and link is checked alone. The values of any other scope are checked together.
    fn attribute(&mut self, scope: Scope, key: &str, check: &Check) -> Node {
        let (wanted, excluded) = Wanted::among_many(check);
        let target = keyed(&[scope], key, wanted);
        match (scope, excluded) {
            (Scope::Event | Scope::Link, excluded) | (_, excluded @ None) => {
                self.probe(Target { excluded, ..target })
            }
            (_, Some(excluded)) => {
                let excluded = self.probe(keyed(&[scope], key, excluded));
                Node::All(vec![self.probe(target), not(excluded)])
            }
        }
    }

    /// A scope passes the check, and none before it has a value.
    fn unscoped(&mut self, key: &str, check: &Check) -> Node {
        let is_of_service = key == SERVICE_KEY;
        let anywhere = keyed(&SCOPES, key, Wanted::among_many(check).0);
        match (check, is_of_service) {
            (Check::Present, true) => return Node::All(Vec::new()),
            (Check::Present, false) => return self.probe(anywhere),
            _ => {}
        }
        let (mut alternatives, mut absent) = (Vec::new(), Vec::new());
        for scope in SCOPES {
            let passes = self.field(&Field::Attribute(scope, key.to_owned()), check);
            alternatives.push(Node::All([&[passes], &absent[..]].concat()));
            // Every resource has a service.
            if is_of_service && scope == Scope::Resource {
                return Node::Any(alternatives);
            }
            absent.push(not(self.probe(keyed(&[scope], key, Wanted::NotNil))));
        }
        Node::Guarded(self.add(anywhere), Box::new(Node::Any(alternatives)))
    }

    fn probe(&mut self, target: Target) -> Node {
        Node::Probe(self.add(target))
    }

    fn add(&mut self, target: Target) -> usize {
        self.probes.push(Probe::new(target));
        self.probes.len() - 1
    }
}

fn not(node: Node) -> Node {
    Node::Not(Box::new(node))
}

/// The rank of a predicate by the work that it takes.
fn cost(predicate: &Predicate) -> u8 {
    match predicate {
        Predicate::All(parts) | Predicate::Any(parts) => parts.iter().map(cost).max().unwrap_or(0),
        Predicate::Not(part) => cost(part),
        Predicate::Test(test) => match test {
            Test::Service(_) => 0,
            Test::Field(field, _) if field.is_of_context() => 0,
            Test::Operation(_) | Test::Status(_) | Test::Kind(_) => 1,
            Test::Tag(_) | Test::Exists(_) | Test::Number(_) | Test::Pattern(Some(_), _) => 2,
            Test::Field(..) => 2,
            Test::Duration { .. } | Test::IsRoot => 3,
            Test::Value(_) | Test::Pattern(None, _) | Test::Contains(_) => 4,
            Test::Computed(_) => 5,
        },
    }
}

fn target(wanted: Wanted, needles: Needles) -> Target {
    Target {
        wanted,
        intrinsics: Vec::new(),
        scopes: Vec::new(),
        key: None,
        longer_keys: Vec::new(),
        excluded: None,
        needles,
    }
}

fn intrinsic(field: &Field, wanted: Wanted) -> Target {
    let needles = match field {
        // Ids are stored as bytes and tested as text.
        Field::LinkTraceId | Field::LinkSpanId => Needles::default(),
        _ => Needles::new(None, &wanted),
    };
    Target {
        intrinsics: vec![field.clone()],
        ..target(wanted, needles)
    }
}

fn keyed(scopes: &[Scope], key: &str, wanted: Wanted) -> Target {
    let needles = Needles::new(Some(key), &wanted);
    Target {
        scopes: scopes.to_vec(),
        key: Some(key.to_owned()),
        ..target(wanted, needles)
    }
}

/// All attributes, the status message and some more fields.
fn anywhere(fields: &[Field], wanted: Wanted) -> Target {
    let needles = Needles::new(None, &wanted);
    Target {
        intrinsics: [&[Field::StatusMessage], fields].concat(),
        scopes: SCOPES.to_vec(),
        ..target(wanted, needles)
    }
}

fn of_tag(tag: &TagCondition) -> Target {
    let text = |text: &str| Wanted::Text(WholeText::new(text));
    let mut target = keyed(&SCOPES, &tag.key, text(&tag.value));
    let longer = longer_keys(tag).map(|(key, value)| (key, text(value)));
    target.longer_keys = longer.collect();
    if let Some((rest, _)) = tag.value.split_once(KEY_SEPARATORS) {
        target.needles.admit_longer_keys(&tag.key, rest);
    }
    target
}

/// The other readings of a condition. Keys may contain the separators themselves (`guid:x-request-id`), so what users
/// type does not reveal where the key ends. It is split after the shortest key, without recording the separator.
pub(crate) fn longer_keys(tag: &TagCondition) -> impl Iterator<Item = (String, &str)> {
    let ends = tag.value.match_indices(KEY_SEPARATORS);
    let ends = ends
        .take(MAX_LONGER_KEYS)
        .filter(|_| !is_standard(&tag.key));
    ends.flat_map(|(end, found)| {
        let (rest, value) = (&tag.value[..end], &tag.value[end + found.len()..]);
        KEY_SEPARATORS.map(|separator| (format!("{}{separator}{rest}", tag.key), value))
    })
}

/// The check with an id in the form of a column: leading zeros and the letter case are optional in a query.
pub(super) fn with_padded_id(field: &Field, check: &Check) -> Check {
    let digits = match field {
        Field::SpanId | Field::ParentId | Field::LinkSpanId => 16,
        Field::TraceId | Field::LinkTraceId => 32,
        _ => return check.clone(),
    };
    match check {
        Check::Compare(comparison, Value::Text(id)) => {
            let id = id.trim_start_matches('0').to_ascii_lowercase();
            Check::Compare(*comparison, Value::Text(format!("{id:0>digits$}")))
        }
        _ => check.clone(),
    }
}

/// The equality of a span's id or its parent's with an id, which needs no text.
fn of_id(field: &Field, check: &Check) -> Option<Node> {
    let Check::Compare(comparison, Value::Text(text)) = check else {
        return None;
    };
    let id = SpanId(const_hex::decode_to_array(text).ok()?);
    let equal = match field {
        Field::SpanId => Node::SpanId(id),
        _ => Node::ParentId(id),
    };
    match comparison {
        Comparison::Equal => Some(equal),
        Comparison::NotEqual => Some(not(equal)),
        _ => None,
    }
}
