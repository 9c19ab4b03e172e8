//! Counts the traces of the blocks, by their index and by the summaries that it does not have yet.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::predicate::Answer;
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::survey::SurveyedTrace;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::{IndexError, IndexSnapshot, IndexedTrace, SegmentPart};

use super::matches::Known;
use super::sample::Draw;
use super::{Count, TraceSink};
use crate::coverage::{Fault, overlap};
use crate::store::blocks::summaries::SUMMARY_CHUNK;
use crate::store::candidates::Candidate;
use crate::store::port::storage_error;
use crate::store::task::Task;

/// The blocks that are left to count.
struct BlockWalk {
    /// The last one comes next.
    older: Vec<BlockInfo>,
    current: Option<OpenBlock>,
}

/// The rest of a block.
struct OpenBlock {
    /// Its `last_sequence` is that of the newest summary that is left.
    block: BlockInfo,
    index: IndexSnapshot,
    /// Some of its documents were skipped.
    is_sampled: bool,
    /// Its traces from earlier hours are read again, only to remember them.
    is_reread: bool,
}

impl<Sink: TraceSink> Task<Count<Sink>> {
    pub(crate) async fn count_stored(&self) -> Result<(), Fault> {
        let older = self.step(|count, _| Ok(count.blocks()?)).await?;
        let mut blocks = BlockWalk {
            older,
            current: None,
        };
        self.walk(move |count| blocks.step(count)).await
    }
}

impl BlockWalk {
    /// Returns false after the last block.
    fn step(&mut self, count: &mut Count<impl TraceSink>) -> Result<bool, PortError> {
        if let Some(OpenBlock {
            block,
            index,
            is_sampled,
            is_reread,
        }) = &mut self.current
        {
            if block.last_sequence > index.up_to_sequence {
                let after = block
                    .last_sequence
                    .saturating_sub(SUMMARY_CHUNK as u64)
                    .max(index.up_to_sequence);
                count.add_summaries(block, after);
                block.last_sequence = after;
                return Ok(true);
            }
            if let Some(part) = index.parts.pop() {
                if *is_reread {
                    count.add_part(block, (&part, None), &self.older)?;
                    return Ok(true);
                }
                let in_block = index
                    .parts
                    .iter()
                    .map(|one| u64::from(one.documents()))
                    .sum();
                let older = self.older.iter().map(|one| count.likely_traces(one)).sum();
                if let Some(draw) = count.sample.draw(part.documents(), in_block, older) {
                    *is_sampled |= draw.thinning > 1 || draw.weight > 1.0;
                    if *is_sampled {
                        count.sink.note_sample();
                    }
                    count.add_part(block, (&part, Some(&draw)), &self.older)?;
                }
                return Ok(true);
            }
            // Otherwise the older versions of skipped traces would count, although the sample stands for them already.
            if *is_sampled && !*is_reread && !self.older.is_empty() {
                let to = block.bucket.start(count.store.port.bucket_nanos());
                index.parts = count
                    .index_of(block, true, to.min(count.request.plan.to))?
                    .parts;
                *is_reread = true;
                return Ok(true);
            }
        }
        let Some(block) = self.older.pop() else {
            return Ok(false);
        };
        self.current = Some(count.open(block, &self.older)?);
        Ok(true)
    }
}

impl<Sink: TraceSink> Count<Sink> {
    /// The blocks that may have versions of traces in the range, the oldest first. A later one may have only a root that
    /// starts before it.
    pub(crate) fn blocks(&self) -> Result<Vec<BlockInfo>, PortError> {
        let from = self.request.plan.from;
        Ok(self
            .store
            .blocks(from)?
            .into_iter()
            .skip_while(|one| one.max_start < from)
            .collect())
    }

    fn open(&self, block: BlockInfo, older: &[BlockInfo]) -> Result<OpenBlock, PortError> {
        let plan = &self.request.plan;
        // A trace that lasts into the range may have a version in an older block that starts there.
        let overlaps = !older.is_empty() || self.indexed_from > plan.from;
        Ok(OpenBlock {
            index: self.index_of(&block, overlaps, plan.to)?,
            block,
            is_sampled: false,
            is_reread: false,
        })
    }

    /// The wanted documents of a block that start before a time.
    fn index_of(
        &self,
        block: &BlockInfo,
        overlaps: bool,
        to: UnixNanos,
    ) -> Result<IndexSnapshot, PortError> {
        let plan = SearchPlan {
            from: self.indexed_from,
            to,
            overlaps,
            ..SearchPlan::clone(&self.request.plan)
        };
        match self
            .store
            .shared
            .storage
            .index
            .snapshot(block.bucket, block.block_id.into(), &plan)
        {
            // A damaged index costs time, not answers.
            Err(IndexError::Corrupt { .. }) => Ok(IndexSnapshot::default()),
            index => index.map_err(storage_error),
        }
    }

