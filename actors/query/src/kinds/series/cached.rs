//! Counts the cells of this node, and takes the steps that have not changed from its last answer to the same query.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::Accumulator;
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::{CachedSums, Stage};

use super::Summing;
use super::selection::selections;
use super::sums::{Adder, Sums, no_spans};
use crate::paid::Paid;
use crate::store::{Scanned, Store};

/// The use of the cache by one query.
struct Refresh {
    request: SeriesRequest,
    key: String,
    earlier: Option<Arc<CachedSums>>,
}

impl Summing<'_> {
    pub(super) async fn count_in(&self, store: &Arc<Store>) -> Result<Sums, PortError> {
        let (request, mut sums) = (self.request, Sums::new(&store.shared, self.request)?);
        let (mut selection, aggregations) = selections(request);
        selection.left_out = store.left_out(self.judged);
        // With whole traces, a span of any time can change a step. A single step is another one at each refresh.
        let is_cached = request.options.uses_cache
            && selection.of_traces.is_empty()
            && request.steps.count > 1
            && sums.accumulators.iter().all(Accumulator::is_divisible);
        let refresh = is_cached.then(|| Refresh::new(store, request));
        selection.known = refresh.as_ref().map(Refresh::known).unwrap_or_default();
        let aggregations = Arc::new(aggregations);
        let (adders, scanned) = store
            .scan(selection, || {
                Adder::new(&store.port, request, &aggregations)
            })
            .await?;
        (sums.is_journal_sampled, sums.skipped_spans) =
            (scanned.is_journal_sampled, scanned.skipped_spans);
        let size = adders.iter().map(|adder| adder.sums.memory_bytes()).sum();
        let (mut weighted, own) = (vec![false; request.steps.count], Arc::clone(store));
        let merge = move || {
            for adder in adders {
                weighted
                    .iter_mut()
                    .zip(adder.weighted)
                    .for_each(|(all, one)| *all |= one);
                sums.merge(adder.sums)?;
            }
            match refresh {
                Some(refresh) => refresh.finish(&own, (sums, weighted), scanned),
                None => Ok(sums),
            }
        };
        store.shared.compute(Stage::Query, size, merge).await
    }
}

impl Refresh {
    fn new(store: &Store, request: &SeriesRequest) -> Self {
        let SeriesRequest {
            tenant,
            query,
            steps,
            exemplars,
            ..
        } = request;
        let unsalted_since = store
            .shared
            .settings
            .unsalted_since(&store.port.cluster.borrow());
        let (grid, cells) = ((steps.step, steps.first.0 % steps.step), store.cells());
        let key = format!("{tenant} {grid:?} {exemplars} {unsalted_since:?} {cells:?} {query}");
        Self {
            earlier: store.shared.series_cache.get(&key),
            request: request.clone(),
            key,
        }
    }

    /// For each step the version of its cached sums.
    fn known(&self) -> Vec<Option<u64>> {
        let version = |step| {
            let earlier = self.earlier.as_ref()?;
            earlier.versions[earlier.steps.index_of(self.request.steps.time(step))?]
        };
        (0..self.request.steps.count).map(version).collect()
    }

    /// Fills in the steps that the scan has skipped, and caches the result.
    fn finish(
        self,
        store: &Store,
        (mut sums, mut weighted): (Sums, Vec<bool>),
        scanned: Scanned,
    ) -> Result<Sums, PortError> {
        let (steps, exemplars) = (self.request.steps, self.request.exemplars);
        if let Some(earlier) = self.earlier.filter(|_| !scanned.known.is_empty()) {
            let is_known = |step: &usize| scanned.known.contains(step);
            let read =
                Vec::from_iter((0..steps.count).map(|step| Some(step).filter(|it| !is_known(it))));
            let target = |step| steps.index_of(earlier.steps.time(step)).filter(is_known);
            let known = Vec::from_iter((0..earlier.steps.count).map(target));
            let aggregations = self.request.query.aggregations().into_iter();
            for ((aggregation, all), bytes) in
                aggregations.zip(&mut sums.accumulators).zip(&earlier.sums)
            {
                let cached =
                    Accumulator::new(aggregation, earlier.steps, exemplars).decode(bytes)?;
                let _memory = Paid::for_scan(
                    &store.shared,
                    2 * cached.memory_bytes() + all.memory_bytes(),
                )?;
                let fresh = std::mem::replace(all, no_spans(aggregation, &self.request));
                all.merge_steps(fresh, &read)?;
                all.merge_steps(cached, &known)?;
            }
            for (step, is_weighted) in known.iter().zip(&earlier.weighted) {
                if let Some(step) = step {
                    weighted[*step] = *is_weighted;
                }
            }
            sums.is_weighted = weighted.contains(&true);
            sums.pay()?;
        }
        if !scanned.versions.is_empty()
            && !sums.may_overcount
            && sums.accumulators.iter().all(Accumulator::is_divisible)
        {
            store.shared.series_cache.keep(CachedSums {
                key: self.key,
                steps,
                versions: scanned.versions,
                weighted,
                sums: sums
                    .accumulators
                    .iter()
                    .map(|one| one.encode().into())
                    .collect(),
            });
        }
        Ok(sums)
    }
}
