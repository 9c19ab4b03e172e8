//! Draws a sample of each period that stands for all its traces, whatever the sampling policy has kept.
//!
//! **Invariant.** A root operation is taken from one survey: either its kept traces stand for the dropped ones, or the
//! dropped ones count themselves.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::query::Spansets;
use spandrel_model::search::{Receipt, SearchFilter, TraceState};
use spandrel_model::survey::{
    DroppedTraces, Outcomes, SampledTrace, Selector, SurveyAnswer, SurveyRequest,
};

use super::statistics::ENOUGH_TRACES;
use super::{AFTER, BEFORE, ExplainRequest, Notes, Period, seconds};
use crate::analysis::budget::{Budget, in_time};
use crate::analysis::probe::Probe;
use crate::analysis::services::statistics;
use crate::analysis::survey::differences::strata::effective_size;
use crate::input::query::RangeInput;
use crate::input::scope::ScopeInput;
use crate::input::services::StatisticsInput;
use crate::input::time::format_second;

/// The percent of the time limit that the choice may take.
pub(super) const TIME_PERCENT: u32 = 70;
/// With fewer ordinary traces in a period, faults of recorded incidents were missed.
const AMPLE_TRACES: f64 = 250.0;
/// The share of the counted spans that kept traces must stand for. Counts go by whole minutes, so it cannot be near 1.
const LEAST_KEPT_SHARE: f64 = 0.6;
/// A baseline with traces only in the last of so many parts is too short.
const YOUNG_PARTS: u64 = 10;

/// Weighted traces by the service and the name of their roots.
pub(super) type Sample = BTreeMap<[Arc<str>; 2], Vec<SampledTrace>>;

/// A sample with what its survey tells of all traces.
struct Drawn {
    sample: Sample,
    outcomes: Outcomes,
    is_weighted: bool,
    receipt: Receipt,
}

pub(super) struct Chooser<'a> {
    pub(super) query: &'a dyn Query,
    pub(super) request: &'a mut ExplainRequest,
    /// The request's query within its scope.
    pub(super) traces: Spansets,
    /// The policies in force that give every trace a chance.
    pub(super) samplers: Vec<String>,
    pub(super) budget: Budget,
}

