//! Converts conditions on spans to and from the messages of version 0.1.

use spandrel_model::batch::SpanKind;
use spandrel_model::predicate::{Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::search::TagCondition;
use spandrel_runtime::wire;
use spandrel_runtime::wire::span_predicate::Node;
use spandrel_runtime::wire::{DurationRange, SpanPredicate, SpanPredicates};

use super::decode_status;
use crate::limits::{MAX_PREDICATE_DEPTH, MAX_PREDICATE_NODES};
use crate::message::{Malformed, malformed};

/// The numbers on the wire. They are never reused.
const COMPARISONS: [(u32, Comparison); 4] = [
    (1, Comparison::Less),
    (2, Comparison::AtMost),
    (3, Comparison::AtLeast),
    (4, Comparison::Greater),
];
const KINDS: u32 = 6;

/// `None` if version 0.1 does not know one of its tests, or refuses its size.
pub(crate) fn encode_predicate(predicate: &Predicate) -> Option<SpanPredicate> {
    let (nodes, depth) = predicate.size();
    let fits = nodes <= MAX_PREDICATE_NODES && depth <= MAX_PREDICATE_DEPTH;
    fits.then(|| encode_node(predicate))?
}

fn encode_node(predicate: &Predicate) -> Option<SpanPredicate> {
    let all = |parts: &[Predicate]| {
        let parts = parts.iter().map(encode_node).collect::<Option<_>>()?;
        Some(SpanPredicates { parts })
    };
    let node = match predicate {
        Predicate::All(parts) => Node::All(all(parts)?),
        Predicate::Any(parts) => Node::Any(all(parts)?),
        Predicate::Not(part) => Node::Not(Box::new(encode_node(part)?)),
        Predicate::Test(test) => encode_test(test)?,
    };
    Some(SpanPredicate { node: Some(node) })
}

fn encode_test(test: &Test) -> Option<Node> {
    Some(match test {
        Test::Service(service) => Node::Service(service.clone()),
        Test::Operation(name) => Node::Operation(name.clone()),
        Test::Status(status) => Node::Status(*status as u32),
        Test::Kind(kind) => Node::Kind(*kind as u32),
        Test::Duration { min, max } => Node::Duration(DurationRange {
            min: *min,
            max: *max,
        }),
        Test::Tag(tag) => Node::Tag(wire::TagCondition {
            key: tag.key.clone(),
            value: tag.value.clone(),
        }),
        Test::Value(text) => Node::Value(text.clone()),
        Test::Exists(key) => Node::Exists(key.clone()),
        Test::Number(condition) => {
            let mut numbers = COMPARISONS.iter();
            let number = numbers.find(|(_, one)| *one == condition.comparison);
            Node::Number(wire::NumberCondition {
                key: condition.key.clone(),
                comparison: number?.0,
                number: condition.number.get(),
            })
        }
        _ => return None,
    })
}

/// Refuses conditions that are nested too deep or have too many parts.
pub(crate) fn decode_predicate(predicate: SpanPredicate) -> Result<Predicate, Malformed> {
    let decoded = decode_node(predicate, MAX_PREDICATE_DEPTH)?;
    match decoded.size() {
        (nodes, _) if nodes > MAX_PREDICATE_NODES => Err(malformed("also")()),
        _ => Ok(decoded),
    }
}

fn decode_node(predicate: SpanPredicate, depth: usize) -> Result<Predicate, Malformed> {
    let refused = malformed("also");
    let depth = depth.checked_sub(1).ok_or_else(&refused)?;
    let all = |list: SpanPredicates| {
        let parts = list.parts.into_iter().map(|part| decode_node(part, depth));
        parts.collect::<Result<Vec<_>, _>>()
    };
    Ok(Predicate::Test(
        match predicate.node.ok_or_else(&refused)? {
            Node::All(parts) => return Ok(Predicate::All(all(parts)?)),
            Node::Any(parts) => return Ok(Predicate::Any(all(parts)?)),
            Node::Not(part) => return Ok(Predicate::Not(Box::new(decode_node(*part, depth)?))),
            Node::Service(service) => Test::Service(service),
            Node::Operation(name) => Test::Operation(name),
            Node::Status(status) => Test::Status(decode_status(status)?),
            Node::Kind(kind) => {
                let kind = i32::try_from(kind).ok().filter(|_| kind < KINDS);
                Test::Kind(SpanKind::from_wire(kind.ok_or_else(&refused)?))
            }
            Node::Duration(range) => Test::Duration {
                min: range.min,
                max: range.max,
            },
            Node::Tag(tag) => Test::Tag(TagCondition {
                key: tag.key,
                value: tag.value,
            }),
            Node::Value(text) => Test::Value(text),
            Node::Exists(key) => Test::Exists(key),
            Node::Number(condition) => {
                let mut comparisons = COMPARISONS.iter();
                let comparison = comparisons.find(|(number, _)| *number == condition.comparison);
                Test::Number(NumberCondition {
                    key: condition.key,
                    comparison: comparison.ok_or_else(&refused)?.1,
                    number: Number::new(condition.number).ok_or_else(refused)?,
                })
            }
        },
    ))
}
