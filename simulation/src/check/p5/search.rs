//! P5: search returns exactly the traces that the clients' spans demand, with their true figures. It says that it is
//! complete, and pages without gaps or repeats in both orders, also when the index was deleted before. An incomplete
//! search finds every trace of the shards that it does not report as missing. A survey that calls itself complete and
//! exact counts as many traces.
//!
//! Not verified: traces whose retention has passed, open traces, conditions on dropped traces, and the figures of the
//! receipt.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::predicate::Test;
use spandrel_model::query::Statement;
use spandrel_model::search::{
    DROPS_HAVE_EXPIRED, FoundTrace, MissingPart, SearchFilter, SearchOrder, SearchRequest,
    TraceState,
};
use spandrel_model::survey::SurveyRequest;
use spandrel_model::traceql;

use super::names::lists_are_whole;
use super::series::series_are_exact;
use super::truth::{TrueTrace, Truth, Wanted, expired};
use crate::check::p3_apart::tenants_are_apart;
use crate::check::{Phase, Violation, may_be_unreachable, may_have_gaps, violation};
use crate::limits::{MAX_SEARCH_PAGES, NARROW_PAGE, SEARCH_PAGE, SEARCH_TIMEOUT_MS, WIDE_PAGE};
use crate::model::{NOTE, note};
use crate::workload::SERVICES;
use crate::world::World;

/// Seconds after now that a search still covers.
const AHEAD_SECONDS: u64 = 86_400;

/// Values that are searched for each tenant.
const SEARCHED_NOTES: usize = 4;

/// Seconds after the last fault within which a node has its catalogue: it tries at least once a minute.
const CATALOGUE_SECONDS: u32 = 70;

type Question = (Wanted, SearchOrder);

/// Checks the series, searches, surveys and lists of each tenant.
pub(crate) async fn search_is_exact(
    world: &World,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    tenants_are_apart(world, query).await?;
    for tenant in &world.tenants {
        let truth = Truth::of(world, query, tenant).await?;
        answers_are_exact(world, query, &truth, questions(&truth)).await?;
        lists_are_whole(world, query, &truth).await?;
    }
    world.note("searched");
    Ok(())
}

/// Checks the series of the traces in `truth`, and the search and the survey of each question.
pub(in crate::check) async fn answers_are_exact(
    world: &World,
    query: &Arc<dyn Query>,
    truth: &Truth,
    questions: impl IntoIterator<Item = Question>,
) -> Result<(), Violation> {
    let tenant = &truth.tenant;
    let count =
        |trace: &TrueTrace| usize::from(trace.state == TraceState::Kept) * trace.spans.len();
    let expected = BTreeMap::from_iter(truth.traces.iter().map(|(id, trace)| (*id, count(trace))));
    series_are_exact(world, query, tenant, (&expected, false)).await?;
    let linked = truth.traces.iter().filter(|(_, trace)| trace.is_linked);
    let weightless = BTreeMap::from_iter(linked.map(|(id, _)| (*id, 0)));
    if !weightless.is_empty() {
        series_are_exact(world, query, tenant, (&weightless, true)).await?;
    }
    for question in questions {
        let Some(found) = search(world, query, tenant, &question).await? else {
            continue;
        };
        compare(world, truth, &question, &found).map_err(|problem| {
            violation(
                "P5",
                format!("search for {question:?} of tenant {tenant}: {problem}"),
            )
        })?;
        let is_certain = truth.ignored.is_empty() && found.missing.is_empty();
        if is_certain
            && !matches!(
                question,
                (Wanted::WithDropped, _) | (_, SearchOrder::Slowest)
            )
        {
            survey_agrees(world, query, (tenant, &question), found.traces.len()).await?;
        }
    }
    Ok(())
}

/// The questions follow from the traces, and draw no random numbers.
fn questions(truth: &Truth) -> Vec<Question> {
    let spans = truth.kept().flat_map(|trace| &trace.spans);
    let notes = BTreeSet::from_iter(spans.filter_map(|span| span.note_bytes));
    let step = notes.len().div_ceil(SEARCHED_NOTES).max(1);
    let absent = (1..usize::MAX).find(|bytes| !notes.contains(bytes));
    let notes = notes.into_iter().step_by(step).chain(absent).enumerate();
    let notes = notes.map(|(number, bytes)| Wanted::Note {
        bytes,
        has_key: number % 2 == 0,
    });
    let starts = Wanted::Starts(middle(truth.kept().map(TrueTrace::start)));
    let newest = SERVICES
        .map(Wanted::Service)
        .into_iter()
        .chain(notes)
        .chain([
            Wanted::Everything,
            Wanted::WithDropped,
            Wanted::DurationNanos(middle(truth.kept().map(TrueTrace::nanos))),
            starts.clone(),
        ]);
    let slowest = [
        Wanted::Everything,
        Wanted::SpansAtMost(2),
        Wanted::BothServices([SERVICES[0], SERVICES[1]]),
        starts,
    ];
    let newest = newest.map(|wanted| (wanted, SearchOrder::Newest));
    newest
        .chain(slowest.map(|wanted| (wanted, SearchOrder::Slowest)))
        .collect()
}

