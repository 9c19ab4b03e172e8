//! Properties of the links' own messages that hold for any input: a message is refused, or encoding it again gives an
//! equal one. The tests and the fuzz target `link_frame` use them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // for tests alone

use std::io;

use super::envelope::{Answer, Header};
use super::hello::{Hello, HelloAnswer};
use crate::limits::{MAX_LINK_ADDRESS_BYTES, MAX_LINK_REASON_BYTES};

/// Longest accepted body of a handshake in bytes.
const MAX_BODY_BYTES: usize = 1_024;

pub(crate) fn read_hello(bytes: &[u8]) -> io::Result<Hello> {
    futures_util::FutureExt::now_or_never(Hello::read(&mut &*bytes))
        .unwrap()?
        .map_err(|_| io::ErrorKind::Unsupported.into())
}

pub(crate) fn read_answer(bytes: &[u8]) -> io::Result<HelloAnswer> {
    futures_util::FutureExt::now_or_never(HelloAnswer::read(&mut &*bytes))
        .unwrap()?
        .map_err(|_| io::ErrorKind::Unsupported.into())
}

/// Reads the bytes as each kind of message, and as the body of a handshake.
pub fn check_any(bytes: &[u8]) {
    check_hello(bytes);
    check_answer(bytes);
    let body = &bytes[..bytes.len().min(MAX_BODY_BYTES)];
    let length = u16::try_from(body.len()).unwrap().to_le_bytes();
    let protocol = crate::PROTOCOL.to_le_bytes();
    let framed = [&b"SPANLINK"[..], &protocol, &protocol, &length, body].concat();
    check_hello(&framed);
    check_answer(&framed);
    check_header(bytes);
    check_envelope(bytes);
}

pub(crate) fn check_hello(bytes: &[u8]) {
    if let Ok(hello) = read_hello(bytes) {
        assert!(hello.address.len() <= MAX_LINK_ADDRESS_BYTES);
        assert_eq!(read_hello(&hello.encode()).unwrap(), hello);
    }
}

pub(crate) fn check_answer(bytes: &[u8]) {
    let Ok(answer) = read_answer(bytes) else {
        return;
    };
    let again = read_answer(&answer.encode()).unwrap();
    match (&again, &answer) {
        // Encoding shortens a reason more than decoding does.
        (HelloAnswer::Refused { reason: again }, HelloAnswer::Refused { reason }) => {
            assert!(reason.starts_with(again.as_str()));
            assert!(again.len() == reason.len() || again.len() > MAX_LINK_REASON_BYTES - 4);
        }
        _ => assert_eq!(again, answer),
    }
}

pub(crate) fn check_header(bytes: &[u8]) {
    if let Some(header) = Header::decode(bytes) {
        assert_eq!(Header::decode(&header.encode()), Some(header));
    }
}

pub(crate) fn check_envelope(bytes: &[u8]) {
    if let Some(answer) = Answer::decode(bytes.to_vec()) {
        assert_eq!(Answer::decode(answer.clone().encode()), Some(answer));
    }
}
