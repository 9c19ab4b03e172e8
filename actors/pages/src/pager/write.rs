//! Writes the pages of a paging job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_assembler::{KeptTrace, PagedTrace};
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, Site, SpanArena, single_trace_state};
use spandrel_storage::block::{BlockWriteBuilder, PageMemory};
use spandrel_storage::page::{Cardinality, PageSpan};

use super::commit::{SpansFrom, commit_pages};
use super::gather::{TraceWithSpans, gather, scan};
use super::shipment::{Shipment, pack};
use super::stored_spans::remove_stored_spans;
use super::value_counts::ValueCounts;
use crate::error::WriteError;

/// Memory that is reused by the next job. Allocating it again would cost a sixth of the time of a job in page faults
/// (measured).
#[derive(Default)]
pub(super) struct Buffers {
    arena: SpanArena,
    page: PageMemory,
    frame: Vec<u8>,
    pub(super) values: ValueCounts,
}

/// The traces of a job, and where their pages go.
pub(super) struct Job {
    pub(super) kept: Vec<(ShardId, KeptTrace)>,
    /// By shard, the nodes that get the pages with whole traces.
    pub(super) followers: Vec<Arc<[NodeId]>>,
    /// The job reads no further frame once it holds so many bytes.
    pub(super) most_bytes: usize,
}

/// Traces by their shards.
pub(super) type TracesByShard = BTreeMap<ShardId, Vec<PagedTrace>>;

/// What has become of the traces of a job. Each trace is in one of the three lists.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) written: TracesByShard,
    /// The job was full before their first spans.
    pub(super) postponed: TracesByShard,
    pub(super) failed: TracesByShard,
    /// The last error.
    pub(super) error: Option<Arc<WriteError>>,
    /// Some traces have spans for another job.
    pub(super) has_rest: bool,
    pub(super) shipments: Vec<Shipment>,
}

/// Writes a fragment of each trace. A failure holds up only the traces that it concerns: at most those of one tenant and hour.
pub(super) fn write_pages(shared: &Shared, buffers: &mut Buffers, job: Job) -> Outcome {
    let arena = (&mut buffers.arena, job.most_bytes);
    let traces = gather(shared, arena, &mut buffers.frame, job.kept);
    let mut writer = Writer {
        shared,
        arena: &buffers.arena,
        page: &mut buffers.page,
        cardinality: buffers.values.of_this_hour(shared),
        followers: &job.followers,
        outcome: Outcome::default(),
    };
    let mut blocks = BTreeMap::<_, Vec<_>>::new();
    for trace in traces {
        if trace.failure.is_some() || trace.is_postponed() {
            writer.outcome.note(&trace);
        } else {
            blocks
                .entry((trace.kept.tenant.clone(), trace.kept.bucket))
                .or_default()
                .push(trace);
        }
    }
    for mut traces in blocks.into_values() {
        writer.write_block(&mut traces);
        traces.iter().for_each(|trace| writer.outcome.note(trace));
    }
    writer.outcome
}

impl Outcome {
    fn note(&mut self, trace: &TraceWithSpans) {
        let list = match &trace.failure {
            Some(error) => {
                self.error = Some(Arc::clone(error));
                &mut self.failed
            }
            None if trace.is_postponed() => &mut self.postponed,
            None => &mut self.written,
        };
        list.entry(trace.shard)
            .or_default()
            .push(trace.kept.paged());
        self.has_rest |= trace.kept.has_rest;
    }
}

struct Writer<'a> {
    shared: &'a Shared,
    arena: &'a SpanArena,
    page: &'a mut PageMemory,
    cardinality: &'a mut Cardinality,
    followers: &'a [Arc<[NodeId]>],
    outcome: Outcome,
}

