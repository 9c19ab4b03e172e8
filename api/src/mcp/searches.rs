//! The tools that take a query or list names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use spandrel_model::amount::format_period;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::query::Statement;
use spandrel_model::search::{LIST_IS_CUT, NamesKind};
use spandrel_model::series::Series;

use super::answer::{Answer, List, value_of};
use crate::analysis::series::ExplainedSeries;
use crate::analysis::slots::offloaded;
use crate::dto::{self, FoundTrace, Receipt};
use crate::input::conditions::Condition;
use crate::input::declared::Declared;
use crate::input::parameters::Parameters;
use crate::input::query::{NamesInput, SearchInput};
use crate::input::series::SeriesInput;
use crate::input::time::{format_second, nanos_to_ms, now};
use crate::limits::{
    DEFAULT_MCP_NAMES, DEFAULT_MCP_STEPS, DEFAULT_MCP_TRACES, MAX_MCP_STEPS, MCP_EXEMPLARS,
};
use crate::operations::names::list;
use crate::operations::search::Search;
use crate::operations::survey::Differences;
use crate::operations::{Backend, Operation};
use crate::server::error::ApiError;

fn refuse_series(input: &SearchInput) -> Result<(), ApiError> {
    let is_series = |one: &Condition| matches!(one, Condition::Query(Statement::Metrics(_)));
    if input.conditions.list.iter().any(is_series) {
        let message = "this query computes series: leave out its function, or call query_metrics";
        return Err(ApiError::invalid("q", message));
    }
    Ok(())
}

/// `search_traces`.
pub(super) async fn search(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let mut search = Search {
        with_failures: true,
        ..Search::from_all(parameters)?
    };
    let input = &mut search.input;
    refuse_series(input)?;
    input.limit.get_or_insert(DEFAULT_MCP_TRACES);
    let shown_spans = u64::from(input.conditions.has_query);
    input.spans_per_set.get_or_insert(shown_spans);
    let page = search.run(&node, tenant).await?;
    let (mut answer, traces) = (Answer::new(page.receipt), page.traces);
    answer.facts(json!({
        "query": page.query,
        "hints": page.hints,
        "suggestions": page.suggestions,
        "nextCursor": page.next_cursor,
    }));
    let advice = "There is no `nextCursor`, which would skip the others: lower `limit` or `spss`.";
    let rows = traces.iter().map(trace_row);
    if answer.list(List::new("traces", advice), rows).len() < traces.len() {
        answer.remove("nextCursor");
    } else if page.next_cursor.is_some() {
        answer.leave_out("More traces may match: pass `nextCursor` as `cursor`.");
    }
    Ok(answer)
}

/// `spanSets` has the number of matching spans and the first of them, so their ids are not listed again.
fn trace_row(trace: &FoundTrace) -> Value {
    let mut row = value_of(trace);
    if let Some(fields) = row.as_object_mut() {
        fields.retain(|name, value| name != "matchedSpans" && !value.is_null());
    }
    row
}

/// `find_differences`.
pub(super) async fn differences(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let asked = Differences {
        with_parts: true,
        ..Differences::from_all(parameters)?
    };
    refuse_series(&asked.input)?;
    let mut found = asked.run(&node, tenant).await?;
    let mut answer = Answer::new(found.receipt);
    let (selected, others) = (found.selected, found.others);
    answer.facts(json!({
        "selected": selected,
        "others": others,
        "othersQuery": found.others_query,
        "compared": found.compared,
        "isEstimate": found.is_estimate,
    }));
    if selected.traces == 0 {
        answer.leave_out("Nothing was compared, because no trace is selected, as when nothing fails. That does not rule out an incident: call explain, which finds what has become slower or has changed otherwise.");
    } else if found.compared == 0 {
        answer.leave_out("Nothing was compared, because no root operation has traces on both sides: widen `q` or the range, so that it finds both the selected traces and others.");
    } else if found.is_estimate {
        answer.leave_out(
            "The shares are estimates: of the `traces` of a side, only `read` were read.",
        );
    }
    if !found.failures_are_exact && !found.failures.is_empty() {
        answer.leave_out("The `traces` of failures are estimates. A failure may have begun before its `firstTime`, and rare ones may be missing.");
    }
    let part = |name, advice| List {
        percent: 35,
        ..List::new(name, advice)
    };
    answer.list(
        part("failures", "The others are rarer."),
        found.failures.iter(),
    );
    answer.list(
        part("repeats", "The others take less time."),
        found.repeats.iter(),
    );
    answer.list(
        part("operations", "The others have fewer selected traces."),
        found.operations.iter(),
    );
    // The query of a row finds nearly the same traces.
    for folded in found.attributes.iter_mut().flat_map(|row| &mut row.alike) {
        folded.query = None;
    }
    let list = List::new("attributes", "The others differ less.");
    answer.list(list, found.attributes.iter());
    Ok(answer)
}

