//! Converts what all messages between nodes share to protobuf and back. Received messages are validated at once, and no
//! bytes make a decoder panic.

mod readers;
mod refusal;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, NodeId, ShardId, TraceId, UnixNanos};
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::search::{ColdReads, Cursor, MissingPart, Receipt, TraceState};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::traceql::parse_from_peer;
use spandrel_runtime::wire::{
    BucketCells, QueryMissing, QueryReceipt, SearchCursor, SeriesColdReads, ShardPart,
};

use crate::coverage::{Part, Times};
use crate::limits::{MAX_MISSING_REASON_BYTES, MAX_PEER_MISSING_PARTS};
use crate::plan::{Cells, NodePart};

pub(crate) use self::readers::{CLOSING_PULL, Chunks, ReaderOwner, Readers};
pub(crate) use self::refusal::{SERIES_LIMIT, decode_refusal, encode_refusal};

/// A message of another node that is no valid query or response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{field} is missing or out of its range")]
pub(crate) struct Malformed {
    pub(crate) field: &'static str,
}

pub(crate) fn malformed(field: &'static str) -> impl Fn() -> Malformed {
    move || Malformed { field }
}

pub(crate) fn encode_shards(set: &ShardSet) -> Vec<u32> {
    set.iter().map(|shard| u32::from(shard.0)).collect()
}

/// `shards` is the number of shards in the cluster; higher shard ids are refused.
pub(crate) fn decode_shards(numbers: &[u32], shards: u16) -> Option<ShardSet> {
    let numbers = numbers.iter().map(|number| u16::try_from(*number).ok());
    let shard = |number: Option<u16>| number.filter(|number| *number < shards).map(ShardId);
    numbers.map(shard).collect()
}

pub(crate) fn encode_part(part: &NodePart) -> ShardPart {
    ShardPart {
        live: encode_shards(&part.live),
        stored: encode_shards(&part.stored.without(&part.live)),
    }
}

/// `shards` is the number of shards in the cluster.
pub(crate) fn decode_part(part: Option<ShardPart>, shards: u16) -> Result<NodePart, Malformed> {
    let refused = malformed("part");
    let part = part.ok_or_else(&refused)?;
    let set = |numbers: &[u32]| decode_shards(numbers, shards).ok_or_else(&refused);
    let (live, mut stored) = (set(&part.live)?, set(&part.stored)?);
    stored.extend(&live);
    if stored.is_empty() {
        return Err(refused());
    }
    Ok(NodePart { live, stored })
}

pub(crate) fn decode_trace_id(bytes: &[u8]) -> Result<TraceId, Malformed> {
    let id = bytes.try_into().map_err(|_| malformed("trace_id")())?;
    if id == [0; 16] {
        return Err(malformed("trace_id")());
    }
    Ok(TraceId(id))
}

pub(crate) fn encode_cursor(cursor: Cursor) -> SearchCursor {
    SearchCursor {
        rank: cursor.rank,
        trace_id: cursor.trace_id.0.to_vec().into(),
    }
}

/// A cursor may lie between traces: its id need not be one of a trace.
pub(crate) fn decode_cursor(cursor: &SearchCursor) -> Result<Cursor, Malformed> {
    let id = cursor.trace_id.as_ref().try_into();
    Ok(Cursor {
        rank: cursor.rank,
        trace_id: TraceId(id.map_err(|_| malformed("cursor")())?),
    })
}

pub(crate) fn encode_missing(parts: &[MissingPart]) -> Vec<QueryMissing> {
    let parts = parts.iter().take(MAX_PEER_MISSING_PARTS);
    parts.map(encode_missing_part).collect()
}

pub(crate) fn encode_missing_part(part: &MissingPart) -> QueryMissing {
    QueryMissing {
        node: part.node.0,
        shards: part.shards.iter().map(|shard| shard.0.into()).collect(),
        from: part.from.0,
        to: part.to.0,
        reason: cut(&part.reason).to_owned(),
        damaged: false,
    }
}

pub(crate) fn decode_missing(parts: Vec<QueryMissing>) -> Result<Vec<MissingPart>, Malformed> {
    if parts.len() > MAX_PEER_MISSING_PARTS {
        return Err(malformed("missing")());
    }
    let decoded = parts.into_iter().map(|part| {
        let shards = part.shards.iter().map(|number| {
            let number = u16::try_from(*number).map_err(|_| malformed("missing")());
            number.map(ShardId)
        });
        Ok(MissingPart {
            node: NodeId(part.node),
            shards: shards.collect::<Result<_, _>>()?,
            from: UnixNanos(part.from),
            to: UnixNanos(part.to),
            reason: cut(&part.reason).to_owned(),
        })
    });
    decoded.collect()
}

