//! Counts a page by its sums, where these give the same answer as its spans.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use spandrel_model::evaluate::{SpanRows, WeightedRows, all_rows};
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::policy::fraction;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::Field;
use spandrel_model::verdict::CERTAIN;
use spandrel_storage::block::ListedPage;
use spandrel_storage::page::{PageSums, SumRows};

use super::counter::Counter;
use super::{Scan, SpanSink};
use crate::coverage::Fault;
use crate::limits::{MAX_LOCATED_TRACES, SERIES_ROW_BYTES};
use crate::paid::Paid;

/// The pages with some traces, found when first needed; `None` if they may be any.
pub(super) type PagesWith = OnceLock<Option<BTreeSet<(Bucket, u64)>>>;

/// Whether sums tell which spans meet a condition, and their values in some fields.
pub(crate) fn sums_know(condition: &Predicate, fields: &[Field]) -> bool {
    SumRows::decides(condition) && fields.iter().all(SumRows::has)
}

impl<Sink: SpanSink> Counter<Sink> {
    /// Returns true if the page need not be opened. Otherwise `self.summed` tells how far it has come.
    pub(super) fn count_by_sums(&mut self, page: &ListedPage) -> Result<bool, Fault> {
        let scan = Arc::clone(&self.scan);
        let Some(needs_durations) = &scan.selection.of_sums else {
            return Ok(false);
        };
        let counted = scan.snapshot.read_sums(page, |sums| {
            if scan.ignores(sums) {
                return Ok(true);
            }
            if !scan.trusts(page, sums) {
                return Ok(false);
            }
            scan.summed.fetch_add(page.spans.into(), Ordering::Relaxed);
            let _memory =
                Paid::for_scan(&scan.store.shared, page.spans as usize * SERIES_ROW_BYTES)?;
            let is_counted = self.add_sums(sums, needs_durations)?;
            if is_counted {
                scan.store.note_inspected(page.spans.into(), 0);
            }
            Ok(is_counted)
        });
        counted.unwrap_or(Ok(false))
    }

    fn add_sums(&mut self, sums: &PageSums<'_>, needs_durations: &[bool]) -> Result<bool, Fault> {
        let (selection, mut fewest) = (&self.scan.selection, u32::MAX);
        for (classes, needs_durations) in selection
            .select(&mut sums.classes())?
            .iter()
            .zip(needs_durations)
        {
            let rows = if *needs_durations {
                sums.spans(classes)
            } else {
                sums.cells(classes)
            };
            let Some(mut rows) = rows else {
                return Ok(false);
            };
            let counted = WeightedRows {
                rows: all_rows(rows.len()),
                weights: rows
                    .probabilities()
                    .map(|it| selection.weight(fraction(it)))
                    .collect(),
            };
            let spans = Vec::from_iter(rows.spans.iter().map(|it| f64::from(*it) * self.factor));
            if !self
                .sink
                .add_sums(self.summed, &mut rows, counted, &spans)?
            {
                return Ok(false);
            }
            self.summed += 1;
            fewest = fewest.min(rows.spans.iter().sum());
        }
        self.note_selected(fewest as usize);
        Ok(true)
    }
}

impl Scan {
    /// Whether other nodes count all shards of a page, in all hours.
    fn ignores(&self, sums: &PageSums<'_>) -> bool {
        let own = &self.store.share.part.stored;
        !sums.shards.iter().any(|(shard, _)| own.contains(*shard))
    }

    /// Whether each span counts here, as its mark says and in the step of its second.
    fn trusts(&self, page: &ListedPage, sums: &PageSums<'_>) -> bool {
        let (steps, (earliest, latest)) = (self.selection.steps, sums.starts);
        let has_whole_seconds = [steps.first.0, steps.step]
            .iter()
            .all(|it| it.is_multiple_of(UnixNanos::PER_SECOND));
        let is_in_one_step = steps
            .index_of(earliest)
            .is_some_and(|step| steps.index_of(latest) == Some(step));
        let is_certain = || sums.classes().probabilities().all(|it| it == CERTAIN);
        (has_whole_seconds || is_in_one_step)
            && sums
                .shards
                .iter()
                .all(|(shard, _)| self.store.counts(page.bucket, *shard))
            && self.lacks(page, self.selection.left_out.iter(), &self.with_left_out)
            && (is_certain() || self.lacks(page, self.reweighed.keys(), &self.with_reweighed))
    }

    /// Whether a page certainly has none of some traces.
    fn lacks<'a>(
        &self,
        page: &ListedPage,
        traces: impl ExactSizeIterator<Item = &'a TraceId>,
        pages: &PagesWith,
    ) -> bool {
        let pages = pages.get_or_init(|| {
            let traces = Some(traces).filter(|it| it.len() <= MAX_LOCATED_TRACES)?;
            self.snapshot
                .pages_with(&traces.map(|id| (*id, self.store.shard(*id))).collect())
                .ok()
        });
        pages
            .as_ref()
            .is_some_and(|pages| !pages.contains(&(page.bucket, page.page)))
    }
}