impl Chooser<'_> {
    pub(super) async fn choose(self) -> Result<([Sample; 2], Notes), PortError> {
        let mut hints = Vec::new();
        if let Some(first) = self.first_of_young().await? {
            let end = self.request.periods[AFTER].end;
            let middle = first.plus(end.since(first) / 3);
            self.request.periods = [first..middle, middle..end];
            hints.push(format!(
                "the traces begin at {}, so the first third of the time since then is the baseline",
                format_second(first)
            ));
        }
        let (samples, mut notes) = self.of_periods().await?;
        notes.hints.append(&mut hints);
        Ok((samples, notes))
    }

    /// The start of the first trace, if the periods are the defaults and the traces begin near the end of the baseline or later.
    async fn first_of_young(&self) -> Result<Option<UnixNanos>, PortError> {
        let (request, Period { start, end }) = (&*self.request, self.request.settled(BEFORE));
        let end = end.minus(end.since(start) / YOUNG_PARTS);
        if !request.are_defaults || self.has_traces(start..end).await != Some(false) {
            return Ok(None);
        }
        let draw = |dropped| self.draw(&self.traces, end..request.settled(AFTER).end, dropped);
        let mut drawn = draw(DroppedTraces::LeftOut).await?;
        if !self.is_fair(&drawn) || drawn.is_thin() {
            drawn = draw(DroppedTraces::Included).await?;
        }
        Ok(drawn
            .sample
            .values()
            .flatten()
            .map(|trace| trace.start)
            .min())
    }

    /// If the dropped traces are not all known, as after a node has joined, the kept ones decide.
    async fn has_traces(&self, Period { start, end }: Period) -> Option<bool> {
        let kept = Probe::new(
            self.query,
            &self.request.tenant,
            (start, end),
            self.budget.half(),
        );
        let all = Probe {
            include_dropped: true,
            ..kept
        };
        Some(
            kept.finds(self.traces.clone()).await?
                || all.finds(self.traces.clone()).await == Some(true),
        )
    }

    async fn of_periods(&self) -> Result<([Sample; 2], Notes), PortError> {
        let (request, period) = (&*self.request, &self.request.periods[AFTER]);
        let mut notes = Notes {
            receipt: Receipt::empty(period.start, period.end),
            ..Notes::default()
        };
        let kept = |side| self.draw(&self.traces, request.settled(side), DroppedTraces::LeftOut);
        let mut drawn = [kept(BEFORE).await?, kept(AFTER).await?];
        // Both periods are treated alike, so that the traces which a `drop` policy removes make no difference.
        let are_enough = drawn
            .iter()
            .all(|kept| self.is_fair(kept) && !kept.is_thin());
        for (side, kept) in drawn.iter_mut().enumerate() {
            notes.receipt.add(kept.receipt.clone());
            if !are_enough {
                self.add_dropped(side, kept, &mut notes).await?;
            }
        }
        Ok((drawn.map(|one| one.sample), notes))
    }

    /// Whether ordinary traces had a chance to be kept.
    fn is_fair(&self, kept: &Drawn) -> bool {
        kept.policies().any(|name| self.samplers.contains(name))
    }

    async fn add_dropped(
        &self,
        side: usize,
        kept: &mut Drawn,
        notes: &mut Notes,
    ) -> Result<(), PortError> {
        let (period, name) = (self.request.settled(side), ["baseline", "period"][side]);
        let mut all = self
            .draw(&self.traces, period.clone(), DroppedTraces::Included)
            .await?;
        let (since, mut is_fair) = (all.receipt.dropped_since, self.is_fair(kept));
        if since > period.start {
            is_fair = is_fair || self.is_fair_overall(&period).await?;
            if since >= period.end || is_fair && (kept.size() >= ENOUGH_TRACES || !kept.is_weighted)
            {
                if !is_fair {
                    notes.is_biased = true;
                    notes.doubt(kept.unfair(name));
                }
                return Ok(());
            }
            let part = since..period.end;
            let factor = seconds(&period) / seconds(&part);
            all = self
                .draw(&self.traces, part, DroppedTraces::Included)
                .await?;
            all.sample
                .values_mut()
                .flatten()
                .for_each(|trace| trace.sent *= factor);
            notes.has_doubt |= side == AFTER;
            notes.hints.push(format!(
                "the sampling policy has kept too few ordinary traces of the {name}, and the dropped ones are known only since {}",
                format_second(since)
            ));
        }
        all.receipt.accept_expired_drops();
        if !all.receipt.is_complete()
            && (is_fair || all.sample.is_empty() && self.was_idle(&period).await)
        {
            return Ok(());
        }
        if !all.receipt.is_complete() && kept.receipt.is_complete() && !all.has_dropped() {
            notes.is_biased = true;
        }
        notes.with_dropped[side] = all.has_dropped();
        notes.receipt.add(all.receipt);
        // Surveys may differ in the roots that they put together beyond their bound.
        let unnamed = ["".into(), "".into()];
        let may_mix =
            is_fair && !all.sample.contains_key(&unnamed) && !kept.sample.contains_key(&unnamed);
        let size = |traces: &[SampledTrace]| effective_size(traces.iter().map(|one| one.sent));
        for (root, own) in std::mem::replace(&mut kept.sample, all.sample) {
            // Few dropped traces may stand for very many, and then the kept ones tell more.
            let other = kept.sample.get(&root).map_or(0.0, |other| size(other));
            if may_mix && own.iter().any(|one| one.sent > one.stored) && size(&own) > other {
                kept.sample.insert(root, own);
            }
        }
        Ok(())
    }

    /// Whether no span was counted before sampling, so that none can have been dropped.
    async fn was_idle(&self, period: &Period) -> bool {
        let counted = counted_spans(
            self.query,
            &self.request.tenant,
            None,
            period,
            self.budget.half(),
        );
        matches!(counted.await, Ok((Some(0), _)))
    }

    /// Whether the kept traces are fair without the conditions, or stand for most of the spans that were counted before sampling.
    async fn is_fair_overall(&self, period: &Period) -> Result<bool, PortError> {
        let (counted, range) =
            counted_spans(self.query, &self.request.tenant, None, period, self.budget).await?;
        let kept = self
            .draw(&Spansets::default(), range, DroppedTraces::LeftOut)
            .await?;
        let spans = kept
            .sample
            .values()
            .flatten()
            .map(|one| one.sent * f64::from(one.span_count));
        Ok(self.is_fair(&kept)
            || counted.is_some_and(|all| spans.sum::<f64>() >= LEAST_KEPT_SHARE * all as f64))
    }

    async fn draw(
        &self,
        query: &Spansets,
        period: Period,
        dropped: DroppedTraces,
    ) -> Result<Drawn, PortError> {
        let request = SurveyRequest {
            tenant: self.request.tenant.clone(),
            filter: SearchFilter {
                query: query.clone(),
                from: period.start,
                to: period.end,
                overlaps: false,
            },
            dropped,
            columns: 1,
            examined: None,
            sample: Some(Selector::Failed),
            timeout_ms: self.budget.half().left_ms(),
        };
        let SurveyAnswer { survey, receipt } =
            in_time(request.timeout_ms, self.query.survey(request)).await?;
        let roots = survey.sample.into_roots().into_iter();
        let roots = roots.map(|one| {
            (
                one.root,
                one.strata
                    .iter()
                    .flat_map(|stratum| stratum.weighted())
                    .collect(),
            )
        });
        Ok(Drawn {
            sample: roots.collect(),
            outcomes: survey.outcomes,
            is_weighted: survey.is_weighted,
            receipt,
        })
    }
}

