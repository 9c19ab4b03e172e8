//! One tenant without limits offers a simulated cluster over twenty times what it can take, beside another one.
//!
//! Three whole nodes with the least memory run in virtual time. Their disks bound what they can take; processors take no time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{Ingest, TraceLookup};
use spandrel_model::search::TraceState;
use spandrel_runtime::Clock;
use spandrel_storage::disk::SimulatedDisk;
use spandrel_test_spans::{encoded, noise, text, without_resource};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::limits::apply;
use crate::support::members::{Cluster, join_at, stop_all};
use crate::support::{ERRORS_ONLY, pass};

const CREDIT_BYTES: u64 = 64 << 20;
const DISK_BYTES_PER_SECOND: u64 = 100_000_000;
const SYNC: Duration = Duration::from_millis(2);
const SECONDS: u64 = 4;
/// Spans of a request, four to a trace. Each is as large as four real ones, and shrinks like these to a fifth in the journal.
const SPANS: u64 = 32;
const REQUEST_BYTES: u64 = SPANS * 3_600;
/// Requests a second of the two tenants.
const QUIET_RATE: u64 = 50;
const FLOOD_RATE: u64 = 50_000;

async fn start(cluster: &mut Cluster) -> Vec<Node> {
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let disk = SimulatedDisk::new(number);
        cluster.disks.insert(number, disk.clone());
        let takes = move || match disk.take_written_bytes() {
            0 => Duration::ZERO,
            bytes => SYNC + Duration::from_micros(bytes * 1_000_000 / DISK_BYTES_PER_SECOND),
        };
        cluster.disk_times.insert(number, Arc::new(takes));
        let start = if number == 1 {
            NodeStart::Found
        } else {
            join_at(&[1])
        };
        let mut options = cluster.options(number, start);
        options.credit_bytes = CREDIT_BYTES;
        options.seed.policy_yaml = ERRORS_ONLY.to_owned();
        nodes.push(
            Node::start(options, cluster.environment(number))
                .await
                .unwrap(),
        );
    }
    pass(15).await;
    apply(
        nodes[0].tenants().as_ref(),
        "tenants: {quiet: {weight: 1}, flood: {}}",
    )
    .await;
    nodes
}

/// A request, and its failed trace: one request in twenty has one.
fn request(seed: u64, now: UnixNanos) -> (Bytes, Option<TraceId>) {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let traces: Vec<[u8; 16]> = (0..SPANS / 4).map(|_| random.random()).collect();
    let fails = random.random_ratio(1, 20);
    let spans = (0..4 * traces.len()).map(|number| {
        let note = noise(random.random(), 1_360) + &"-".repeat(2_160);
        Span {
            trace_id: traces[number / 4].to_vec(),
            span_id: random.random::<[u8; 8]>().to_vec(),
            name: "GET /".to_owned(),
            start_time_unix_nano: now.0,
            end_time_unix_nano: now.0 + 1,
            attributes: vec![text("note", note)],
            status: (fails && number == 0).then(|| Status {
                code: 2,
                ..Status::default()
            }),
            ..Span::default()
        }
    });
    let bytes = encoded([without_resource(spans)]);
    (bytes.into(), fails.then_some(TraceId(traces[0])))
}

/// The acknowledged requests of a tenant.
struct Served {
    tenant: TenantId,
    /// Ascending.
    latencies: Vec<Duration>,
    failed_traces: Vec<TraceId>,
    /// The time until the last answer. Requests may wait beyond the end of the offer.
    took: Duration,
}

impl Served {
    fn p99(&self) -> Duration {
        self.latencies[self.latencies.len() * 99 / 100]
    }
}

/// Offers requests to the nodes in turn, whether or not earlier ones were answered.
async fn offer(cluster: &Cluster, nodes: &[Node], tenant: &str, rate: u64) -> Served {
    let tenant: TenantId = tenant.parse().unwrap();
    let ports: Vec<Arc<dyn Ingest>> = nodes.iter().map(Node::ingest).collect();
    let (start, mut requests) = (Instant::now(), JoinSet::new());
    for (number, port) in (0..rate * SECONDS).zip(ports.iter().cycle()) {
        tokio::time::sleep_until(start + Duration::from_millis(number * 1_000 / rate)).await;
        let (port, tenant, now) = (Arc::clone(port), tenant.clone(), cluster.clock.now());
        requests.spawn(async move {
            let (begun, patience) = (Instant::now(), Duration::from_secs(5));
            let mut failed = None;
            let body = || {
                let bytes;
                (bytes, failed) = request(now.0 + number, now);
                bytes
            };
            let outcome = port.send(&tenant, (REQUEST_BYTES, body), patience).await?;
            assert_eq!(outcome.accepted, SPANS);
            Ok::<_, PortError>((begun.elapsed(), failed))
        });
    }
    let (mut latencies, mut failed_traces) = (Vec::new(), Vec::new());
    for answer in requests.join_all().await {
        match answer {
            Ok((latency, failed)) => {
                latencies.push(latency);
                failed_traces.extend(failed);
            }
            Err(error) => assert!(error.retry_after_ms.is_some(), "{error}"),
        }
    }
    latencies.sort_unstable();
    Served {
        tenant,
        latencies,
        failed_traces,
        took: start.elapsed(),
    }
}

async fn assert_errors_are_kept(node: &Node, served: &Served) {
    assert!(!served.failed_traces.is_empty());
    for trace in &served.failed_traces {
        let found = node.query().trace(&served.tenant, *trace).await.unwrap();
        let is_kept = matches!(found, TraceLookup::Found(found) if found.state == TraceState::Kept);
        assert!(is_kept, "{trace} of {}", served.tenant);
    }
}

/// The flood goes to the first `flooded` nodes, the other tenant to the last one.
async fn check(flooded: usize) {
    let mut cluster = Cluster::new();
    let nodes = start(&mut cluster).await;
    let alone = offer(&cluster, &nodes[2..], "quiet", QUIET_RATE).await;
    let (beside, flood) = tokio::join!(
        offer(&cluster, &nodes[2..], "quiet", QUIET_RATE),
        offer(&cluster, &nodes[..flooded], "flood", FLOOD_RATE),
    );
    let taken =
        flood.latencies.len() as u64 * 1_000 / u64::try_from(flood.took.as_millis()).unwrap();
    let figures = format!(
        "p99 {:?} alone, {:?} beside {FLOOD_RATE} requests a second to {flooded} nodes, which take {taken}",
        alone.p99(),
        beside.p99(),
    );
    eprintln!("{figures}");
    assert!(
        (4 * QUIET_RATE..FLOOD_RATE / 20).contains(&taken),
        "{figures}"
    );
    assert_eq!(beside.latencies.len() as u64, QUIET_RATE * SECONDS);
    assert!(beside.p99() <= 2 * alone.p99(), "{figures}");
    pass(20).await;
    assert_errors_are_kept(&nodes[0], &beside).await;
    assert_errors_are_kept(&nodes[0], &flood).await;
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_keeps_its_latency_beside_a_flood_to_all_nodes() {
    check(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_keeps_its_latency_beside_a_flood_to_another_node() {
    check(1).await;
}
