//! Round-trip checks for arbitrary values with a valid checksum, as a later version or a faulty node may send them:
//! decoding either refuses a value, or returns one that encodes and decodes to the same. Shared by the tests and the
//! fuzz targets `raft_message` and `snapshot`.

#![allow(clippy::unwrap_used)] // for tests alone

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{CodecError, Kind, seal, unseal};
use crate::message::{Answer, Request};
use crate::state::ClusterState;
use crate::store::Identity;
use crate::types::{Entry, LogId, SnapshotMeta, Vote};

const HEAD_BYTES: usize = 2;
#[cfg(test)]
const CHECKSUM_BYTES: usize = 8;

/// Kinds that a node keeps in its log and its snapshot.
const STORED: [Kind; 7] = [
    Kind::StateWithTenancy,
    Kind::State,
    Kind::SnapshotMeta,
    Kind::Entry,
    Kind::LogId,
    Kind::Vote,
    Kind::Identity,
];

/// Checks a message. The first byte selects request or response, and the rest is the value.
pub fn check_any_message(input: &[u8]) {
    check_selected(&[Kind::Request, Kind::Answer], input);
}

/// Checks a stored value. The first byte selects its kind, and the rest is the value.
pub fn check_any_stored(input: &[u8]) {
    check_selected(&STORED, input);
}

fn check_selected(kinds: &[Kind], input: &[u8]) {
    if let Some((selector, value)) = input.split_first() {
        let kind = kinds[usize::from(*selector) % kinds.len()];
        check_value(kind, &sealed(kind, value));
    }
}

/// Puts a header and a valid checksum around arbitrary bytes.
fn sealed(kind: Kind, value: &[u8]) -> Vec<u8> {
    let nothing = seal(kind, &()).unwrap();
    with_checksum(&nothing[..HEAD_BYTES], value)
}

/// Changes the value within sealed bytes and renews the checksum.
#[cfg(test)]
pub(crate) fn resealed(bytes: &[u8], edit: impl FnOnce(&mut [u8])) -> Vec<u8> {
    let (body, _) = bytes.split_last_chunk::<CHECKSUM_BYTES>().unwrap();
    let (head, value) = body.split_at(HEAD_BYTES);
    let mut value = value.to_vec();
    edit(&mut value);
    with_checksum(head, &value)
}

fn with_checksum(head: &[u8], value: &[u8]) -> Vec<u8> {
    let mut bytes = [head, value].concat();
    let checksum = xxh3_64(&bytes).to_le_bytes();
    bytes.extend(checksum);
    bytes
}

/// Checks a request or a response.
pub(crate) fn check_message(bytes: &[u8]) {
    if let Ok(request) = Request::decode(bytes) {
        let again = request.encode().unwrap();
        assert!(again.len() <= bytes.len());
        let read = Request::decode(&again).unwrap();
        assert_eq!(read.encode().unwrap(), again);
        assert_eq!(read.body.call(), request.body.call());
    }
    if let Ok(answer) = Answer::decode(bytes) {
        let again = answer.encode().unwrap();
        assert!(again.len() <= bytes.len());
        assert_eq!(Answer::decode(&again).unwrap().encode().unwrap(), again);
    }
}

/// Checks the state of a snapshot: an accepted state of an older version encodes as the present one.
pub(crate) fn check_state(bytes: &[u8]) {
    if let Ok(state) = ClusterState::unseal(bytes) {
        let again = state.seal().unwrap();
        assert_eq!(ClusterState::unseal(&again).unwrap(), state);
    }
}

/// Checks a value of any kind.
fn check_value(kind: Kind, bytes: &[u8]) {
    match kind {
        Kind::Identity => check_round_trip::<Identity>(kind, bytes),
        Kind::Vote => check_round_trip::<Vote>(kind, bytes),
        Kind::LogId => check_round_trip::<LogId>(kind, bytes),
        Kind::Entry => check_round_trip::<Entry>(kind, bytes),
        Kind::SnapshotMeta => check_round_trip::<SnapshotMeta>(kind, bytes),
        Kind::State | Kind::StateWithTenancy => check_state(bytes),
        Kind::Request | Kind::Answer => check_message(bytes),
    }
}

fn check_round_trip<T: Serialize + DeserializeOwned>(kind: Kind, bytes: &[u8]) {
    let read: Result<T, CodecError> = unseal(kind, bytes);
    if let Ok(value) = read {
        let again = seal(kind, &value).unwrap();
        assert!(again.len() <= bytes.len());
        let read: T = unseal(kind, &again).unwrap();
        assert_eq!(seal(kind, &read).unwrap(), again);
    }
}
