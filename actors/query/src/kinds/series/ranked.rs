//! Runs the passes of `topk` and `bottomk` over more series than an answer may have.

use spandrel_model::error::PortError;
use spandrel_model::query::Rank;
use spandrel_model::search::add_missing;
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::Stage;
use tokio::time::Instant;

use super::sums::Sums;
use crate::coordinator::{Coordinator, Counted};

impl Coordinator {
    /// Counts all cells once for each part of the series that fits in memory. The sums have the winners of all passes.
    pub(super) async fn count_ranked(
        &self,
        mut request: SeriesRequest,
        rank: (Rank, usize),
        deadline: Instant,
    ) -> Result<Counted<Sums>, PortError> {
        // Each of so many values is too rare for a sample.
        (request.query.sample, request.options.ranked_from) = (false, Some(0));
        let mut earlier: Option<Counted<Sums>> = None;
        loop {
            let (began, mut pass) = (Instant::now(), self.count_spans(&request, deadline).await?);
            let (size, before) = (pass.sums.memory_bytes(), earlier.take());
            let end = move || end_pass(&mut pass, before, rank).map(|next| (pass, next));
            let (mut pass, next) = self.local().shared.compute(Stage::Query, size, end).await?;
            let Some(next) = next else { return Ok(pass) };
            // A pass that is cut short would let wrong values compete with the right ones.
            if Instant::now() + began.elapsed() * 5 / 4 >= deadline {
                let percent = 100.0 * f64::from(next) / f64::from(u32::MAX);
                let reason = format!(
                    "only about {percent:.0} % of the series were ranked in time: allow more time, or ask for a shorter range"
                );
                pass.receipt.add_reasons(self.parts.node, [reason]);
                return Ok(pass);
            }
            (earlier, request.options.ranked_from) = (Some(pass), Some(next));
        }
    }
}

/// Returns the hash at which the next pass begins.
fn end_pass(
    pass: &mut Counted<Sums>,
    mut earlier: Option<Counted<Sums>>,
    rank: (Rank, usize),
) -> Result<Option<u32>, PortError> {
    let winners = earlier.as_mut().and_then(|it| it.sums.accumulators.pop());
    let next = pass.sums.accumulators[0].end_pass(winners, rank)?;
    if let Some(earlier) = earlier {
        pass.receipt.add(earlier.receipt);
        add_missing(&mut pass.lacking, earlier.lacking);
    }
    pass.sums.pay().map(|()| next)
}
