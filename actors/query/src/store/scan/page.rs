//! Counts the spans of one page, of a block or of an archive.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::{SpanRows, all_rows};
use spandrel_model::ids::UnixNanos;
use spandrel_model::shard_set::ShardSet;
use spandrel_model::verdict::CERTAIN;
use spandrel_storage::block::{BlockError, Counting, ListedPage};
use spandrel_storage::page::{
    Contexts, EncodedPage, FragmentMark, PageReader, PageRows, PlacedFragment,
};

use super::counter::{Counter, Waiting};
use super::repeats::HeldFragment;
use super::weights::Run;
use super::{Scan, SpanSink, Weights};
use crate::coverage::{Fault, Gap, Starts, hull, overlap};
use crate::limits::{SERIES_ROW_BYTES, STEP_NANOS, STEP_PAGES};
use crate::paid::Paid;
use crate::store::archives::parts::{Loaded, Piece, Place};
use crate::store::sample::Pending;
use crate::store::traces::{Located, TraceKey};

/// A fragment with its mark, if the page has marks.
pub(super) type Marked = (PlacedFragment, Option<FragmentMark>);

/// The place of a page.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Block(&'a ListedPage),
    Archive(&'a Place, &'a EncodedPage),
}

pub(super) fn trace_of(fragment: &PlacedFragment) -> TraceKey {
    (fragment.head.shard, fragment.head.trace_id)
}

pub(super) fn rows_of(fragment: &PlacedFragment) -> Range<usize> {
    let first = fragment.first_row as usize;
    first..first + fragment.rows as usize
}

/// The fragments that have some of the selected rows. Both ascend.
fn having(selected: &[Vec<u32>], fragments: &[Marked]) -> Vec<Marked> {
    let mut has_any = vec![false; fragments.len()];
    for mut rows in selected.iter().map(Vec::as_slice) {
        for ((fragment, _), has_any) in fragments.iter().zip(&mut has_any) {
            while let [first, rest @ ..] = rows
                && *first < fragment.first_row
            {
                rows = rest;
            }
            *has_any |= rows
                .first()
                .is_some_and(|row| *row < fragment.first_row + fragment.rows);
        }
    }
    let mut found = Vec::with_capacity(fragments.len());
    found.extend(
        fragments
            .iter()
            .zip(has_any)
            .filter(|it| it.1)
            .map(|it| *it.0),
    );
    found
}

impl<Sink: SpanSink> Counter<Sink> {
    /// Counts pages of the snapshot for a few milliseconds, or until they have so many spans.
    pub(crate) fn count_some_pages(&mut self, most_spans: u64) -> Result<(), PortError> {
        let (scan, mut spans) = (Arc::clone(&self.scan), 0);
        self.work = 0.0;
        for _ in 0..STEP_PAGES {
            let Some(Pending { page, factor, .. }) = scan.pages.lock().pop() else {
                break;
            };
            self.factor = factor;
            let counted = self.count_listed(&page);
            self.summed = 0;
            scan.store.tolerate(counted, &page.starts)?;
            spans += u64::from(page.spans);
            if spans >= most_spans || self.work >= STEP_NANOS || !self.waiting.is_empty() {
                break;
            }
        }
        self.count_loaded(&Loaded::default())
    }

    fn count_listed(&mut self, page: &ListedPage) -> Result<(), Fault> {
        if self.count_by_sums(page)? {
            return Ok(());
        }
        let scan = Arc::clone(&self.scan);
        self.work += f64::from(page.spans) * scan.selection.effort.span;
        scan.snapshot
            .read((page.bucket, page.page), |reader| {
                self.count_stored(page, reader)
            })
            .map_err(|error| match error {
                BlockError::NoBlock { .. } => Gap::Rewritten,
                error => Gap::damaged(error),
            })?
    }

    fn count_stored(
        &mut self,
        page: &ListedPage,
        reader: &mut PageReader<'_>,
    ) -> Result<(), Fault> {
        let store = Arc::clone(&self.scan.store);
        // The fragments come first, because they share a chunk with the directory.
        let all = reader.listed_fragments().map_err(Gap::damaged)?.iter();
        let mut fragments: Vec<Marked> = all.map(|one| (*one, None)).collect();
        let is_foreign = |(one, _): &Marked| !store.counts(page.bucket, one.head.shard);
        if !fragments.iter().all(is_foreign) {
            let marks = reader.marks().map_err(Gap::damaged)?.unwrap_or_default();
            fragments
                .iter_mut()
                .zip(marks)
                .for_each(|(one, mark)| one.1 = Some(mark));
        }
        fragments.retain(|one| !is_foreign(one));
        let mut contexts = match self.contexts.take() {
            Some((bucket, known)) if bucket == page.bucket => known,
            _ => self
                .scan
                .snapshot
                .contexts(page.bucket)
                .map_err(Gap::damaged)?,
        };
        let counted = self.count_page(Source::Block(page), &fragments, (reader, &mut contexts));
        self.contexts = Some((page.bucket, contexts));
        counted
    }

