//! P1 and P2 for spans that come after the journal has forgotten their trace. Workflows have a first step, and end hours
//! later with a healthy span. Hours after that, those that had failed still have both spans and their first decision.
//! Searches, surveys and series agree with the fetches (P5). In most runs a fault strikes when the late spans arrive.
//!
//! Not verified: the service statistics and the weights of these traces.

use std::collections::BTreeSet;
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::Admin;
use spandrel_model::search::{SearchOrder, TraceState};
use spandrel_model::verdict::CONTINUED;

use super::p5::search::{answers_are_exact, await_catalogue};
use super::p5::truth::{TrueTrace, Truth, Wanted};
use super::{Observation, Violation, describe, observe, violation};
use crate::client::Client;
use crate::history::SpanFacts;
use crate::limits::MAX_TRIES;
use crate::random::{Stream, stream};
use crate::workload::{SERVICES, unplanned_request};
use crate::world::World;

/// The share of runs that end with this check.
const SHARE: f64 = 0.25;
/// The share of these runs with a fault at the late spans.
const FAULTY_SHARE: f64 = 0.75;
/// The duration of each span. Its start and its end lie a nanosecond off the virtual clock, because a primary takes a
/// time that equals the entry node's for a substitute.
const SPAN_NANOS: u64 = UnixNanos::PER_MILLI;
/// The number of workflows. The even ones fail, and every third ends with its root.
const WORKFLOWS: u8 = 16;
/// Seconds between the steps: longer than any recovery window, and enough for an hour to move.
const GAP_SECONDS: u64 = 3 * 3_600;
/// The traces that make every journal begin a new slice.
const PROBES: u8 = 32;
/// The longest wait for the journal, in seconds. That of a node without shards never begins a new slice.
const FORGET_SECONDS: u64 = 24;

/// The steps of the check, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LateStep {
    /// The first spans are sent and decided.
    Begin,
    /// The journals forget the first spans.
    Forget,
    /// The last spans are sent. A fault may strike from now on.
    End,
    /// The answers are checked while the journals have the last spans.
    Check,
    /// The answers are checked once the journals have forgotten those too.
    CheckForgotten,
}

impl LateStep {
    pub(crate) const ALL: [Self; 5] = [
        Self::Begin,
        Self::Forget,
        Self::End,
        Self::Check,
        Self::CheckForgotten,
    ];
}

/// The client's record of the workflows, which outlives processes.
#[derive(Debug, Default)]
pub(crate) struct Workflows {
    /// The last step that has ended.
    pub(crate) done: Option<LateStep>,
    began: UnixNanos,
    ended: UnixNanos,
    /// The fetches before the last spans.
    before: Vec<Observation>,
    /// The last spans are acknowledged.
    are_acknowledged: bool,
}

/// Whether a run ends with this check. Its hours must be within the retention, and all stored data readable.
pub(crate) fn has_very_late_spans(world: &World) -> bool {
    let is_intact = world.exemptions().rotted.is_empty();
    stream(world.plan.seed, Stream::VeryLate).random_bool(SHARE)
        && !world.plan.outlives_retention()
        && world.plan.extras.disk_bytes.is_none()
        && is_intact
        && !world.exemptions().allow_gaps()
}

/// The generator for the fault at the late spans; `None` if the run has no such fault.
pub(crate) fn very_late_fault(world: &World) -> Option<ChaCha8Rng> {
    let mut random = stream(world.plan.seed, Stream::VeryLateFault);
    random.random_bool(FAULTY_SHARE).then_some(random)
}

/// Takes one step. A process that ends meanwhile leaves the step to the next process.
pub(crate) async fn very_late_spans_are_kept(
    client: &Client,
    admin: &dyn Admin,
    step: LateStep,
) -> Result<(), Violation> {
    let world = &client.world;
    match step {
        LateStep::Begin => {
            world.workflows().began = world.now();
            let began = world.workflows().began;
            send(
                client,
                (0..WORKFLOWS).map(|number| first_span(number, began)),
            )
            .await?;
            decide(world).await;
        }
        LateStep::Forget => {
            forget(client, admin, WORKFLOWS).await?;
            let before = fetch_all(client).await?;
            let mut workflows = world.workflows();
            workflows.before = before;
            workflows.ended = world.now();
        }
        LateStep::End => {
            // A fault may outlast the patience of the client. The next step then sends the spans again.
            let _ = send_last_spans(client).await;
        }
        LateStep::Check => {
            send_last_spans(client).await?;
            decide(world).await;
            check(client).await?;
        }
        LateStep::CheckForgotten => {
            forget(client, admin, WORKFLOWS + PROBES).await?;
            check(client).await?;
            world.note("very late spans are kept");
        }
    }
    world.workflows().done = Some(step);
    Ok(())
}

/// Sends the last spans unless they are acknowledged. Every fourth workflow repeats its first span with them.
async fn send_last_spans(client: &Client) -> Result<(), Violation> {
    let world = &client.world;
    if world.workflows().are_acknowledged {
        return Ok(());
    }
    let began = world.workflows().began;
    let ended = world.workflows().ended;
    let last = (0..WORKFLOWS).map(|number| match number % 3 {
        0 => span(number, 1, began),
        _ => span(number, 3, ended),
    });
    let repeated = (0..WORKFLOWS)
        .step_by(4)
        .map(|number| first_span(number, began));
    send(client, last.chain(repeated)).await?;
    world.workflows().are_acknowledged = true;
    Ok(())
}

/// Lets every trace be decided, but not forgotten.
async fn decide(world: &World) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    world
        .clock
        .skip(world.plan.quiet_ms() * UnixNanos::PER_MILLI);
    tokio::time::sleep(Duration::from_secs(3)).await;
}

