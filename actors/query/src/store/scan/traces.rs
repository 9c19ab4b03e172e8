//! Counts the traces of a page that are needed whole. Most have no other fragment, and are evaluated on its columns.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Weak};

use spandrel_model::evaluate::{Condition, SpanRows};
use spandrel_model::ids::{Bucket, SpanId};
use spandrel_model::predicate::Predicate;
use spandrel_storage::page::{PageRows, PlacedFragment};

use super::counter::{Counter, Waiting};
use super::page::{Marked, Source, rows_of, trace_of};
use super::{Scan, SpanSink};
use crate::coverage::{Fault, Gap, overlap};
use crate::limits::MAX_SCATTERED_TRACES;
use crate::paid::Paid;
use crate::store::blocks::starts_of;
use crate::store::traces::{Located, TraceKey};

/// Placeholders and untimed spans, whose places in a tree only their messages tell.
static UNUSUAL: LazyLock<Condition> =
    LazyLock::new(|| Condition::new(&Predicate::Not(Box::new(Predicate::usual()))));

/// Tells without a lookup that a trace of a block has only one fragment.
pub(super) struct Scattered {
    bucket: Bucket,
    /// The traces with several in this block, ascending; `None` if they are not listed.
    traces: Option<Vec<TraceKey>>,
    /// The other blocks within the reach of the scan.
    others: Vec<Bucket>,
    _memory: Option<Paid>,
}

/// A fragment with a span that may count.
struct Candidate {
    marked: Marked,
    /// It may match if it is the whole trace.
    may_match_alone: bool,
    is_usual: bool,
}

impl Candidate {
    fn key(&self) -> TraceKey {
        trace_of(&self.marked.0)
    }
}

/// Whether a row of the fragment is selected.
fn has_any(selected: &[bool], fragment: &PlacedFragment) -> bool {
    let of_fragment = selected.get(rows_of(fragment));
    of_fragment.is_some_and(|rows| rows.contains(&true))
}

impl<Sink: SpanSink> Counter<Sink> {
    /// Counts the traces that the page has whole, and lets the others wait unless they were met before.
    pub(super) fn add_traces(
        &mut self,
        source: Source<'_>,
        fragments: &[Marked],
        rows: &mut PageRows<'_, '_>,
    ) -> Result<(), Fault> {
        let (scan, mut candidates) = (
            Arc::clone(&self.scan),
            self.scan.candidates(fragments, rows)?,
        );
        if candidates.is_empty() {
            return Ok(());
        }
        self.note_selected(
            candidates
                .iter()
                .map(|one| one.marked.0.rows as usize)
                .sum(),
        );
        let (mut whole, mut others) = (self.take_single(source, &mut candidates)?, Vec::new());
        let located = scan.locate(&Vec::from_iter(candidates.iter().map(Candidate::key)))?;
        for (candidate, trace) in candidates.into_iter().zip(located) {
            let (pages, in_page, lost) = match source {
                Source::Block(_) => (trace.fragments.len(), 1, Gap::Damaged),
                Source::Archive(_, page) => (
                    trace.parts.len(),
                    page.fragments_of(trace.key()).len(),
                    Gap::Moved,
                ),
            };
            if pages == 0 {
                scan.store.note_of(lost, &trace);
            } else if trace.pages() == 1 && in_page == 1 && candidate.is_usual {
                whole.push(candidate);
            } else if scan.is_sampled() || scan.claim(trace.trace_id)? {
                others.push((candidate.marked, trace));
            }
        }
        self.let_wait(source, others, rows)?;
        let mut whole = Vec::from_iter(
            whole
                .iter()
                .filter(|one| one.may_match_alone)
                .map(|one| one.marked),
        );
        whole.sort_unstable_by_key(|(fragment, _)| fragment.first_row);
        if whole.is_empty() {
            return Ok(());
        }
        let weights = scan.weights(&whole, self.counting(source, &whole)?, self.factor);
        self.sink.add_traces(rows, &weights)
    }

    /// A sample meets a trace in several pages more often than others. So there each page counts only its own spans, or an
    /// equal part if other archives may have the same ones.
    #[allow(clippy::cast_precision_loss)] // the pages of one trace
    fn let_wait(
        &mut self,
        source: Source<'_>,
        traces: Vec<(Marked, Located)>,
        rows: &mut dyn SpanRows,
    ) -> Result<(), Fault> {
        let counting = self.counting(source, &Vec::from_iter(traces.iter().map(|one| one.0)))?;
        let repeated = BTreeSet::from_iter(counting.repeated.iter().map(|row| *row as usize));
        for (((fragment, _), trace), probability) in traces.into_iter().zip(counting.probabilities)
        {
            let (mut factor, mut only) = (self.factor, None::<BTreeSet<SpanId>>);
            let archives = BTreeSet::from_iter(trace.parts.iter().map(|place| place.key().0));
            match archives.len() + trace.fragments.len().min(1) {
                _ if !self.scan.is_sampled() => {}
                2.. => factor /= trace.pages() as f64,
                _ => {
                    let (ids, own) = (
                        rows.span_ids()?,
                        rows_of(&fragment).filter(|row| !repeated.contains(row)),
                    );
                    only = Some(own.filter_map(|row| ids.get(row).copied()).collect());
                }
            }
            self.waiting.push(Waiting {
                factor,
                only,
                ..Waiting::new(trace, probability)
            });
        }
        Ok(())
    }

