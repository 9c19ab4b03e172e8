//! How a node handles query requests of other nodes: by its own shard map, and with invalid input.

use bytes::Bytes;
use prost::Message;
use spandrel_link::{Caller, IncomingCall, LinkClass, PeerHandler, PeerService};
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_model::policy::KEEP_ALL_POLICY;

use super::cluster::{ALONE, TestCluster, everything, search, send_traces};

/// A replica that left the in-sync set does not respond for live traces, whatever the sender's map says.
#[tokio::test(start_paused = true)]
async fn a_node_searches_by_its_own_shard_map() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    send_traces(&cluster).await;
    let query = cluster.query(1);
    let before = search(&query, everything(100)).await;
    assert!(before.receipt.is_complete());
    // The sender's map still names node 2 for shard 1; node 2 has a newer one.
    let mut stale = cluster.state.borrow().as_ref().clone();
    stale.epoch = 4;
    let asker = tokio::sync::watch::Sender::new(std::sync::Arc::new(stale));
    cluster.change(|state| {
        state.shard_map[1].primary = NodeId(3);
        state.shard_map[1].isr = vec![NodeId(3)];
        state.epoch = 6;
    });
    let query = cluster.query_by(1, asker.subscribe());
    let answer = search(&query, everything(100)).await;
    assert!(!answer.receipt.is_complete());
    let missing = &answer.receipt.missing[0];
    assert_eq!(
        (missing.node, missing.shards.as_slice()),
        (NodeId(2), [ShardId(1)].as_slice())
    );
    assert!(missing.reason.contains("not in sync"), "{}", missing.reason);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_query_requests_are_refused() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let server = cluster.server(1);
    let ask = async |from: Caller, request: Vec<u8>| {
        let (reply, answer) = tokio::sync::oneshot::channel();
        server.deliver(IncomingCall {
            from,
            service: PeerService::Query,
            class: LinkClass::Control,
            request: request.into(),
            reply,
        });
        answer.await.unwrap()
    };
    let node = Caller::Node(NodeId(2));
    assert!(ask(node, vec![0xff; 40]).await.is_err());
    let joining = Caller::Joining(spandrel_link::Credential::JoinSecret);
    assert!(ask(joining, Vec::new()).await.is_err());
    let refusal = |answer: Result<Bytes, String>| {
        let answer = spandrel_runtime::wire::QueryAnswer::decode(answer.unwrap()).unwrap();
        match answer.answer {
            Some(spandrel_runtime::wire::query_answer::Answer::Refused(refusal)) => refusal.message,
            other => panic!("{other:?}"),
        }
    };
    let mut request = spandrel_runtime::wire::QueryRequest {
        timeout_ms: 1_000,
        tenant: "a/b".to_owned(),
        ..Default::default()
    };
    assert!(refusal(ask(node, request.encode_to_vec()).await).contains("tenant"));
    request.tenant = "default".to_owned();
    assert!(refusal(ask(node, request.encode_to_vec()).await).contains("question"));
    // An epoch that is never reached.
    request.epoch = 99;
    request.question = Some(spandrel_runtime::wire::query_request::Question::Search(
        spandrel_runtime::wire::SearchQuestion::default(),
    ));
    assert!(!refusal(ask(node, request.encode_to_vec()).await).is_empty());
    cluster.stop().await;
}
