//! P10: statistics and the map count every acknowledged span once, whether its trace is kept or not, except as
//! `p10_bounds.rs` allows. All nodes give the same answer, also after restarts and once minutes are summed to hours.
//!
//! Calls, errors, each bucket of durations and each minute are compared by service and operation. Few spans share all
//! of these, so one span too many seldom hides another that is missing.
//!
//! Not verified: answers while faults strike or after the retention, the names of queues, and edges to
//! databases and external peers, which the workload does not call.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::search::{MissingPart, Receipt};
use spandrel_model::services::limits::MAX_STATISTICS_SERIES;
use spandrel_model::services::{
    CallCounts, Grouping, MapAnswer, MapRequest, Minute, NodeType, OTHER, StatisticsAnswer,
    StatisticsRequest,
};
use spandrel_model::verdict::Verdict;
use spandrel_runtime::Site;
use tokio::runtime::Handle;

use super::p10_bounds::{Bounds, Circumstances, Counted};
use super::{Violation, violation};
use crate::faults::{Cause, FaultKind};
use crate::history::{Call, SpanFacts};
use crate::limits::{
    COUNTS_LATE_TRIES, COUNTS_SAVED_MS, EPOCH_SECONDS, LATE_MS, MAX_CLOCK_ERROR_MS, REPORTED_SPANS,
    SEARCH_TIMEOUT_MS,
};
use crate::model::TraceRecord;
use crate::world::{Scene, World};

/// Causes that keep a node from saving its counts in time, or take saved ones away.
const AGAINST_SAVING: [Cause; 10] = [
    Cause::Fault(FaultKind::Pause),
    Cause::Fault(FaultKind::FailedWrite),
    Cause::Fault(FaultKind::FailedRead),
    Cause::Fault(FaultKind::FullDisk),
    Cause::Fault(FaultKind::SlowDisk),
    Cause::Fault(FaultKind::HungDisk),
    Cause::Fault(FaultKind::LostDisk),
    Cause::Fault(FaultKind::OldDisk),
    Cause::Fault(FaultKind::Leave),
    Cause::Site(Site::JobLate),
];

/// The spans that a number counts within a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Facet {
    Calls,
    Errors,
    Bucket(u8),
    Step(u32),
}

/// A service, an operation or a caller, and a facet.
type Cell<'a> = (&'a str, &'a str, Facet);

/// The answers of one node for one tenant.
#[derive(Debug)]
struct Answers {
    statistics: StatisticsAnswer,
    map: MapAnswer,
}

/// The query port of a node, with the runtime of its host. The monotonic clocks of hosts begin at different instants,
/// so a node that is asked on another host would misjudge the age of its counts.
#[derive(Clone)]
pub(crate) struct HostedQuery {
    query: Arc<dyn Query>,
    host: Handle,
}

impl HostedQuery {
    /// The port of a node on the calling host.
    pub(crate) fn here(query: Arc<dyn Query>) -> Self {
        let host = Handle::current();
        Self { query, host }
    }
}

/// Checks the counts of these nodes, which are all that run. Every trace must be decided. Asks again for as long as
/// saving and copying take.
pub(crate) async fn counts_are_true(world: &World, nodes: &[HostedQuery]) -> Result<(), Violation> {
    for tenant in &world.tenants {
        let retention = world.plan.retention_of(tenant);
        if world.now() >= UnixNanos((EPOCH_SECONDS + retention) * UnixNanos::PER_SECOND) {
            continue;
        }
        let mut tries = 0;
        while let Err(problem) = check_tenant(world, nodes, tenant).await {
            if tries == COUNTS_LATE_TRIES {
                return Err(violation("P10", format!("tenant {tenant}: {problem}")));
            }
            tries += 1;
            tokio::time::sleep(Duration::from_millis(LATE_MS)).await;
        }
    }
    Ok(())
}

