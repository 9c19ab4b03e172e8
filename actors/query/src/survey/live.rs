//! Counts the traces that the shards hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_assembler::{ShardSurvey, SurveyedEntry};
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_model::predicate::Answer;
use spandrel_model::search::{SearchOrder, TraceState};
use spandrel_model::summary::TraceSummary;
use spandrel_model::survey::{DroppedTraces, SurveyedTrace};
use spandrel_runtime::AssemblerMessage;
use tokio::time::timeout_at;

use super::count::Count;
use super::matches::Known;
use super::{Halt, Steps};
use crate::limits::{LISTED_SHARDS, STEP_TRACES};
use crate::port::stored_summaries;
use crate::sources::{Candidate, judge_summary};

impl Steps<'_> {
    /// Counts the entries. Returns for each live shard the last record whose verdicts were in effect then.
    pub(super) async fn count_live(&self) -> Result<BTreeMap<ShardId, Lsn>, Halt> {
        let include_dropped = self.count.lock().dropped == DroppedTraces::Included;
        let mut in_effect = BTreeMap::new();
        for shards in Vec::from_iter(self.part.stored.iter()).chunks(LISTED_SHARDS) {
            let lists = shards.iter().map(|&shard| {
                let (tenant, plan) = (self.request.tenant.clone(), Arc::clone(&self.request.plan));
                let survey = ShardSurvey {
                    tenant,
                    plan,
                    depth: self.part.depth(shard),
                    include_dropped,
                };
                self.port
                    .ask(shard, |reply| AssemblerMessage::Survey(survey, reply))
            });
            let lists = timeout_at(self.deadline, futures_util::future::try_join_all(lists)).await;
            let lists = Vec::from_iter(
                shards
                    .iter()
                    .copied()
                    .zip(lists.map_err(|_| Halt::OutOfTime)??),
            );
            let live = lists
                .iter()
                .filter(|(shard, _)| self.part.live.contains(*shard));
            in_effect.extend(live.map(|(shard, list)| (*shard, list.in_effect)));
            let add = |count: &mut Count| {
                for (shard, list) in lists {
                    list.entries
                        .into_iter()
                        .for_each(|entry| count.add_entry(shard, entry));
                }
                Ok(())
            };
            self.step(add).await?;
        }
        Ok(in_effect)
    }
}

impl Count {
    fn add_entry(&mut self, shard: ShardId, entry: SurveyedEntry) {
        let trace_id = entry.trace.trace_id;
        self.seen.insert(trace_id);
        if entry.trace.state == TraceState::Kept && !self.cells.contains(entry.bucket, shard) {
            return;
        }
        if entry.late.is_some() {
            return self.late.push(entry);
        }
        let known = Known {
            answer: entry.answer,
            has_services: !entry.is_truncated,
            is_scanned: self.matches.covers_journal,
        };
        let answer = if entry.spans.whole {
            self.matches.judge(&self.request.plan, trace_id, known)
        } else {
            Answer::Perhaps
        };
        self.add((&entry.trace, entry.bucket), answer, || {
            Candidate::unverified(entry.spans, SearchOrder::Newest)
        });
    }

    /// Counts some entries with late spans, together with the summaries of their traces. Returns whether more are left.
    pub(super) fn add_late(&mut self) -> bool {
        let entries = self
            .late
            .split_off(self.late.len().saturating_sub(STEP_TRACES));
        let ids = entries.iter().map(|entry| entry.trace.trace_id);
        let summaries = stored_summaries(&self.shared, &self.request.tenant, ids);
        for (entry, stored) in entries.into_iter().zip(summaries) {
            let candidate = || Candidate::unverified(entry.spans, SearchOrder::Newest);
            let Some((stored, late)) = stored.zip(entry.late) else {
                self.add((&entry.trace, entry.bucket), Answer::Perhaps, candidate);
                continue;
            };
            // The scan leaves out blocks whose spans all start after the range.
            let is_scanned = self.matches.covers_journal
                && self.matches.covers_stored(stored.start)
                && stored.end < self.request.plan.to;
            // The entry may repeat stored spans, so its own count only once they are in a block.
            let whole = TraceSummary {
                span_count: stored.span_count.max(late.span_count),
                ..stored.merged(*late)
            };
            let answer = self.judge(&whole, is_scanned);
            self.add(
                (&SurveyedTrace::from(&whole), entry.bucket),
                answer,
                candidate,
            );
        }
        !self.late.is_empty()
    }

    /// Whether a trace matches, by its summary and by the scans.
    pub(super) fn judge(&self, summary: &TraceSummary, is_scanned: bool) -> Answer {
        let plan = &self.request.plan;
        let known = Known {
            answer: judge_summary(summary, plan),
            has_services: !summary.truncated,
            is_scanned,
        };
        self.matches.judge(plan, summary.trace_id, known)
    }
}
