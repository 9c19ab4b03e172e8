//! Time series and cost.

mod cached;
mod divided;
pub(crate) mod message;
pub(crate) mod peer;
mod ranked;
pub(crate) mod selection;
pub(crate) mod sums;

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::evaluate::{Accumulator, SeriesError, check_series, finish};
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::limits::MAX_EXEMPLARS;
use spandrel_model::search::add_missing;
use spandrel_model::series::{
    CostAnswer, CostBy, CostRequest, SeriesAnswer, SeriesRequest, sample_note,
};
use spandrel_runtime::{Shared, Stage};

use self::selection::leave_out_placeholders;
use self::sums::Sums;
use crate::coordinator::{Admitted, CellQuery, Coordinator, Counted, Weight};
use crate::coverage::Times;
use crate::limits::{MAX_SERIES_FRAME_BYTES, SERIES_ANSWER_FACTOR};
use crate::store::{Reading, Store};

impl Coordinator {
    pub(crate) async fn compute(&self, request: SeriesRequest) -> Result<SeriesAnswer, PortError> {
        check_series(&request.query, request.steps)?;
        let (request, counted, query) = self.count_in_turn(request).await?;
        let mut answer = self.answer_series(request, counted).await?;
        query.conclude(&mut answer.receipt, None);
        Ok(answer)
    }

    pub(crate) async fn add_up_cost(&self, request: CostRequest) -> Result<CostAnswer, PortError> {
        if let CostBy::Field(field) = &request.by
            && field.needs_trace()
        {
            let message = format!(
                "`{field}` depends on the whole trace, and cost is counted span by span: use an attribute, or a field such as `name`"
            );
            return Err(PortError::invalid("by", message));
        }
        let (_, counted, query) = self.count_in_turn(request.into()).await?;
        let read_share = read_share(&counted);
        let (mut sums, mut receipt) = (counted.sums, counted.receipt);
        let (size, is_journal_sampled) = (sums.memory_bytes(), sums.is_journal_sampled);
        let work = move || {
            let only = sums.accumulators.pop().ok_or(SeriesError::Mismatch);
            (only.and_then(Accumulator::into_costs), sums.memory)
        };
        let (costs, _memory) = self.local().shared.compute(Stage::Query, size, work).await;
        query.conclude(&mut receipt, None);
        Ok(CostAnswer {
            costs: costs?,
            read_share,
            is_journal_sampled,
            receipt,
        })
    }

    /// Waits for a turn of the tenant and counts. Returns the request as it was counted, and the turn for the rest of the work.
    async fn count_in_turn(
        &self,
        request: SeriesRequest,
    ) -> Result<(SeriesRequest, Counted<Sums>, Admitted<'_>), PortError> {
        let mut turn = self
            .admit(
                ("series", Weight::Scan),
                (&request.tenant, range_of(&request)),
                request.timeout_ms,
            )
            .await?;
        let exemplars = request.exemplars.min(MAX_EXEMPLARS);
        let mut request = SeriesRequest {
            exemplars: if request.query.exemplars {
                exemplars
            } else {
                0
            },
            query: turn.with_hashes(request.query),
            ..request
        };
        leave_out_placeholders(&mut request.query);
        let ranking = request.query.ranking();
        let mut counted = match (self.count_spans(&request, turn.deadline).await, ranking) {
            (Err(limit), Some(rank)) if limit.class == ErrorClass::Invalid => {
                self.count_ranked(request.clone(), rank, turn.deadline)
                    .await?
            }
            (counted, _) => counted?,
        };
        add_missing(&mut counted.receipt.missing, counted.lacking.drain(..));
        Ok((request, counted, turn))
    }

    async fn answer_series(
        &self,
        request: SeriesRequest,
        counted: Counted<Sums>,
    ) -> Result<SeriesAnswer, PortError> {
        let mut notes = self.notes(&request, &counted);
        let read_share = read_share(&counted);
        notes.extend(
            read_share
                .map(|share| format!("{}; `with(sample=false)` reads all", sample_note(share))),
        );
        let Counted {
            mut sums, receipt, ..
        } = counted;
        let is_estimate = sums.is_weighted || sums.is_journal_sampled || read_share.is_some();
        let size = sums.memory_bytes();
        sums.memory.resize(SERIES_ANSWER_FACTOR * size)?;
        let work = move || (finish(&request.query, sums.accumulators), sums.memory);
        let (finished, _memory) = self.local().shared.compute(Stage::Query, size, work).await;
        let (series, of_values) = finished?;
        notes.extend(of_values);
        Ok(SeriesAnswer {
            series,
            is_estimate,
            read_share,
            notes,
            receipt,
        })
    }

    /// Explains the values, unless they count every span that was sent.
    fn notes(&self, request: &SeriesRequest, counted: &Counted<Sums>) -> Vec<String> {
        let (shared, tenant) = (&self.local().shared, &request.tenant);
        let (limits, (from, _)) = (shared.quotas.last_limits(), request.steps.covered());
        let weighted = "values are extrapolated from sampled traces: a span counts for the inverse of its \
             probability to be kept; `with(extrapolate=false)` counts each span once";
        let sampled = format!(
            "the newest values are estimated from an even sample of about {} MiB of the spans that are not in a block yet",
            MAX_SERIES_FRAME_BYTES >> 20
        );
        let unrepresented = "the sampling policies may drop traces that no sample represents, and those are \
             not counted; open traces count until they are dropped";
        let mixed_rates = "some spans were sampled with a `hash_salt`, or by a policy that is no longer known; if earlier \
             samplers kept the spans of one trace at different rates, those with the lower rate may count too often";
        let notes = [
            (counted.sums.is_weighted, weighted),
            (counted.sums.may_overcount, mixed_rates),
            (counted.sums.is_journal_sampled, &sampled),
            (
                !shared.settings.represents_all(
                    &self.state(),
                    tenant,
                    limits.of(tenant).tier(),
                    from,
                ),
                unrepresented,
            ),
        ];
        let notes = notes.into_iter().filter(|(applies, _)| *applies);
        notes.map(|(_, note)| note.to_owned()).collect()
    }
}

/// The share of the spans that was read, if a sample of pages stands for the others.
#[allow(clippy::cast_precision_loss)] // a share
fn read_share(counted: &Counted<Sums>) -> Option<f64> {
    let (read, skipped) = (
        counted.receipt.inspected_spans as f64,
        counted.sums.skipped_spans as f64,
    );
    (skipped > 0.0).then(|| read / (read + skipped))
}

/// The starts of the spans that count.
pub(crate) fn range_of(request: &SeriesRequest) -> Times {
    let (from, to) = request.steps.covered();
    (from, to.plus(1))
}

/// The question of a series.
pub(crate) struct Summing<'a> {
    pub(crate) request: &'a SeriesRequest,
    /// The divided traces, which the coordinator has fetched and counts itself.
    pub(crate) judged: &'a BTreeSet<TraceId>,
}

impl Reading for Summing<'_> {
    type Value = Sums;

    fn tenant(&self) -> &TenantId {
        &self.request.tenant
    }

    fn range(&self) -> Times {
        range_of(self.request)
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(self.count_in(store))
    }
}

impl CellQuery for Summing<'_> {
    fn counts_traces(&self) -> bool {
        false
    }

    fn no_sums(&self, shared: &Shared) -> Result<Sums, PortError> {
        Sums::new(shared, self.request)
    }

    fn merge(sums: &mut Sums, other: Sums) -> Result<(), PortError> {
        sums.merge(other)
    }
}