/// A range with a few values from the middle. Both its ends are values, so an error of a nanosecond shows.
fn middle(values: impl Iterator<Item = u64>) -> Range<u64> {
    let values = BTreeSet::from_iter(values);
    let mut later = values.iter().copied().skip(values.len() / 3);
    let first = later.next().unwrap_or(1);
    first..later.take(2 * NARROW_PAGE).max().unwrap_or(first + 1)
}

/// Waits until the node has downloaded what the faults of the store have kept from it. The checks that follow fail if it
/// never does.
pub(crate) async fn await_catalogue(world: &World, query: &Arc<dyn Query>) {
    if world.plan.cold.is_none() || world.store.has_faults() {
        return;
    }
    let mut seconds = 0;
    for tenant in &world.tenants {
        while seconds < CATALOGUE_SECONDS
            && search(
                world,
                query,
                tenant,
                &(Wanted::Everything, SearchOrder::Newest),
            )
            .await
            .is_err()
        {
            seconds += 1;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// The combined pages of a search.
#[derive(Default)]
struct Found {
    traces: Vec<FoundTrace>,
    /// The missing parts that may hide kept traces.
    missing: Vec<MissingPart>,
    /// Drops from before this time have expired.
    dropped_since: UnixNanos,
}

/// Whether none of these parts concerns the shard. A part without shards concerns all.
fn spare(parts: &[MissingPart], shard: ShardId) -> bool {
    parts
        .iter()
        .all(|part| !part.shards.is_empty() && !part.shards.contains(&shard))
}

/// A time after the start of every span.
pub(in crate::check) fn end_of_time(world: &World) -> UnixNanos {
    world.now().plus(AHEAD_SECONDS * UnixNanos::PER_SECOND)
}

fn filter(wanted: &Wanted) -> Result<SearchFilter, Violation> {
    let of_span = |test: Option<Test>| Ok(SearchFilter::of_span(test));
    let parsed = |text: String| match traceql::parse(&text) {
        Ok(Statement::Search(query)) => Ok(SearchFilter::of(query)),
        _ => Err(violation("answer", format!("`{text}` is no search"))),
    };
    match wanted {
        Wanted::Everything | Wanted::WithDropped | Wanted::Starts(_) => of_span(None),
        Wanted::Service(service) => of_span(Some(Test::service(*service))),
        Wanted::Note { bytes, has_key } if *has_key => {
            of_span(Some(Test::tag(NOTE, note(*bytes).as_str())))
        }
        Wanted::Note { bytes, .. } => of_span(Some(Test::Value(note(*bytes)))),
        Wanted::DurationNanos(Range { start, end }) => parsed(format!(
            "{{ trace:duration >= {start}ns && trace:duration < {end}ns }}"
        )),
        Wanted::SpansAtMost(most) => parsed(format!("{{}} | count() <= {most}")),
        Wanted::Operations(names) => {
            let spansets = names.iter().map(|name| format!("{{ name = {name:?} }}"));
            parsed(Vec::from_iter(spansets).join(" && "))
        }
        Wanted::BothServices([a, b]) => parsed(format!(
            "{{ resource.service.name = {a:?} }} && {{ resource.service.name = {b:?} }}"
        )),
    }
}

fn request(
    world: &World,
    tenant: &TenantId,
    (wanted, order): &Question,
) -> Result<SearchRequest, Violation> {
    let (from, to, limit) = match wanted {
        Wanted::Starts(range) => (UnixNanos(range.start), UnixNanos(range.end), NARROW_PAGE),
        Wanted::WithDropped => (UnixNanos(0), end_of_time(world), WIDE_PAGE),
        _ => (UnixNanos(0), end_of_time(world), SEARCH_PAGE),
    };
    Ok(SearchRequest {
        tenant: tenant.clone(),
        filter: SearchFilter {
            from,
            to,
            ..filter(wanted)?
        },
        limit,
        order: *order,
        cursor: None,
        include_dropped: matches!(wanted, Wanted::WithDropped),
        spans_per_set: 0,
        timeout_ms: SEARCH_TIMEOUT_MS,
    })
}

/// Compares the count of a survey with the number of traces that the same search has found.
async fn survey_agrees(
    world: &World,
    query: &Arc<dyn Query>,
    (tenant, question): (&TenantId, &Question),
    found: usize,
) -> Result<(), Violation> {
    let what = format!("survey for {question:?} of tenant {tenant}");
    let answer = match query
        .survey(SurveyRequest::of(&request(world, tenant, question)?))
        .await
    {
        Ok(answer) => answer,
        Err(error) if may_have_gaps(world, Phase::Settled) && may_be_unreachable(world, &error) => {
            return Ok(());
        }
        Err(error) => return Err(violation("answer", format!("{what}: {error}"))),
    };
    let counted: f64 = answer.survey.outcomes.iter().map(|one| one.traces).sum();
    let is_exact = answer.receipt.is_complete()
        && !answer.survey.is_approximate
        && expired(world, tenant).is_empty();
    if is_exact && counted != found as f64 {
        return Err(violation(
            "P5",
            format!("{what} counts {counted} traces, not {found}"),
        ));
    }
    Ok(())
}

/// `None` when the search is refused, which faults allow.
async fn search(
    world: &World,
    query: &Arc<dyn Query>,
    tenant: &TenantId,
    question: &Question,
) -> Result<Option<Found>, Violation> {
    let has_gaps = may_have_gaps(world, Phase::Settled);
    let what = format!("search for {question:?} of tenant {tenant}");
    let mut request = request(world, tenant, question)?;
    let mut found = Found::default();
    for _ in 0..MAX_SEARCH_PAGES {
        let answer = match query.search(request.clone()).await {
            Ok(answer) => answer,
            Err(error) if has_gaps && may_be_unreachable(world, &error) => return Ok(None),
            Err(error) => return Err(violation("answer", format!("{what}: {error}"))),
        };
        for part in answer.receipt.missing {
            if request.include_dropped && part.reason == DROPS_HAVE_EXPIRED {
                found.dropped_since = found.dropped_since.max(part.to);
            } else if has_gaps {
                found.missing.push(part);
            } else {
                return Err(violation("P5", format!("{what} is not complete: {part:?}")));
            }
        }
        found.traces.extend(answer.traces);
        match answer.next {
            Some(cursor) => request.cursor = Some(cursor),
            None => return Ok(Some(found)),
        }
    }
    Err(violation("P5", format!("{what} has no last page")))
}

fn compare(
    world: &World,
    truth: &Truth,
    (wanted, order): &Question,
    found: &Found,
) -> Result<(), String> {
    let listed = Vec::from_iter(
        found
            .traces
            .iter()
            .filter(|one| !truth.ignored.contains(&one.trace_id)),
    );
    let place = |trace: &FoundTrace| match order {
        SearchOrder::Newest => (u64::MAX - trace.start.0, trace.trace_id),
        SearchOrder::Slowest => (u64::MAX - trace.duration, trace.trace_id),
    };
    if let Some(pair) = listed
        .windows(2)
        .find(|pair| place(pair[0]) >= place(pair[1]))
    {
        return Err(format!("results are out of order or repeated: {pair:?}"));
    }
    if let Some(one) = listed
        .iter()
        .find(|one| !truth.traces.contains_key(&one.trace_id))
    {
        return Err(format!("{} is found and was never sent", one.trace_id));
    }
    for (&id, known) in &truth.traces {
        let shard = world.exemptions().shard(&truth.tenant, id);
        let is_reached = spare(&found.missing, shard);
        let may_be_gone = known.state == TraceState::Dropped
            && matches!(wanted, Wanted::WithDropped)
            && (!is_reached || known.arrived_from < found.dropped_since);
        let may_be_part = world.store.has_faults() && !is_reached;
        let is_undecidable =
            may_be_part && known.state == TraceState::Kept && wanted.needs_whole_trace();
        let is_certain = !may_be_gone && !is_undecidable;
        let mut versions = listed.iter().filter(|one| one.trace_id == id).peekable();
        match (versions.peek().is_some(), wanted.is_met_by(known)) {
            (true, false) if is_certain => return Err(wrongly("is found", id, known)),
            (false, true) if is_certain && is_reached => {
                return Err(wrongly("is not found", id, known));
            }
            _ => {}
        }
        for one in versions {
            // The keep that has followed a drop may lie in a missing part.
            let may_lack_keep = !is_reached && matches!(wanted, Wanted::WithDropped);
            let has_figures =
                may_be_gone || is_whole(one, known) || may_be_part && is_part(one, known);
            if !(may_lack_keep || one.state == known.state && has_figures) {
                return Err(wrongly(&format!("is found as {one:?}"), id, known));
            }
        }
    }
    Ok(())
}

fn services(trace: &TrueTrace) -> BTreeSet<&str> {
    trace.spans.iter().map(|span| span.service).collect()
}

fn is_whole(found: &FoundTrace, known: &TrueTrace) -> bool {
    (found.start.0, found.duration) == (known.start(), known.nanos())
        && usize::try_from(found.span_count) == Ok(known.spans.len())
        && found.services.iter().eq(services(known))
}

fn is_part(found: &FoundTrace, known: &TrueTrace) -> bool {
    let services = services(known);
    found
        .services
        .iter()
        .all(|name| services.contains(name.as_str()))
        && usize::try_from(found.span_count).is_ok_and(|count| count <= known.spans.len())
}

fn wrongly(problem: &str, id: TraceId, known: &TrueTrace) -> String {
    format!(
        "{id} {problem}, but is {:?} with start {}, duration {}, {} spans and services {:?}",
        known.state,
        known.start(),
        known.nanos(),
        known.spans.len(),
        services(known)
    )
}
