//! Counts the traces that the shards hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_assembler::{ShardSurvey, SurveyedEntry};
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_model::predicate::Answer;
use spandrel_model::search::{SearchOrder, TraceState};
use spandrel_model::summary::TraceSummary;
use spandrel_model::survey::{DroppedTraces, SurveyedTrace};
use spandrel_runtime::AssemblerMessage;

use super::matches::Known;
use super::{Count, TraceSink};
use crate::coverage::Fault;
use crate::limits::{LISTED_SHARDS, STEP_TRACES};
use crate::store::blocks::summaries::judge_summary;
use crate::store::candidates::Candidate;
use crate::store::live::very_late::Lateness;
use crate::store::task::Task;

impl<Sink: TraceSink> Task<Count<Sink>> {
    /// Counts the entries. Returns for each live shard the last record whose verdicts were in effect then.
    pub(crate) async fn count_live(&self) -> Result<BTreeMap<ShardId, Lsn>, Fault> {
        let (store, mut in_effect) = (&self.store, BTreeMap::new());
        let include_dropped = self.state().dropped == DroppedTraces::Included;
        let plan = Arc::clone(&self.state().request.plan);
        for shards in store.shards().chunks(LISTED_SHARDS) {
            let ask = |depth, reply| {
                AssemblerMessage::Survey(
                    ShardSurvey {
                        tenant: store.tenant.clone(),
                        plan: Arc::clone(&plan),
                        depth,
                        include_dropped,
                    },
                    reply,
                )
            };
            let mut lists = store.ask_shards(shards, ask).await?;
            let live = lists
                .iter()
                .filter(|(shard, _)| store.share.part.live.contains(*shard));
            in_effect.extend(live.map(|(shard, list)| (*shard, list.in_effect)));
            self.walk(move |count| {
                for (shard, list) in lists.drain(..) {
                    let lateness = count
                        .store
                        .lateness(list.entries.iter().map(|entry| &entry.spans));
                    for (mut entry, lateness) in list.entries.into_iter().zip(lateness) {
                        entry.spans.whole &= lateness == Lateness::None;
                        if lateness != Lateness::Hidden {
                            count.add_entry(shard, entry);
                        }
                    }
                }
                Ok(false)
            })
            .await?;
        }
        Ok(in_effect)
    }
}

impl<Sink: TraceSink> Count<Sink> {
    fn add_entry(&mut self, shard: ShardId, entry: SurveyedEntry) {
        let trace_id = entry.trace.trace_id;
        if !self.seen.insert(trace_id) {
            return;
        }
        if !entry.spans.whole {
            self.continued.insert(trace_id);
        }
        let is_foreign =
            entry.trace.state == TraceState::Kept && !self.store.counts(entry.bucket, shard);
        if is_foreign || entry.trace.start < self.request.plan.from {
            return;
        }
        self.store.note_replayed_keep(&entry.spans);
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
        } else if entry.trace.start < self.request.plan.to {
            Answer::Perhaps
        } else {
            Answer::No
        };
        self.add((&entry.trace, entry.bucket), 1.0, answer, || {
            Candidate::unverified(entry.spans, SearchOrder::Newest)
        });
    }

    /// Counts some entries with late spans, together with the summaries of their traces. Returns whether more are left.
    pub(crate) fn add_late(&mut self) -> Result<bool, PortError> {
        let entries = self
            .late
            .split_off(self.late.len().saturating_sub(STEP_TRACES));
        let ids = entries.iter().map(|entry| entry.trace.trace_id);
        let summaries = self.store.stored_summaries(ids)?;
        for (entry, stored) in entries.into_iter().zip(summaries) {
            let candidate = || Candidate::unverified(entry.spans, SearchOrder::Newest);
            let Some((stored, late)) = stored.zip(entry.late) else {
                self.add(
                    (&entry.trace, entry.bucket),
                    1.0,
                    Answer::Perhaps,
                    candidate,
                );
                continue;
            };
            // The scan leaves out blocks whose spans all start after the range.
            let is_scanned = self.matches.covers_journal
                && self.matches.covers_stored(stored.start, stored.end)
                && stored.end < self.request.plan.to;
            let whole = TraceSummary {
                span_count: late.span_count,
                error_count: late.error_count,
                ..stored.merged(*late)
            };
            let answer = self.judge(&whole, is_scanned);
            self.add(
                (&SurveyedTrace::from(&whole), entry.bucket),
                1.0,
                answer,
                candidate,
            );
        }
        Ok(!self.late.is_empty())
    }

    /// Whether a trace matches, by its summary and by the scans.
    pub(crate) fn judge(&self, summary: &TraceSummary, is_scanned: bool) -> Answer {
        let plan = &self.request.plan;
        let known = Known {
            answer: judge_summary(summary, plan),
            has_services: !summary.truncated,
            is_scanned,
        };
        self.matches.judge(plan, summary.trace_id, known)
    }
}
