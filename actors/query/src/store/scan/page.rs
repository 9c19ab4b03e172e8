//! Counts the spans of one page, of a block or of an archive.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::SpanRows;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::verdict::CERTAIN;
use spandrel_storage::block::{Counting, ListedPage};
use spandrel_storage::page::{
    Contexts, EncodedPage, FragmentMark, PageReader, PageRows, PlacedFragment,
};

use super::counter::{Counter, Waiting};
use super::repeats::HeldFragment;
use super::{Scan, SpanSink, Weights};
use crate::coverage::{Fault, Gap, Starts, hull, overlap};
use crate::limits::{SERIES_ROW_BYTES, STEP_PAGE_SPANS, STEP_PAGES};
use crate::paid::Paid;
use crate::store::archives::parts::{Loaded, Piece, Place};
use crate::store::traces::{Located, TraceKey};

/// A fragment with its mark, if the page has marks.
type Marked = (PlacedFragment, Option<FragmentMark>);

/// The place of a page.
#[derive(Clone, Copy)]
enum Source<'a> {
    Block(&'a ListedPage),
    Archive(&'a Place, &'a EncodedPage),
}

fn trace_of(fragment: &PlacedFragment) -> TraceKey {
    (fragment.head.shard, fragment.head.trace_id)
}

fn rows_of(fragment: &PlacedFragment) -> Range<usize> {
    let first = fragment.first_row as usize;
    first..first + fragment.rows as usize
}

/// Whether a row of the fragment is selected.
fn has_any(selected: &[bool], fragment: &PlacedFragment) -> bool {
    let of_fragment = selected.get(rows_of(fragment));
    of_fragment.is_some_and(|rows| rows.contains(&true))
}

impl<Sink: SpanSink> Counter<Sink> {
    /// Counts a few pages of the snapshot, or one if its traces are evaluated whole.
    pub(crate) fn count_some_pages(&mut self) -> Result<(), PortError> {
        let (scan, mut spans) = (Arc::clone(&self.scan), 0);
        for _ in 0..STEP_PAGES {
            let Some(page) = scan.pages.lock().pop() else {
                break;
            };
            let counted = scan.snapshot.read((page.bucket, page.page), |reader| {
                self.count_stored(&page, reader)
            });
            scan.store.tolerate(
                counted.unwrap_or_else(|error| Err(Gap::damaged(error).into())),
                &page.starts,
            )?;
            spans += u64::from(page.spans);
            if spans >= STEP_PAGE_SPANS || !scan.selection.of_traces.is_empty() {
                break;
            }
        }
        self.count_loaded(&Loaded::default())
    }

    fn count_stored(
        &mut self,
        page: &ListedPage,
        reader: &mut PageReader<'_>,
    ) -> Result<(), Fault> {
        let (store, all) = (
            Arc::clone(&self.scan.store),
            reader.fragments().map_err(Gap::damaged)?,
        );
        let marks = reader.marks().map_err(Gap::damaged)?.unwrap_or_default();
        let all = all
            .into_iter()
            .enumerate()
            .map(|(at, one)| (one, marks.get(at).copied()));
        let (fragments, foreign): (Vec<Marked>, _) =
            all.partition(|(one, _)| store.counts(page.bucket, one.head.shard));
        // Another node counts these, although this one may count a part of their trace.
        let foreign = Vec::from_iter(foreign.iter().map(|(one, _)| trace_of(one)).filter(|key| {
            store.share.part.stored.contains(key.0)
                && !self.scan.selection.left_out.contains(&key.1)
        }));
        if !foreign.is_empty() {
            let others = store
                .fragments_of_all(&foreign, Some(&store.starts))
                .map_err(Gap::damaged)?;
            for one in others
                .iter()
                .flatten()
                .filter(|one| store.counts(one.bucket, one.shard))
            {
                store.note_in(Gap::Divided, &store.starts, Some(one.shard));
            }
        }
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
        let selected = self.scan.selection.select(rows)?;
        let mut wanted = fragments.to_vec();
        wanted.retain(|(fragment, _)| selected.iter().any(|rows| has_any(rows, fragment)));
        if wanted.is_empty() {
            return Ok(());
        }
        let mut counting = self.counting(source, &wanted)?;
        if let Source::Archive(place, page) = source {
            counting.repeated = self.hold_back((place, page), &wanted, rows.starts()?)?;
        }
        self.add_rows((rows, &selected), &wanted, counting)
    }

