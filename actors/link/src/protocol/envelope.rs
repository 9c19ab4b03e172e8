//! The header of a call and the status of a response. `docs/internals/formats.md` describes both. The header travels apart from
//! the payload, so that the payload is not copied.

use std::time::Duration;

use bytes::Bytes;

use super::hello::Token;
use crate::{MAX_LINK_MESSAGE_BYTES, PeerService};

pub(crate) const HEADER_BYTES: usize = 22;
/// Largest encoded response in bytes: the payload and one byte for the status.
pub(crate) const MAX_ANSWER_BYTES: usize = MAX_LINK_MESSAGE_BYTES + 1;
const KIND_CALL: u8 = 1;
const KIND_PING: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A call to a service, with its deadline.
    Service(PeerService, Duration),
    /// A request that only asks for a sign of life.
    Ping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: CallKind,
    /// The receiver's token of the session.
    pub(crate) token: Token,
}

impl Header {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (kind, service, deadline) = match self.kind {
            CallKind::Service(service, deadline) => (KIND_CALL, service as u8, deadline),
            CallKind::Ping => (KIND_PING, 0, Duration::ZERO),
        };
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX);
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.extend_from_slice(&[kind, service]);
        bytes.extend_from_slice(&deadline_ms.to_le_bytes());
        bytes.extend_from_slice(&self.token.0);
        bytes
    }

    /// `None` for bytes that are not a header of this version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let ([kind, service], rest) = bytes.split_first_chunk::<2>()?;
        let (deadline_ms, token) = rest.split_first_chunk::<4>()?;
        let deadline = Duration::from_millis(u32::from_le_bytes(*deadline_ms).into());
        let kind = match *kind {
            KIND_CALL => CallKind::Service(PeerService::from_number(*service)?, deadline),
            KIND_PING => CallKind::Ping,
            _ => return None,
        };
        Some(Self {
            kind,
            token: Token(token.try_into().ok()?),
        })
    }
}

/// The outcome of a call at the receiver. On the wire a number at the end of the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The service's response.
    Done(Bytes),
    /// The call was refused, for this reason.
    Refused(String),
    /// The service did not answer within the call's deadline.
    Late,
    /// The node is stopping; the call may have been acted on.
    Stopping,
    /// The service's response exceeds the limit for a message; the call was acted on.
    TooLarge,
}

impl Answer {
    pub(crate) fn encode(self) -> Vec<u8> {
        let (mut bytes, status) = match self {
            Self::Done(bytes) => (Vec::from(bytes), 0),
            Self::Refused(reason) => (reason.into_bytes(), 1),
            Self::Late => (Vec::new(), 2),
            Self::Stopping => (Vec::new(), 3),
            Self::TooLarge => (Vec::new(), 4),
        };
        bytes.push(status);
        bytes
    }

    /// `None` for bytes that are not a response of this version.
    pub(crate) fn decode(mut bytes: Vec<u8>) -> Option<Self> {
        Some(match bytes.pop()? {
            0 => Self::Done(Bytes::from(bytes)),
            1 => Self::Refused(String::from_utf8_lossy(&bytes).into_owned()),
            2 => Self::Late,
            3 => Self::Stopping,
            4 => Self::TooLarge,
            _ => return None,
        })
    }
}
