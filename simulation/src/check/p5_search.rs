//! P5: search returns exactly the kept traces, says that it is complete, and pages without gaps or repeats, also when
//! the index was deleted before. An incomplete search finds every trace of the shards that it does not report as
//! missing. A trace with spans in both tiers must be found too, but may be listed for each of its parts. A survey
//! that calls itself complete and exact counts as many traces.
//!
//! Not verified: traces whose retention has passed, conditions other than one service or one value, open and dropped
//! traces in results, and the figures of the receipt. The expected result is what fetches by id return, which P1 checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::predicate::Test;
use spandrel_model::search::{
    FoundTrace, MissingPart, SearchFilter, SearchOrder, SearchRequest, TraceState,
};
use spandrel_model::survey::SurveyRequest;

use super::p5_series::series_are_exact;
use super::{
    Phase, Violation, may_be_unreachable, may_have_gaps, observe, retained_until, violation,
};
use crate::limits::{MAX_SEARCH_PAGES, SEARCH_PAGE, SEARCH_TIMEOUT_MS};
use crate::model::NOTE;
use crate::workload::SERVICES;
use crate::world::World;

/// Seconds after now that a search still covers.
const AHEAD_SECONDS: u64 = 86_400;

/// Values that are searched for each tenant.
const SEARCHED_NOTES: usize = 4;

/// Seconds after the last fault within which a node has its catalogue: it tries at least once a minute.
const CATALOGUE_SECONDS: u32 = 70;

/// The condition of a search.
#[derive(Debug, Clone)]
enum Wanted {
    Everything,
    Service(&'static str),
    /// The text of an attribute, given with its key or alone.
    Note {
        text: String,
        has_key: bool,
    },
}

impl Wanted {
    fn filter(&self) -> SearchFilter {
        SearchFilter::of_span(match self {
            Self::Everything => None,
            Self::Service(service) => Some(Test::service(*service)),
            Self::Note { text, has_key } if *has_key => Some(Test::tag(NOTE, text)),
            Self::Note { text, .. } => Some(Test::Value(text.clone())),
        })
    }

    fn is_met_by(&self, trace: &Kept) -> bool {
        match self {
            Self::Everything => true,
            Self::Service(service) => trace.services.iter().any(|name| name == service),
            Self::Note { text, .. } => trace.notes.contains(text),
        }
    }
}

impl std::fmt::Display for Wanted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Everything => f.write_str("everything"),
            Self::Service(service) => write!(f, "service {service}"),
            Self::Note { text, has_key } => {
                write!(f, "a note of {} bytes, key given: {has_key}", text.len())
            }
        }
    }
}

/// Some of the notes of kept traces, and one that no trace has.
fn notes(kept: &BTreeMap<TraceId, Kept>) -> impl Iterator<Item = Wanted> {
    let notes: BTreeSet<&String> = kept.values().flat_map(|trace| &trace.notes).collect();
    let step = notes.len().div_ceil(SEARCHED_NOTES).max(1);
    let some: Vec<String> = notes.into_iter().step_by(step).cloned().collect();
    let some = some.into_iter().chain(["no such note".to_owned()]);
    some.enumerate().map(|(number, text)| Wanted::Note {
        text,
        has_key: number % 2 == 0,
    })
}