async fn check_tenant(
    world: &World,
    nodes: &[HostedQuery],
    tenant: &TenantId,
) -> Result<(), String> {
    let mut all = Vec::new();
    for node in nodes {
        let answers = ask(world, node, tenant).await;
        all.push(answers?);
    }
    let Some(first) = all.first() else {
        return Ok(());
    };
    for (number, other) in all.iter().enumerate() {
        let (one, two) = (&first.statistics, &other.statistics);
        if one.series != two.series || first.map.edges != other.map.edges {
            let spans = [one, two].map(|answer| answer.receipt.inspected_spans);
            return Err(format!("answers 0 and {number} differ; spans: {spans:?}"));
        }
        // Each node dates the silence of a lost one by itself, so each receipt must do alone.
        if number == 0 || one.receipt.missing != two.receipt.missing {
            check_statistics(world, tenant, two)?;
            check_map(world, tenant, &other.map)?;
        }
    }
    Ok(())
}

/// Asks for statistics by the minute, and for the map of whole hours, for which their sums are read.
async fn ask(world: &World, node: &HostedQuery, tenant: &TenantId) -> Result<Answers, String> {
    let begin = Minute::containing(UnixNanos(EPOCH_SECONDS * UnixNanos::PER_SECOND));
    let last = world.history().attempts().last().map(|one| one.sent_at);
    // A wrong clock can put a span into the minute before the first.
    let (from, to) = (
        begin.minus(1),
        last.map_or(begin, Minute::not_before).plus(1),
    );
    let statistics = StatisticsRequest {
        tenant: tenant.clone(),
        from: from.start(),
        to: to.start(),
        services: Vec::new(),
        kinds: Vec::new(),
        operation: None,
        scoping: Default::default(),
        by: Grouping {
            operation: true,
            ..Grouping::default()
        },
        step_minutes: Some(1),
        limit: MAX_STATISTICS_SERIES,
        timeout_ms: SEARCH_TIMEOUT_MS,
    };
    let map = MapRequest {
        tenant: tenant.clone(),
        from: from.hour().start(),
        to: to.next_whole_hour().start(),
        service: None,
        scoping: Default::default(),
        timeout_ms: SEARCH_TIMEOUT_MS,
    };
    let query = Arc::clone(&node.query);
    let answers = node.host.spawn(async move {
        Ok::<_, PortError>(Answers {
            statistics: query.statistics(statistics).await?,
            map: query.service_map(map).await?,
        })
    });
    let answers = answers.await.map_err(|error| error.to_string())?;
    answers.map_err(|error| error.to_string())
}

fn circumstances(world: &World) -> Circumstances {
    let (plan, fired, exemptions) = (&world.plan, world.all_fired(), world.exemptions().clone());
    let saves_in_time = AGAINST_SAVING.iter().all(|cause| fired.of(*cause) == 0);
    let nanos = |millis: u64| millis * UnixNanos::PER_MILLI;
    Circumstances {
        is_cluster: world.scene == Scene::Cluster,
        window: plan.window_seconds * UnixNanos::PER_SECOND,
        has_faults: exemptions.had_small_pool
            || world.store.has_faults()
            || FaultKind::ALL.iter().any(|kind| fired.of(*kind) > 0),
        saved_after: saves_in_time.then_some(nanos(COUNTS_SAVED_MS)),
        clock_error: nanos(u64::from(exemptions.clocks_differ) * MAX_CLOCK_ERROR_MS),
    }
}