    /// Counts the fragments of an archived page that were held back, now that their repeated rows are known.
    pub(super) fn count_held(
        &mut self,
        page: &EncodedPage,
        fragments: &[Marked],
        counting: Counting,
    ) -> Result<(), Fault> {
        let mut reader = PageReader::open(&page.bytes).map_err(Gap::unreadable)?;
        let (_memory, mut contexts) = (self.scan.pay_for(&reader)?, page.open_contexts());
        let mut rows = PageRows::new(&mut reader, &mut contexts).for_second_pass();
        let selected = self.scan.selection.select(&mut rows)?;
        self.add_rows((&mut rows, &selected), fragments, counting)
    }

    /// Adds the selected rows of some fragments, which must be in the order of their rows.
    fn add_rows(
        &mut self,
        (rows, selected): (&mut dyn SpanRows, &[Vec<bool>]),
        wanted: &[Marked],
        counting: Counting,
    ) -> Result<(), Fault> {
        let mut of_rows = vec![0.0; rows.len()];
        for ((fragment, _), probability) in wanted.iter().zip(counting.probabilities) {
            of_rows
                .get_mut(rows_of(fragment))
                .unwrap_or_default()
                .fill(self.scan.weight(fragment.head.trace_id, probability));
        }
        for row in counting.repeated {
            if let Some(weight) = of_rows.get_mut(row as usize) {
                *weight = 0.0;
            }
        }
        let traces = |row: usize| {
            let at = wanted.partition_point(|(fragment, _)| rows_of(fragment).end <= row);
            wanted
                .get(at)
                .map_or(TraceId([0; 16]), |one| one.0.head.trace_id)
        };
        self.sink.add_spans(
            rows,
            selected,
            Weights {
                of_rows,
                factor: 1.0,
                traces: &traces,
            },
        )
    }

    fn counting(&self, source: Source<'_>, fragments: &[Marked]) -> Result<Counting, Gap> {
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
                    ..Waiting::new(trace, mark.probability)
                });
            }
        }
        Ok(rows)
    }

    /// Lets the traces wait that are needed whole, unless they were met before.
    fn add_traces(
        &mut self,
        source: Source<'_>,
        fragments: &[Marked],
        rows: &mut dyn SpanRows,
    ) -> Result<(), Fault> {
        let (scan, candidates) = (&self.scan, self.scan.candidates(fragments, rows)?);
        if candidates.is_empty() {
            return Ok(());
        }
        let keys = Vec::from_iter(
            candidates
                .iter()
                .map(|((fragment, _), _)| trace_of(fragment)),
        );
        let (mut wanted, mut traces) = (Vec::new(), Vec::new());
        for ((marked, may_match_alone), trace) in candidates.into_iter().zip(scan.locate(&keys)?) {
            let (pages, in_page, lost) = match source {
                Source::Block(_) => (trace.fragments.len(), 1, Gap::Damaged),
                Source::Archive(_, page) => (
                    trace.parts.len(),
                    page.fragments_of(trace.key()).len(),
                    Gap::Moved,
                ),
            };
            let is_single = trace.pages() == 1 && in_page == 1;
            if pages == 0 {
                scan.store.note_of(lost, &trace);
            } else if (is_single && may_match_alone)
                || (!is_single && scan.claim(trace.trace_id)?)
            {
                wanted.push(marked);
                traces.push(trace);
            }
        }
        let weighed = traces
            .into_iter()
            .zip(self.counting(source, &wanted)?.probabilities);
        self.waiting
            .extend(weighed.map(|(trace, probability)| Waiting::new(trace, probability)));
        Ok(())
    }
}

impl Scan {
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

    /// The fragments with a span that may count in a whole trace, each with whether it may match if it is the whole trace.
    fn candidates(
        &self,
        fragments: &[Marked],
        rows: &mut dyn SpanRows,
    ) -> Result<Vec<(Marked, bool)>, Fault> {
        let mut found: Vec<Option<bool>> = vec![None; fragments.len()];
        for (candidates, needed) in &self.selection.of_traces {
            let selected = candidates.rows(rows)?;
            if !selected.contains(&true) {
                continue;
            }
            let needed = needed.iter().map(|one| one.rows(rows));
            let needed = needed.collect::<Result<Vec<_>, _>>()?;
            for ((fragment, _), found) in fragments.iter().zip(&mut found) {
                if has_any(&selected, fragment) {
                    let has_all = needed.iter().all(|rows| has_any(rows, fragment));
                    *found = (*found).max(Some(has_all));
                }
            }
        }
        let claimed = self.claimed.lock();
        let found = fragments.iter().zip(found);
        let found = found.filter_map(|(one, has_all)| Some((*one, has_all?)));
        Ok(found
            .filter(|(one, _)| !claimed.0.contains(&one.0.head.trace_id))
            .collect())
    }
}