    /// Takes the usual candidates of which it is known without a lookup that they are whole traces.
    fn take_single(
        &mut self,
        source: Source<'_>,
        candidates: &mut Vec<Candidate>,
    ) -> Result<Vec<Candidate>, Fault> {
        let (Source::Block(page), true) = (source, self.scan.archives.is_empty()) else {
            return Ok(Vec::new());
        };
        let scattered = match self
            .scattered
            .take()
            .filter(|known| known.bucket == page.bucket)
        {
            Some(known) => known,
            None => self.scan.scattered_in(page.bucket, candidates.len())?,
        };
        let (scattered, store) = (self.scattered.insert(scattered), &self.scan.store);
        let Some(traces) = &scattered.traces else {
            return Ok(Vec::new());
        };
        let ids = candidates.iter().map(|one| one.key().1).collect();
        let elsewhere = BTreeSet::from_iter(store.shared.storage.blocks.possible_in(
            &scattered.others,
            &store.tenant,
            ids,
        ));
        let is_single = |one: &mut Candidate| {
            one.is_usual
                && traces.binary_search(&one.key()).is_err()
                && !elsewhere.contains(&one.key().1)
        };
        Ok(candidates.extract_if(.., is_single).collect())
    }
}

impl Scan {
    /// The list of a block with about so many candidates in each page. The first core that needs it makes it.
    fn scattered_in(&self, bucket: Bucket, candidates: usize) -> Result<Arc<Scattered>, Fault> {
        let mut lists = self.scattered.lock();
        if let Some(known) = lists.get(&bucket).and_then(Weak::upgrade) {
            return Ok(known);
        }
        let pages = self
            .pages
            .lock()
            .iter()
            .rev()
            .take_while(|one| one.page.bucket == bucket)
            .count();
        let listed = self.snapshot.scattered_traces(
            bucket,
            ((pages + 1) * candidates) as u64,
            MAX_SCATTERED_TRACES,
        );
        // Without the list each trace is looked up, which reports damage.
        let traces = listed.ok().flatten();
        let bytes = traces
            .as_ref()
            .map_or(0, |traces| traces.capacity() * size_of::<TraceKey>());
        let memory = Paid::for_scan(&self.store.shared, bytes).ok();
        let mut others = self.store.blocks(*self.store.starts.start())?;
        others.retain(|block| block.bucket != bucket && overlap(&starts_of(block), &self.reach));
        let scattered = Arc::new(Scattered {
            bucket,
            traces: traces.filter(|_| memory.is_some()),
            others: others.iter().map(|block| block.bucket).collect(),
            _memory: memory,
        });
        lists.insert(bucket, Arc::downgrade(&scattered));
        Ok(scattered)
    }

    fn candidates(
        &self,
        fragments: &[Marked],
        rows: &mut dyn SpanRows,
    ) -> Result<Vec<Candidate>, Fault> {
        let mut found: Vec<Option<bool>> = Vec::new();
        for (candidates, needed) in &self.selection.of_traces {
            let selected = candidates.rows(rows)?;
            if !selected.contains(&true) {
                continue;
            }
            found.resize(fragments.len(), None);
            let needed = needed.iter().map(|one| one.rows(rows));
            let needed = needed.collect::<Result<Vec<_>, _>>()?;
            for ((fragment, _), found) in fragments.iter().zip(&mut found) {
                if has_any(&selected, fragment) {
                    let has_all = needed.iter().all(|rows| has_any(rows, fragment));
                    *found = (*found).max(Some(has_all));
                }
            }
        }
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let (unusual, claimed) = (UNUSUAL.rows(rows)?, self.claimed.lock());
        let found = fragments.iter().zip(found).filter_map(|(marked, has_all)| {
            Some(Candidate {
                may_match_alone: has_all?,
                is_usual: !has_any(&unusual, &marked.0),
                marked: *marked,
            })
        });
        Ok(found
            .filter(|one| !claimed.0.contains(&one.key().1))
            .collect())
    }
}
