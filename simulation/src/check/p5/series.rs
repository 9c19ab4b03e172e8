//! P5 for series: no span counts twice, and every span of a kept trace counts, in the shards that the receipt does not
//! report as missing. The spans are counted by trace, on columns and on whole traces. Linked traces have the weight 0.
//!
//! Not verified: other weights, steps, and the spans of open traces beyond their upper bound. The expected counts are those
//! of `truth`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::query::{Statement, Value};
use spandrel_model::search::{MissingPart, TraceState};
use spandrel_model::series::{ScanOptions, SeriesRequest, Steps};
use spandrel_model::traceql;

use crate::check::{
    Observation, Phase, Violation, may_be_unreachable, may_have_gaps, retained_until, violation,
};
use crate::limits::{LATE_MS, LATE_TRIES, SEARCH_TIMEOUT_MS, SERIES_SAMPLE_SHARE};
use crate::world::{Scene, World};

/// Conditions that every span meets: one that runs on columns, and one that needs whole traces.
const ALL_SPANS: [&str; 2] = ["{}", "{} | count() > 0"];

/// The spans with each value of a label, such as the id of their trace as text.
pub(in crate::check) struct Counts {
    what: String,
    pub(in crate::check) spans: BTreeMap<Value, f64>,
    missing: Vec<MissingPart>,
}

impl Counts {
    /// The count of a trace; `None` if the receipt says that it may be wrong.
    fn of(&self, world: &World, tenant: &TenantId, id: TraceId) -> Option<f64> {
        let exemptions = world.exemptions();
        let shard = exemptions.known_shard(tenant, id);
        let spares = |part: &MissingPart| {
            !part.shards.is_empty() && shard.is_some_and(|shard| !part.shards.contains(&shard))
        };
        let count = self.spans.get(&Value::Text(id.to_string()));
        self.missing
            .iter()
            .all(spares)
            .then(|| count.copied().unwrap_or(0.0))
    }

    fn wrong(&self, id: TraceId, count: f64, expected: &str) -> Violation {
        let problem = format!(
            "{} counts {count} spans of {id}, {expected}; missing: {:?}",
            self.what, self.missing
        );
        violation("P5", problem)
    }
}

/// `None` when the query is refused, which faults allow.
async fn count(
    world: &World,
    query: &Arc<dyn Query>,
    (tenant, spans, extrapolate): (&TenantId, &str, bool),
    phase: Phase,
) -> Result<Option<Counts>, Violation> {
    let text = format!("{spans} | count_over_time() by (trace:id) with(extrapolate={extrapolate})");
    count_by(world, query, (tenant, &text), phase).await
}

/// The answer to a query for counts by one label.
pub(in crate::check) async fn count_by(
    world: &World,
    query: &Arc<dyn Query>,
    (tenant, text): (&TenantId, &str),
    phase: Phase,
) -> Result<Option<Counts>, Violation> {
    let what = format!("`{text}` of tenant {tenant} in phase {phase:?}");
    let Ok(Statement::Metrics(metrics)) = traceql::parse(text) else {
        return Err(violation(
            "answer",
            format!("{what} is no query for series"),
        ));
    };
    let request = SeriesRequest {
        tenant: tenant.clone(),
        query: metrics,
        // The last step has all spans. A single one would not be cached.
        steps: Steps {
            first: UnixNanos(0),
            step: u64::MAX / 2,
            count: 2,
        },
        exemplars: 0,
        timeout_ms: SEARCH_TIMEOUT_MS,
        options: ScanOptions {
            uses_cache: true,
            ..ScanOptions::default()
        },
    };
    let answer = match query.series(request).await {
        Ok(answer) => answer,
        Err(error) if error.code == "memory" && phase == Phase::Running => return Ok(None),
        Err(error) if may_have_gaps(world, phase) && may_be_unreachable(world, &error) => {
            return Ok(None);
        }
        Err(error) => return Err(violation("answer", format!("{what}: {error}"))),
    };
    let must_be_complete = phase == Phase::Settled && !may_have_gaps(world, phase);
    if must_be_complete && !answer.receipt.missing.is_empty() {
        let problem = format!("{what} is not complete: {:?}", answer.receipt.missing);
        return Err(violation("P5", problem));
    }
    world.note(format!(
        "series in phase {phase:?} lack {:?}",
        answer.receipt.missing
    ));
    let spans = answer
        .series
        .into_iter()
        .filter_map(|mut series| Some((series.labels.pop()?.1, series.samples.pop()?.1)));
    Ok(Some(Counts {
        what,
        spans: spans
            .map(|(id, count)| (id, count + world.miscount()))
            .collect(),
        missing: answer.receipt.missing,
    }))
}

