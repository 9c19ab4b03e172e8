//! Counts the spans of one page.

use std::ops::Range;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::SpanRows;
use spandrel_model::ids::{Bucket, TraceId};
use spandrel_storage::block::{Counting, ListedPage};
use spandrel_storage::page::{Contexts, FragmentMark, PageReader, PageRows, PlacedFragment};

use super::gaps::Gaps;
use super::pages::PageScan;
use super::partial::{Fault, PartialResult, Weighed, verdict_weight};
use super::scan::Scan;
use super::whole::{WeighedTrace, count_whole, locate};
use crate::limits::SERIES_ROW_BYTES;
use crate::paid::Paid;

/// A fragment with its mark, if the page has marks.
pub(super) type Marked = (PlacedFragment, Option<FragmentMark>);

/// Tells how the spans of the fragments with selected rows count.
type CountingOf<'a> =
    &'a mut dyn FnMut(&[Marked], &mut dyn SpanRows, &mut Gaps) -> Result<Counting, Fault>;

/// The state of one core.
pub(super) struct PageCounter {
    pub(super) partial: PartialResult,
    /// The resources and scopes of the block that was read last.
    contexts: Option<(Bucket, Contexts)>,
    memory: Paid,
}

/// A page that is being counted.
struct OpenPage<'a> {
    pages: &'a PageScan,
    scan: &'a Scan,
    page: &'a ListedPage,
    /// The fragments in the cells of this node.
    fragments: Vec<Marked>,
}

impl PageCounter {
    pub(super) fn new(scan: &Scan) -> Result<Self, PortError> {
        Ok(Self {
            partial: PartialResult::new(scan)?,
            contexts: None,
            memory: Paid::for_scan(&scan.shared, 0)?,
        })
    }

    /// The memory that it holds between two pages.
    pub(super) fn memory_bytes(&self) -> usize {
        self.partial.sums.memory_bytes() + self.context_bytes()
    }

    fn context_bytes(&self) -> usize {
        self.contexts
            .as_ref()
            .map_or(0, |(_, known)| known.memory_bytes())
    }

    /// Counts a page. One that cannot be read is noted for the receipt.
    pub(super) fn count(&mut self, pages: &PageScan, page: &ListedPage) -> Result<(), PortError> {
        let counted = pages.snapshot.read((page.bucket, page.page), |reader| {
            let counted = self.count_open(pages, page, reader);
            self.partial.inspected_bytes += reader.fetched_bytes() as u64;
            counted
        });
        let counted = counted.unwrap_or_else(|error| Err(Fault::unreadable(error)));
        self.memory.resize(self.context_bytes())?;
        self.partial.tolerate(counted, &page.starts)
    }

    fn count_open(
        &mut self,
        pages: &PageScan,
        page: &ListedPage,
        reader: &mut PageReader<'_>,
    ) -> Result<(), Fault> {
        let open = OpenPage::new(pages, page, reader, &mut self.partial)?;
        if open.fragments.is_empty() {
            return Ok(());
        }
        let bytes = reader.raw_bytes() + reader.span_count() as usize * SERIES_ROW_BYTES;
        let _memory = Paid::for_scan(&open.scan.shared, bytes)?;
        let own = open.fragments.iter().map(|(one, _)| u64::from(one.rows));
        self.partial.inspected_spans += own.sum::<u64>();
        let contexts = match self.contexts.take() {
            Some(known) if known.0 == page.bucket => known,
            _ => {
                let contexts = pages.snapshot.contexts(page.bucket);
                (page.bucket, contexts.map_err(Fault::unreadable)?)
            }
        };
        let (_, contexts) = self.contexts.insert(contexts);
        let mut rows = PageRows::new(reader, contexts);
        let mut counting =
            |wanted: &[Marked], _: &mut dyn SpanRows, _: &mut Gaps| open.counting(wanted);
        count_spans(
            open.scan,
            &open.fragments,
            &mut rows,
            &mut self.partial,
            &mut counting,
        )?;
        open.count_traces(&mut rows, &mut self.partial)
    }
}

pub(super) fn rows_of(fragment: &PlacedFragment) -> Range<usize> {
    let first = fragment.first_row as usize;
    first..first + fragment.rows as usize
}

/// Whether a row of the fragment is selected.
fn has_any(selected: &[bool], fragment: &PlacedFragment) -> bool {
    let of_fragment = selected.get(rows_of(fragment));
    of_fragment.is_some_and(|rows| rows.contains(&true))
}

impl<'a> OpenPage<'a> {
    /// Reads the list of fragments. Notes those that another node counts although this one counts a part of their trace.
    fn new(
        pages: &'a PageScan,
        page: &'a ListedPage,
        reader: &mut PageReader<'_>,
        partial: &mut PartialResult,
    ) -> Result<Self, Fault> {
        let scan = &*pages.scan;
        let all = reader.fragments().map_err(Fault::unreadable)?;
        let marks = reader
            .marks()
            .map_err(Fault::unreadable)?
            .unwrap_or_default();
        let (mut fragments, mut foreign) = (Vec::with_capacity(all.len()), Vec::new());
        for (at, fragment) in all.into_iter().enumerate() {
            let head = fragment.head;
            if scan.cells.contains(page.bucket, head.shard) {
                fragments.push((fragment, marks.get(at).copied()));
            } else if scan.split.contains(head.shard) {
                foreign.push((head.shard, head.trace_id));
            }
        }
        if !foreign.is_empty() {
            for one in locate(scan, &foreign, &scan.starts)?.concat() {
                if scan.cells.contains(one.bucket, one.shard) {
                    partial.gaps.divided(scan.starts.clone(), one.shard);
                }
            }
        }
        Ok(Self {
            pages,
            scan,
            page,
            fragments,
        })
    }

