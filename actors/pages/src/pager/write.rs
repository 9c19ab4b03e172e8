//! Writes the pages of a paging job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_assembler::{KeptTrace, ShippedTrace};
use spandrel_model::ids::{NodeId, ShardId, TraceId};
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, SpanArena, single_trace_state};
use spandrel_storage::block::BlockWrite;
use spandrel_storage::page::{Cardinality, EncodedPage, FragmentHead, PageBuilder, PageSpan};

use super::commit::{SpansFrom, commit_pages};
use super::gather::{TraceWithSpans, gather, scan};
use super::shipment::{Shipment, pack};
use super::value_counts::ValueCounts;
use crate::error::WriteError;
use crate::limits::PAGE_SPANS;

/// Memory that is reused by the next job. Allocating it again would cost a sixth of the time of a job in page faults
/// (measured).
#[derive(Default)]
pub(super) struct Buffers {
    arena: SpanArena,
    builder: PageBuilder,
    frame: Vec<u8>,
    pub(super) values: ValueCounts,
}

/// A trace of a job, and the followers that get its page.
type ShippedTo = (TraceWithSpans, Arc<[NodeId]>);

/// Writes the traces to pages, and returns the shipments. `followers`, by shard, get the pages with complete traces.
pub(super) fn write_pages(
    shared: &Shared,
    buffers: &mut Buffers,
    kept: Vec<(ShardId, KeptTrace)>,
    followers: &[Arc<[NodeId]>],
) -> Result<Vec<Shipment>, WriteError> {
    let Buffers {
        arena,
        builder,
        frame,
        values,
    } = buffers;
    arena.clear();
    let cardinality = values.of_this_hour(shared);
    let no_followers: Arc<[NodeId]> = Arc::default();
    let traces = gather(shared, arena, frame, kept)?.into_iter();
    let mut traces: Vec<ShippedTo> = traces
        .map(|one| {
            let followers = followers.get(usize::from(one.shard.0));
            // Late spans are merged with the fragments that each node has of the trace. And if spans were lost to a
            // damaged journal, the followers still have them.
            let summary = one.kept.summary.as_ref().filter(|_| !one.kept.stored);
            let counted = summary.map(|summary| summary.span_count as usize);
            let followers = followers.filter(|_| counted == Some(one.spans.len()));
            let followers = Arc::clone(followers.unwrap_or(&no_followers));
            (one, followers)
        })
        .collect();
    // Each page covers a part of the job's time: a search for the newest traces then reads few of them.
    traces.sort_by(|(a, to_a), (b, to_b)| {
        let place = |one: &TraceWithSpans| (one.kept.record.start, one.shard, one.kept.trace_id);
        (&a.kept.tenant, a.kept.bucket, to_a, place(a)).cmp(&(
            &b.kept.tenant,
            b.kept.bucket,
            to_b,
            place(b),
        ))
    });
    let same_pages = |(a, to_a): &ShippedTo, (b, to_b): &ShippedTo| {
        (&a.kept.tenant, a.kept.bucket, to_a) == (&b.kept.tenant, b.kept.bucket, to_b)
    };
    let mut shipments = Vec::new();
    for group in traces.chunk_by_mut(same_pages) {
        shipments.extend(write_group(shared, arena, builder, cardinality, group)?);
    }
    Ok(shipments)
}

/// Writes the pages for traces of one tenant and bucket that go to the same followers.
fn write_group(
    shared: &Shared,
    arena: &SpanArena,
    builder: &mut PageBuilder,
    cardinality: &mut Cardinality,
    group: &mut [ShippedTo],
) -> Result<Vec<Shipment>, WriteError> {
    let Some((first, followers)) = group.first() else {
        return Ok(Vec::new());
    };
    let (tenant, bucket) = (first.kept.tenant.clone(), first.kept.bucket);
    let followers = Arc::clone(followers);
    let mut described: BTreeMap<(ShardId, TraceId), ShippedTrace> = BTreeMap::new();
    let mut pages: Vec<EncodedPage> = Vec::new();
    let mut summaries: Vec<TraceSummary> = Vec::with_capacity(group.len());
    let (mut compared, mut continuing) = (BTreeMap::new(), BTreeSet::new());
    for (one, _) in group {
        if one.spans.is_empty() {
            continue;
        }
        let head = FragmentHead {
            shard: one.shard,
            trace_id: one.kept.trace_id,
            fragment: one.kept.fragment,
            received_at: one.kept.record.decided_at,
        };
        let (node, trace, stored) = (shared.node.0, &head.trace_id, one.kept.stored);
        let (fragment, references) = (head.fragment.0, &one.kept.references);
        tracing::trace!(node, %trace, fragment, ?references, stored, "writing a fragment");
        let spans = arena.iter(&one.spans);
        let spans: Vec<PageSpan<'_>> = spans
            .map(|(context, span)| PageSpan { context, span })
            .collect();
        builder.push(head, &spans)?;
        if !followers.is_empty() {
            described.insert((one.shard, one.kept.trace_id), one.shipped());
        }
        summaries.extend(summarise(shared, arena, one)?);
        compared.extend(one.compared.clone().map(|it| (head.trace_id, it)));
        // A late keep lacks the spans in the journal of a node that is down.
        let lacks_spans = one.spans.len() < one.kept.record.span_count as usize;
        continuing.extend((one.kept.has_earlier || lacks_spans).then_some(head.trace_id));
        if builder.span_count() as usize >= PAGE_SPANS {
            pages.extend(builder.finish_counted(&tenant, cardinality)?);
        }
    }
    pages.extend(builder.finish_counted(&tenant, cardinality)?);
    if pages.is_empty() {
        return Ok(Vec::new());
    }
    let mut write = BlockWrite {
        bucket,
        tenant,
        pages,
        summaries: Vec::new(),
    };
    let shipments = if followers.is_empty() {
        Vec::new()
    } else {
        pack(&write, &described, &followers, &shared.pool)?
    };
    write.summaries = summaries;
    commit_pages(
        shared,
        write,
        &SpansFrom::Journal {
            compared,
            continuing,
        },
    )?;
    Ok(shipments)
}

/// The summary of a fragment, computed from its spans if the shard has none.
fn summarise(
    shared: &Shared,
    arena: &SpanArena,
    one: &mut TraceWithSpans,
) -> Result<Option<TraceSummary>, WriteError> {
    if let Some(summary) = one.kept.summary.take() {
        return Ok(Some(summary));
    }
    let settings = shared.settings.load();
    let Some(batch) = scan(arena, one, &settings) else {
        return Ok(None);
    };
    let state = single_trace_state(shared, &batch, &settings);
    let record = &one.kept.record;
    let name = shared.settings.policy_name(record);
    let Some(mut summary) = state.only_summary(one.kept.fragment, record, name) else {
        return Ok(None);
    };
    summary.bucket = one.kept.bucket;
    Ok(Some(summary))
}