/// The first bytes of a text, up to the end of a character.
pub(crate) fn cut(text: &str) -> &str {
    text.get(..text.floor_char_boundary(MAX_MISSING_REASON_BYTES))
        .unwrap_or(text)
}

/// The damage comes first, so that the limit of missing parts never removes it.
pub(crate) fn encode_receipt<T>(
    Part {
        receipt, damage, ..
    }: &Part<T>,
) -> QueryReceipt {
    let damage = damage.iter().map(|part| QueryMissing {
        damaged: true,
        ..encode_missing_part(part)
    });
    QueryReceipt {
        index_watermark: receipt.index_watermark.0,
        missing: damage
            .chain(encode_missing(&receipt.missing))
            .take(MAX_PEER_MISSING_PARTS)
            .collect(),
        inspected_spans: receipt.inspected_spans,
        inspected_bytes: receipt.inspected_bytes,
        dropped_since: receipt.dropped_since.0,
    }
}

/// A response about a time range, still without its value.
pub(crate) fn decode_receipt(
    receipt: Option<QueryReceipt>,
    (from, to): Times,
) -> Result<Part<()>, Malformed> {
    let receipt = receipt.ok_or_else(malformed("receipt"))?;
    let damage = receipt.missing.iter().position(|part| part.damaged);
    let mut missing = decode_missing(receipt.missing)?;
    let damage = damage.map(|at| missing.remove(at));
    let receipt = Receipt {
        index_watermark: UnixNanos(receipt.index_watermark),
        missing,
        inspected_spans: receipt.inspected_spans,
        inspected_bytes: receipt.inspected_bytes,
        dropped_since: UnixNanos(receipt.dropped_since),
        ..Receipt::empty(from, to)
    };
    Ok(Part {
        damage,
        ..Part::of((), receipt)
    })
}

pub(crate) fn parse_query(text: &str) -> Result<Spansets, Malformed> {
    match parse_from_peer(text) {
        Ok(Statement::Search(query)) => Ok(query),
        Ok(Statement::Metrics(_)) | Err(_) => Err(malformed("query")()),
    }
}

pub(crate) fn encode_state(state: TraceState) -> u32 {
    match state {
        TraceState::Open => 1,
        TraceState::Kept => 2,
        TraceState::Dropped => 3,
    }
}

pub(crate) fn decode_state(number: u32) -> Result<TraceState, Malformed> {
    match number {
        1 => Ok(TraceState::Open),
        2 => Ok(TraceState::Kept),
        3 => Ok(TraceState::Dropped),
        _ => Err(malformed("state")()),
    }
}

pub(crate) fn encode_listed(cells: &Cells) -> Vec<BucketCells> {
    let listed = cells.listed.iter().map(|(bucket, shards)| BucketCells {
        bucket: bucket.0,
        shards: encode_shards(shards),
    });
    listed.collect()
}

pub(crate) fn decode_cells(live: &[u32], buckets: &[BucketCells], shards: u16) -> Option<Cells> {
    let listed = buckets.iter().map(|listed| {
        let of_bucket: ShardSet = decode_shards(&listed.shards, shards)?;
        (!of_bucket.is_empty()).then_some((Bucket(listed.bucket), of_bucket))
    });
    let cells = Cells {
        live: decode_shards(live, shards)?,
        listed: listed.collect::<Option<_>>()?,
    };
    let is_valid = cells.listed.len() == buckets.len() && !cells.part().is_empty();
    is_valid.then_some(cells)
}

impl From<Malformed> for PortError {
    fn from(error: Malformed) -> Self {
        Self::invalid(error.field, error.to_string())
    }
}

pub(crate) fn encode_reads(reads: ColdReads) -> SeriesColdReads {
    SeriesColdReads {
        archives: reads.archives,
        requests: reads.requests,
        bytes: reads.bytes,
    }
}

pub(crate) fn decode_reads(reads: SeriesColdReads) -> ColdReads {
    ColdReads {
        archives: reads.archives,
        requests: reads.requests,
        bytes: reads.bytes,
    }
}
