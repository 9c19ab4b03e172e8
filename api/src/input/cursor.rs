//! The cursor of a search, opaque to clients.
//!
//! Base64url without padding of: version byte 1; `from` and `to` of the first page and the start of the last trace,
//! each 8 bytes of unix nanoseconds, big-endian; the id of the last trace, 16 bytes. The cursor contains the range
//! because its defaults move with the clock: later pages would skip traces that have left "the last hour" in the
//! meantime.
//!
//! Version 2, for a search for the slowest traces, has 8 more bytes: the least duration that the first page counted as
//! slow, in nanoseconds. New traces would move this threshold.
//!
//! Version 3, for results in the order of their duration, has the duration of the last trace instead of its start.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::search::{Cursor, SearchOrder};

use super::time::Instant;

const VERSION: u8 = 1;
const BYTES: usize = 1 + 3 * 8 + 16;
const SLOWEST_VERSION: u8 = 3;
const SLOW_VERSION: u8 = 2;
const SLOW_BYTES: usize = BYTES + 8;

/// A cursor with the range of its search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageCursor {
    pub(crate) from: UnixNanos,
    pub(crate) to: UnixNanos,
    pub(crate) after: Cursor,
    pub(crate) order: SearchOrder,
    /// The least duration in a search for the slowest traces, in nanoseconds.
    pub(crate) min_duration: Option<u64>,
}

impl PageCursor {
    /// The cursor as text.
    pub(crate) fn encode(&self) -> String {
        let mut bytes = vec![match (self.order, self.min_duration) {
            (SearchOrder::Slowest, _) => SLOWEST_VERSION,
            (SearchOrder::Newest, None) => VERSION,
            (SearchOrder::Newest, Some(_)) => SLOW_VERSION,
        }];
        for nanos in [self.from.0, self.to.0, self.after.rank] {
            bytes.extend_from_slice(&nanos.to_be_bytes());
        }
        bytes.extend_from_slice(&self.after.trace_id.0);
        if let Some(nanos) = self.min_duration {
            bytes.extend_from_slice(&nanos.to_be_bytes());
        }
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Parses a cursor.
    pub(crate) fn decode(text: &str) -> Result<Self, PortError> {
        Self::parse(text).ok_or_else(|| {
            let message =
                "the cursor is none of this server's: use `nextCursor` of an answer as it is";
            PortError::invalid("cursor", message)
        })
    }

    /// The end of the times that a cursor leads to; `None` in the order of durations.
    pub(crate) fn rest_before(text: &str) -> Option<Instant> {
        let cursor = Self::parse(text).filter(|cursor| cursor.order == SearchOrder::Newest)?;
        Some(Instant(
            UnixNanos(cursor.after.rank).max(cursor.from).plus(1),
        ))
    }

    fn parse(text: &str) -> Option<Self> {
        if text.len() > SLOW_BYTES * 2 {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (version, rest) = bytes.split_first()?;
        let nanos = |index: usize| -> Option<UnixNanos> {
            let field = rest.get(index * 8..index * 8 + 8)?;
            Some(UnixNanos(u64::from_be_bytes(field.try_into().ok()?)))
        };
        let (order, min_duration) = match (*version, bytes.len()) {
            (VERSION, BYTES) => (SearchOrder::Newest, None),
            (SLOW_VERSION, SLOW_BYTES) => (SearchOrder::Newest, Some(nanos(5)?.0)),
            (SLOWEST_VERSION, BYTES) => (SearchOrder::Slowest, None),
            _ => return None,
        };
        Some(Self {
            from: nanos(0)?,
            to: nanos(1)?,
            after: Cursor {
                rank: nanos(2)?.0,
                trace_id: TraceId(rest.get(24..40)?.try_into().ok()?),
            },
            order,
            min_duration,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::oracle::check_value;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cursors_round_trip(
            from: u64,
            to: u64,
            rank: u64,
            id: [u8; 16],
            (order, min_duration) in prop_oneof![
                any::<Option<u64>>().prop_map(|least| (SearchOrder::Newest, least)),
                Just((SearchOrder::Slowest, None)),
            ],
        ) {
            let cursor = PageCursor {
                from: UnixNanos(from),
                to: UnixNanos(to),
                after: Cursor { rank, trace_id: TraceId(id) },
                order,
                min_duration,
            };
            prop_assert_eq!(PageCursor::decode(&cursor.encode()), Ok(cursor));
        }

        #[test]
        fn other_text_is_rejected(text in "\\PC{0,80}") {
            check_value(&text);
        }
    }

    #[test]
    fn other_versions_are_rejected() {
        for (version, length) in [(2, BYTES), (1, SLOW_BYTES), (3, SLOW_BYTES), (4, BYTES)] {
            let mut bytes = vec![0; length];
            bytes[0] = version;
            assert!(PageCursor::decode(&URL_SAFE_NO_PAD.encode(bytes)).is_err());
        }
    }
}
