//! Finds traces to compare with for a query whose traces are all selected, such as that of a group of failures.

use std::collections::BTreeSet;

use bytes::Bytes;
use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::{MessageRows, TraceQuery};
use spandrel_model::otlp::visit_spans;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Field, Join, Spansets};

use super::super::sample::{Sample, Sampled};
use super::super::selection::Selection;
use super::super::surveyor::Surveyor;
use super::Comparison;
use super::attributes::is_symptom;
use crate::analysis::budget::Budget;

/// The selected traces with others of a wider query, and that query. For failures these are the healthy traces of the same
/// query, and otherwise those of the baseline. `None` if the sample has others already, or there is no wider query.
pub(super) async fn with_others(
    surveyor: &Surveyor<'_>,
    selected: &Sample,
    comparison: &Comparison,
    budget: Budget,
) -> Result<Option<(Sample, String)>, PortError> {
    if selected.traces.is_empty() || selected.traces.iter().any(|one| !one.is_selected) {
        return Ok(None);
    }
    let are_failed = comparison.selection == Selection::Failed;
    let healthy = without(&surveyor.request.filter.query, is_about_failure).filter(|_| are_failed);
    let known = BTreeSet::from_iter(selected.traces.iter().map(|one| one.found.trace_id));
    let mut found = None;
    for query in healthy.into_iter().chain(comparison.baseline.clone()) {
        let mut request = surveyor.request.clone();
        request.filter.query = query;
        let wider = Surveyor {
            request: &request,
            ..*surveyor
        };
        let (wider, mut both) = (
            wider.selected(&Selection::Failed, budget).await?,
            selected.clone(),
        );
        let others = wider
            .traces
            .iter()
            .filter(|one| !(are_failed && one.is_selected || known.contains(&one.found.trace_id)));
        both.traces.extend(others.map(|one| Sampled {
            is_selected: false,
            ..one.clone()
        }));
        both.is_approximate |= wider.is_approximate;
        both.receipt.add(wider.receipt.clone());
        let has_others = both.traces.len() > selected.traces.len();
        found = Some((both, request.filter.query.to_string()));
        if has_others {
            break;
        }
    }
    Ok(found)
}

/// Whether a query finds a trace. Of a large selection, a sample does not know every trace.
pub(super) fn finds(query: &Spansets, pieces: &[Bytes]) -> bool {
    let mut rows = MessageRows::default();
    for piece in pieces {
        // Stored spans are valid. If not, the spans before the fault are used.
        let _ = visit_spans(piece, &mut |context, span| rows.push(context, span));
    }
    TraceQuery::new(query)
        .evaluate(&mut rows)
        .is_ok_and(|sets| !sets.is_empty())
}

/// The query without some of its conditions; `None` if it has none of them. The parser bounds the depth.
pub(crate) fn without(query: &Spansets, goes: fn(&Predicate) -> bool) -> Option<Spansets> {
    let parts = match query {
        Spansets::Filter(filter) => {
            let (gone, rest): (Vec<_>, Vec<_>) =
                filter.conjuncts().into_iter().cloned().partition(goes);
            return (!gone.is_empty()).then(|| Predicate::all_of(&rest).into());
        }
        Spansets::Join(left, _, right) => vec![&**left, right],
        Spansets::Pipeline(stages) => stages.iter().collect(),
        _ => return None,
    };
    let widened = Vec::from_iter(parts.iter().map(|part| without(part, goes)));
    widened.iter().flatten().next()?;
    let mut parts = Vec::from_iter(
        widened
            .into_iter()
            .zip(parts)
            .map(|(wide, part)| wide.unwrap_or_else(|| part.clone())),
    );
    Some(match query {
        Spansets::Join(_, join, _) => match (parts.pop()?, parts.pop()?) {
            (right, left) if left.is_everything() && matches!(join, Join::Structure(..)) => right,
            (right, left) => Spansets::Join(Box::new(left), *join, Box::new(right)),
        },
        _ => Spansets::Pipeline(parts),
    })
}

pub(crate) fn is_about_failure(condition: &Predicate) -> bool {
    let mut is_about = condition.tests().into_iter().any(|test| match test {
        Test::Status(status) => *status == StatusCode::Error,
        Test::Tag(tag) => is_symptom(&tag.key, ""),
        Test::Number(number) => is_symptom(&number.key, ""),
        Test::Exists(key) | Test::Pattern(Some(key), _) => is_symptom(key, ""),
        _ => false,
    });
    condition.visit_fields(&mut |field| {
        is_about |= match field {
            Field::Status | Field::StatusMessage | Field::EventName => true,
            Field::Attribute(_, key) => is_symptom(key, ""),
            _ => false,
        };
    });
    is_about
}

#[cfg(test)]
mod tests {
    use spandrel_model::query::Statement;
    use spandrel_model::traceql::parse;

    use super::*;

    #[test]
    fn only_the_conditions_on_failures_go() {
        let search = |text| match parse(text) {
            Ok(Statement::Search(search)) => search,
            other => panic!("{other:?}"),
        };
        for (query, expected) in [
            (
                r#"{ name = "a" && status = error && statusMessage =~ "x.*" }"#,
                Some(r#"{ name = "a" }"#),
            ),
            (
                r#"{ name = "a" && event.exception.type = "E" && any.http.response.status_code = "500" }"#,
                Some(r#"{ name = "a" }"#),
            ),
            (
                r#"{ status = error || event.exception.type != nil } !<< { name = "a" && status = error }"#,
                Some(r#"{ name = "a" }"#),
            ),
            (
                r#"({ } && { name = "a" && status = error }) | { .zone = "b" }"#,
                Some(r#"({ } && { name = "a" }) | { .zone = "b" }"#),
            ),
            (r#"{ .zone = "b" } >> { name = "a" }"#, None),
            (r#"{ event.feature_flag.key = "b" }"#, None),
        ] {
            let widened = without(&search(query), is_about_failure).map(|it| it.to_string());
            assert_eq!(
                widened,
                expected.map(|it| search(it).to_string()),
                "{query}"
            );
        }
    }
}