async fn check(client: &Client) -> Result<(), Violation> {
    let world = &client.world;
    await_catalogue(world, &client.query).await;
    let fetched = fetch_all(client).await?;
    fetches_are_whole(&world.workflows().before, &fetched)?;
    let began = world.workflows().began;
    let ended = world.workflows().ended;
    let traces = (0..)
        .zip(&fetched)
        .map(|(number, seen)| (trace_id(number), true_trace(seen, began, ended)));
    let truth = Truth {
        tenant: TenantId::default(),
        traces: traces.collect(),
        ignored: BTreeSet::new(),
    };
    // Only workflows meet these conditions. The spans of one hour meet the first three, and only whole traces the others.
    let starts = |at: UnixNanos| Wanted::Starts(at.0 + 1..at.0 + 2);
    let whole_nanos = ended.since(began) + SPAN_NANOS;
    let wanted = [
        starts(began),
        starts(ended),
        Wanted::Operations(&["step 3"]),
        Wanted::Operations(&["step 1", "step 2"]),
        Wanted::Operations(&["step 2", "step 3"]),
        Wanted::DurationNanos(whole_nanos..whole_nanos + 1),
    ];
    let newest = wanted.map(|wanted| (wanted, SearchOrder::Newest));
    let slowest = (Wanted::Operations(&["step 2"]), SearchOrder::Slowest);
    answers_are_exact(
        world,
        &client.query,
        &truth,
        newest.into_iter().chain([slowest]),
    )
    .await
}

fn fetches_are_whole(before: &[Observation], after: &[Observation]) -> Result<(), Violation> {
    for ((number, before), after) in (0..).zip(before).zip(after) {
        let is_continued = after
            .decision
            .as_ref()
            .is_some_and(|one| one.policy == CONTINUED);
        let (promise, problem) = match number % 2 {
            0 if after.spans.len() != 2 => ("P1", "has failed, and lacks a span"),
            0 if after.decision != before.decision => ("P2", "is decided a second time"),
            _ if before.spans.is_empty() && is_continued => ("P2", "continues nothing"),
            _ => continue,
        };
        return Err(violation(
            promise,
            format!("workflow {number} {problem}; {}", describe(after)),
        ));
    }
    Ok(())
}

/// A workflow with the spans that a fetch has returned. `fetches_are_whole` has checked those of the failed workflows.
fn true_trace(seen: &Observation, began: UnixNanos, ended: UnixNanos) -> TrueTrace {
    let spans = seen.spans.iter().map(|span| SpanFacts {
        tenant: TenantId::default(),
        trace: 0,
        service: SERVICES[0],
        operation: span.name.clone(),
        note_bytes: None,
        span_id: Vec::new(),
        caller: None,
        call: None,
        is_nested: false,
        is_error: false,
        start: if span.name == "step 3" { ended } else { began }.plus(1),
        nanos: SPAN_NANOS,
    });
    TrueTrace {
        spans: spans.collect(),
        state: seen.state.unwrap_or(TraceState::Dropped),
        is_linked: false,
        arrived_from: began,
    }
}

fn first_span(number: u8, began: UnixNanos) -> Span {
    Span {
        status: number.is_multiple_of(2).then(|| Status {
            code: 2,
            ..Status::default()
        }),
        ..span(number, 2, began)
    }
}

fn trace_id(number: u8) -> TraceId {
    TraceId([number + 1; 16])
}

/// A healthy span of a millisecond. Step 1 is the root.
fn span(trace: u8, step: u8, start: UnixNanos) -> Span {
    Span {
        trace_id: trace_id(trace).0.to_vec(),
        span_id: vec![step; 8],
        parent_span_id: if step == 1 { Vec::new() } else { vec![1; 8] },
        name: format!("step {step}"),
        start_time_unix_nano: start.0 + 1,
        end_time_unix_nano: start.0 + 1 + SPAN_NANOS,
        ..Span::default()
    }
}

pub(super) async fn send(
    client: &Client,
    spans: impl Iterator<Item = Span>,
) -> Result<(), Violation> {
    let request = unplanned_request(&client.world, spans);
    for _ in 0..MAX_TRIES {
        match client.send(&request).await {
            Ok(()) => return Ok(()),
            Err(after_ms) => tokio::time::sleep(Duration::from_millis(after_ms)).await,
        }
    }
    Err(violation(
        "liveness",
        "spans are refused after the last fault",
    ))
}

/// Lets hours pass, and waits until the journal has nothing from before them.
async fn forget(client: &Client, admin: &dyn Admin, first_probe: u8) -> Result<(), Violation> {
    let world = &client.world;
    // The first skip makes all decisions and pages due, and the second one makes their records old.
    let mut since = world.now();
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(3)).await;
        since = world.now();
        world.clock.skip(GAP_SECONDS / 2 * UnixNanos::PER_SECOND);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let probes = (first_probe..first_probe + PROBES).map(|number| span(number, 1, world.now()));
    send(client, probes).await?;
    for _ in 0..FORGET_SECONDS / 6 {
        tokio::time::sleep(Duration::from_secs(6)).await;
        if admin.status().await.journal_since > since {
            break;
        }
    }
    Ok(())
}

async fn fetch_all(client: &Client) -> Result<Vec<Observation>, Violation> {
    let mut all = Vec::new();
    for number in 0..WORKFLOWS {
        let observed = observe(
            &client.world,
            &client.query,
            &TenantId::default(),
            trace_id(number),
        )
        .await;
        all.push(
            observed.map_err(|error| violation("answer", format!("workflow {number}: {error}")))?,
        );
    }
    Ok(all)
}
