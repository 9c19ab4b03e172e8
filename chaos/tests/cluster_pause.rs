//! P1 and P2 of a cluster during SIGSTOP: one of three nodes is paused while clients export to all of them, with its
//! connections open. The others continue without it. When it resumes, it learns that it is no longer a primary, and the
//! spans that it acknowledges then are as safe as all others.

use std::time::{Duration, Instant};

use crate::cluster::{Trial, Victim, all_but, receipts_without};
use spandrel_chaos::cluster_process::Wiring;

const NODES: usize = 3;
/// Requests that wait in the sockets of the paused node until it resumes.
const WAITING_REQUESTS: usize = 16;
/// Timeout of these requests: longer than the pause.
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_continues_while_a_node_is_paused() {
    let _turn = crate::turn::beside_others().await;
    // given: a cluster under load, with decisions on every node
    let mut trial = Trial::start(NODES, Wiring::Direct).await.unwrap();
    trial.load_until_decided().await.unwrap();
    let victim = trial.choose(Victim::Other, NODES).await.unwrap();
    let others = all_but(NODES, victim);

    // when: it is paused, and the load continues
    let paused_at = Instant::now();
    trial.cluster.node(victim).pause().unwrap();

    // then: the others acknowledge spans, and all acknowledged spans are found
    trial
        .wait_until_settled_without(victim, &others, paused_at)
        .await;
    trial.load.wait_for(50).await.unwrap();
    trial.load.stop().await.unwrap();
    trial.say("without the victim");
    let receipts = receipts_without(victim);
    let before = trial.examined(&others, receipts).await.unwrap();

    // when: it resumes, with requests waiting in its sockets
    let otlp = trial.cluster.node(victim).ports().otlp_grpc;
    let waiting = trial.load.probe(otlp, WAITING_REQUESTS, TIMEOUT).unwrap();
    trial.load.run();
    trial.load.wait_for(20).await.unwrap();
    trial.cluster.node(victim).resume().unwrap();
    let late = waiting.acknowledged().await.unwrap();
    eprintln!("{late} of {WAITING_REQUESTS} requests were acknowledged when it resumed");

    // then: all promises hold through every node, also for the spans that it acknowledged late
    trial.ends_well(others[0], &before).await.unwrap();
}
