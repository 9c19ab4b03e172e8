//! Recognises the queries that consist of services, bounds of the trace's duration and one condition on a span.

use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::query::{Field, Join, Spansets, Value};

/// The durations that a condition admits, both bounds inclusive; `None` if it is no such bound.
pub(super) fn duration_bounds(condition: &Predicate) -> Option<(Option<u64>, Option<u64>)> {
    let Predicate::Test(Test::Field(Field::TraceDuration, Check::Compare(comparison, bound))) =
        condition
    else {
        return None;
    };
    let (Value::Duration(nanos) | Value::Int(nanos)) = bound else {
        return None;
    };
    let nanos = u64::try_from(*nanos).ok()?;
    match comparison {
        Comparison::Equal => Some((Some(nanos), Some(nanos))),
        Comparison::AtLeast => Some((Some(nanos), None)),
        Comparison::Greater => Some((Some(nanos + 1), None)),
        Comparison::AtMost => Some((None, Some(nanos))),
        Comparison::Less => Some((None, Some(nanos.checked_sub(1)?))),
        Comparison::NotEqual => None,
    }
}

/// What a part of a query asks for beside bounds of the trace's duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// Nothing: it leaves all spans.
    Everything,
    /// Services, of which it leaves the spans.
    Services,
    /// Services, and it leaves all spans.
    Guard,
    /// Any other condition on one span.
    Span,
}

/// Whether a trace matches if it has the needed filters, of which at most one is more than a service, and the spans of
/// the result are those of that filter or else those of all the services.
pub(super) fn is_plain(query: &Spansets) -> bool {
    let stages = match query {
        Spansets::Pipeline(stages) => stages.as_slice(),
        lone => std::slice::from_ref(lone),
    };
    let stages = stages
        .iter()
        .filter(|one| !matches!(one, Spansets::Select(_)));
    let shapes: Option<Vec<Shape>> = stages.map(shape).collect();
    let mut shapes = shapes.unwrap_or_else(|| vec![Shape::Guard]);
    shapes.retain(|shape| *shape != Shape::Everything);
    match shapes.as_slice() {
        [] | [Shape::Services] => true,
        [guards @ .., Shape::Span] => guards.iter().all(|shape| *shape == Shape::Guard),
        _ => false,
    }
}

fn shape(query: &Spansets) -> Option<Shape> {
    match query {
        Spansets::Filter(predicate) => {
            let mut parts = predicate.conjuncts();
            parts.retain(|part| duration_bounds(part).is_none());
            match parts.as_slice() {
                [] => Some(Shape::Everything),
                [Predicate::Test(Test::Service(_))] => Some(Shape::Services),
                _ => (!parts.iter().any(|part| part.needs_trace())).then_some(Shape::Span),
            }
        }
        Spansets::Join(left, Join::And, right) => match (shape(left)?, shape(right)?) {
            (Shape::Span, _) | (_, Shape::Span) => None,
            (left, right) if left == right => Some(left),
            _ => Some(Shape::Guard),
        },
        _ => None,
    }
}
