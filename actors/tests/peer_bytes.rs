//! A node refuses invalid messages of other nodes and keeps running.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::support::flows::{failed, healthy};
use crate::support::members::{Cluster, address, join_at, stop_all};
use crate::support::{ERRORS_ONLY, TestNode, apply, pass, span};
use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha20Rng;
use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_link::PeerService;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::search::SearchFilter;
use spandrel_model::settings::PolicyFile;
use spandrel_runtime::Env;

/// The node that receives the messages, and their alleged sender.
const RECEIVER: u64 = 2;
const SENDER: NodeId = NodeId(1);
const BUCKET_S: u64 = 600;

/// Starts a node. If it halts, the reason is recorded, without a panic.
async fn start(cluster: &Cluster, number: u64, start: NodeStart, halted: &Halted) -> Node {
    let halted = Arc::clone(halted);
    let env = Env {
        halt: Arc::new(move |reason| halted.lock().push(reason.to_owned())),
        ..cluster.environment(number)
    };
    Node::start(cluster.options(number, start), env)
        .await
        .unwrap()
}

type Halted = Arc<Mutex<Vec<String>>>;

/// Changes, cuts or adds some bytes of a request; sometimes returns random bytes.
fn damaged(request: &[u8], random: &mut ChaCha20Rng) -> Bytes {
    let mut bytes = request.to_vec();
    match random.random_range(0..10) {
        0 => {
            let len = random.random_range(0..200);
            bytes = (0..len).map(|_| random.random()).collect();
        }
        1 => bytes.truncate(random.random_range(0..=request.len())),
        2 => {
            let from = random.random_range(0..=bytes.len());
            let piece = bytes[from..].to_vec();
            bytes.extend(piece);
        }
        _ => {
            for _ in 0..random.random_range(1..4) {
                // The head of a message has more effect than its payload.
                let end = if random.random() {
                    bytes.len()
                } else {
                    bytes.len().min(64)
                };
                if end > 0 {
                    let at = random.random_range(0..end);
                    bytes[at] = random.random();
                }
            }
        }
    }
    bytes.into()
}

/// Four nodes that have used all services: pages were shipped, a bucket was compared, older data was copied to the last
/// node, which joined late, queries ran, and failed traces brought back their neighbours.
async fn cluster_with_traffic(cluster: &Cluster, halted: &Halted) -> Vec<TestNode> {
    let testing = |node| cluster.test_node(node);
    let mut nodes = vec![testing(start(cluster, 1, NodeStart::Found, halted).await)];
    for number in 2..=3 {
        nodes.push(testing(start(cluster, number, join_at(&[1]), halted).await));
    }
    let tenant = TenantId::default();
    for trace in 1..40 {
        let spans = [span(trace, 1, 0), span(trace, 2, 1)];
        nodes[usize::from(trace) % 3].send(&tenant, &spans).await;
    }
    nodes[0].search(&tenant, SearchFilter::default()).await;
    pass(3 * BUCKET_S).await;
    nodes.push(testing(start(cluster, 4, join_at(&[1]), halted).await));
    pass(120).await;
    nodes[0].find(&tenant, 1).await;
    nodes[0].node.access("").access().await;
    let with_flows = format!("{ERRORS_ONLY}flows: {{}}");
    apply::<PolicyFile>(&nodes[0].node, &with_flows)
        .await
        .unwrap();
    let flow = |seed| {
        [
            healthy(seed - 1, &[]),
            failed(seed, &[seed - 1]),
            healthy(seed + 1, &[seed]),
        ]
    };
    nodes[0]
        .send_stages(&tenant, [1, 4, 7, 10].into_iter().flat_map(flow))
        .await;
    pass(20).await;
    crate::dry_run::try_file(&nodes[0], ERRORS_ONLY).await;
    crate::support::cold::turn_on(&nodes[0].node).await;
    // Nothing is so old, so the blocks stay for the other services.
    let cold = nodes[0].node.cold();
    cold.start_move(&Default::default(), 86_400).await.unwrap();
    crate::support::cold::finished(&nodes[0].node).await;
    nodes
}

/// Each service receives damaged variants of real requests.
#[tokio::test(start_paused = true)]
async fn a_node_survives_damaged_requests_of_peers() {
    let mut cluster = Cluster::new();
    cluster.bucket_nanos = BUCKET_S * UnixNanos::PER_SECOND;
    let halted = Halted::default();
    let nodes = cluster_with_traffic(&cluster, &halted).await;
    let mut random = ChaCha20Rng::seed_from_u64(7);
    let network = &cluster.network;
    for service in PeerService::ALL {
        let requests = network.recorded(service);
        assert!(!requests.is_empty(), "{service:?} was not used");
        let turns = if service == PeerService::Membership {
            200
        } else {
            2_000
        };
        let (mut done, mut refused) = (0, 0);
        for turn in 0..turns {
            let request = &requests[random.random_range(0..requests.len())];
            let request = damaged(request, &mut random);
            let answer = network.send_as(&address(RECEIVER), SENDER, service, request.clone());
            match tokio::time::timeout(Duration::from_secs(20), answer).await {
                Ok(Ok(Ok(_))) => done += 1,
                Ok(Ok(Err(_))) => refused += 1,
                // The node gave up: it waits for a state that never comes.
                Ok(Err(_)) | Err(_) => {}
            }
            let halted = halted.lock();
            assert!(
                halted.is_empty(),
                "{service:?}, turn {turn}, {request:?}: {halted:?}"
            );
        }
        assert!(done + refused > 0, "{service:?}");
        // and: the node still responds
        let question = nodes[1].request(&TenantId::default(), SearchFilter::default());
        let answer = nodes[1].node.query_local().search(question).await;
        assert!(answer.is_ok(), "{service:?}: {answer:?}");
        nodes[1].node.admin().status().await;
    }
    let halted = halted.lock().clone();
    assert!(halted.is_empty(), "{halted:?}");
    stop_all(nodes.into_iter().map(|node| node.node)).await;
}
