//! The choice of the active session, and the diallers.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::ids::NodeId;
use tokio::time::Instant;

use super::peer_table::{Activation, Dial, NodeIdentity, PeerTable};
use crate::LinkClass;
use crate::protocol::hello::{Purpose, Token};
use crate::session::reasons::EndReason;
use crate::session::{Session, SessionFacts};

const PEER: NodeId = NodeId(2);

fn peer_table() -> PeerTable {
    PeerTable::new(Some(NodeIdentity {
        cluster_id: 1,
        node: NodeId(1),
    }))
}

fn wanted() -> BTreeMap<NodeId, String> {
    BTreeMap::from([(PEER, "two:1".to_owned())])
}

/// An open control session with the peer.
fn begun(peer_table: &mut PeerTable, boot: u64, by_lower: bool, sequence: u64) -> Arc<Session> {
    let mut token = [0; 16];
    token[0] = u8::try_from(boot).unwrap();
    token[1] = u8::from(by_lower);
    token[2] = u8::try_from(sequence).unwrap();
    let facts = SessionFacts {
        credential: crate::Credential::LinkSecret,
        purpose: Purpose::Member(LinkClass::Control),
        peer: Some(PEER),
        boot,
        by_lower,
        sequence,
        own_token: Token(token),
        their_token: Token(token),
        gateway: 1,
    };
    let (session, _abandoned) = Session::new(facts);
    assert!(peer_table.add_session(&session));
    session
}

#[test]
fn the_preferred_session_stays_in_any_order() {
    // In order of preference: newer process of the peer, opened by the lower id, later.
    let ranked = [
        (2, false, 1),
        (1, true, 2),
        (1, true, 1),
        (1, false, 9),
        (1, false, 1),
    ];
    for (at, better) in ranked.iter().enumerate() {
        for worse in &ranked[at + 1..] {
            for order in [[better, worse], [worse, better]] {
                let mut peer_table = peer_table();
                let sessions = order.map(|(boot, by_lower, sequence)| {
                    begun(&mut peer_table, *boot, *by_lower, *sequence)
                });
                for session in &sessions {
                    peer_table.activate(session, Instant::now());
                }
                let kept = peer_table.route(PEER, LinkClass::Control).unwrap();
                assert_eq!(
                    (kept.facts.boot, kept.facts.by_lower, kept.facts.sequence),
                    *better
                );
            }
        }
    }
}

#[test]
fn any_session_replaces_an_ended_one() {
    let mut peer_table = peer_table();
    let old = begun(&mut peer_table, 5, true, 5);
    assert_eq!(
        peer_table.activate(&old, Instant::now()),
        Activation::Activated
    );
    assert_eq!(
        peer_table.activate(&old, Instant::now()),
        Activation::AlreadyActive
    );
    old.end();
    assert!(peer_table.route(PEER, LinkClass::Control).is_err());
    let new = begun(&mut peer_table, 1, false, 1);
    assert_eq!(
        peer_table.activate(&new, Instant::now()),
        Activation::Activated
    );
    // The end of the old session does not affect the new one.
    peer_table.deactivate(&old, EndReason::Closed);
    assert!(peer_table.route(PEER, LinkClass::Control).is_ok());
    assert_eq!(
        peer_table.activate(&old, Instant::now()),
        Activation::Rejected
    );
}

#[test]
fn a_slot_has_one_dialler_while_its_node_is_a_peer() {
    let mut peer_table = peer_table();
    assert_eq!(peer_table.set_peers(wanted(), Instant::now()).len(), 2);
    assert!(peer_table.set_peers(wanted(), Instant::now()).is_empty());
    let now = Dial::Now {
        address: "two:1".to_owned(),
        yielding: false,
    };
    assert_eq!(peer_table.next_dial(PEER, LinkClass::Control), now);

    let session = begun(&mut peer_table, 1, true, 1);
    peer_table.activate(&session, Instant::now());
    assert_eq!(peer_table.next_dial(PEER, LinkClass::Control), Dial::Wait);
    assert_eq!(peer_table.next_dial(PEER, LinkClass::Bulk), now);

    peer_table.set_peers(BTreeMap::new(), Instant::now());
    assert!(session.has_ended());
    // The node is a peer again before the diallers noticed its removal: they continue.
    assert!(peer_table.set_peers(wanted(), Instant::now()).is_empty());
    peer_table.set_peers(BTreeMap::new(), Instant::now());
    for class in [LinkClass::Control, LinkClass::Bulk] {
        assert_eq!(peer_table.next_dial(PEER, class), Dial::Stop);
    }
    assert_eq!(peer_table.set_peers(wanted(), Instant::now()).len(), 2);
}

#[test]
fn a_node_is_not_a_peer_of_itself() {
    let mut peer_table = PeerTable::new(None);
    peer_table.set_peers(wanted(), Instant::now());
    assert_eq!(
        peer_table.next_dial(PEER, LinkClass::Control),
        Dial::Wait,
        "no identity yet"
    );
    peer_table.set_identity(NodeIdentity {
        cluster_id: 1,
        node: PEER,
    });
    assert_eq!(peer_table.next_dial(PEER, LinkClass::Control), Dial::Stop);
    assert_eq!(peer_table.next_dial(PEER, LinkClass::Bulk), Dial::Stop);
    assert!(peer_table.peers().is_empty());
}