    fn counting(&self, fragments: &[Marked]) -> Result<Counting, Fault> {
        let counting = self.pages.snapshot.counting(self.page, fragments);
        counting.map_err(Fault::unreadable)
    }

    /// Counts for the aggregations that need whole traces.
    fn count_traces(
        &self,
        rows: &mut dyn SpanRows,
        partial: &mut PartialResult,
    ) -> Result<(), Fault> {
        let (scan, candidates) = (self.scan, candidates(self.pages, &self.fragments, rows)?);
        if candidates.is_empty() {
            return Ok(());
        }
        let key = |(fragment, _): &Marked| (fragment.head.shard, fragment.head.trace_id);
        let keys = Vec::from_iter(candidates.iter().map(|(marked, _)| key(marked)));
        let located = locate(scan, &keys, &scan.surroundings())?;
        let (mut wanted, mut places) = (Vec::new(), Vec::new());
        for ((marked, may_match_alone), fragments) in candidates.into_iter().zip(located) {
            let archives = match scan.archives.get() {
                Some(list) if list.has_trace(scan, key(&marked), &mut partial.gaps)? => Some(list),
                _ => None,
            };
            let is_wanted = match fragments.len() {
                0 => return Err(Fault::unreadable("a trace of a page is not in the locator")),
                1 if archives.is_none() => may_match_alone,
                _ => self.pages.claim(marked.0.head.trace_id)?,
            };
            if is_wanted {
                wanted.push(marked);
                places.push((fragments, archives));
            }
        }
        let (mut traces, mut stored) = (Vec::new(), Vec::new());
        let weighed = wanted.iter().zip(self.counting(&wanted)?.probabilities);
        for ((marked, probability), (fragments, archives)) in weighed.zip(places) {
            let trace = WeighedTrace::new(key(marked), probability);
            if let Some(list) = archives {
                list.defer(scan, trace, &mut partial.gaps)?;
            } else {
                traces.push(trace);
                stored.push(fragments);
            }
        }
        count_whole(scan, traces, &stored, partial)
    }
}

/// Counts some fragments of a page for the aggregations that run on columns.
pub(super) fn count_spans(
    scan: &Scan,
    fragments: &[Marked],
    rows: &mut dyn SpanRows,
    partial: &mut PartialResult,
    counting: CountingOf<'_>,
) -> Result<(), Fault> {
    let conditions = &scan.selections.of_spans;
    let selected = conditions.iter().map(|(_, condition)| condition.rows(rows));
    let selected = selected.collect::<Result<Vec<_>, _>>()?;
    let mut wanted = fragments.to_vec();
    wanted.retain(|(fragment, _)| selected.iter().any(|rows| has_any(rows, fragment)));
    if wanted.is_empty() {
        return Ok(());
    }
    let traces = |row: usize| {
        let at = wanted.partition_point(|(fragment, _)| rows_of(fragment).end <= row);
        wanted
            .get(at)
            .map_or(TraceId([0; 16]), |one| one.0.head.trace_id)
    };
    let counting = counting(&wanted, rows, &mut partial.gaps)?;
    let verdicts = verdicts(scan, &wanted, counting, rows.len());
    let weighed = Weighed::new(scan, rows, verdicts, &traces)?;
    for ((number, _), selected) in conditions.iter().zip(&selected) {
        partial.add((scan, *number), rows, &weighed, (selected, 1.0))?;
    }
    Ok(())
}

/// For each row the weight of its verdict; 0 outside these fragments, and for a span that counts elsewhere.
fn verdicts(scan: &Scan, fragments: &[Marked], counting: Counting, rows: usize) -> Vec<f64> {
    let mut weights = vec![0.0; rows];
    for ((fragment, _), probability) in fragments.iter().zip(counting.probabilities) {
        let of_fragment = weights.get_mut(rows_of(fragment)).unwrap_or_default();
        of_fragment.fill(verdict_weight(scan, probability));
    }
    for row in counting.repeated {
        if let Some(weight) = weights.get_mut(row as usize) {
            *weight = 0.0;
        }
    }
    weights
}

/// The fragments with a span that may count in a whole trace, each with whether it may match if it is the whole trace.
pub(super) fn candidates(
    pages: &PageScan,
    fragments: &[Marked],
    rows: &mut dyn SpanRows,
) -> Result<Vec<(Marked, bool)>, Fault> {
    let mut found: Vec<Option<bool>> = vec![None; fragments.len()];
    for (_, selection) in &pages.scan.selections.of_traces {
        let selected = selection.candidates.rows(rows)?;
        if !selected.contains(&true) {
            continue;
        }
        let needed = selection.needed.iter().map(|one| one.rows(rows));
        let needed = needed.collect::<Result<Vec<_>, _>>()?;
        for ((fragment, _), found) in fragments.iter().zip(&mut found) {
            if has_any(&selected, fragment) {
                let has_all = needed.iter().all(|rows| has_any(rows, fragment));
                *found = (*found).max(Some(has_all));
            }
        }
    }
    let is_live = |one: &Marked| pages.live.traces.contains(&one.0.head.trace_id);
    let found = fragments.iter().zip(found);
    let found = found.filter_map(|(one, has_all)| Some((*one, has_all?)));
    Ok(found.filter(|(one, _)| !is_live(one)).collect())
}