fn check_statistics(
    world: &World,
    tenant: &TenantId,
    answer: &StatisticsAnswer,
) -> Result<(), String> {
    // With a wrong clock, a span may count in the minute of its receipt.
    let has_steps = !world.exemptions().clocks_differ;
    let mut counted = Vec::new();
    for series in &answer.series {
        let operation = series.operation.as_deref().unwrap_or_default();
        let steps = (0..).zip(&series.steps).filter(|_| has_steps);
        let steps = steps.map(|(number, step)| (Facet::Step(number), step.calls));
        let facets = facets(&series.tally).chain(steps);
        counted.extend(facets.map(|(facet, count)| ((&*series.service, operation, facet), count)));
    }
    let first = Minute::containing(answer.receipt.from);
    let step_of = |span: &SpanFacts| {
        let minutes = Minute::containing(span.start).minus(first.0).0;
        let step = answer.step_minutes.filter(|_| has_steps)?;
        Some(Facet::Step(minutes / step))
    };
    let subject = Subject {
        name: "statistics",
        counted: Counted::Spans,
        delay_ms: 0,
        detail: |span| Some(&span.operation),
        step_of: &step_of,
    };
    compare(world, tenant, &subject, (&counted, &answer.receipt))
}

/// Every server, consumer and producer of the workload is one call of its service, unless it is nested.
fn check_map(world: &World, tenant: &TenantId, answer: &MapAnswer) -> Result<(), String> {
    let mut counted = Vec::new();
    for edge in &answer.edges {
        // A caller may have lost its name, but not its type.
        let (service, call) = match (edge.from.node_type, edge.to.node_type) {
            (_, NodeType::Queue) => (&edge.from, Call::ToQueue),
            (NodeType::Queue, _) => (&edge.to, Call::FromQueue),
            (NodeType::User, _) => (&edge.to, Call::FromUser),
            _ => (&edge.to, Call::FromOthers),
        };
        let facets = facets(&edge.tally);
        counted.extend(facets.map(|(facet, count)| ((&*service.name, call.name(), facet), count)));
    }
    let subject = Subject {
        name: "map",
        counted: Counted::Calls,
        delay_ms: world.plan.quiet_ms(),
        detail: |span| span.call.map(Call::name),
        step_of: &|_| None,
    };
    compare(world, tenant, &subject, (&counted, &answer.receipt))?;
    let named = answer.edges.iter().filter(|edge| {
        (edge.from.node_type, edge.to.node_type) == (NodeType::Service, NodeType::Service)
    });
    let counted = named.flat_map(|edge| {
        facets(&edge.tally).map(|(facet, count)| ((&*edge.to.name, &*edge.from.name, facet), count))
    });
    let subject = Subject {
        name: "callers",
        counted: Counted::NamedCalls,
        detail: |span| span.caller.as_ref().map(|(_, service)| *service),
        ..subject
    };
    compare(
        world,
        tenant,
        &subject,
        (&Vec::from_iter(counted), &answer.receipt),
    )
}

fn facets(tally: &CallCounts) -> impl Iterator<Item = (Facet, u64)> + '_ {
    let (first, counts) = tally.window();
    let buckets = (first..).zip(counts);
    let buckets = buckets.map(|(bucket, count)| (Facet::Bucket(bucket), *count));
    let sums = [
        (Facet::Calls, tally.calls()),
        (Facet::Errors, tally.errors()),
    ];
    sums.into_iter().chain(buckets)
}

/// The differences between the two answers.
struct Subject<'a> {
    name: &'static str,
    counted: Counted,
    /// Milliseconds after its commit within which a span is counted.
    delay_ms: u64,
    /// The second name of a span's row, if it has one.
    detail: fn(&SpanFacts) -> Option<&str>,
    step_of: &'a dyn Fn(&SpanFacts) -> Option<Facet>,
}

/// The count of a cell, and its bounds.
#[derive(Debug, Default)]
struct Balance {
    counted: u64,
    least: u64,
    most: u64,
    /// The traces of its first spans, and the milliseconds at which these were sent.
    spans: Vec<(usize, Vec<u64>)>,
}

