//! Hubs on a network in memory, with tokio's paused clock.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use spandrel_model::ids::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use crate::keys::Side;
use crate::limits::{
    LINK_BULK_CREDIT_BYTES, LINK_CONTROL_CALL_BYTES, LINK_CONTROL_CREDIT_BYTES, LINK_PING_MS,
};
use crate::protocol::envelope::HEADER_BYTES;
use crate::protocol::hello::{Hello, HelloAnswer, Purpose, Token};
use crate::testing::{
    CLUSTER, Flow, LINK_SECRET, MemoryNetwork, TestNode, connect_peers, host, identity, until,
    wait_until_connected,
};
use crate::{
    Caller, Credential, Link, LinkClass, LinkError, MAX_LINK_MESSAGE_BYTES, PROTOCOL, PeerService,
};

const DEADLINE: Duration = Duration::from_secs(5);
/// Less time than it takes to close the session of a silent peer.
const PING: Duration = Duration::from_millis(LINK_PING_MS);

async fn pair() -> (std::sync::Arc<MemoryNetwork>, TestNode, TestNode) {
    let network = std::sync::Arc::new(MemoryNetwork::default());
    let one = TestNode::start(&network, 1, 1).await;
    let two = TestNode::start(&network, 2, 1).await;
    connect_peers(&[(1, &one), (2, &two)]);
    wait_until_connected(&[(1, &one), (2, &two)]).await;
    (network, one, two)
}

#[tokio::test(start_paused = true)]
async fn a_call_is_answered_in_both_classes_and_directions() {
    let (_network, mut one, mut two) = pair().await;
    for class in [LinkClass::Control, LinkClass::Bulk] {
        let response = tokio::spawn(one.call(2, class, "to two", DEADLINE));
        let call = two.next_call().await;
        assert_eq!(call.from, Caller::Node(NodeId(1)));
        assert_eq!((call.class, call.service), (class, PeerService::Shards));
        assert_eq!(call.request, "to two");
        call.reply.send(Ok("from two".into())).unwrap();
        assert_eq!(response.await.unwrap().unwrap(), "from two");

        let response = tokio::spawn(two.call(1, class, "to one", DEADLINE));
        let call = one.next_call().await;
        call.reply.send(Err("not today".to_owned())).unwrap();
        let refused = response.await.unwrap().unwrap_err();
        assert!(matches!(refused, LinkError::Refused { reason, .. } if reason == "not today"));
    }
}