/// `query_metrics`.
pub(super) async fn series(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let mut input = SeriesInput::from_all(parameters)?;
    input.exemplars = Some(MCP_EXEMPLARS);
    if !input.is_instant {
        let (from, to) = input.range.until(now())?;
        input.step = Some(step(to.since(from), input.step)?);
    }
    let found = input.run(&node, tenant).await?;
    Ok(offloaded(|| Ok(series_answer(found))).await?)
}

/// The step for a range, both in nanoseconds. The default of the native route would fill the answer with one series.
fn step(range: u64, given: Option<u64>) -> Result<u64, ApiError> {
    let seconds = |steps: u64| (range / UnixNanos::PER_SECOND).div_ceil(steps).max(1);
    let (second, least) = (UnixNanos::PER_SECOND, seconds(MAX_MCP_STEPS));
    match given {
        None => Ok(seconds(DEFAULT_MCP_STEPS) * second),
        Some(step) if step.is_multiple_of(second) && step / second >= least => Ok(step),
        Some(_) => {
            let least = format_period(Duration::from_secs(least));
            let message = format!(
                "an answer has room for {MAX_MCP_STEPS} steps: `step` must be whole seconds, and at least {least} for this range"
            );
            Err(ApiError::invalid("step", message))
        }
    }
}

fn series_answer(found: ExplainedSeries) -> Answer {
    let sum = |series: &Series| {
        let values = series.samples.iter().map(|(_, value)| value.abs());
        values.filter(|value| value.is_finite()).sum::<f64>()
    };
    let summed = found.answer.series.into_iter().map(|one| (sum(&one), one));
    let mut series: Vec<(f64, Series)> = summed.collect();
    series.sort_by(|a, b| b.0.total_cmp(&a.0));
    let samples = series.iter().flat_map(|(_, series)| &series.samples);
    let times: BTreeSet<UnixNanos> = samples.map(|(time, _)| *time).collect();

    let mut answer = Answer::new(Receipt::from(found.answer.receipt));
    answer.facts(json!({"times": Vec::from_iter(times.iter().copied().map(format_second))}));
    answer.facts(json!({
        "query": found.query,
        "stepMs": nanos_to_ms(found.step),
        "unit": found.unit,
        "isEstimate": found.answer.is_estimate,
        "hints": found.hints.sentences,
        "suggestions": found.hints.suggestions,
    }));
    if let Some(from) = found.running_from {
        let from = format_second(from.0);
        answer.leave_out(format!(
            "The step after {from} is still running, so its counts and rates are too low."
        ));
    }
    let rows = series.into_iter().map(|(_, series)| {
        let series = dto::Series::from(series);
        let samples = series.samples.iter().map(|one| (one.time.0, one.value));
        let samples: BTreeMap<UnixNanos, f64> = samples.collect();
        let values = Vec::from_iter(times.iter().map(|time| samples.get(time)));
        json!({"labels": series.labels, "values": values, "exemplars": series.exemplars})
    });
    let advice = "The others have smaller sums: narrow `q`, or use a longer `step` or `instant`.";
    answer.list(List::new("series", advice), rows);
    answer
}

/// `list_names`.
pub(super) async fn names(
    node: Backend,
    tenant: TenantId,
    mut parameters: Parameters,
) -> Result<Answer, ApiError> {
    let of = parameters.one("of")?.unwrap_or_default();
    let kind = match (&*of, parameters.one("service")?, parameters.one("key")?) {
        ("services", None, None) => NamesKind::Services,
        ("operations", Some(service), None) => NamesKind::Operations { service },
        ("keys", None, None) => NamesKind::Tags,
        ("values", None, Some(key)) => NamesKind::TagValues { key },
        _ => {
            let message =
                "operations need `service`, values need `key`, and other names take neither";
            return Err(ApiError::invalid("of", message));
        }
    };
    let mut input = NamesInput::from_all(parameters)?;
    input.limit.get_or_insert(DEFAULT_MCP_NAMES);
    let found = list(&node, tenant, kind.clone(), input).await?;
    let mut missing = found.receipt.missing.iter();
    let is_cut = missing.any(|part| part.reason == LIST_IS_CUT);
    let mut answer = Answer::new(Receipt::from(found.receipt));
    if is_cut {
        answer.leave_out("There are more names than `limit`: raise it, or give a `prefix`.");
    }
    let rows = found.names.into_iter().map(|name| match kind {
        NamesKind::Operations { .. } => value_of(dto::Operation::from(name)),
        NamesKind::Tags => value_of(dto::Tag::from(name)),
        NamesKind::TagValues { .. } => value_of(dto::TagValue::from(name)),
        _ => name.name.into(),
    });
    answer.list(List::new("names", "For others, give a `prefix`."), rows);
    Ok(answer)
}