    /// The traces that a block has in the range, if they are spread evenly over its starts, or over its hour.
    fn likely_traces(&self, block: &BlockInfo) -> u64 {
        let (plan, hour) = (&self.request.plan, self.store.port.bucket_nanos());
        let within = block
            .max_start
            .min(plan.to)
            .since(block.min_start.max(self.indexed_from));
        let all = block.max_start.since(block.min_start).clamp(1, hour);
        let traces =
            u128::from(block.last_sequence) * u128::from(within.min(all)) / u128::from(all);
        traces.try_into().unwrap_or(block.last_sequence)
    }

    /// Whether the scan of the columns includes a block.
    fn scans(&self, block: &BlockInfo) -> bool {
        block.min_start < self.request.plan.to
    }

    /// Counts the summaries of a block after a sequence number. A later one covers the earlier ones of its trace.
    fn add_summaries(&mut self, block: &BlockInfo, after: u64) {
        let wanted = usize::try_from(block.last_sequence - after).unwrap_or(SUMMARY_CHUNK);
        let summaries = self
            .store
            .shared
            .storage
            .blocks
            .summaries(block.bucket, after, wanted);
        let summaries = self
            .store
            .unless_damaged(summaries, block)
            .unwrap_or_default();
        let request = Arc::clone(&self.request);
        for (_, summary) in summaries.iter().rev() {
            if summary.tenant == request.tenant
                && overlap(&(summary.start..=summary.end), &self.store.starts)
                && self.seen.insert(summary.trace_id)
                && summary.end >= self.indexed_from
                && self.store.counts(block.bucket, summary.shard)
            {
                let answer = self.judge(
                    summary,
                    self.scans(block) && self.matches.covers_stored(summary.start, summary.end),
                );
                self.add(
                    (&SurveyedTrace::from(summary), block.bucket),
                    1.0,
                    answer,
                    || Candidate::stored(summary, &request),
                );
            }
        }
    }

    /// Counts the drawn documents of a part of the index, if any, and remembers the traces that older blocks may have too.
    fn add_part(
        &mut self,
        block: &BlockInfo,
        (part, draw): (&SegmentPart, Option<&Draw>),
        older: &[BlockInfo],
    ) -> Result<(), PortError> {
        let request = Arc::clone(&self.request);
        // An older version of a trace starts no earlier.
        let latest_older = older.iter().map(|one| one.max_start).max();
        let (mut early, mut earliest) = (Vec::new(), request.plan.to);
        let mut visit = |indexed: &IndexedTrace<'_>| {
            let hit = &indexed.hit;
            if hit.start.plus(hit.duration) < self.indexed_from || self.seen.contains(hit.trace_id)
            {
                return;
            }
            if Some(hit.start) <= latest_older {
                early.push(hit.trace_id);
                earliest = hit.start;
            }
            if let Some(draw) = draw
                && self.store.counts(block.bucket, hit.shard)
                && request
                    .plan
                    .admits((hit.start, hit.start.plus(hit.duration)))
            {
                let answer = self.judge_indexed(block, indexed);
                let weight = f64::from(indexed.weight) * draw.weight;
                if answer != Answer::No && request.plan.admits_id(hit.trace_id) {
                    self.sample.matches += weight;
                }
                self.add((&indexed.trace, block.bucket), weight, answer, || {
                    Candidate::indexed(hit, request.order)
                });
            }
        };
        part.visit(
            &request.tenant,
            &request.plan,
            draw.map_or(1, |draw| draw.thinning),
            &mut visit,
        )
        .map_err(storage_error)?;
        let buckets: Vec<Bucket> = older
            .iter()
            .filter(|one| one.max_start >= earliest)
            .map(|one| one.bucket)
            .collect();
        for trace_id in
            self.store
                .shared
                .storage
                .blocks
                .possible_in(&buckets, &request.tenant, early)
        {
            self.seen.insert(trace_id);
        }
        Ok(())
    }

    fn judge_indexed(&self, block: &BlockInfo, indexed: &IndexedTrace<'_>) -> Answer {
        let hit = &indexed.hit;
        let known = Known {
            answer: if hit.exact {
                Answer::Yes
            } else {
                Answer::Perhaps
            },
            has_services: indexed.has_terms,
            is_scanned: self.scans(block)
                && self
                    .matches
                    .covers_stored(hit.start, hit.start.plus(hit.duration)),
        };
        self.matches.judge(&self.request.plan, hit.trace_id, known)
    }
}