impl Drawn {
    fn policies(&self) -> impl Iterator<Item = &String> {
        self.outcomes
            .iter()
            .filter(|one| one.state == TraceState::Kept)
            .map(|one| &one.policy)
    }

    fn has_dropped(&self) -> bool {
        self.outcomes
            .iter()
            .any(|one| one.state == TraceState::Dropped)
    }

    fn size(&self) -> f64 {
        self.sample.values().map(|traces| stored_size(traces)).sum()
    }

    /// Whether sampling has left too few traces, in all or of a root operation.
    fn is_thin(&self) -> bool {
        self.is_weighted
            && (self.size() < AMPLE_TRACES
                || self
                    .sample
                    .values()
                    .any(|traces| stored_size(traces) < ENOUGH_TRACES))
    }

    fn unfair(&self, period: &str) -> String {
        let names = Vec::from_iter(self.policies().map(|name| format!("`{name}`"))).join(", ");
        let kept = if names.is_empty() {
            names
        } else {
            format!(", only those of {names}")
        };
        format!(
            "the sampling policy has kept no ordinary traces of the {period}{kept}, and the dropped ones have expired: choose \
             periods within the recovery window, or add a `probabilistic` or `throughput` policy"
        )
    }
}

/// The effective size of all stored traces that these stand for.
fn stored_size(traces: &[SampledTrace]) -> f64 {
    let sum = |of: fn(&SampledTrace) -> f64| traces.iter().map(of).sum::<f64>();
    sum(|one| one.sent).powi(2) / sum(|one| one.sent * one.sent / one.stored).max(f64::MIN_POSITIVE)
}

/// The spans that were counted before sampling, and the range to which the counts have widened the period. The number
/// is `None` if incomplete counts have no spans, because a missing node may have them all.
pub(super) async fn counted_spans(
    query: &dyn Query,
    tenant: &TenantId,
    service: Option<(&str, &ScopeInput)>,
    period: &Period,
    budget: Budget,
) -> Result<(Option<u64>, Period), PortError> {
    let (service, scope) = service.unzip();
    let ScopeInput {
        environment,
        namespace,
    } = scope.cloned().unwrap_or_default();
    let input = StatisticsInput {
        environment,
        namespace,
        range: RangeInput::new(None, (Some(period.start), Some(period.end))),
        services: Vec::from_iter(service.map(str::to_owned)),
        timeout_ms: Some(budget.left_ms()),
        ..StatisticsInput::default()
    };
    let counts = statistics(query, tenant.clone(), input).await?;
    let spans = counts.series.iter().map(|one| one.tally.calls()).sum();
    Ok((
        (spans > 0 || counts.receipt.is_complete()).then_some(spans),
        counts.receipt.from..counts.receipt.to,
    ))
}
