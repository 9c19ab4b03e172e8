//! Counts dropped traces by one walk over the verdicts in the journal.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId, TraceId};
use spandrel_model::policy::fraction;
use spandrel_model::predicate::Answer;
use spandrel_model::search::{SearchOrder, TraceState};
use spandrel_model::survey::{DroppedTraces, SurveyedTrace};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_storage::journal::{FrameId, RecordKind};

use super::{Count, TraceSink};
use crate::coverage::Fault;
use crate::limits::STEP_FRAMES;
use crate::store::candidates::Candidate;
use crate::store::live::dropped::{dropped_trace, visit_verdicts};
use crate::store::task::Task;

/// The names of policies by their version and number.
type PolicyNames = BTreeMap<(u32, u16), Arc<str>>;

/// A walk from the newest verdict to the oldest.
struct VerdictWalk {
    /// Later verdicts are about traces that were counted as entries.
    in_effect: BTreeMap<ShardId, Lsn>,
    position: Option<FrameId>,
    /// Inherited frames are not in the order of their verdicts. So a first walk over them finds the traces with several
    /// verdicts, each with the last record that its newest verdict has read.
    inherited: BTreeMap<TraceId, Lsn>,
    names: PolicyNames,
}

impl<Sink: TraceSink> Task<Count<Sink>> {
    pub(crate) async fn count_dropped(
        &self,
        in_effect: BTreeMap<ShardId, Lsn>,
    ) -> Result<(), Fault> {
        if self.state().dropped == DroppedTraces::LeftOut || in_effect.is_empty() {
            return Ok(());
        }
        let mut verdicts = VerdictWalk {
            in_effect,
            position: Some(FrameId::BEFORE_OWN),
            inherited: BTreeMap::new(),
            names: PolicyNames::new(),
        };
        self.store.note_earlier_drops();
        let mut is_counting = false;
        self.walk(move |count| {
            let goes_on = verdicts.step(count, is_counting)?;
            if !goes_on && !is_counting {
                (is_counting, verdicts.position) = (true, None);
                return Ok(true);
            }
            Ok(goes_on)
        })
        .await
    }
}

impl VerdictWalk {
    /// Reads some frames. Returns false after the last one.
    fn step(
        &mut self,
        count: &mut Count<impl TraceSink>,
        is_counting: bool,
    ) -> Result<bool, PortError> {
        let (store, mut frames) = (Arc::clone(&count.store), 0);
        let mut walk = store
            .shared
            .storage
            .journal
            .walk_drops_back()
            .continuing(self.position);
        for frame in walk.by_ref().take(STEP_FRAMES) {
            frames += 1;
            visit_verdicts(&store, frame, &self.in_effect, |head, verdict| {
                if self.in_effect.get(&head.shard) < Some(&head.lsn)
                    || verdict.tenant != store.tenant
                {
                    return;
                }
                let may_replace = head.kind.may_replace(verdict);
                if is_counting {
                    let newest = self.inherited.get(&verdict.trace_id);
                    let is_replaced =
                        newest.is_some_and(|lsn| !may_replace || verdict.input_lsn < *lsn);
                    if !is_replaced && count.is_last_drop(head.kind, verdict) {
                        count.add_drop(verdict, &mut self.names);
                    }
                } else if may_replace {
                    let newest = self.inherited.entry(verdict.trace_id).or_default();
                    *newest = verdict.input_lsn.max(*newest);
                }
            })?;
        }

        self.position = walk.position();
        Ok(frames == STEP_FRAMES)
    }
}

impl<Sink: TraceSink> Count<Sink> {
    /// Whether a verdict drops its trace for good.
    fn is_last_drop(&mut self, kind: RecordKind, verdict: &VerdictRecord) -> bool {
        let is_drop = verdict.verdict == Verdict::Drop;
        if kind.may_replace(verdict) {
            self.seen.insert(verdict.trace_id) && is_drop
        } else {
            is_drop && !self.seen.contains(verdict.trace_id)
        }
    }

    fn add_drop(&mut self, verdict: &VerdictRecord, names: &mut PolicyNames) {
        if !self.request.plan.admits((verdict.start, verdict.end)) {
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
            policy: &**name.or_insert_with(|| self.store.shared.settings.policy_name(verdict)),
            root: [""; 2],
        };
        if self.dropped == DroppedTraces::ByVerdict {
            return self.sink.add_matching(&trace, 1.0);
        }
        let store = Arc::clone(&self.store);
        self.add((&trace, verdict.bucket), 1.0, Answer::Perhaps, || {
            Candidate::unverified(dropped_trace(&store, verdict), SearchOrder::Newest)
        });
    }
}
