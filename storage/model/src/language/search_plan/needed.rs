//! Finds the filters of a query that some span of every matching trace meets, and ranks them.

use crate::added_keys::is_standard;
use crate::batch::StatusCode;
use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::query::{Field, Join, Sides, Spansets};

/// The [`selectivity`] of a service.
pub(super) const OF_SERVICE: u32 = 10;

/// The filters that each match of a query has a span for.
pub(super) fn needed_filters(query: &Spansets) -> Vec<Predicate> {
    let mut filters = Vec::new();
    collect(query, true, &mut filters);
    filters.reverse();
    filters
}

/// Adds the needed filters of a step that must leave a set, the last one first. `must_match` is false if that set may have
/// no spans, because a later `count() = 0` accepts it. Returns the same for the step before.
fn collect(query: &Spansets, must_match: bool, filters: &mut Vec<Predicate>) -> bool {
    match query {
        Spansets::Pipeline(stages) => {
            let stages = stages.iter().rev();
            stages.fold(must_match, |must, stage| collect(stage, must, filters))
        }
        Spansets::Aggregate(..) | Spansets::By(_) => !query.admits_no_spans(),
        Spansets::Coalesce | Spansets::Select(_) => must_match,
        _ if !must_match => false,
        Spansets::Filter(predicate) => {
            filters.extend((!predicate.is_empty()).then(|| predicate.clone()));
            true
        }
        Spansets::Join(left, Join::Or, right) => {
            let (mut of_left, mut of_right) = (Vec::new(), Vec::new());
            let must = collect(left, true, &mut of_left) & collect(right, true, &mut of_right);
            filters.extend(either(of_left, of_right));
            must
        }
        Spansets::Join(_, Join::Structure(_, Sides::Unrelated), right) => {
            collect(right, true, filters)
        }
        Spansets::Join(left, _, right) => {
            collect(right, true, filters) | collect(left, true, filters)
        }
    }
}

/// What a trace needs that has all filters of one list: the common ones, and the best of either list.
fn either(left: Vec<Predicate>, mut right: Vec<Predicate>) -> Vec<Predicate> {
    let (mut common, left): (Vec<_>, Vec<_>) =
        left.into_iter().partition(|one| right.contains(one));
    right.retain(|one| !common.contains(one));
    let best = |filters: Vec<Predicate>| filters.into_iter().max_by_key(selectivity);
    if let (Some(left), Some(right)) = (best(left), best(right)) {
        let parts = [left, right].into_iter().flat_map(|one| match one {
            Predicate::Any(parts) => parts,
            other => vec![other],
        });
        common.push(Predicate::Any(parts.collect()));
    }
    common
}

/// A guess of how rare the traces are that have such a span: the greater, the rarer. It decides only where a search
/// looks first.
pub(super) fn selectivity(predicate: &Predicate) -> u32 {
    match predicate {
        Predicate::All(parts) => parts.iter().map(selectivity).fold(0, u32::saturating_add),
        Predicate::Any(parts) => parts.iter().map(selectivity).min().unwrap_or(u32::MAX),
        Predicate::Not(_) => 1,
        Predicate::Test(test) => of_test(test),
    }
}

fn of_test(test: &Test) -> u32 {
    let of_key = |key: &str| if is_standard(key) { 15 } else { 60 };
    match test {
        Test::Field(field, _) if field.needs_trace() => 0,
        Test::Tag(tag) => of_key(&tag.key),
        Test::Field(Field::Attribute(_, key), Check::Compare(Comparison::Equal, _)) => of_key(key),
        Test::Value(_) | Test::Field(_, Check::Compare(Comparison::Equal, _)) => 60,
        Test::Status(StatusCode::Error) | Test::Contains(_) => 40,
        Test::Operation(_) => 20,
        Test::Service(_) => OF_SERVICE,
        Test::Field(_, Check::Compare(Comparison::NotEqual, _) | Check::Mismatches(_))
        | Test::Status(_)
        | Test::Kind(_)
        | Test::IsRoot => 2,
        Test::Exists(_) | Test::Field(_, Check::Present) => 8,
        _ => 12,
    }
}