fn number(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Compares the counts with the `expected` ones, 0 for a trace that is not kept, when all traces are decided.
pub(in crate::check) async fn series_are_exact(
    world: &World,
    query: &Arc<dyn Query>,
    tenant: &TenantId,
    (expected, extrapolate): (&BTreeMap<TraceId, usize>, bool),
) -> Result<(), Violation> {
    for spans in ALL_SPANS {
        let Some(counts) =
            count(world, query, (tenant, spans, extrapolate), Phase::Settled).await?
        else {
            continue;
        };
        for (&id, &expected) in expected {
            match counts.of(world, tenant, id) {
                Some(count) if count.total_cmp(&number(expected)).is_ne() => {
                    return Err(counts.wrong(id, count, &format!("not {expected}")));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// For some of the traces that are sampled while spans arrive and faults strike: no trace of its tenant counts more
/// spans than were sent, and if it is kept, it counts those that were just `observed`. A replica may not know the newest
/// commit position, so the query is repeated as fetches are.
pub(crate) async fn series_are_plausible(
    world: &World,
    query: &Arc<dyn Query>,
    (place, observed): (usize, &Observation),
) -> Result<(), Violation> {
    let trace = world.traces().get(place).cloned();
    let Some(trace) = trace.filter(|_| place.is_multiple_of(SERIES_SAMPLE_SHARE)) else {
        return Ok(());
    };
    let (tenant, id) = (&trace.tenant, trace.trace_id);
    let spans = ALL_SPANS[place / SERIES_SAMPLE_SHARE % ALL_SPANS.len()];
    let is_kept = observed.complete && observed.state == Some(TraceState::Kept);
    let mut tries = 0;
    while let Some(counts) = count(world, query, (tenant, spans, false), Phase::Running).await? {
        nothing_counts_twice(world, tenant, &counts)?;
        let is_due = is_kept && world.now() < retained_until(&world.plan, &trace);
        let count = counts.of(world, tenant, id);
        let Some(count) = count.filter(|count| is_due && *count < number(observed.spans.len()))
        else {
            break;
        };
        if world.scene != Scene::Cluster || tries == LATE_TRIES {
            return Err(counts.wrong(id, count, &format!("but {} are kept", observed.spans.len())));
        }
        tries += 1;
        tokio::time::sleep(Duration::from_millis(LATE_MS)).await;
    }
    Ok(())
}

fn nothing_counts_twice(
    world: &World,
    tenant: &TenantId,
    counts: &Counts,
) -> Result<(), Violation> {
    let mut sent: BTreeMap<TraceId, usize> = BTreeMap::new();
    for trace in world
        .traces()
        .iter()
        .filter(|trace| trace.tenant == *tenant)
    {
        *sent.entry(trace.trace_id).or_default() +=
            trace.spans.values().filter(|span| span.sent).count();
    }
    for (id, sent) in sent {
        if let Some(count) = counts
            .of(world, tenant, id)
            .filter(|count| *count > number(sent))
        {
            return Err(counts.wrong(id, count, &format!("but {sent} were sent")));
        }
    }
    Ok(())
}
