//! Converts searches between nodes.

pub(crate) mod details;

use prost::Message;
use spandrel_link::limits::MAX_ANSWER_BYTES;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{SpanId, TenantId, UnixNanos};
use spandrel_model::limits::{MAX_MATCHED_SPANS, MAX_SEARCH_LIMIT};
use spandrel_model::search::{FoundTrace, SearchFilter, SearchOrder, SearchRequest};
use spandrel_runtime::wire;
use spandrel_runtime::wire::query_request::Question;

use self::details::{decode_details, encode_details};
use super::page::{FoundPage, Reached};
use crate::coverage::Part;
use crate::kinds::divided::question::{decode_named, encode_named};
use crate::message::{
    Malformed, decode_cursor, decode_part, decode_receipt, decode_state, decode_trace_id,
    encode_cursor, encode_part, encode_receipt, encode_state, malformed, parse_query,
};
use crate::plan::NodePart;

pub(crate) fn encode_question(request: &SearchRequest, part: &NodePart) -> Question {
    let filter = &request.filter;
    Question::Search(wire::SearchQuestion {
        part: Some(encode_part(part)),
        query: filter.query.to_string(),
        from: filter.from.0,
        to: filter.to.0,
        overlaps: filter.overlaps,
        limit: u32::try_from(request.limit).unwrap_or(u32::MAX),
        slowest: request.order == SearchOrder::Slowest,
        cursor: request.cursor.map(encode_cursor),
        include_dropped: request.include_dropped,
        spans_per_set: u32::try_from(request.spans_per_set).unwrap_or(u32::MAX),
    })
}

pub(crate) fn decode_request(
    question: wire::SearchQuestion,
    tenant: TenantId,
    shards: u16,
    timeout_ms: u64,
) -> Result<(SearchRequest, NodePart), Malformed> {
    let part = decode_part(question.part, shards)?;
    let limit = usize::try_from(question.limit).ok();
    let limit = limit.filter(|limit| (1..=MAX_SEARCH_LIMIT).contains(limit));
    let request = SearchRequest {
        tenant,
        filter: SearchFilter {
            query: parse_query(&question.query)?,
            overlaps: question.overlaps,
            from: UnixNanos(question.from),
            to: UnixNanos(question.to),
        },
        limit: limit.ok_or_else(malformed("limit"))?,
        order: if question.slowest {
            SearchOrder::Slowest
        } else {
            SearchOrder::Newest
        },
        cursor: question.cursor.as_ref().map(decode_cursor).transpose()?,
        include_dropped: question.include_dropped,
        spans_per_set: question.spans_per_set as usize,
        timeout_ms,
    };
    Ok((request, part))
}

/// Encodes a response as one message. Results that do not fit are left to the next query.
pub(crate) fn encode_search(part: Part<FoundPage>, order: SearchOrder) -> wire::SearchAnswer {
    let (mut exhausted, mut reached) = match part.value.reached {
        Reached::End => (true, None),
        Reached::Until(cursor) => (false, cursor.map(encode_cursor)),
    };
    let receipt = encode_receipt(&part);
    let divided = encode_named(&part.value.divided);
    let mut bytes = receipt.encoded_len() + divided.as_ref().map_or(0, Message::encoded_len);
    let mut traces: Vec<wire::FoundTrace> = Vec::with_capacity(part.value.traces.len());
    let mut last = None;
    for found in part.value.traces {
        let cursor = order.place_of(&found);
        let trace = encode_found(found);
        // The field's key and length take at most 6 bytes.
        bytes += trace.encoded_len() + 6;
        if bytes > MAX_ANSWER_BYTES {
            (exhausted, reached) = (false, last.map(encode_cursor));
            break;
        }
        last = Some(cursor);
        traces.push(trace);
    }
    wire::SearchAnswer {
        traces,
        exhausted,
        reached,
        receipt: Some(receipt),
        divided,
    }
}

pub(crate) fn decode_search(
    answer: wire::SearchAnswer,
    filter: &SearchFilter,
) -> Result<Part<FoundPage>, Malformed> {
    let reached = answer.reached.as_ref().map(decode_cursor).transpose()?;
    Ok(
        decode_receipt(answer.receipt, (filter.from, filter.to))?.with(FoundPage {
            traces: answer
                .traces
                .into_iter()
                .map(decode_found)
                .collect::<Result<_, _>>()?,
            reached: if answer.exhausted {
                Reached::End
            } else {
                Reached::Until(reached)
            },
            divided: decode_named(answer.divided)?,
        }),
    )
}

fn encode_found(found: FoundTrace) -> wire::FoundTrace {
    let spans = found.matched_spans.iter().flat_map(|span| span.0);
    wire::FoundTrace {
        trace_id: found.trace_id.0.to_vec().into(),
        root_service: found.root_service,
        root_operation: found.root_operation,
        root_is_guessed: found.root_is_guessed,
        start: found.start.0,
        duration: found.duration,
        status: found.status as u32,
        span_count: found.span_count,
        error_count: found.error_count,
        services: found.services,
        state: encode_state(found.state),
        matched_spans: spans.collect::<Vec<u8>>().into(),
        policy: found.policy,
        probability: found.probability,
        details: found.details.map(encode_details),
    }
}

fn decode_found(found: wire::FoundTrace) -> Result<FoundTrace, Malformed> {
    let (spans, rest) = found.matched_spans.as_chunks::<8>();
    if !rest.is_empty() || spans.len() > MAX_MATCHED_SPANS {
        return Err(malformed("matched_spans")());
    }
    Ok(FoundTrace {
        trace_id: decode_trace_id(&found.trace_id)?,
        root_service: found.root_service,
        root_operation: found.root_operation,
        root_is_guessed: found.root_is_guessed,
        start: UnixNanos(found.start),
        duration: found.duration,
        status: decode_status(found.status)?,
        span_count: found.span_count,
        error_count: found.error_count,
        services: found.services,
        state: decode_state(found.state)?,
        policy: found.policy,
        probability: decode_probability(found.probability)?,
        matched_spans: spans.iter().copied().map(SpanId).collect(),
        details: found.details.map(decode_details).transpose()?,
    })
}

fn decode_probability(probability: f64) -> Result<f64, Malformed> {
    let is_legal = (0.0..=1.0).contains(&probability);
    is_legal
        .then_some(probability)
        .ok_or_else(malformed("probability"))
}

pub(crate) fn decode_status(number: u32) -> Result<StatusCode, Malformed> {
    match number {
        0 => Ok(StatusCode::Unset),
        1 => Ok(StatusCode::Ok),
        2 => Ok(StatusCode::Error),
        _ => Err(malformed("status")()),
    }
}
