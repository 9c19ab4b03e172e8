//! Properties of membership messages that hold for any input: a message is refused with the name of the wrong field, or
//! encoding it again gives an equal one. The tests and the fuzz target `membership_message` use them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // for tests alone

use bytes::Bytes;
use spandrel_raft::limits::{MAX_ADDRESS_BYTES, MAX_NODES, MAX_SHARDS};

use super::message::{Answer, Join, MessageError, Request};
use crate::limits::{MAX_REASON_BYTES, MAX_VERSION_BYTES};

/// Reads the bytes as a request and as a response.
pub fn check_any(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Some(request) = accepted(Request::decode(bytes.clone())) {
        if let Request::Join(join) = &request {
            check_join(join);
        }
        assert_eq!(Request::decode(request.encode()), Ok(request));
    }
    if let Some(answer) = accepted(Answer::decode(bytes.clone())) {
        check_answer(&answer);
        let again = Answer::decode(answer.clone().encode()).unwrap();
        match (&again, &answer) {
            // Encoding shortens a message more than decoding does.
            (Answer::Refused(again), Answer::Refused(refused)) => {
                assert_eq!(again.reason, refused.reason);
                assert!(refused.message.starts_with(&again.message));
            }
            _ => assert_eq!(again, answer),
        }
    }
}

fn accepted<T>(result: Result<T, MessageError>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            assert!(!error.field.is_empty() && !error.reason.is_empty());
            None
        }
    }
}

fn check_join(join: &Join) {
    let addresses = &join.addresses;
    for text in [
        &addresses.link,
        &addresses.http,
        &addresses.grpc,
        &join.zone,
    ] {
        assert!(text.len() <= MAX_ADDRESS_BYTES);
    }
    join.expected_shards.into_iter().for_each(check_shards);
}

fn check_answer(answer: &Answer) {
    match answer {
        Answer::Joined(joined) => {
            assert!(joined.cluster_id != 0 && joined.node.0 != 0);
            check_shards(joined.shards);
            assert!(joined.members.len() <= MAX_NODES);
            let mut addresses = joined.members.iter().map(|(_, address)| address);
            assert!(addresses.all(|address| address.len() <= MAX_ADDRESS_BYTES));
        }
        Answer::Refused(refused) => assert!(refused.message.len() <= MAX_REASON_BYTES),
        Answer::JournalAhead(shards) => assert!(shards.len() <= MAX_SHARDS.into()),
        Answer::Located(receiver, others) => {
            assert!(receiver.node.0 != 0 && others.len() <= MAX_NODES);
            let mut addresses = others.iter().chain([&receiver.address]);
            assert!(addresses.all(|address| address.len() <= MAX_ADDRESS_BYTES));
        }
        Answer::Described(program) => {
            assert!(program.program_version.len() <= MAX_VERSION_BYTES);
        }
    }
}

fn check_shards(shards: u16) {
    assert!((1..=MAX_SHARDS).contains(&shards) && shards.is_power_of_two());
}
