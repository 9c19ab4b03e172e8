//! Brings the pages of the snapshot to the counters of several cores, the newest first.

use std::sync::Arc;

use futures_util::future::try_join_all;
use spandrel_model::error::PortError;
use spandrel_storage::block::ListedPage;
use tokio::time::Instant;

use super::counter::Counter;
use super::pace::Pace;
use super::{Scan, SpanSink};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    FURTHER_CORES_CREDIT_SHARE, MIN_SORTED_SPANS, OWN_SPAN_NANOS, PAGES_PER_CORE, STEP_PAGES,
};
use crate::plan::Cells;
use crate::store::allowance::Allowance;
use crate::store::archives::parts::Loaded;
use crate::store::sample::{Pending, spans_of};
use crate::store::task::Task;

impl Scan {
    /// Counts the pages, or a sample that ends at about the deadline. Returns the first task and the further ones.
    pub(super) async fn count_blocks<Sink: SpanSink>(
        self: &Arc<Self>,
        first: Task<Counter<Sink>>,
        new_sink: impl Fn() -> Result<Sink, PortError>,
        deadline: Instant,
    ) -> Result<Vec<Task<Counter<Sink>>>, PortError> {
        let store = &self.store;
        let mut pace = Pace::new(self, self.selection.effort, deadline);
        // The first pages show how much memory and time a core needs.
        while first.count_step(pace.spans_until_plan()).await?
            && pace.spans_until_plan() > 0
            && Instant::now() < pace.next_check()
        {}
        let cores = self.cores(first.state().memory_bytes());
        let mut tasks = vec![first];
        for _ in 1..cores {
            tasks.push(Task::further(store, Counter::new(self, new_sink()?)?));
        }
        let mut knows_own_spans = store.share.cells == Some(Cells::all(store.port.shard_count()));
        let mut stop = store.check_time();
        while !self.pages.lock().is_empty() && stop.is_ok() {
            if let Some(allowed) = pace.affordable(|| spans_of(&self.pages.lock()), cores) {
                if !std::mem::replace(&mut knows_own_spans, true) {
                    self.find_own_spans(allowed.planned, cores).await?;
                }
                self.thin(&mut self.pages.lock(), allowed);
            }
            let mut work = Vec::new();
            for task in &tasks {
                work.push(task.count_until(pace.next_check()));
            }
            try_join_all(work).await?;
            stop = store.check_time();
        }
        tasks[0].count_waiting(&Loaded::default()).await?;
        for page in self.pages.lock().drain(..) {
            store.note_in(stop.clone().err().unwrap_or(Gap::Time), &page.starts, None);
        }
        Ok(tasks)
    }

    /// The number of cores for the remaining pages, if each needs so much memory.
    fn cores(&self, bytes: usize) -> usize {
        let scans = &self.store.shared.scans;
        let memory = usize::try_from(scans.pool.capacity()).unwrap_or(usize::MAX);
        let affordable = memory / FURTHER_CORES_CREDIT_SHARE / bytes.max(1);
        let useful = self.pages.lock().len().div_ceil(PAGES_PER_CORE);
        useful.min(affordable).clamp(1, scans.cores())
    }

    /// Reduces the size of each page to the spans that this node counts, before a sample of `wanted` spans is drawn. A
    /// replica has pages of several primaries, and its own would otherwise be too few or too many by chance. If even that
    /// takes too long, it is done for a first, much larger sample.
    #[allow(clippy::cast_precision_loss)] // a few cores
    async fn find_own_spans(self: &Arc<Self>, wanted: f64, cores: usize) -> Result<(), PortError> {
        let mut pages = std::mem::take(&mut *self.pages.lock());
        let affordable =
            (self.allowed_nanos().unwrap_or_default() * cores as f64 / OWN_SPAN_NANOS).max(wanted);
        self.thin(
            &mut pages,
            Allowance::about(affordable.max(MIN_SORTED_SPANS)),
        );
        let (share, mut work) = (pages.len().div_ceil(cores).max(1), Vec::new());
        for pages in pages.chunks_mut(share) {
            work.push(self.find_own_spans_of(pages));
        }
        let found = try_join_all(work).await;
        *self.pages.lock() = pages;
        self.store.tolerate(found, &self.store.starts).map(drop)
    }

    async fn find_own_spans_of(
        self: &Arc<Self>,
        pages: &mut [Pending<ListedPage>],
    ) -> Result<(), Fault> {
        let task = Task::further(&self.store, Arc::clone(self));
        for pages in pages.chunks_mut(STEP_PAGES) {
            let listed = Vec::from_iter(pages.iter().map(|one| one.page.clone()));
            let own = task
                .step(move |scan, _| {
                    Ok(Vec::from_iter(listed.iter().map(|one| scan.own_spans(one))))
                })
                .await?;
            pages
                .iter_mut()
                .zip(own)
                .for_each(|(page, spans)| page.spans = spans);
        }
        Ok(())
    }

    /// All spans of a damaged page count as own ones; it is reported if it is in the sample.
    fn own_spans(&self, page: &ListedPage) -> u32 {
        let summed = self.snapshot.read_sums(page, |sums| {
            let own = sums
                .shards
                .iter()
                .filter(|(shard, _)| self.store.counts(page.bucket, *shard));
            own.map(|(_, spans)| spans).sum()
        });
        if let Some(own) = summed {
            return own;
        }
        let own = self.snapshot.read((page.bucket, page.page), |reader| {
            let fragments = reader.listed_fragments().ok()?.iter();
            let own = fragments.filter(|one| self.store.counts(page.bucket, one.head.shard));
            Some(own.map(|one| one.rows).sum())
        });
        own.ok().flatten().unwrap_or(page.spans)
    }
}

impl<Sink: SpanSink> Task<Counter<Sink>> {
    async fn count_until(&self, pause: Instant) -> Result<(), PortError> {
        while self.count_step(u64::MAX).await? && Instant::now() < pause {}
        self.count_waiting(&Loaded::default()).await
    }

    /// Counts pages with at most about so many spans. Returns false if no page or no time is left.
    async fn count_step(&self, spans: u64) -> Result<bool, PortError> {
        if self.state().scan.pages.lock().is_empty() {
            return Ok(false);
        }
        match self
            .step(move |counter, _| Ok(counter.count_some_pages(spans)?))
            .await
        {
            Err(Fault::Fatal(error)) => return Err(error),
            Err(Fault::Gap(_)) => return Ok(false),
            Ok(()) if self.state().is_full() => self.count_waiting(&Loaded::default()).await?,
            Ok(()) => {}
        }
        Ok(true)
    }
}