#[tokio::test(start_paused = true)]
async fn sent_bytes_are_counted_once_also_after_their_session_has_ended() {
    const REQUEST: usize = 100_000;
    const RESPONSE: usize = 30_000;
    let (_network, one, mut two) = pair().await;
    for class in [LinkClass::Control, LinkClass::Bulk] {
        let response = tokio::spawn(one.call(2, class, vec![0; REQUEST], DEADLINE));
        let reply = two.next_call().await.reply;
        reply.send(Ok(vec![0; RESPONSE].into())).unwrap();
        response.await.unwrap().unwrap();
    }
    one.hub.stop().await;
    for (from, to, payload) in [(&one, NodeId(2), REQUEST), (&two, NodeId(1), RESPONSE)] {
        let (sent, least) = (from.hub.take_sent_bytes()[&to], 2 * payload as u64);
        assert!((least..least + 10_000).contains(&sent), "{sent}");
        assert_eq!(from.hub.take_sent_bytes().values().sum::<u64>(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn calls_arrive_in_the_order_in_which_they_were_made() {
    let (_network, one, mut two) = pair().await;
    // Large and small requests: small ones must not overtake large ones that wait for credit.
    let size = |number: usize| {
        if number.is_multiple_of(7) {
            900 << 10
        } else {
            100
        }
    };
    let calls = (0..100).map(|number| {
        let mut request = number.to_string().into_bytes();
        request.resize(size(number), b' ');
        one.call(2, LinkClass::Bulk, request, DEADLINE)
    });
    let all = tokio::spawn(join_all(calls.collect::<Vec<_>>()));
    for number in 0..100 {
        let call = two.next_call().await;
        let text = std::str::from_utf8(&call.request).unwrap();
        assert_eq!(text.trim_end().parse::<usize>().unwrap(), number);
        call.reply.send(Ok(Bytes::new())).unwrap();
    }
    assert!(all.await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn requests_and_responses_over_the_limit_are_refused() {
    let (_network, one, mut two) = pair().await;
    let large = vec![0; MAX_LINK_MESSAGE_BYTES + 1];
    let refused = one
        .call(2, LinkClass::Bulk, large.clone(), DEADLINE)
        .await
        .unwrap_err();
    assert_eq!(refused, LinkError::TooLarge { bytes: large.len() });

    let largest = vec![0; MAX_LINK_MESSAGE_BYTES];
    let response = tokio::spawn(one.call(2, LinkClass::Control, largest.clone(), DEADLINE));
    let call = two.next_call().await;
    assert_eq!(call.request.len(), MAX_LINK_MESSAGE_BYTES);
    call.reply.send(Ok(largest.into())).unwrap();
    assert_eq!(
        response.await.unwrap().unwrap().len(),
        MAX_LINK_MESSAGE_BYTES
    );

    let response = tokio::spawn(one.call(2, LinkClass::Bulk, "short", DEADLINE));
    let call = two.next_call().await;
    call.reply.send(Ok(large.into())).unwrap();
    let failed = response.await.unwrap().unwrap_err();
    assert!(matches!(failed, LinkError::NoAnswer { .. }), "{failed}");
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_at_its_deadline() {
    let (_network, one, mut two) = pair().await;
    let began = Instant::now();
    let short = Duration::from_millis(120);
    let response = tokio::spawn(one.call(2, LinkClass::Control, "question", short));
    let call = two.next_call().await;
    let failed = response.await.unwrap().unwrap_err();
    assert!(matches!(failed, LinkError::NoAnswer { .. }), "{failed}");
    assert!(began.elapsed() < short * 2);

    // A handler that drops a call reports that the node is stopping.
    drop(call);
    let response = tokio::spawn(one.call(2, LinkClass::Control, "question", DEADLINE));
    drop(two.next_call().await);
    let failed = response.await.unwrap().unwrap_err();
    assert!(
        failed.to_string().ends_with("the node is stopping"),
        "{failed}"
    );
}

#[tokio::test(start_paused = true)]
async fn unsent_calls_are_unreachable_and_sent_ones_have_no_answer() {
    let (network, one, mut two) = pair().await;
    let failed = one
        .call(9, LinkClass::Control, "hello", DEADLINE)
        .await
        .unwrap_err();
    assert!(matches!(failed, LinkError::Unreachable { .. }), "{failed}");

    // Two calls take all credit of the control session, the third waits.
    let half = vec![0; LINK_CONTROL_CREDIT_BYTES / 2];
    let call = |deadline| one.call(2, LinkClass::Control, half.clone(), deadline);
    let sent = [tokio::spawn(call(DEADLINE)), tokio::spawn(call(DEADLINE))];
    let held = [two.next_call().await, two.next_call().await];
    let waited = call(Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(waited, LinkError::Unreachable { .. }), "{waited}");

    let waits = tokio::spawn(call(DEADLINE));
    tokio::task::yield_now().await;
    network.set_flow(&host(1), &host(2), Flow::Stalled);
    let waited = waits.await.unwrap().unwrap_err();
    assert!(matches!(waited, LinkError::Unreachable { .. }), "{waited}");
    for call in sent {
        let failed = call.await.unwrap().unwrap_err();
        assert!(matches!(failed, LinkError::NoAnswer { .. }), "{failed}");
    }
    drop(held);
}

#[tokio::test(start_paused = true)]
async fn unanswered_calls_stay_within_the_credit() {
    let (_network, one, mut two) = pair().await;
    let request = vec![0; 512 << 10];
    let at_once = LINK_BULK_CREDIT_BYTES / request.len();
    let calls = (0..3 * at_once).map(|_| one.call(2, LinkClass::Bulk, request.clone(), DEADLINE));
    let all = tokio::spawn(join_all(calls.collect::<Vec<_>>()));
    let mut held = Vec::new();
    for _ in 0..at_once {
        held.push(two.next_call().await);
    }
    // Nothing more arrives until a call is answered.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(two.calls.try_recv().is_err());
    for _ in 0..2 * at_once {
        let call = held.remove(0);
        call.reply.send(Ok(Bytes::new())).unwrap();
        held.push(two.next_call().await);
        assert!(two.calls.try_recv().is_err());
    }
    drop(held);
    all.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_call_keeps_its_credit_until_it_is_answered() {
    let (_network, one, mut two) = pair().await;
    let whole = vec![0; LINK_CONTROL_CREDIT_BYTES];
    let deadline = Duration::from_secs(2);
    let given_up = tokio::spawn(one.call(2, LinkClass::Control, whole, deadline));
    let held = two.next_call().await;
    given_up.abort();

    let least = vec![0; LINK_CONTROL_CALL_BYTES];
    let short = Duration::from_millis(100);
    let failed = one
        .call(2, LinkClass::Control, least.clone(), short)
        .await
        .unwrap_err();
    assert!(matches!(failed, LinkError::Unreachable { .. }), "{failed}");

    held.reply.send(Ok(Bytes::new())).unwrap();
    let response = tokio::spawn(one.call(2, LinkClass::Control, least, short));
    let call = two.next_call().await;
    call.reply.send(Ok(Bytes::new())).unwrap();
    assert!(response.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_has_no_sessions_until_the_isolation_ends() {
    let (_network, one, two) = pair().await;
    two.hub.set_isolated(Some("its disk sleeps".to_owned()));
    until(&one.hub, 2, |peer| !peer.connected).await;
    // Both nodes keep dialling, without success.
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(
        one.hub
            .peers()
            .borrow()
            .values()
            .all(|peer| !peer.connected)
    );
    for (node, other) in [(&one, 2), (&two, 1)] {
        let response = node
            .call(other, LinkClass::Control, "hello", DEADLINE)
            .await;
        let failed = response.unwrap_err();
        assert!(matches!(failed, LinkError::Unreachable { .. }), "{failed}");
        assert!(failed.to_string().contains("its disk sleeps"), "{failed}");
    }
    assert_eq!(two.hub.sessions_for_tests(), 0);

    two.hub.set_isolated(None);
    wait_until_connected(&[(1, &one), (2, &two)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_connected_again() {
    let (network, one, two) = pair().await;
    two.hub.stop().await;
    until(&one.hub, 2, |peer| !peer.connected).await;
    let failed = one
        .call(2, LinkClass::Control, "hello", DEADLINE)
        .await
        .unwrap_err();
    assert!(matches!(failed, LinkError::Unreachable { .. }), "{failed}");
    let failed = two
        .call(1, LinkClass::Control, "hello", DEADLINE)
        .await
        .unwrap_err();
    assert!(failed.to_string().contains("stopped"), "{failed}");

    let mut again = TestNode::start(&network, 2, 2).await;
    connect_peers(&[(1, &one), (2, &again)]);
    until(&one.hub, 2, |peer| peer.connected && peer.boot == 2).await;
    let response = tokio::spawn(one.call(2, LinkClass::Bulk, "hello", DEADLINE));
    let call = again.next_call().await;
    call.reply.send(Ok("again".into())).unwrap();
    assert_eq!(response.await.unwrap().unwrap(), "again");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stops_reading_is_noticed_within_a_second() {
    let (network, one, two) = pair().await;
    // Fills the buffers between the nodes, so that the writers block in the middle of a frame.
    network.set_flow(&host(1), &host(2), Flow::Stalled);
    let stalled = Instant::now();
    let call = tokio::spawn(one.call(2, LinkClass::Bulk, vec![0; 1 << 20], DEADLINE));
    until(&one.hub, 2, |peer| !peer.connected).await;
    until(&two.hub, 1, |peer| !peer.connected).await;
    assert!(stalled.elapsed() <= Duration::from_secs(1));
    let failed = call.await.unwrap().unwrap_err();
    assert!(matches!(failed, LinkError::NoAnswer { .. }), "{failed}");

    network.set_flow(&host(1), &host(2), Flow::Open);
    wait_until_connected(&[(1, &one), (2, &two)]).await;
    // The old sessions are gone with everything they had queued, even in the middle of a frame.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let sessions = [&one, &two].map(|node| node.hub.sessions_for_tests());
    assert_eq!(sessions, [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_affects_only_links_across_it() {
    let network = std::sync::Arc::new(MemoryNetwork::default());
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(TestNode::start(&network, node, 1).await);
    }
    let named: Vec<_> = (1..).zip(&nodes).collect();
    connect_peers(&named);
    wait_until_connected(&named).await;

    network.set_flow(&host(3), &host(1), Flow::Stalled);
    network.set_flow(&host(3), &host(2), Flow::Stalled);
    for (from, to) in [(0, 3), (1, 3), (2, 1), (2, 2)] {
        until(&nodes[from].hub, to, |peer| !peer.connected).await;
    }
    for (from, to) in [(0, 2), (1, 1)] {
        until(&nodes[from].hub, to, |peer| peer.connected).await;
    }

    network.set_flow(&host(3), &host(1), Flow::Open);
    network.set_flow(&host(3), &host(2), Flow::Open);
    wait_until_connected(&named).await;
}

#[tokio::test(start_paused = true)]
async fn chosen_sessions_stay_open() {
    let (_network, one, two) = pair().await;
    for hub in [&one.hub, &two.hub] {
        let mut peers = hub.peers();
        let fell = peers.wait_for(|peers| peers.values().next().is_none_or(|peer| !peer.connected));
        let fell = tokio::time::timeout(Duration::from_secs(10), fell).await;
        assert!(fell.is_err(), "a session ended without a reason");
    }
    let sessions = |node: &TestNode| node.hub.sessions_for_tests();
    assert_eq!((sessions(&one), sessions(&two)), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn a_node_of_another_cluster_is_refused() {
    let (network, one, _two) = pair().await;
    let mut other = identity(3);
    other.cluster_id = 7;
    let stranger = TestNode::start_as(&network, Some(other), 3, 1).await;
    let question = Bytes::from_static(b"hello");
    let address = host(1);
    let response = stranger
        .hub
        .call_address(&address, PeerService::Membership, question, DEADLINE);
    let refused = response.await.unwrap_err();
    assert!(
        matches!(&refused, LinkError::Refused { reason, .. } if reason.contains("cluster")),
        "{refused}"
    );
    stranger
        .hub
        .set_peers([(NodeId(1), host(1))].into_iter().collect());
    tokio::time::sleep(Duration::from_secs(3)).await;
    let failed = stranger
        .call(1, LinkClass::Control, "hello", DEADLINE)
        .await
        .unwrap_err();
    assert!(failed.to_string().contains("of cluster"), "{failed}");
    assert!(one.hub.peers().borrow().get(&NodeId(3)).is_none());
}

#[tokio::test(start_paused = true)]
async fn another_protocol_is_refused_with_advice() {
    let (network, _one, _two) = pair().await;
    let hello = Hello {
        purpose: Purpose::SingleCall,
        cluster_id: CLUSTER,
        node: Some(NodeId(3)),
        to: None,
        boot: 1,
        sequence: 1,
        token: Token([1; 16]),
        gateway: 1,
        address: host(3),
        proofs: Vec::new(),
    };
    let mut stream = network.host(&host(3)).raw(&host(1)).await;
    let mut bytes = hello.encode();
    bytes[10] = 41;
    stream.write_all(&bytes).await.unwrap();
    let answer = HelloAnswer::read(&mut stream).await.unwrap();
    let Ok(HelloAnswer::Refused { reason }) = answer else {
        panic!("{answer:?}")
    };
    let both = format!("protocol {PROTOCOL} and the caller 41: stop all nodes");
    assert!(reason.contains(&both), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_malformed_frame_ends_its_bulk_session() {
    let (network, one, _two) = pair().await;
    let call = |length: usize| {
        let length = u32::try_from(length).unwrap().to_le_bytes();
        [&length[..], &[1], &[0; 8]].concat()
    };
    let streams = network.host(&host(3));
    for (sequence, bytes) in [
        // Payload over the limit, no room for the header, response over the limit, unknown kind.
        (1, call(HEADER_BYTES + MAX_LINK_MESSAGE_BYTES + 1)),
        (2, call(HEADER_BYTES - 1)),
        (3, [&u32::MAX.to_le_bytes()[..], &[2], &[0; 8]].concat()),
        (4, [&[0; 4][..], &[3], &[0; 8]].concat()),
    ] {
        let hello = Hello {
            purpose: Purpose::Member(LinkClass::Bulk),
            cluster_id: CLUSTER,
            node: Some(NodeId(3)),
            to: None,
            boot: 1,
            sequence,
            token: Token([1; 16]),
            gateway: 1,
            address: host(3),
            proofs: vec![LINK_SECRET.prove(Side::Dialling, &[0; 32])],
        };
        let mut stream = streams.raw(&host(1)).await;
        stream.write_all(&hello.encode()).await.unwrap();
        let answer = HelloAnswer::read(&mut stream).await.unwrap().unwrap();
        assert!(matches!(answer, HelloAnswer::Accepted(_)), "{answer:?}");
        stream.write_all(&bytes).await.unwrap();
        // The node sends nothing but pings, and closes the stream.
        let mut rest = Vec::new();
        let read = tokio::time::timeout(PING, stream.read_to_end(&mut rest)).await;
        read.expect("the session goes on").unwrap();
    }
    // The other sessions stay open.
    assert_eq!(one.hub.sessions_for_tests(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_joining_node_may_only_ask_to_join() {
    let (network, mut one, two) = pair().await;
    let joining = TestNode::start_as(&network, None, 3, 1).await;
    let call = |service| {
        let hub = std::sync::Arc::clone(&joining.hub);
        async move {
            let request = Bytes::from_static(b"me");
            hub.call_address(&host(1), service, request, DEADLINE).await
        }
    };
    for service in [PeerService::Raft, PeerService::Shards, PeerService::Query] {
        let refused = call(service).await.unwrap_err();
        assert!(matches!(refused, LinkError::Refused { .. }), "{refused}");
    }
    let response = tokio::spawn(call(PeerService::Membership));
    let call = one.next_call().await;
    assert_eq!(call.from, Caller::Joining(Credential::LinkSecret));
    call.reply.send(Ok("you are 3".into())).unwrap();
    assert_eq!(response.await.unwrap().unwrap(), "you are 3");

    joining.hub.set_identity(CLUSTER, NodeId(3));
    let all = [(1, &one), (2, &two), (3, &joining)];
    connect_peers(&all);
    wait_until_connected(&all).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_disconnected_and_refused() {
    let (_network, one, two) = pair().await;
    one.hub.set_peers(std::collections::BTreeMap::new());
    until(&two.hub, 1, |peer| !peer.connected).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let failed = two
        .call(1, LinkClass::Control, "hello", DEADLINE)
        .await
        .unwrap_err();
    assert!(failed.to_string().contains("removed"), "{failed}");
    assert!(one.hub.peers().borrow().is_empty());

    connect_peers(&[(1, &one), (2, &two)]);
    wait_until_connected(&[(1, &one), (2, &two)]).await;
}
