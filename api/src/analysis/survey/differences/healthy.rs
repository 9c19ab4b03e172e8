//! Finds traces to compare with for a query that finds only failures, such as that of a group of them.

use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Field, Join, Spansets};

use super::super::sample::Sample;
use super::super::selection::Selection;
use super::super::surveyor::Surveyor;
use super::attributes::is_symptom;
use crate::analysis::budget::Budget;

/// The failed traces with the healthy ones of their operation, and the query for those. `None` if the sample has healthy
/// traces already, or if its query does not ask for failures.
pub(super) async fn with_healthy(
    surveyor: &Surveyor<'_>,
    failed: &Sample,
    budget: Budget,
) -> Result<Option<(Sample, String)>, PortError> {
    let mut request = surveyor.request.clone();
    let has_only_failures =
        !failed.traces.is_empty() && failed.traces.iter().all(|one| one.is_selected);
    let Some(query) =
        without(&request.filter.query, is_about_failure).filter(|_| has_only_failures)
    else {
        return Ok(None);
    };
    request.filter.query = query;
    let wider = Surveyor {
        request: &request,
        ..*surveyor
    };
    let (wider, mut both) = (
        wider.selected(&Selection::Failed, budget).await?,
        failed.clone(),
    );
    both.traces
        .extend(wider.traces.iter().filter(|one| !one.is_selected).cloned());
    both.is_approximate |= wider.is_approximate;
    both.receipt.add(wider.receipt.clone());
    Ok(Some((both, request.filter.query.to_string())))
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
