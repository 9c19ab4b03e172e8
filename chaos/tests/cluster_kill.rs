//! P1 and P2 of a cluster after SIGKILL: the leader of three nodes with two replicas is killed while clients export to all of
//! them. The others take over its shards, no acknowledged span is lost, each trace has one decision, and searches are
//! complete. All of that still holds after the node has restarted, with its old id.

use std::time::Instant;

use crate::cluster::{Trial, Victim, all_but, receipts_without};
use spandrel_chaos::cluster_process::Wiring;
use spandrel_chaos::examination::ensure_none;
use spandrel_chaos::observe::{Receipts, fetch_all_as};
use spandrel_chaos::oracle::{Stage, Violation, judge_traces};

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_spans_survive_the_death_of_the_raft_leader() {
    let _turn = crate::turn::beside_others().await;
    // given: a cluster under load, with decisions on every node
    let mut trial = Trial::start(NODES, Wiring::Direct).await.unwrap();
    trial.load_until_decided().await.unwrap();
    let victim = trial.choose(Victim::Leader, NODES).await.unwrap();
    let others = all_but(NODES, victim);
    // Followers learn the commit position a moment later: about records right before the kill they may know nothing
    // yet, and report that.
    let acknowledged_before = trial.load.history();
    trial.load.wait_for(40).await.unwrap();
    let clients = [
        trial.cluster.client(others[0]).await.unwrap(),
        trial.cluster.client(others[1]).await.unwrap(),
    ];

    // when: it is killed, and the load continues
    let killed_at = Instant::now();
    trial.cluster.node_mut(victim).kill().unwrap();

    // then: at once, every acknowledged span is found through the others
    for client in &clients {
        let answers = fetch_all_as(client, &acknowledged_before, Receipts::Honest)
            .await
            .unwrap();
        let mut violations = judge_traces(&acknowledged_before, &answers, Stage::Deciding);
        // Spans that were sent later are present too, and a node without contact to a leader reports every answer as
        // incomplete.
        let before = violations.len();
        violations.retain(|violation| !matches!(violation, Violation::Phantom { .. }));
        violations.retain(|violation| !matches!(violation, Violation::Incomplete { .. }));
        eprintln!(
            "{} answers are not whole, or newer",
            before - violations.len()
        );
        ensure_none("at once after the kill", &violations).unwrap();
    }
    eprintln!("asked at once: done after {:?}", killed_at.elapsed());
    trial
        .wait_until_settled_without(victim, &others, killed_at)
        .await;
    trial.load.wait_for(50).await.unwrap();
    trial.load.stop().await.unwrap();
    trial.say("without the victim");
    let receipts = receipts_without(victim);
    let before = trial.examined(&others, receipts).await.unwrap();

    // when: it starts again under load
    trial.load.run();
    trial.load.wait_for(20).await.unwrap();
    trial.cluster.node_mut(victim).restart().await.unwrap();
    trial.cluster.ensure_same_identity(victim).await.unwrap();

    // then: all promises hold through every node, also the restarted one
    trial.ends_well(others[0], &before).await.unwrap();
}