fn compare(
    world: &World,
    tenant: &TenantId,
    subject: &Subject<'_>,
    (counted, receipt): (&[(Cell<'_>, u64)], &Receipt),
) -> Result<(), String> {
    let (name, gaps) = (subject.name, &receipt.missing);
    let (run, may_fold) = (circumstances(world), world.exemptions().had_small_pool);
    let is_kept = |trace: &TraceRecord| {
        trace
            .seen
            .as_ref()
            .is_some_and(|seen| seen.verdict == Verdict::Keep)
    };
    let kept = (0..)
        .zip(world.traces().iter())
        .filter(|(_, trace)| is_kept(trace))
        .map(|(number, _)| number)
        .collect();
    let history = world.history();
    let bounds = Bounds {
        kept: &kept,
        run,
        history: &history,
        gaps,
        delay: subject.delay_ms * UnixNanos::PER_MILLI,
    };
    if receipt.is_complete() != gaps.is_empty() {
        return Err(format!(
            "{name}: the receipt contradicts itself: {receipt:?}"
        ));
    }
    if let Some(gap) = bounds.needless_gap() {
        return Err(format!("{name}: nothing caused the gap {}", describe(gap)));
    }
    // A node that is short of memory gives up names. Its totals are compared then.
    let folds_services = may_fold && counted.iter().any(|(cell, _)| cell.0 == OTHER);
    let folds_details = may_fold && counted.iter().any(|(cell, _)| cell.1 == OTHER);
    let folded = |(service, detail, facet)| match (folds_services, folds_details) {
        (true, _) => (OTHER, OTHER, facet),
        (false, true) => (service, OTHER, facet),
        (false, false) => (service, detail, facet),
    };
    let mut cells: BTreeMap<Cell<'_>, Balance> = BTreeMap::new();
    for (cell, count) in counted {
        cells.entry(folded(*cell)).or_default().counted += count;
    }
    let spans = history.sent(tenant);
    let allowed = bounds.of(&spans, subject.counted);
    for ((span, attempts), allowed) in spans.iter().zip(&allowed) {
        let Some(detail) = (subject.detail)(span) else {
            continue;
        };
        let mut tally = CallCounts::default();
        tally.record(span.nanos, span.is_error);
        let step = (subject.step_of)(span).map(|step| (step, 1));
        for (facet, count) in facets(&tally).chain(step) {
            let cell = folded((span.service, detail, facet));
            let balance = cells.entry(cell).or_default();
            balance.least += count * allowed.start();
            balance.most += count * allowed.end();
            if count > 0 && balance.spans.len() < REPORTED_SPANS {
                let sent = attempts.iter().map(|one| elapsed_ms(one.sent_at));
                balance.spans.push((span.trace, sent.collect()));
            }
        }
    }
    let is_wrong = |balance: &Balance| !(balance.least..=balance.most).contains(&balance.counted);
    let mut wrong: Vec<_> = cells.iter().filter(|(_, one)| is_wrong(one)).collect();
    if !wrong.is_empty() {
        // The smallest cells say most about the spans that are concerned.
        wrong.sort_by_key(|(_, balance)| balance.most);
        let (all, first) = (wrong.len(), &wrong[..wrong.len().min(REPORTED_SPANS)]);
        let gaps: Vec<String> = gaps.iter().map(describe).collect();
        return Err(format!(
            "{name}: {all} numbers are wrong: {first:?}; gaps: {gaps:?}"
        ));
    }
    let is_exact = |allowed: &&RangeInclusive<u64>| allowed.start() == allowed.end();
    world.note(format!(
        "{name} of {tenant}: {} counted; {} of {} spans must count exactly once; {} gaps",
        receipt.inspected_spans,
        allowed.iter().filter(is_exact).count(),
        spans.len(),
        gaps.len()
    ));
    Ok(())
}

/// A time as the event log shows it.
fn elapsed_ms(at: UnixNanos) -> u64 {
    at.since(UnixNanos(EPOCH_SECONDS * UnixNanos::PER_SECOND)) / UnixNanos::PER_MILLI
}

fn describe(gap: &MissingPart) -> String {
    let [from, to] = [gap.from, gap.to].map(elapsed_ms);
    format!(
        "of node {} from {from} to {to} ms ({})",
        gap.node.0, gap.reason
    )
}
