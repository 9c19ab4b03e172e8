//! Converts queries and responses between nodes to protobuf and back. Received messages are validated at once, and no
//! bytes make a decoder panic.

mod details;
mod names;
mod predicate;
mod refusal;
mod released;
mod search;
mod series;
mod survey;
mod trace;

#[cfg(any(test, feature = "testing"))]
mod message_oracle;
#[cfg(any(test, feature = "testing"))]
pub use message_oracle::check_any;
#[cfg(test)]
mod message_test;
#[cfg(test)]
mod search_test;
#[cfg(test)]
mod series_test;

use spandrel_model::ids::{NodeId, ShardId, TraceId, UnixNanos};
use spandrel_model::search::{Cursor, MissingPart, Receipt};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::wire::{QueryMissing, QueryReceipt, SearchCursor, ShardPart};

use super::part::NodePart;
use crate::limits::{MAX_MISSING_REASON_BYTES, MAX_PEER_MISSING_PARTS};

pub(super) use names::{decode_names, decode_names_request, encode_names, encode_names_request};
pub(super) use refusal::{SERIES_LIMIT, decode_refusal, encode_refusal};
pub(super) use search::{
    decode_ask, decode_request, decode_search, encode_question, encode_search,
};
pub(super) use series::{
    CellsRequest, OpenedSums, decode_series, decode_series_request, decode_sums, encode_series,
    encode_series_request, encode_sums,
};
pub(super) use survey::{
    decode_survey, decode_survey_request, encode_survey, encode_survey_request,
};
pub(super) use trace::{
    OpenedPart, OpenedTrace, decode_decision, decode_trace, encode_decision, encode_trace,
};

/// A message of another node that is no valid query or response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{field} is missing or out of its range")]
pub(super) struct Malformed {
    pub(super) field: &'static str,
}

pub(super) fn malformed(field: &'static str) -> impl Fn() -> Malformed {
    move || Malformed { field }
}

fn encode_shards(set: &ShardSet) -> Vec<u32> {
    set.iter().map(|shard| u32::from(shard.0)).collect()
}

/// `shards` is the number of shards in the cluster; higher shard ids are refused.
fn decode_shards(numbers: &[u32], shards: u16) -> Option<ShardSet> {
    let numbers = numbers.iter().map(|number| u16::try_from(*number).ok());
    let shard = |number: Option<u16>| number.filter(|number| *number < shards).map(ShardId);
    numbers.map(shard).collect()
}

pub(super) fn encode_part(part: &NodePart) -> ShardPart {
    ShardPart {
        live: encode_shards(&part.live),
        stored: encode_shards(&part.stored.without(&part.live)),
    }
}

/// `shards` is the number of shards in the cluster.
pub(super) fn decode_part(part: Option<ShardPart>, shards: u16) -> Result<NodePart, Malformed> {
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

pub(super) fn decode_trace_id(bytes: &[u8]) -> Result<TraceId, Malformed> {
    let id = bytes.try_into().map_err(|_| malformed("trace_id")())?;
    if id == [0; 16] {
        return Err(malformed("trace_id")());
    }
    Ok(TraceId(id))
}

fn encode_cursor(cursor: Cursor) -> SearchCursor {
    SearchCursor {
        rank: cursor.rank,
        trace_id: cursor.trace_id.0.to_vec().into(),
    }
}

/// A cursor may lie between traces: its id need not be one of a trace.
fn decode_cursor(cursor: &SearchCursor) -> Result<Cursor, Malformed> {
    let id = cursor.trace_id.as_ref().try_into();
    Ok(Cursor {
        rank: cursor.rank,
        trace_id: TraceId(id.map_err(|_| malformed("cursor")())?),
    })
}

fn encode_missing(parts: &[MissingPart]) -> Vec<QueryMissing> {
    let parts = parts.iter().take(MAX_PEER_MISSING_PARTS);
    parts.map(encode_missing_part).collect()
}

fn encode_missing_part(part: &MissingPart) -> QueryMissing {
    QueryMissing {
        node: part.node.0,
        shards: part.shards.iter().map(|shard| shard.0.into()).collect(),
        from: part.from.0,
        to: part.to.0,
        reason: cut(&part.reason).to_owned(),
        damaged: false,
    }
}

/// Puts the data that a node cannot read first, so that the limit of missing parts never removes it. The version before
/// reads it as an ordinary missing part.
fn encode_damage(receipt: &mut QueryReceipt, damage: &MissingPart) {
    let part = QueryMissing {
        damaged: true,
        ..encode_missing_part(damage)
    };
    receipt.missing.truncate(MAX_PEER_MISSING_PARTS - 1);
    receipt.missing.insert(0, part);
}

/// Removes the part that [`encode_damage`] has added.
fn decode_damage(receipt: Option<&mut QueryReceipt>) -> Result<Option<MissingPart>, Malformed> {
    let Some(receipt) = receipt else {
        return Ok(None);
    };
    if receipt.missing.len() > MAX_PEER_MISSING_PARTS {
        return Err(malformed("missing")());
    }
    let damage = receipt.missing.iter().position(|part| part.damaged);
    let damage = damage.map(|at| receipt.missing.remove(at));
    Ok(decode_missing(damage.into_iter().collect())?.pop())
}

fn decode_missing(parts: Vec<QueryMissing>) -> Result<Vec<MissingPart>, Malformed> {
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
fn cut(text: &str) -> &str {
    text.get(..text.floor_char_boundary(MAX_MISSING_REASON_BYTES))
        .unwrap_or(text)
}

fn encode_receipt(receipt: &Receipt) -> QueryReceipt {
    QueryReceipt {
        index_watermark: receipt.index_watermark.0,
        missing: encode_missing(&receipt.missing),
        inspected_spans: receipt.inspected_spans,
        inspected_bytes: receipt.inspected_bytes,
        dropped_since: receipt.dropped_since.0,
    }
}

/// The receipt of a response about a time range.
fn decode_receipt(
    receipt: Option<QueryReceipt>,
    from: UnixNanos,
    to: UnixNanos,
) -> Result<Receipt, Malformed> {
    let receipt = receipt.ok_or_else(malformed("receipt"))?;
    let missing = decode_missing(receipt.missing)?;
    Ok(Receipt {
        from,
        to,
        index_watermark: UnixNanos(receipt.index_watermark),
        missing,
        inspected_spans: receipt.inspected_spans,
        inspected_bytes: receipt.inspected_bytes,
        dropped_since: UnixNanos(receipt.dropped_since),
        cold: None,
        store_unchecked: false,
    })
}
