//! Reads a sample: the newest traces, and the newest traces of each earlier column.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::ports::{Admin, Query};
use spandrel_model::search::{
    Cursor, FoundTrace, MissingPart, Receipt, SearchAnswer, SearchFilter, SearchRequest,
};

use super::columns::Columns;
use super::sample::{Sample, Sampled};
use super::selection::{Condition, Selection};
use super::shared::SharedSamples;
use crate::analysis::budget::{Budget, in_time};
use crate::limits::SURVEY_COLUMN_TRACES;

/// Samples the traces that a search finds. It runs one search at a time, because the number of concurrent queries per
/// tenant is limited.
pub(crate) struct Surveyor<'a> {
    pub(crate) query: &'a dyn Query,
    /// Names this node in the receipt of a range that was not read in time.
    pub(crate) admin: &'a dyn Admin,
    /// The search. Its limit, cursor and spans per set are ignored.
    pub(crate) request: &'a SearchRequest,
    pub(crate) columns: Columns,
    /// Samples of other queries; `None` to always read a new one.
    pub(crate) shared: Option<&'a SharedSamples>,
}

impl Surveyor<'_> {
    /// A sample of all traces with as many selected ones as possible. Otherwise a few failures among many traces would
    /// be missed.
    pub(super) async fn selected(
        &self,
        selection: &Selection,
        budget: Budget,
    ) -> Result<(Sample, Condition), PortError> {
        let filter = &self.request.filter;
        if let Some(condition) = selection.condition() {
            condition.narrow(filter)?;
        }
        let known = self.known();
        // The shared sample has the failed traces, which were read separately.
        let has_selected = known.is_some() && *selection == Selection::Failed;
        let mut sample = match known {
            Some(known) => Sample::clone(&known),
            None => self.sample(filter, budget.half()).await?,
        };
        let condition = selection.condition();
        let condition = condition.unwrap_or_else(|| Condition::slow(&sample));
        let narrowed = condition.narrow(filter)?;
        let finds_others = !narrowed.is_exact || narrowed.filter == *filter;
        if sample.is_cut && !has_selected && !finds_others && !budget.is_over() {
            let selected = self.sample(&narrowed.filter, budget).await?;
            sample.traces.retain(|one| !condition.admits(&one.found));
            let traces = selected.traces.into_iter();
            let selected_only = traces.filter(|one| condition.admits(&one.found));
            sample.traces.extend(selected_only);
            sample.receipt.add(selected.receipt);
        }
        Ok((sample, condition))
    }

    /// The least duration of the slowest 5 percent, with the receipt of the sample.
    pub(super) async fn slow_nanos(&self, budget: Budget) -> Result<(u64, Receipt), PortError> {
        if let Some(known) = self.known() {
            return Ok((known.slow_nanos(), known.receipt.clone()));
        }
        let sample = self.sample(&self.request.filter, budget).await?;
        Ok((sample.slow_nanos(), sample.receipt))
    }

    /// The shared sample of an earlier query.
    fn known(&self) -> Option<Arc<Sample>> {
        self.shared.and_then(|shared| shared.get(self.request))
    }

    /// Samples the traces that `filter` finds. Its range must be within the columns.
    pub(super) async fn sample(
        &self,
        filter: &SearchFilter,
        budget: Budget,
    ) -> Result<Sample, PortError> {
        let mut sample = Sample {
            traces: Vec::new(),
            is_cut: false,
            receipt: Receipt::empty(filter.from, filter.to),
        };
        let mut request = SearchRequest {
            filter: filter.clone(),
            limit: MAX_SEARCH_LIMIT,
            cursor: None,
            spans_per_set: 0,
            timeout_ms: budget.left_ms(),
            ..self.request.clone()
        };
        let newest = self.search(&request).await?;
        request.cursor = newest.next;
        self.add(&mut sample, newest, 1.0);
        let Some(reached) = request.cursor else {
            return Ok(sample);
        };
        sample.is_cut = true;
        request.limit = SURVEY_COLUMN_TRACES;
        for (from, to) in self.columns.up_to(reached.start) {
            let from = from.max(filter.from);
            if from >= to {
                break;
            }
            if budget.is_over() {
                let unread = self.unread((filter.from, to)).await;
                sample.receipt.add(unread);
                break;
            }
            (request.filter.from, request.filter.to) = (from, to);
            request.timeout_ms = budget.left_ms();
            let answer = self.search(&request).await?;
            let weight = weight((from, to), answer.next, answer.traces.len());
            self.add(&mut sample, answer, weight);
        }
        Ok(sample)
    }

    async fn search(&self, request: &SearchRequest) -> Result<SearchAnswer, PortError> {
        let search = self.query.search(request.clone());
        in_time(request.timeout_ms, search).await
    }

    fn add(&self, sample: &mut Sample, answer: SearchAnswer, stored: f64) {
        let sampled = |found: FoundTrace| Sampled {
            stored,
            // If the sample includes dropped traces, the kept ones do not represent them.
            sent: match found.probability {
                _ if self.request.include_dropped => stored,
                // No sampler chose a linked trace, so the sampled ones already stand for it.
                ..=0.0 => 0.0,
                probability => stored / probability,
            },
            found,
        };
        sample.traces.extend(answer.traces.into_iter().map(sampled));
        sample.receipt.add(answer.receipt);
    }

    /// A receipt for the range that could not be read before the deadline.
    async fn unread(&self, (from, to): (UnixNanos, UnixNanos)) -> Receipt {
        Receipt {
            complete: false,
            missing: vec![MissingPart {
                node: self.admin.status().await.node,
                shards: Vec::new(),
                from,
                to,
                reason: "not counted in time: choose a shorter range or a longer `timeoutMs`"
                    .to_owned(),
            }],
            ..Receipt::empty(from, to)
        }
    }
}

/// The weight of each of the `count` newest traces of a range, which reach back to `next`. The rest of the range is
/// assumed to have as many traces per second. The oldest trace marks the end of the part that was read and is not
/// counted: with it, the estimate would be too high by one in `count`.
fn weight((from, to): (UnixNanos, UnixNanos), next: Option<Cursor>, count: usize) -> f64 {
    let Some(next) = next else {
        return 1.0;
    };
    // Exact for ranges of up to 104 days and nearly exact for longer ones. A page has at most 1,000 traces.
    #[allow(clippy::cast_precision_loss)]
    let (whole, read, count) = (
        to.since(from) as f64,
        to.since(next.start).max(1) as f64,
        count.max(1) as f64,
    );
    (whole / read * (count - 1.0) / count).max(1.0)
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::TraceId;

    use super::*;

    #[test]
    fn weights_cover_the_unread_part_of_a_column() {
        let range = (UnixNanos(1_000), UnixNanos(2_000));
        let next = |start| {
            Some(Cursor {
                rank: start,
                trace_id: TraceId([1; 16]),
            })
        };
        assert!((weight(range, None, 7) - 1.0).abs() < 1e-9);
        // one trace every 2 ns: 500 in total
        let each = weight(range, next(1_800), 100);
        assert!((each * 100.0 - 495.0).abs() < 1e-6, "{each}");
        assert!((weight(range, next(1_000), 100) - 1.0).abs() < 1e-9);
    }
}
