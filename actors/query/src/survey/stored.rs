//! Counts the traces of the blocks, by their index and by the summaries that it does not have yet.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::Bucket;
use spandrel_model::predicate::Answer;
use spandrel_model::survey::SurveyedTrace;
use spandrel_storage::block::{BlockError, BlockInfo};
use spandrel_storage::index::{IndexError, IndexSnapshot, IndexedTrace, SegmentPart};

use super::count::Count;
use super::matches::Known;
use super::{Halt, Steps};
use crate::sources::{Candidate, SUMMARY_CHUNK};
use crate::{block_error, storage_error};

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
}

impl Steps<'_> {
    pub(super) async fn count_stored(&self) -> Result<(), Halt> {
        let older = self.step(|count| count.blocks()).await?;
        self.repeat(
            BlockWalk {
                older,
                current: None,
            },
            BlockWalk::step,
        )
        .await
    }
}

impl BlockWalk {
    /// Returns false after the last block.
    fn step(&mut self, count: &mut Count) -> Result<bool, PortError> {
        if let Some(OpenBlock { block, index }) = &mut self.current {
            if block.last_sequence > index.up_to_sequence {
                let after = block
                    .last_sequence
                    .saturating_sub(SUMMARY_CHUNK as u64)
                    .max(index.up_to_sequence);
                count.add_summaries(block, after)?;
                block.last_sequence = after;
                return Ok(true);
            }
            if let Some(part) = index.parts.pop() {
                count.add_part(block, &part, &self.older)?;
                return Ok(true);
            }
        }
        let Some(block) = self.older.pop() else {
            return Ok(false);
        };
        self.current = count.open(block)?;
        Ok(true)
    }
}

impl Count {
    /// The blocks that may have traces of the range, the oldest first.
    pub(super) fn blocks(&self) -> Result<Vec<BlockInfo>, PortError> {
        let mut blocks = self
            .shared
            .storage
            .blocks
            .buckets()
            .map_err(storage_error)?;
        let oldest = self.shared.hidden_before(&self.request.tenant);
        blocks.retain(|one| {
            one.bucket >= oldest
                && (one.max_start >= self.request.plan.from || one.unopenable.is_some())
        });
        blocks.sort_by_key(|block| block.bucket);
        Ok(blocks)
    }

    fn open(&mut self, block: BlockInfo) -> Result<Option<OpenBlock>, PortError> {
        if block.unopenable.is_some() {
            self.inspected.unreadable.add_anywhere(1);
            return Ok(None);
        }
        let index = match self.shared.storage.index.snapshot(
            block.bucket,
            block.block_id.into(),
            &self.request.plan,
        ) {
            // A damaged index costs time, not answers.
            Err(IndexError::Corrupt { .. }) => IndexSnapshot::default(),
            index => index.map_err(storage_error)?,
        };
        Ok(Some(OpenBlock { block, index }))
    }

    /// Whether the scan of the columns includes a block.
    fn scans(&self, block: &BlockInfo) -> bool {
        block.min_start < self.request.plan.to
    }

    /// Counts the summaries of a block after a sequence number. A later one covers the earlier ones of its trace.
    fn add_summaries(&mut self, block: &BlockInfo, after: u64) -> Result<(), PortError> {
        let wanted = usize::try_from(block.last_sequence - after).unwrap_or(SUMMARY_CHUNK);
        let summaries = match self
            .shared
            .storage
            .blocks
            .summaries(block.bucket, after, wanted)
        {
            // The hour has expired, or it has moved and its archives count.
            Err(BlockError::NoBlock { .. }) => return Ok(()),
            Err(error @ BlockError::Corrupt { .. }) => {
                tracing::error!(bucket = block.bucket.0, %error, "summaries left out of a survey");
                self.inspected.unreadable.add_anywhere(1);
                return Ok(());
            }
            summaries => summaries.map_err(block_error)?,
        };
        let request = Arc::clone(&self.request);
        for (_, summary) in summaries.iter().rev() {
            if summary.tenant == request.tenant
                && request.plan.admits_start(summary.start)
                && self.seen.insert(summary.trace_id)
                && self.cells.contains(block.bucket, summary.shard)
            {
                let answer = self.judge(
                    summary,
                    self.scans(block) && self.matches.covers_stored(summary.start),
                );
                self.add(
                    (&SurveyedTrace::from(summary), block.bucket),
                    answer,
                    || Candidate::stored(summary, &request),
                );
            }
        }
        Ok(())
    }

    /// Counts some documents of a block's index, and remembers the traces that older blocks may have too.
    fn add_part(
        &mut self,
        block: &BlockInfo,
        part: &SegmentPart,
        older: &[BlockInfo],
    ) -> Result<(), PortError> {
        let request = Arc::clone(&self.request);
        // All versions of a trace have the same start.
        let latest_older = older.iter().map(|one| one.max_start).max();
        let (mut early, mut earliest) = (Vec::new(), request.plan.to);
        let mut visit = |indexed: &IndexedTrace<'_>| {
            let hit = &indexed.hit;
            if self.seen.contains(hit.trace_id) {
                return;
            }
            if Some(hit.start) <= latest_older {
                early.push(hit.trace_id);
                earliest = hit.start;
            }
            if self.cells.contains(block.bucket, hit.shard)
                && request
                    .plan
                    .admits(hit.start, (hit.start, hit.start.plus(hit.duration)))
            {
                let answer = self.judge_indexed(block, indexed);
                self.add((&indexed.trace, block.bucket), answer, || {
                    Candidate::indexed(hit, request.order)
                });
            }
        };
        part.visit(&request.tenant, &request.plan, &mut visit)
            .map_err(storage_error)?;
        let buckets: Vec<Bucket> = older
            .iter()
            .filter(|one| one.max_start >= earliest)
            .map(|one| one.bucket)
            .collect();
        for trace_id in self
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
            is_scanned: self.scans(block) && self.matches.covers_stored(hit.start),
        };
        match self.matches.judge(&self.request.plan, hit.trace_id, known) {
            // Its verification reads the summary.
            Answer::Yes if !indexed.has_facts => Answer::Perhaps,
            answer => answer,
        }
    }
}