    /// Returns false if the page has no marks, so that its summaries must be loaded first.
    pub(crate) fn count_part(&mut self, place: &Place, loaded: &Loaded) -> Result<bool, Fault> {
        let (page, scan) = (loaded.page(place)?, &self.scan);
        let mut reader = PageReader::open(&page.bytes).map_err(Gap::unreadable)?;
        let marks = match reader.marks().map_err(Gap::unreadable)? {
            Some(marks) => marks,
            None if !scan.selection.is_weighted => {
                vec![FragmentMark::default(); page.fragments.len()]
            }
            None if !loaded.has(Piece::Summaries, place) => return Ok(false),
            None => {
                let summaries = loaded.summaries(place)?.into_iter();
                let known = BTreeMap::from_iter(summaries.map(|one| {
                    (
                        (one.shard, one.trace_id, one.fragment),
                        one.decision.probability,
                    )
                }));
                let probabilities = page
                    .fragments
                    .iter()
                    .map(|one| known.get(&one.head.key()).copied().unwrap_or(CERTAIN));
                probabilities
                    .map(|probability| FragmentMark {
                        probability,
                        is_original: false,
                    })
                    .collect()
            }
        };
        let mut fragments = Vec::from_iter(
            page.fragments
                .iter()
                .copied()
                .zip(marks.into_iter().map(Some)),
        );
        fragments.retain(|(one, _)| {
            scan.reads(place, one.head.shard) && scan.store.counts(place.bucket(), one.head.shard)
        });
        self.count_page(
            Source::Archive(place, page),
            &fragments,
            (&mut reader, &mut page.open_contexts()),
        )?;
        self.count_loaded(loaded)?;
        Ok(true)
    }