/// Searches each service of each tenant, some values, and once without a condition. Series are checked on the same
/// fetches.
pub(crate) async fn search_is_exact(
    world: &World,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    for tenant in &world.tenants {
        let (mut kept, unsure) = kept_traces(world, query, tenant).await?;
        let mut ignored = expired(world, tenant);
        ignored.extend(unsure);
        kept.retain(|id, _| !ignored.contains(id));
        let expected = span_counts(world, tenant, &kept, &ignored);
        series_are_exact(world, query, tenant, (&expected, false)).await?;
        let linked = kept.iter().filter(|(_, trace)| trace.is_linked);
        let weightless = BTreeMap::from_iter(linked.map(|(id, _)| (*id, 0)));
        if !weightless.is_empty() {
            series_are_exact(world, query, tenant, (&weightless, true)).await?;
        }
        let joined = in_both_tiers(world, tenant);
        let services = SERVICES.iter().map(|service| Wanted::Service(service));
        let searches = services.chain([Wanted::Everything]).chain(notes(&kept));
        for wanted in searches.collect::<Vec<_>>() {
            let Some(mut answer) = search(world, query, tenant, &wanted).await? else {
                continue;
            };
            if ignored.is_empty() && joined.is_empty() && !answer.has_gaps {
                survey_agrees(world, query, (tenant, &wanted), answer.traces.len()).await?;
            }
            let found = &mut answer.traces;
            found.retain(|trace| !ignored.contains(&trace.trace_id));
            let reached = |id: TraceId| answer.reached(world.exemptions().shard(tenant, id));
            let may_be_part =
                |id: TraceId| joined.contains(&id) || world.store.has_faults() && !reached(id);
            compare(
                tenant,
                &wanted,
                &kept,
                &answer.traces,
                (&reached, &may_be_part),
            )?;
        }
    }
    world.note("searched");
    Ok(())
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
            && search(world, query, tenant, &Wanted::Everything)
                .await
                .is_err()
        {
            seconds += 1;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// The traces whose later spans may have a summary of their own (docs/concepts/accuracy.md): they arrived while the hour of the
/// earlier ones moved, or in an hour that may not have its archive yet.
fn in_both_tiers(world: &World, tenant: &TenantId) -> BTreeSet<TraceId> {
    let traces = world.traces();
    let joined = traces.iter().filter(|trace| {
        let times = trace.first_sent_at.zip(trace.last_sent_at);
        let hour = |at| Bucket::containing(at, world.plan.bucket_seconds * UnixNanos::PER_SECOND);
        let acked = trace.spans.values().filter_map(|span| span.acked_at);
        let hours = acked.chain(trace.first_sent_at).map(hour).collect();
        trace.tenant == *tenant
            && times.is_some_and(|(first, last)| {
                world.store.has_moved_within(first, last)
                    || world.store.may_have_moved_in_part(first, &hours)
            })
    });
    joined.map(|trace| trace.trace_id).collect()
}

/// The kept spans of each trace that is not `ignored`.
fn span_counts(
    world: &World,
    tenant: &TenantId,
    kept: &BTreeMap<TraceId, Kept>,
    ignored: &BTreeSet<TraceId>,
) -> BTreeMap<TraceId, usize> {
    let traces = world.traces();
    let of_tenant = traces.iter().filter(|trace| trace.tenant == *tenant);
    let ids = of_tenant.map(|trace| trace.trace_id);
    let count = |id| (id, kept.get(&id).map_or(0, |trace| trace.span_count));
    ids.filter(|id| !ignored.contains(id)).map(count).collect()
}

/// Traces whose retention has passed: they may be gone, some of their fragments before others.
fn expired(world: &World, tenant: &TenantId) -> BTreeSet<TraceId> {
    let (now, traces) = (world.now(), world.traces());
    let expired = traces
        .iter()
        .filter(|trace| trace.tenant == *tenant && retained_until(&world.plan, trace) <= now);
    expired.map(|trace| trace.trace_id).collect()
}

/// The combined pages of a search.
#[derive(Default)]
struct Found {
    traces: Vec<FoundTrace>,
    missing: Vec<MissingPart>,
    /// Some page was incomplete.
    has_gaps: bool,
}

impl Found {
    /// Whether the search has reached this shard, as its receipt says.
    fn reached(&self, shard: ShardId) -> bool {
        // The receipt does not name a shard for unreadable data.
        !self.has_gaps
            || !self.missing.is_empty()
                && self
                    .missing
                    .iter()
                    .all(|part| !part.shards.is_empty() && !part.shards.contains(&shard))
    }
}

/// Services, notes and span count of a kept trace, from a fetch by id.
struct Kept {
    services: Vec<String>,
    notes: BTreeSet<String>,
    span_count: usize,
    is_linked: bool,
}

async fn kept_traces(
    world: &World,
    query: &Arc<dyn Query>,
    tenant: &TenantId,
) -> Result<(BTreeMap<TraceId, Kept>, Vec<TraceId>), Violation> {
    let ids: Vec<TraceId> = world
        .traces()
        .iter()
        .filter(|trace| trace.tenant == *tenant)
        .map(|trace| trace.trace_id)
        .collect();
    let (mut kept, mut unsure) = (BTreeMap::new(), Vec::new());
    let has_gaps = may_have_gaps(world, Phase::Settled);
    for id in ids {
        let observed = match observe(world, query, tenant, id).await {
            Ok(observed) if observed.complete || !has_gaps => observed,
            Err(error) if !has_gaps || !may_be_unreachable(world, &error) => {
                return Err(violation("answer", format!("trace {id}: {error}")));
            }
            _ => {
                unsure.push(id);
                continue;
            }
        };
        if observed.state == Some(TraceState::Kept) {
            let mut services: Vec<String> = observed
                .spans
                .iter()
                .map(|span| span.service.clone())
                .collect();
            services.sort();
            services.dedup();
            let notes = observed.spans.iter();
            let notes = notes.filter_map(|span| span.note.clone()).collect();
            let span_count = observed.spans.len();
            kept.insert(
                id,
                Kept {
                    services,
                    notes,
                    span_count,
                    is_linked: observed.is_linked(),
                },
            );
        }
    }
    Ok((kept, unsure))
}

fn request(world: &World, tenant: &TenantId, wanted: &Wanted) -> SearchRequest {
    SearchRequest {
        tenant: tenant.clone(),
        filter: SearchFilter {
            from: UnixNanos(0),
            to: world.now().plus(AHEAD_SECONDS * UnixNanos::PER_SECOND),
            ..wanted.filter()
        },
        limit: SEARCH_PAGE,
        order: SearchOrder::Newest,
        cursor: None,
        include_dropped: false,
        spans_per_set: 0,
        timeout_ms: SEARCH_TIMEOUT_MS,
    }
}

/// Compares the count of a survey with the number of traces that the same search has found.
async fn survey_agrees(
    world: &World,
    query: &Arc<dyn Query>,
    (tenant, wanted): (&TenantId, &Wanted),
    found: usize,
) -> Result<(), Violation> {
    let what = format!("survey for {wanted} of tenant {tenant}");
    let answer = match query
        .survey(SurveyRequest::of(&request(world, tenant, wanted)))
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
    wanted: &Wanted,
) -> Result<Option<Found>, Violation> {
    let has_gaps = may_have_gaps(world, Phase::Settled);
    let what = format!("search for {wanted} of tenant {tenant}");
    let mut request = request(world, tenant, wanted);
    let mut found = Found::default();
    for _ in 0..MAX_SEARCH_PAGES {
        let answer = match query.search(request.clone()).await {
            Ok(answer) => answer,
            Err(error) if has_gaps && may_be_unreachable(world, &error) => return Ok(None),
            Err(error) => return Err(violation("answer", format!("{what}: {error}"))),
        };
        found.has_gaps |= !answer.receipt.is_complete();
        if !answer.receipt.is_complete() && !has_gaps {
            return Err(violation(
                "P5",
                format!("{what} is not complete: {:?}", answer.receipt.missing),
            ));
        }
        found.missing.extend(answer.receipt.missing);
        found.traces.extend(answer.traces);
        match answer.next {
            Some(cursor) => request.cursor = Some(cursor),
            None => return Ok(Some(found)),
        }
    }
    Err(violation("P5", format!("{what} has no last page")))
}

fn compare(
    tenant: &TenantId,
    wanted: &Wanted,
    kept: &BTreeMap<TraceId, Kept>,
    found: &[FoundTrace],
    (reached, may_be_part): (&dyn Fn(TraceId) -> bool, &dyn Fn(TraceId) -> bool),
) -> Result<(), Violation> {
    let wrong = |problem: String| {
        let problem = format!("search for {wanted} of tenant {tenant}: {problem}");
        Err(violation("P5", problem))
    };
    let unordered = found.windows(2).find_map(|pair| match pair {
        [a, b] if (b.start, a.trace_id) >= (a.start, b.trace_id) => Some((a, b)),
        _ => None,
    });
    if let Some((a, b)) = unordered {
        let place = |trace: &FoundTrace| format!("{} at {}", trace.trace_id, trace.start.0);
        return wrong(format!(
            "results are out of order or repeated: {}, then {}",
            place(a),
            place(b)
        ));
    }
    for trace in found {
        let id = trace.trace_id;
        let Some(known) = kept.get(&id) else {
            return wrong(format!(
                "{id} is found as {:?} and is not kept",
                trace.state
            ));
        };
        if !wanted.is_met_by(known) {
            return wrong(format!("{id} does not meet the condition"));
        }
        if trace.state != TraceState::Kept {
            return wrong(format!("{id} is found as {:?} and is kept", trace.state));
        }
        let is_part = trace
            .services
            .iter()
            .all(|name| known.services.contains(name))
            && usize::try_from(trace.span_count).is_ok_and(|count| count <= known.span_count);
        if is_part && may_be_part(id) {
            continue;
        }
        if trace.services != known.services {
            return wrong(format!(
                "{id} has services {:?}, not {:?}",
                known.services, trace.services
            ));
        }
        if usize::try_from(trace.span_count) != Ok(known.span_count) {
            return wrong(format!(
                "{id} has {} spans, not {}",
                known.span_count, trace.span_count
            ));
        }
    }
    let expected = kept
        .iter()
        .filter(|(id, trace)| reached(**id) && wanted.is_met_by(trace));
    for (id, _) in expected {
        if !found.iter().any(|trace| trace.trace_id == *id) {
            return wrong(format!("{id} is kept and not found"));
        }
    }
    Ok(())
}
