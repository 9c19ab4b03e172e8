//! Lists the entries of a shard for a survey.

use std::sync::Arc;

use spandrel_model::ids::{Bucket, Lsn, TenantId};
use spandrel_model::policy::fraction;
use spandrel_model::predicate::Answer;
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::summary::TraceSummary;
use spandrel_model::survey::SurveyedTrace;

use super::{Depth, PolicyName, UnverifiedTrace};
use crate::entry::{Entry, Phase};
use crate::listing::bucket_and_probability;
use crate::state::ShardState;

/// The question of a survey to one shard.
#[derive(Debug, Clone)]
pub struct ShardSurvey {
    pub tenant: TenantId,
    pub plan: Arc<SearchPlan>,
    pub depth: Depth,
    /// Also list the dropped traces that have an entry again because of late spans.
    pub include_dropped: bool,
}

/// The answer of a shard.
#[derive(Debug, Default)]
pub struct SurveyedEntries {
    /// The entries that may match.
    pub entries: Vec<SurveyedEntry>,
    /// The verdicts in the journal up to this record are in effect. The actor of the shard sets it.
    pub in_effect: Lsn,
}

/// An entry that may match.
#[derive(Debug)]
pub struct SurveyedEntry {
    /// Its facts, which are those of the trace if `spans` is whole.
    pub trace: SurveyedTrace,
    pub answer: Answer,
    /// Classes or attributes were left out for lack of room.
    pub is_truncated: bool,
    /// The bucket of the block that gets its spans if the trace is kept.
    pub bucket: Bucket,
    /// The way to its spans.
    pub spans: UnverifiedTrace,
    /// The summary of its spans with the counts of the whole trace, if all other spans are in blocks and these are known.
    pub late: Option<Box<TraceSummary>>,
}

impl ShardState {
    /// The entries that may match a survey, and those whose outdated versions in blocks may.
    #[must_use]
    pub fn survey(&self, survey: &ShardSurvey, policy_name: PolicyName<'_>) -> Vec<SurveyedEntry> {
        let number = self
            .tenants
            .iter()
            .position(|known| *known == survey.tenant);
        let resolved = self.resolve(&survey.plan);
        let entries = self.entries().filter(|entry| {
            Some(entry.tenant as usize) == number
                && survey.depth.includes(entry)
                && (survey.include_dropped || entry.dropped_by().is_none())
                && super::touches(&survey.plan, entry)
        });
        let judged = entries.map(|entry| (entry, resolved.judge(entry)));
        let possible =
            judged.filter(|(entry, answer)| *answer != Answer::No || resolved.has_outgrown(entry));
        possible
            .map(|(entry, answer)| self.surveyed(entry, answer, policy_name))
            .collect()
    }

    fn surveyed(
        &self,
        entry: &Entry,
        answer: Answer,
        policy_name: PolicyName<'_>,
    ) -> SurveyedEntry {
        let spans = self.unverified(entry, policy_name);
        let policy = || Arc::clone(&spans.sampling.policy);
        let late = match &entry.phase {
            Phase::Kept(kept) if kept.stored && !entry.rows.is_empty() => {
                self.reopened.history(entry).map(|history| {
                    let mut summary = self.summary(entry, Lsn(0), &kept.record, policy());
                    (summary.span_count, summary.error_count) = history.counts();
                    Box::new(summary)
                })
            }
            _ => None,
        };
        let trace = SurveyedTrace {
            trace_id: entry.trace_id,
            start: spans.extent.0,
            duration: spans.extent.1.since(spans.extent.0),
            span_count: entry.span_count(),
            error_count: entry.error_count,
            state: spans.state,
            probability: fraction(spans.sampling.probability),
            policy: policy(),
            root: self
                .root(entry)
                .map(|root| [root.service, root.operation])
                .unwrap_or_default(),
        };
        SurveyedEntry {
            trace,
            answer,
            is_truncated: entry.truncated,
            bucket: bucket_and_probability(entry).0,
            spans,
            late,
        }
    }
}
