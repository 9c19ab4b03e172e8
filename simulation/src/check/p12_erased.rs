//! P12: erased traces are hidden at once, no file and no object has their secret when the erasure has ended, and a repeated
//! export does not bring them back. Their neighbours, which share frames and pages with them, stay whole.
//!
//! Not verified: the search index, whose terms are not stored as texts (`actors/tests/erasure.rs` asks it).

use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_actors::Node;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{TraceAbsence, TraceLookup};
use spandrel_model::tenancy::Author;
use spandrel_storage::disk::{Disk, SimulatedDisk};
use spandrel_test_spans::{has_secret, text};

use super::p1_very_late::send;
use super::{Violation, await_catalogue, describe, observe, violation};
use crate::client::Client;
use crate::limits::MAX_TRIES;
use crate::workload::unplanned_request;
use crate::world::World;

const SECRET: &str = "Zq7-leaked-password-Xw93";
/// The traces with odd numbers have the secret. Each quarter reaches another place before the erasure.
const TRACES: u8 = 24;

fn trace_id(number: u8) -> TraceId {
    TraceId([0xc0 + number; 16])
}

fn leaked() -> impl Iterator<Item = u8> {
    (1..TRACES).step_by(2)
}

/// Step 1 is the root. All fail, and so are kept, except for the last trace.
fn span(world: &World, trace: u8, step: u8) -> Span {
    let note = if trace % 2 == 1 { SECRET } else { "harmless" };
    Span {
        trace_id: trace_id(trace).0.to_vec(),
        span_id: vec![step; 8],
        parent_span_id: if step == 1 { Vec::new() } else { vec![1; 8] },
        name: format!("step {step}"),
        start_time_unix_nano: world.now().0,
        end_time_unix_nano: world.now().0 + 1_000,
        attributes: vec![text("user.note", note), text("http.route", note)],
        status: (trace < TRACES - 1).then(|| Status {
            code: 2,
            ..Status::default()
        }),
        ..Span::default()
    }
}

/// Sends the traces: some move to the store if there is one, some reach blocks, some get a late span, and some stay open.
pub(crate) async fn leak_secret(client: Client, node: &Node) -> Result<(), Violation> {
    let world = &client.world;
    for (traces, moves) in [(0..TRACES / 2, true), (TRACES / 2..TRACES / 4 * 3, false)] {
        send(&client, traces.map(|trace| span(world, trace, 1))).await?;
        tokio::time::sleep(Duration::from_secs(12)).await;
        let _ = node.admin().flush().await;
        if moves && node.cold().start_move(&Author::default(), 0).await.is_ok() {
            while node.cold().status().await.progress.is_some() {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
    }
    let late = (TRACES / 4..TRACES / 4 * 3).map(|trace| span(world, trace, 2));
    let open = (TRACES / 4 * 3..TRACES).map(|trace| span(world, trace, 1));
    send(&client, late.chain(open)).await
}

pub(crate) async fn erase_secret(node: &Node) -> Result<(), Violation> {
    let (author, tenant, ids) = (
        Author::default(),
        TenantId::default(),
        Vec::from_iter(leaked().map(trace_id)),
    );
    let mut tries = 0;
    while let Err(error) = node.tenants().erase(&author, &tenant, &ids).await {
        tries += 1;
        if tries >= MAX_TRIES {
            return Err(violation(
                "liveness",
                format!("the erasure is refused: {error}"),
            ));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    are_hidden(node).await
}

async fn are_hidden(node: &Node) -> Result<(), Violation> {
    for trace in leaked() {
        let found = node
            .query()
            .trace(&TenantId::default(), trace_id(trace))
            .await;
        if !matches!(found, Ok(TraceLookup::Absent(TraceAbsence::Erased))) {
            return Err(violation(
                "P12",
                format!("erased trace {trace} is not hidden"),
            ));
        }
    }
    Ok(())
}

/// Sends the erased traces again, and fetches the others.
pub(crate) async fn only_erased_traces_are_gone(
    client: Client,
    node: &Node,
) -> Result<(), Violation> {
    let (world, tenant) = (&client.world, TenantId::default());
    let again = unplanned_request(world, leaked().map(|trace| span(world, trace, 3)));
    let sent = client.offer(&again).await;
    if sent.is_ok_and(|outcome| outcome.accepted > 0) {
        return Err(violation("P12", "spans of an erased trace are accepted"));
    }
    are_hidden(node).await?;
    await_catalogue(world, &client.query).await;
    for trace in (0..TRACES).step_by(2) {
        let observed = observe(world, &client.query, &tenant, trace_id(trace)).await;
        let observed =
            observed.map_err(|error| violation("answer", format!("neighbour {trace}: {error}")))?;
        let sent = 1 + usize::from((TRACES / 4..TRACES / 4 * 3).contains(&trace));
        if observed.spans.len() != sent || !observed.complete {
            let problem = format!(
                "neighbour {trace} of erased traces had {sent} spans; {}",
                describe(&observed)
            );
            return Err(violation("P12", problem));
        }
    }
    Ok(())
}

/// The files and objects that have the secret.
pub(crate) fn places_of_secret<'a>(
    world: &World,
    disks: impl Iterator<Item = (usize, &'a SimulatedDisk)>,
) -> Vec<String> {
    let mut objects = world.store.objects(world);
    objects.retain(|_, bytes| has_secret(bytes, SECRET));
    let mut places = Vec::from_iter(objects.into_keys());
    for (place, disk) in disks {
        let mut paths = disk.paths();
        paths.retain(|path| {
            disk.read(path)
                .is_ok_and(|bytes| has_secret(&bytes, SECRET))
        });
        places.extend(
            paths
                .iter()
                .map(|path| format!("{} of node {}", path.display(), place + 1)),
        );
    }
    places
}
