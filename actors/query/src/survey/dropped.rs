//! Counts dropped traces by one walk over the verdicts in the journal.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_model::policy::fraction;
use spandrel_model::predicate::Answer;
use spandrel_model::search::{SearchOrder, TraceState};
use spandrel_model::survey::{DroppedTraces, SurveyedTrace};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_storage::journal::{FrameId, RecordKind};

use super::count::Count;
use super::{Halt, Steps};
use crate::dropped::{dropped_trace, visit_verdicts};
use crate::limits::STEP_FRAMES;
use crate::sources::Candidate;
use crate::verify::Inspected;

/// The names of policies by their version and number.
type PolicyNames = BTreeMap<(u32, u16), Arc<str>>;

/// A walk from the newest verdict to the oldest.
struct VerdictWalk {
    /// Later verdicts are about traces that were counted as entries.
    in_effect: BTreeMap<ShardId, Lsn>,
    position: Option<FrameId>,
    names: PolicyNames,
}

impl Steps<'_> {
    pub(super) async fn count_dropped(
        &self,
        in_effect: BTreeMap<ShardId, Lsn>,
    ) -> Result<(), Halt> {
        if !self.request.include_dropped || in_effect.is_empty() {
            return Ok(());
        }
        self.repeat(
            VerdictWalk {
                in_effect,
                position: None,
                names: PolicyNames::new(),
            },
            VerdictWalk::step,
        )
        .await
    }
}

impl VerdictWalk {
    /// Reads some frames. Returns false after the last one.
    fn step(&mut self, count: &mut Count) -> Result<bool, PortError> {
        let (shared, mut inspected, mut frames) =
            (Arc::clone(&count.shared), Inspected::default(), 0);
        let mut walk = shared
            .storage
            .journal
            .walk_drops_back()
            .continuing(self.position);
        for frame in walk.by_ref().take(STEP_FRAMES) {
            frames += 1;
            visit_verdicts(
                &shared,
                frame,
                &self.in_effect,
                &mut inspected,
                |head, verdict| {
                    if self.in_effect.get(&head.shard) >= Some(&head.lsn)
                        && count.is_last_drop(head.kind, verdict)
                    {
                        count.add_drop(verdict, &mut self.names);
                    }
                },
            )?;
        }
        count
            .inspected
            .unreadable
            .add_anywhere(inspected.unreadable.count);
        self.position = walk.position();
        Ok(frames == STEP_FRAMES)
    }
}

impl Count {
    /// Whether a verdict drops a trace of the tenant for good.
    fn is_last_drop(&mut self, kind: RecordKind, verdict: &VerdictRecord) -> bool {
        let is_drop = verdict.verdict == Verdict::Drop;
        if verdict.tenant != self.request.tenant {
            false
        } else if kind.may_replace(verdict) {
            self.seen.insert(verdict.trace_id) && is_drop
        } else {
            is_drop && !self.seen.contains(verdict.trace_id)
        }
    }

    fn add_drop(&mut self, verdict: &VerdictRecord, names: &mut PolicyNames) {
        if !self
            .request
            .plan
            .admits(verdict.start, (verdict.start, verdict.end))
        {
            return;
        }
        let name = names.entry((verdict.policy_version, verdict.policy));
        let trace = SurveyedTrace {
            trace_id: verdict.trace_id,
            start: verdict.start,
            duration: verdict.end.since(verdict.start),
            span_count: verdict.span_count,
            error_count: 0,
            state: TraceState::Dropped,
            probability: fraction(verdict.probability),
            policy: &**name.or_insert_with(|| self.shared.settings.policy_name(verdict)),
            root: [""; 2],
        };
        if self.dropped == DroppedTraces::ByVerdict {
            return self.survey.add(&trace, 1.0);
        }
        let shared = Arc::clone(&self.shared);
        self.add((&trace, verdict.bucket), Answer::Perhaps, || {
            Candidate::unverified(dropped_trace(&shared, verdict), SearchOrder::Newest)
        });
    }
}