    /// Counts the fragments of a page that are in the cells of this node.
    fn count_page(
        &mut self,
        source: Source<'_>,
        fragments: &[Marked],
        (reader, contexts): (&mut PageReader<'_>, &mut Contexts),
    ) -> Result<(), Fault> {
        if fragments.is_empty() {
            return Ok(());
        }
        let _memory = self.scan.pay_for(reader)?;
        let mut rows = PageRows::new(reader, contexts);
        self.count_columns(source, fragments, &mut rows)?;
        self.add_traces(source, fragments, &mut rows)?;
        let spans = fragments.iter().map(|(one, _)| u64::from(one.rows));
        self.scan
            .store
            .note_inspected(spans.sum(), reader.fetched_bytes() as u64);
        Ok(())
    }

    fn count_columns(
        &mut self,
        source: Source<'_>,
        fragments: &[Marked],
        rows: &mut dyn SpanRows,
    ) -> Result<(), Fault> {
        let mut selected = self.scan.selection.select(rows)?;
        let fewest = selected.iter().map(Vec::len).min().unwrap_or(0);
        selected[..self.summed].fill(Vec::new());
        let wanted = having(&selected, fragments);
        if wanted.is_empty() {
            return Ok(());
        }
        let mut counting = self.counting(source, &wanted)?;
        if let Source::Archive(place, page) = source {
            let starts = rows.starts_of(&all_rows(rows.len()))?;
            counting.repeated = self.hold_back((place, page), &wanted, &starts)?;
        }
        self.note_selected(fewest);
        let weights = self.scan.weights(&wanted, counting, self.factor);
        self.sink.add_spans(rows, selected, &weights)
    }

    /// Adds to the estimates of work.
    #[allow(clippy::cast_precision_loss)] // the spans of a page
    pub(super) fn note_selected(&mut self, spans: usize) {
        self.scan
            .selected
            .fetch_add(spans as u64, Ordering::Relaxed);
        self.work += spans as f64 * self.scan.selection.effort.selected;
    }

    /// Counts the fragments of an archived page that were held back, now that their repeated rows are known.
    pub(super) fn count_held(
        &mut self,
        page: &EncodedPage,
        weights: &Weights,
    ) -> Result<(), Fault> {
        let mut reader = PageReader::open(&page.bytes).map_err(Gap::unreadable)?;
        let (_memory, mut contexts) = (self.scan.pay_for(&reader)?, page.open_contexts());
        let mut rows = PageRows::new(&mut reader, &mut contexts).for_second_pass();
        let selected = self.scan.selection.select(&mut rows)?;
        self.sink.add_spans(&mut rows, selected, weights)
    }

    pub(super) fn counting(
        &self,
        source: Source<'_>,
        fragments: &[Marked],
    ) -> Result<Counting, Gap> {
        match source {
            Source::Block(page) => self
                .scan
                .snapshot
                .counting(page, fragments)
                .map_err(Gap::damaged),
            Source::Archive(..) => Ok(Counting {
                probabilities: fragments
                    .iter()
                    .map(|(_, mark)| mark.unwrap_or_default().probability)
                    .collect(),
                repeated: Vec::new(),
            }),
        }
    }

    /// Lets the archived fragments wait that may repeat spans of an earlier place, and returns their rows.
    fn hold_back(
        &mut self,
        (own, page): (&Place, &EncodedPage),
        fragments: &[Marked],
        all_starts: &[u64],
    ) -> Result<Vec<u32>, Gap> {
        let (scan, mut rows, rivals) = (&self.scan, Vec::new(), self.scan.rivals(own)?);
        for (fragment, mark) in fragments {
            let (mark, mut trace) = (mark.unwrap_or_default(), Located::new(trace_of(fragment)));
            let starts = all_starts.get(rows_of(fragment)).unwrap_or_default().iter();
            let starts = starts
                .map(|start| UnixNanos(*start)..=UnixNanos(*start))
                .reduce(hull)
                .unwrap_or(own.facts().starts());
            // A mark says nothing about other archives: they may come from other nodes, or from a block that was begun again.
            if !mark.is_original
                || rivals.iter().any(|(shards, of_rival)| {
                    shards.contains(trace.shard) && overlap(of_rival, &starts)
                })
            {
                trace.parts = scan.parts_of(&[trace.key()], &starts)?.concat();
            }
            trace.fragments = scan
                .snapshot
                .locate(trace.key(), &starts)
                .map_err(Gap::damaged)?;
            scan.note_divided(&trace, &starts);
            trace.parts.retain(|other| {
                other.key().0 < own.key().0
                    || (other.key().0 == own.key().0 && other.part != own.part && !mark.is_original)
            });
            let is_live = scan
                .live
                .get()
                .is_some_and(|live| live.traces.contains(&trace.trace_id));
            if trace.pages() > 0
                || is_live
                || (!mark.is_original && page.fragments_of(trace.key()).len() > 1)
            {
                trace.parts.push(own.clone());
                rows.extend(fragment.first_row..fragment.first_row + fragment.rows);
                self.waiting.push(Waiting {
                    fragment: Some(HeldFragment {
                        place: own.clone(),
                        fragment: *fragment,
                        is_original: mark.is_original,
                    }),
                    factor: self.factor,
                    ..Waiting::new(trace, mark.probability)
                });
            }
        }
        Ok(rows)
    }
}

impl Scan {
    /// The weights of some fragments, which must be in the order of their rows.
    pub(super) fn weights(&self, fragments: &[Marked], counting: Counting, factor: f64) -> Weights {
        let run = |((fragment, _), probability): (&Marked, u64)| Run {
            rows: fragment.first_row..fragment.first_row + fragment.rows,
            trace_id: fragment.head.trace_id,
            weight: self.weight(fragment.head.trace_id, probability),
        };
        Weights {
            runs: fragments
                .iter()
                .zip(counting.probabilities)
                .map(run)
                .collect(),
            repeated: counting.repeated,
            factor,
        }
    }

    /// Takes the credit for the columns of a page.
    fn pay_for(&self, page: &PageReader<'_>) -> Result<Paid, PortError> {
        let bytes = page.raw_bytes() + page.span_count() as usize * SERIES_ROW_BYTES;
        Paid::for_scan(&self.store.shared, bytes)
    }

    /// The shards and starts of the parts in earlier archives that may repeat spans of this one. Equal spans start at the
    /// same time, so there are few except at the end of an hour.
    fn rivals(&self, place: &Place) -> Result<Vec<(&ShardSet, Starts)>, Gap> {
        let (mut rivals, own) = (Vec::new(), &place.facts().span_starts);
        let earlier = self
            .archives
            .range(..place.key().0)
            .map(|(_, archive)| archive);
        for archive in earlier.filter(|archive| overlap(&archive.entry.starts, own)) {
            let head = self.store.archives()?.head(&archive.entry.id)?;
            let starts = head
                .parts
                .iter()
                .map(|part| part.span_starts.clone())
                .filter(|starts| overlap(starts, own));
            rivals.extend(starts.reduce(hull).map(|starts| (&archive.shards, starts)));
        }
        Ok(rivals)
    }
}