impl Writer<'_> {
    /// Writes traces of one tenant and bucket, and sets the failure of those that were not written.
    fn write_block(&mut self, traces: &mut [TraceWithSpans]) {
        if let Err(error) = remove_stored_spans(self.shared, self.arena, traces) {
            return fail(traces, error.into());
        }
        let followers = self.followers;
        // Each page covers a part of the job's time: a search for the newest traces then reads few of them.
        traces.sort_by_cached_key(|trace| {
            let kept = &trace.kept;
            (
                followers_of(trace, followers),
                kept.record.start,
                trace.shard,
                kept.trace_id,
            )
        });
        let have_same_followers = |trace: &TraceWithSpans, next: &TraceWithSpans| {
            followers_of(trace, followers) == followers_of(next, followers)
        };
        for group in traces.chunk_by_mut(have_same_followers) {
            if let Err(error) = self.write_group(group) {
                fail(group, error);
            }
        }
    }

    /// Commits the pages for traces of one tenant and bucket that go to the same followers.
    fn write_group(&mut self, group: &mut [TraceWithSpans]) -> Result<(), WriteError> {
        let (shared, arena) = (self.shared, self.arena);
        let Some(first) = group.first() else {
            return Ok(());
        };
        let followers = followers_of(first, self.followers);
        let block = (first.kept.tenant.clone(), first.kept.bucket);
        let mut builder = BlockWriteBuilder::new(
            block,
            shared.env.page_sizes.page,
            self.page,
            self.cardinality,
        );
        let (mut described, mut compared, mut continuing) =
            (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        let may_continue = shared.storage.may_continue();
        for trace in group.iter_mut().filter(|trace| !trace.spans.is_empty()) {
            let id = trace.kept.trace_id;
            let Some(summary) = summarise(shared, arena, trace) else {
                trace.failure = Some(Arc::new(WriteError::Unscannable(id)));
                continue;
            };
            let (node, kept) = (shared.node.0, &trace.kept);
            tracing::trace!(node, trace = %id, fragment = kept.fragment.0, references = ?kept.references, kept.stored, "writing a fragment");
            // A keep that follows a drop names all earlier records of its trace.
            let is_doubtful = kept.is_unchecked && !kept.record.follows_drop();
            let may_have_earlier = kept.has_earlier || (is_doubtful && may_continue(&summary));
            let spans = arena
                .iter(&trace.spans)
                .map(|(context, span)| PageSpan { context, span });
            builder.push(summary, kept.record.decided_at, &Vec::from_iter(spans))?;
            if followers.is_some() {
                described.insert((trace.shard, id), trace.shipped());
            }
            compared.extend(trace.compared.clone().map(|compared| (id, compared)));
            // A late keep lacks the spans in the journal of a node that is down.
            let lacks_spans = trace.spans.len() < kept.record.span_count as usize
                && (!trace.is_cut || kept.record.follows_drop());
            continuing.extend((may_have_earlier || lacks_spans).then_some(id));
        }
        if shared.env.buggify.triggers(Site::PagingFails) {
            return Err(std::io::Error::other("a simulated failure").into());
        }
        let write = builder.finish()?;
        if write.pages.is_empty() {
            return Ok(());
        }
        let shipments = match followers {
            Some(followers) => pack(&write, &described, followers, &shared.pool)?,
            None => Vec::new(),
        };
        commit_pages(
            shared,
            write,
            &SpansFrom::Journal {
                compared,
                continuing,
            },
        )?;
        self.outcome.shipments.extend(shipments);
        Ok(())
    }
}

fn fail(traces: &mut [TraceWithSpans], error: WriteError) {
    let error = Arc::new(error);
    for trace in traces {
        trace.failure = Some(Arc::clone(&error));
    }
}

/// The nodes that get the page of a trace. Late spans are merged with the fragments that each node has of the trace. And if
/// spans were lost to a damaged journal, the followers still have them.
fn followers_of<'a>(
    trace: &TraceWithSpans,
    by_shard: &'a [Arc<[NodeId]>],
) -> Option<&'a Arc<[NodeId]>> {
    let summary = trace.kept.summary.as_ref().filter(|_| !trace.kept.stored)?;
    let followers = by_shard.get(usize::from(trace.shard.0))?;
    (summary.span_count as usize == trace.spans.len() && !followers.is_empty()).then_some(followers)
}

/// The summary of a fragment, computed from its spans if the shard has none.
fn summarise(
    shared: &Shared,
    arena: &SpanArena,
    trace: &mut TraceWithSpans,
) -> Option<TraceSummary> {
    if let Some(summary) = trace.kept.summary.take() {
        return Some(summary);
    }
    let settings = shared.settings.load();
    let state = single_trace_state(shared, &scan(arena, trace, &settings)?, &settings);
    let kept = &trace.kept;
    let summary = state.only_summary(
        kept.fragment,
        &kept.record,
        shared.settings.policy_name(&kept.record),
    )?;
    Some(TraceSummary {
        bucket: kept.bucket,
        ..summary
    })
}
