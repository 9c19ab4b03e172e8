//! Moves the periods to the trouble, because a change of two minutes hardly moves the means of fifteen. The `counts` are
//! asked first, and then the `traces` that were read. Both only suggest times, which a comparison must confirm.

mod counts;
mod traces;

use spandrel_model::error::PortError;
use spandrel_model::services::Minute;

use super::{AFTER, BEFORE, Compared, Comparer, ExplainRequest};
use crate::analysis::budget::Budget;
use crate::dto::Explanation;
use crate::input::time::Instant;

/// The percent of the time limit for the counts.
const COUNTS_PERCENT: u32 = 10;
/// Trouble may begin at the end of the first minute that stands out, and show in the traces a little later.
const LATE_NANOS: u64 = 3 * Minute::NANOS / 2;

impl Comparer<'_> {
    /// Explains the time of the trouble, or else the requested periods.
    pub(super) async fn compare_at_onset(
        &self,
        request: &ExplainRequest,
        budget: Budget,
    ) -> Result<Explanation, PortError> {
        let onset = counts::periods(self.query, request, budget.share(COUNTS_PERCENT)).await;
        let onset = onset.unwrap_or_default();
        let moved = |periods| ExplainRequest {
            periods,
            are_defaults: false,
            ..request.clone()
        };
        let placed = |answer: Explanation, is_onset: bool| {
            let (start, end) = (answer.period.from.0, answer.period.to.0);
            let other = onset
                .unusual
                .iter()
                .find(|it| it.end <= start || it.start >= end);
            let is_onset = is_onset && !answer.causes.is_empty();
            Explanation {
                is_onset,
                is_over: is_onset && end < request.settled(AFTER).end,
                also_unusual: other.map(|it| [it.start, it.end].map(Instant)),
                ..answer
            }
        };
        for (periods, is_onset) in onset.candidates {
            let (usual_end, start) = (periods[BEFORE].end, periods[AFTER].start);
            let is_greatest = start == onset.unusual[0].start;
            // The last few traces of the baseline may be bad by chance.
            let usual_until = usual_end.minus(start.since(usual_end) / 2);
            let Compared {
                answer, suggested, ..
            } = self.compare(moved(periods), budget.half()).await?;
            if !answer.causes.is_empty() || !is_onset && answer.has_stopped {
                // The counts may notice a slight change late, and then the baseline has its beginning. They know no
                // messages, so they may also begin with an unrelated failure.
                let has_failures = answer.causes.first().is_some_and(|it| it.kind == "errors");
                let truer = suggested.filter(|[_, it]| {
                    is_greatest && it.start < usual_until
                        || is_onset && has_failures && it.start.since(start) > LATE_NANOS
                });
                let better = self.improve(&answer, truer.map(moved), budget).await;
                return Ok(placed(better.unwrap_or(answer), is_onset));
            }
        }
        let Compared {
            answer, suggested, ..
        } = self.compare(request.clone(), budget).await?;
        let better = self.improve(&answer, suggested.map(moved), budget).await;
        Ok(better.map_or(answer, |it| placed(it, true)))
    }

    /// The answer about the suggested periods, if it has found something and hides nothing of the `first`. That one still
    /// holds if this comparison fails.
    async fn improve(
        &self,
        first: &Explanation,
        suggested: Option<ExplainRequest>,
        budget: Budget,
    ) -> Option<Explanation> {
        let mut request = suggested.filter(|_| !budget.is_over())?;
        request.finds_onset = false;
        let second = self.compare(request, budget).await.ok()?;
        let causes = &second.answer.causes;
        let is_better = if causes.is_empty() {
            second.has_suspicion && first.verdict == "unchanged"
        } else {
            first.causes.iter().all(|one| {
                causes
                    .iter()
                    .any(|it| it.service == one.service && it.kind == one.kind)
            })
        };
        is_better.then_some(second.answer)
    }
}
