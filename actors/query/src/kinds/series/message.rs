//! Converts queries for series and their responses.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use spandrel_model::evaluate::Accumulator;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::limits::{MAX_ACCUMULATOR_ENCODING_BYTES, MAX_EXEMPLARS};
use spandrel_model::query::Statement;
use spandrel_model::series::{ScanOptions, SeriesRequest, Steps};
use spandrel_model::traceql::parse_from_peer;
use spandrel_runtime::wire;
use spandrel_runtime::wire::{SeriesQuestion, SeriesSums, TracePiece};

use super::range_of;
use super::sums::no_spans;
use crate::coverage::Part;
use crate::kinds::trace::earlier_parts::{decode_ids, encode_ids};
use crate::message::{
    Malformed, decode_cells, decode_reads, decode_receipt, decode_trace_id, encode_listed,
    encode_reads, encode_receipt, encode_shards, malformed,
};
use crate::plan::Cells;

/// Bytes that `SeriesSums` adds for each aggregation: a tag and a length.
const FRAMING_BYTES: usize = 11;

/// A query for the sums of some cells.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CellsRequest {
    pub(crate) request: SeriesRequest,
    pub(crate) cells: Cells,
    /// The traces that are left out.
    pub(crate) judged: BTreeSet<TraceId>,
    /// Takes the place of a trace id when the rest of the response is pulled.
    pub(crate) ticket: TraceId,
    /// The node may use the bound for archives divided by this. With 0 it reads none.
    pub(crate) sharers: u32,
    /// The settings by which the cells were planned. They may have released the holders of moved hours.
    pub(crate) applied_index: u64,
}

/// The first message of a response.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OpenedSums {
    pub(crate) is_weighted: bool,
    pub(crate) may_overcount: bool,
    pub(crate) is_journal_sampled: bool,
    pub(crate) skipped_spans: u64,
    /// The length of the encoded sums.
    pub(crate) bytes: usize,
    pub(crate) first: TracePiece,
    /// The reader for the rest; 0 if there is none.
    pub(crate) reader: u64,
}

pub(crate) fn encode_series_request(asked: &CellsRequest) -> SeriesQuestion {
    let CellsRequest {
        request,
        cells,
        judged,
        ticket,
        sharers,
        applied_index,
    } = asked;
    SeriesQuestion {
        query: request.query.to_string(),
        first: request.steps.first.0,
        step: request.steps.step,
        count: request.steps.count as u64,
        exemplars: request.exemplars as u64,
        live: encode_shards(&cells.live),
        listed: encode_listed(cells),
        judged: encode_ids(&Vec::from_iter(judged.iter().copied())),
        ticket: Bytes::copy_from_slice(&ticket.0),
        cold_sharers: *sharers,
        applied_index: *applied_index,
        sample_beyond_ms: request.options.sample_beyond_ms,
        uses_cache: request.options.uses_cache,
        ranked_from: request.options.ranked_from,
    }
}

/// `shards` is the number of shards in the cluster. The timeout of the request is 0.
pub(crate) fn decode_series_request(
    question: SeriesQuestion,
    tenant: TenantId,
    shards: u16,
) -> Result<CellsRequest, Malformed> {
    let Ok(Statement::Metrics(query)) = parse_from_peer(&question.query) else {
        return Err(malformed("query")());
    };
    let steps = Steps {
        first: UnixNanos(question.first),
        step: question.step,
        count: usize::try_from(question.count).unwrap_or(0),
    };
    let exemplars = usize::try_from(question.exemplars).ok();
    let exemplars = exemplars.filter(|count| *count <= MAX_EXEMPLARS);
    let request = SeriesRequest {
        tenant,
        query,
        steps: Some(steps)
            .filter(Steps::is_valid)
            .ok_or_else(malformed("steps"))?,
        exemplars: exemplars.ok_or_else(malformed("exemplars"))?,
        timeout_ms: 0,
        options: ScanOptions {
            sample_beyond_ms: question.sample_beyond_ms,
            uses_cache: question.uses_cache,
            ranked_from: question.ranked_from,
        },
    };
    Ok(CellsRequest {
        judged: decode_ids(&question.judged)?.into_iter().collect(),
        request,
        cells: decode_cells(&question.live, &question.listed, shards)
            .ok_or_else(malformed("cells"))?,
        ticket: decode_trace_id(&question.ticket)?,
        sharers: question.cold_sharers,
        applied_index: question.applied_index,
    })
}

pub(crate) fn encode_series(part: Part<OpenedSums>) -> wire::SeriesAnswer {
    let (receipt, opened) = (encode_receipt(&part), part.value);
    wire::SeriesAnswer {
        receipt: Some(receipt),
        is_weighted: opened.is_weighted,
        may_overcount: opened.may_overcount,
        is_journal_sampled: opened.is_journal_sampled,
        skipped_spans: opened.skipped_spans,
        bytes: opened.bytes as u64,
        first: Some(opened.first),
        reader: opened.reader,
        cold: part.receipt.cold.map(encode_reads),
        cold_edition: part.edition,
    }
}

pub(crate) fn decode_series(
    answer: wire::SeriesAnswer,
    request: &SeriesRequest,
) -> Result<Part<OpenedSums>, Malformed> {
    let most =
        request.query.aggregations().len() * (MAX_ACCUMULATOR_ENCODING_BYTES + FRAMING_BYTES);
    let bytes = usize::try_from(answer.bytes).ok();
    let mut part = decode_receipt(answer.receipt, range_of(request))?;
    part.edition = answer.cold_edition;
    part.receipt.cold = answer.cold.map(decode_reads);
    Ok(part.with(OpenedSums {
        is_weighted: answer.is_weighted,
        may_overcount: answer.may_overcount,
        is_journal_sampled: answer.is_journal_sampled,
        skipped_spans: answer.skipped_spans,
        bytes: bytes
            .filter(|bytes| *bytes <= most)
            .ok_or_else(malformed("bytes"))?,
        first: answer.first.ok_or_else(malformed("first"))?,
        reader: answer.reader,
    }))
}

pub(crate) fn encode_sums(accumulators: Vec<Accumulator>) -> Bytes {
    let aggregations = accumulators.into_iter().map(|one| one.encode().into());
    let sums = SeriesSums {
        aggregations: aggregations.collect(),
    };
    sums.encode_to_vec().into()
}

/// The accumulator of each aggregation. They are decoded one by one, so that the caller can pay for each.
pub(crate) fn decode_sums(
    bytes: Bytes,
    request: &SeriesRequest,
) -> Result<impl Iterator<Item = Result<Accumulator, Malformed>>, Malformed> {
    let (aggregations, sums) = (request.query.aggregations(), SeriesSums::decode(bytes).ok());
    let sums = sums.filter(|sums| sums.aggregations.len() == aggregations.len());
    let pairs = aggregations
        .into_iter()
        .zip(sums.ok_or_else(malformed("sums"))?.aggregations);
    Ok(pairs.map(|(aggregation, bytes)| {
        let decoded = no_spans(aggregation, request).decode(&bytes);
        decoded.map_err(|_| malformed("sums")())
    }))
}
