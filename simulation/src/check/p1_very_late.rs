//! P1 and P2 for spans that come after the journal has forgotten their trace. Workflows have a first step, and end hours
//! later with a healthy span. Hours after that, those that had failed still have both spans and their first decision.
//!
//! Not verified: searches and counts of these traces, and faults at the moment of the late span.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use rand::RngExt;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::Admin;
use spandrel_model::verdict::CONTINUED;

use super::{Observation, Violation, describe, observe, violation};
use crate::client::Client;
use crate::limits::MAX_TRIES;
use crate::random::{Stream, stream};
use crate::workload::unplanned_request;
use crate::world::World;

/// The share of runs that end with this check.
const SHARE: f64 = 0.25;
/// The number of workflows. The even ones fail, and every third ends with its root.
const WORKFLOWS: u8 = 16;
/// Seconds between the steps: longer than any recovery window, and enough for an hour to move.
const GAP_SECONDS: u64 = 3 * 3_600;
/// The traces that make every journal begin a new slice.
const PROBES: u8 = 32;
/// The longest wait for the journal, in seconds. That of a node without shards never begins a new slice.
const FORGET_SECONDS: u64 = 24;

/// Whether a run ends with this check. Its hours must be within the retention, and all stored data readable.
pub(crate) fn has_very_late_spans(world: &World) -> bool {
    let is_intact = world.exemptions().rotted.is_empty();
    stream(world.plan.seed, Stream::VeryLate).random_bool(SHARE)
        && !world.plan.outlives_retention()
        && world.plan.extras.disk_bytes.is_none()
        && is_intact
        && !world.exemptions().allow_gaps()
}

pub(crate) async fn very_late_spans_are_kept(
    client: Client,
    admin: Arc<dyn Admin>,
) -> Result<(), Violation> {
    let (world, began) = (&client.world, client.world.now());
    let first_steps = (0..WORKFLOWS).map(|number| Span {
        status: (number % 2 == 0).then(|| Status {
            code: 2,
            ..Status::default()
        }),
        ..span(number, 2, began)
    });
    send(&client, first_steps).await?;
    forget(&client, &*admin, WORKFLOWS).await?;
    let before = fetch_all(&client).await?;
    let last_steps = (0..WORKFLOWS).map(|number| match number % 3 {
        0 => span(number, 1, began),
        _ => span(number, 3, world.now()),
    });
    send(&client, last_steps).await?;
    forget(&client, &*admin, WORKFLOWS + PROBES).await?;
    for ((number, before), after) in (0..).zip(before).zip(fetch_all(&client).await?) {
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
            format!("workflow {number} {problem}; {}", describe(&after)),
        ));
    }
    world.note("very late spans are kept");
    Ok(())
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
        end_time_unix_nano: start.0 + UnixNanos::PER_MILLI,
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
