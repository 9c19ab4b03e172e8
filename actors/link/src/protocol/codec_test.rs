//! The wire format of the links, which `docs/internals/formats.md` describes: every value round-trips, known bytes do not change,
//! and foreign bytes are refused.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use proptest::prelude::*;
use spandrel_model::ids::NodeId;

use super::codec_oracle::{
    check_answer, check_any, check_envelope, check_header, check_hello, read_answer, read_hello,
};
use super::envelope::{Answer, CallKind, Header};
use super::hello::{Accepted, Hello, HelloAnswer, Purpose, Token};
use crate::keys::Proof;
use crate::limits::MAX_LINK_REASON_BYTES;
use crate::{LinkClass, PeerService};

fn example() -> Hello {
    Hello {
        purpose: Purpose::Member(LinkClass::Bulk),
        cluster_id: 0xC1,
        node: Some(NodeId(2)),
        to: Some(NodeId(1)),
        boot: 3,
        sequence: 4,
        token: Token([5; 16]),
        gateway: 6,
        address: "a:1".to_owned(),
        proofs: vec![Proof([8; 32])],
    }
}

#[test]
fn bytes_of_a_hello_are_stable() {
    let mut expected = b"SPANLINK\x07\0\x07\0\x66\0\x02".to_vec();
    for number in [0xC1_u64, 2, 1, 3, 4, 6] {
        expected.extend_from_slice(&number.to_le_bytes());
    }
    expected.extend_from_slice(&[5; 16]);
    expected.extend_from_slice(b"\x03\0a:1");
    expected.extend_from_slice(&[8; 32]);
    assert_eq!(example().encode(), expected);
}

#[test]
fn truncated_and_foreign_hellos_are_refused() {
    let bytes = example().encode();
    for end in 0..bytes.len() {
        assert!(read_hello(&bytes[..end]).is_err());
    }
    assert!(read_hello(b"GET / HTTP/1.1\r\nHost: node-1\r\n\r\n").is_err());
    // A body that is shorter than its fields.
    let mut short = bytes.clone();
    short[12] = 10;
    assert!(read_hello(&short).is_err());
}

#[test]
fn only_the_protocol_of_a_foreign_handshake_is_read() {
    let read = Hello::read(&mut &b"SPANLINK\x01\0\x06\0\x03\0???"[..]).now_or_never();
    assert_eq!(read.unwrap().unwrap(), Err(super::hello::OtherProtocol(6)));
}

#[test]
fn a_long_reason_is_cut() {
    let reason = "\u{e9}".repeat(MAX_LINK_REASON_BYTES);
    let bytes = HelloAnswer::Refused { reason }.encode();
    let HelloAnswer::Refused { reason } = read_answer(&bytes).unwrap() else {
        panic!("it was a refusal")
    };
    assert_eq!(reason.len(), MAX_LINK_REASON_BYTES);
}

#[test]
fn bytes_of_a_header_are_stable() {
    let header = Header {
        kind: CallKind::Service(PeerService::Query, Duration::from_millis(0x0102)),
        token: Token([9; 16]),
    };
    let mut expected = vec![1, 3, 2, 1, 0, 0];
    expected.extend_from_slice(&[9; 16]);
    assert_eq!(header.encode(), expected);
    assert_eq!(Header::decode(&expected[..21]), None);
    assert_eq!(
        Header::decode(&[&[1, 99], &expected[2..]].concat()),
        None,
        "a service of a later version"
    );
}

fn purpose() -> impl Strategy<Value = Purpose> {
    prop_oneof![
        Just(Purpose::Member(LinkClass::Control)),
        Just(Purpose::Member(LinkClass::Bulk)),
        Just(Purpose::SingleCall),
    ]
}

prop_compose! {
    fn hello()(
        purpose in purpose(),
        numbers in any::<[u64; 6]>(),
        token in any::<[u8; 16]>(),
        proofs in prop::collection::vec(any::<[u8; 32]>().prop_map(Proof), 0..=crate::limits::MAX_LINK_PROOFS),
        address in "[a-z.]{0,200}:[0-9]{1,5}",
    ) -> Hello {
        let [cluster_id, node, to, boot, sequence, gateway] = numbers;
        let id = |number: u64| (!number.is_multiple_of(3)).then_some(NodeId(number));
        let (node, to, token) = (id(node), id(to), Token(token));
        Hello { purpose, cluster_id, node, to, boot, sequence, token, gateway, address, proofs }
    }
}

proptest! {
    #[test]
    fn hellos_round_trip(hello in hello()) {
        prop_assert_eq!(read_hello(&hello.encode()).unwrap(), hello);
    }

    #[test]
    fn hello_answers_round_trip(numbers in any::<[u64; 4]>(), token in any::<[u8; 16]>(), reason in ".{0,100}") {
        let [cluster_id, node, boot, gateway] = numbers;
        let accepted = Accepted { cluster_id, node: NodeId(node), boot, gateway, token: Token(token), proof: Proof([token[0]; 32]) };
        for answer in [HelloAnswer::Accepted(accepted), HelloAnswer::NoCommonKey, HelloAnswer::Refused { reason }] {
            prop_assert_eq!(read_answer(&answer.encode()).unwrap(), answer);
        }
    }

    #[test]
    fn headers_round_trip(service in 1_u8..=5, deadline_ms in any::<u32>(), token in any::<[u8; 16]>(), ping in any::<bool>()) {
        let service = PeerService::from_number(service).unwrap();
        let deadline = Duration::from_millis(deadline_ms.into());
        let kind = if ping { CallKind::Ping } else { CallKind::Service(service, deadline) };
        let header = Header { kind, token: Token(token) };
        prop_assert_eq!(Header::decode(&header.encode()), Some(header));
    }

    #[test]
    fn answers_round_trip(bytes in any::<Vec<u8>>(), reason in ".{0,100}") {
        let done = Answer::Done(Bytes::from(bytes));
        for answer in [done, Answer::Refused(reason), Answer::Late, Answer::Stopping, Answer::TooLarge] {
            prop_assert_eq!(Answer::decode(answer.clone().encode()), Some(answer));
        }
    }

    /// Slightly damaged bytes reach deeper into the decoders than random ones.
    #[test]
    fn damaged_bytes_are_read_or_refused(
        hello in hello(),
        reason in ".{0,100}",
        status in any::<u8>(),
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let damaged = |mut bytes: Vec<u8>| {
            for (at, byte) in &damage {
                *at.get_mut(&mut bytes) = *byte;
            }
            bytes
        };
        check_hello(&damaged(hello.encode()));
        let accepted = Accepted {
            cluster_id: hello.cluster_id,
            node: NodeId(hello.boot),
            boot: hello.boot,
            gateway: hello.gateway,
            token: hello.token,
            proof: Proof([status; 32]),
        };
        for answer in [HelloAnswer::Accepted(accepted), HelloAnswer::Refused { reason: reason.clone() }] {
            check_answer(&damaged(answer.encode()));
        }
        let service = PeerService::from_number(1 + status % 5).unwrap();
        let kind = CallKind::Service(service, Duration::from_millis(hello.boot & 0xFFFF));
        let header = Header { kind, token: hello.token };
        check_header(&damaged(header.encode()));
        check_envelope(&damaged(Answer::Refused(reason).encode()));
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in any::<Vec<u8>>()) {
        check_any(&bytes);
    }
}
