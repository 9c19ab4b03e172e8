//! The list of the traces that an archive continues: those that are divided or reweighed. It lies before the first page,
//! and is absent if there are none.

use spandrel_model::varint::put_varint;

use super::codec::{self, Format};
use super::error::ArchiveError;
use crate::block::ContinuedTrace;

const FORMAT: Format = Format {
    magic: *b"SPDRLCON",
    version: 1,
    what: "list of continued traces of an archive",
};

pub(super) fn encode(traces: &[ContinuedTrace]) -> Vec<u8> {
    FORMAT.encode(|out| {
        put_varint(out, traces.len() as u64);
        traces.iter().for_each(|trace| trace.encode(out));
    })
}

/// Decodes the piece of [`Head::continued_request`](super::Head::continued_request).
///
/// # Errors
/// When it is damaged or of a newer format.
pub fn decode_continued(bytes: &[u8]) -> Result<Vec<ContinuedTrace>, ArchiveError> {
    FORMAT.decode(bytes, |wire| codec::list(wire, ContinuedTrace::decode))
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::{ShardId, TraceId, UnixNanos};

    use super::*;

    #[test]
    fn the_format_is_stable_and_damage_is_found() {
        let trace = |number: u8| ContinuedTrace {
            shard: ShardId(number.into()),
            trace_id: TraceId([number; 16]),
            start: UnixNanos(1_800_000_000_000_000_000),
            probability: 1 << (31 + number),
            is_divided: number == 0,
            is_reweighed: number == 1,
        };
        let (traces, mut bytes) = (
            [trace(0), trace(1)],
            include_bytes!("../../tests/golden/continued-1.bin").to_vec(),
        );
        assert_eq!(encode(&traces), bytes);
        assert_eq!(decode_continued(&bytes).unwrap(), traces);
        bytes[12] ^= 1;
        assert!(decode_continued(&bytes).is_err());
    }
}
