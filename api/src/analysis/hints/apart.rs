//! The hint that the conditions of a search find more traces on different spans than on one.

use spandrel_model::amount::counted;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Join, Spansets, Statement};

use super::Hint;
use super::tree::attribute;
use crate::analysis::probe::Probe;
use crate::limits::{MAX_SPANS_APART, MAX_TRACES_APART};

/// The hint for a search that has found `found` traces, which is less than `limit`.
pub(super) async fn hint(
    probe: Probe<'_>,
    query: &Spansets,
    found: usize,
    limit: usize,
) -> Option<Hint> {
    let apart = apart(query)?;
    let limit = limit.min(found + MAX_TRACES_APART);
    let answer = probe.search(for_index(&apart), limit).await?;
    if answer.traces.len() <= found {
        return None;
    }
    let is_all = answer.next.is_none() && answer.receipt.is_complete();
    let least = if is_all { "" } else { "at least " };
    let traces = counted(answer.traces.len(), "trace", "traces");
    let sentence = format!(
        "the conditions must hold on one span; on different spans they find {least}{traces}"
    );
    Some(Hint::ending_with(&sentence, Statement::Search(apart)))
}

/// A query for the same traces. If one of two filters is a service, the index answers it without reading them whole.
fn for_index(apart: &Spansets) -> Spansets {
    let is_service =
        |side: &Spansets| matches!(side, Spansets::Filter(Predicate::Test(Test::Service(_))));
    match apart {
        Spansets::Join(service, Join::And, other) | Spansets::Join(other, Join::And, service)
            if is_service(service) =>
        {
            Spansets::clone(other).in_traces_with([Spansets::clone(service)])
        }
        _ => apart.clone(),
    }
}

/// The query with a filter for each condition; `None` if it has only one, or says by itself how its spans relate.
fn apart(query: &Spansets) -> Option<Spansets> {
    let both = |left, right| Spansets::Join(Box::new(left), Join::And, Box::new(right));
    match query {
        Spansets::Filter(predicate) => {
            let groups = groups(predicate);
            let is_split = (2..=MAX_SPANS_APART).contains(&groups.len());
            let filters = groups
                .into_iter()
                .map(|group| Predicate::all_of(group).into());
            filters.reduce(both).filter(|_| is_split)
        }
        Spansets::Pipeline(stages) => {
            let mut stages = stages.clone();
            let last = stages
                .iter_mut()
                .rfind(|stage| !matches!(stage, Spansets::Select(_)))?;
            *last = apart(last)?;
            Some(Spansets::Pipeline(stages))
        }
        _ => None,
    }
}

/// The parts of a condition, grouped by the span that each may be about.
fn groups(predicate: &Predicate) -> Vec<Vec<&Predicate>> {
    let mut groups: Vec<Vec<&Predicate>> = Vec::new();
    let mut leading = Vec::new();
    for part in predicate.conjuncts() {
        let same_range =
            |group: &Vec<&Predicate>| group.iter().any(|one| bound_together(one, part));
        let joined = groups.iter().position(same_range);
        let joined = joined.or(groups.len().checked_sub(1).filter(|_| only_qualifies(part)));
        match joined.and_then(|at| groups.get_mut(at)) {
            Some(group) => group.push(part),
            None if only_qualifies(part) => leading.push(part),
            None => groups.push(leading.drain(..).chain([part]).collect()),
        }
    }
    groups
}

/// Whether a condition says little alone: nearly every trace has a span that meets it, or it is about the whole trace.
fn only_qualifies(part: &Predicate) -> bool {
    match part {
        Predicate::Not(_) | Predicate::Test(Test::Kind(_) | Test::IsRoot) => true,
        Predicate::Test(Test::Field(field, _)) => field.needs_trace(),
        _ => false,
    }
}

/// Whether two conditions are bounds of the same value, as in `.code >= 500 && .code < 600`.
fn bound_together(one: &Predicate, other: &Predicate) -> bool {
    let is_equality = |test: &Test| {
        matches!(
            test,
            Test::Tag(_) | Test::Field(_, Check::Compare(Comparison::Equal, _))
        )
    };
    let (one, other) = (one.tests(), other.tests());
    match (one.last(), other.last()) {
        (Some(Test::Duration { .. }), Some(Test::Duration { .. })) => true,
        (Some(one), Some(other)) if !(is_equality(one) && is_equality(other)) => {
            attribute(one).is_some_and(|key| Some(key) == attribute(other))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::traceql::parse;

    use super::*;

    #[test]
    fn conditions_are_split_where_they_can_mean_other_spans() {
        let search = |text: &str| match parse(text).unwrap() {
            Statement::Search(search) => search,
            Statement::Metrics(_) => panic!("{text}"),
        };
        for (query, expected) in [
            (
                "{ .a = 1 && status = error }",
                Some("{ .a = 1 } && { status = error }"),
            ),
            (
                "{ .a = 1 && .a = 2 } | select(.b)",
                Some("({ .a = 1 } && { .a = 2 }) | select(.b)"),
            ),
            (
                "{ kind = server && .a > 1 && .b = 2 && .a < 5 && traceDuration > 1s }",
                Some("{ kind = server && .a > 1 && .a < 5 } && { .b = 2 && traceDuration > 1s }"),
            ),
            ("{ duration > 1s && duration < 2s }", None),
            (r#"{ any.a != "x" }"#, None),
            ("{ .a = 1 && status != error }", None),
            ("{ .a = 1 && .b = 2 } | count() > 2", None),
            ("{ .a = 1 && .b = 2 } >> {}", None),
        ] {
            assert_eq!(apart(&search(query)), expected.map(search), "{query}");
        }
    }
}
