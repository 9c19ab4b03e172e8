//! Converts between the query tree and the questions of version 0.1, which have a field for each kind of condition.

use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Spansets;
use spandrel_model::search::SearchFilter;
use spandrel_model::search_plan::SearchPlan;
use spandrel_runtime::wire;
use spandrel_runtime::wire::query_request::Question;

use super::decode_status;
use super::predicate::encode_predicate;
use crate::message::Malformed;

/// The level of `Ask` that version 0.1 knows.
pub(crate) const RELEASED_LEVEL: u32 = 1;

/// The question of version 0.1 that finds the same traces; `None` if there is none. `search` has no conditions yet.
pub(crate) fn released_question(
    filter: &SearchFilter,
    search: &wire::SearchQuestion,
) -> Option<Question> {
    let plan = SearchPlan::new(filter);
    if !plan.is_whole || filter.overlaps {
        return None;
    }
    let mut search = wire::SearchQuestion {
        services: plan.services.clone(),
        min_duration: plan.min_duration,
        max_duration: plan.max_duration,
        ..search.clone()
    };
    let mut others = plan.span().map(Predicate::conjuncts).unwrap_or_default();
    if let ([only], [_, ..]) = (plan.services.as_slice(), others.as_slice()) {
        // A single service would have to be that of the matching span. Given twice, it only has to occur in the trace.
        search.services.push(only.clone());
    }
    others.retain(|part| !matches!(part, Predicate::Test(test) if set_field(&mut search, test)));
    if others.is_empty() {
        return Some(Question::Search(search));
    }
    let also = Predicate::All(others.into_iter().cloned().collect());
    Some(Question::Ask(wire::Ask {
        level: RELEASED_LEVEL,
        search: Some(search),
        also: Some(encode_predicate(&also)?),
        ..wire::Ask::default()
    }))
}

/// Puts a test of the matching span into its field. Returns false if it has none, or if that is taken.
fn set_field(search: &mut wire::SearchQuestion, test: &Test) -> bool {
    match test {
        Test::Service(name) if search.services.is_empty() => search.services.push(name.clone()),
        Test::Operation(name) if search.operation.is_none() => {
            search.operation = Some(name.clone())
        }
        Test::Status(status) if search.status.is_none() => search.status = Some(*status as u32),
        Test::Tag(tag) => search.tags.push(wire::TagCondition {
            key: tag.key.clone(),
            value: tag.value.clone(),
        }),
        _ => return false,
    }
    true
}

/// The query of such a question, with its further condition on the matching span.
pub(crate) fn released_query(
    search: &wire::SearchQuestion,
    also: &Predicate,
) -> Result<Spansets, Malformed> {
    let status = search.status.map(decode_status).transpose()?;
    let tags = search.tags.iter();
    let tests = (search.operation.clone().map(Test::Operation).into_iter())
        .chain(status.map(Test::Status))
        .chain(tags.map(|tag| Test::tag(&tag.key, &tag.value)));
    let span = Spansets::from(Predicate::all_of([&tests.collect(), also]));
    let query = span.with_services(&search.services);
    Ok(query.within_duration(search.min_duration, search.max_duration))
}
