//! Reads the summaries of located traces, and the ids of their matching spans. Each page is opened once for all of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::SpanId;
use spandrel_model::limits::MAX_MATCHED_SPANS;
use spandrel_model::predicate::Predicate;
use spandrel_model::summary::TraceSummary;
use spandrel_storage::block::BlockError;
use spandrel_storage::page::{EncodedPage, PageReader};
use xxhash_rust::xxh3::xxh3_64;

use super::{Located, by_part};
use crate::coverage::{Fault, Gap};
use crate::store::Store;
use crate::store::archives::parts::{Loaded, fullest};
use crate::store::port::block_error;

/// The fullest summary of a trace.
pub(crate) struct Described {
    pub(crate) summary: Arc<TraceSummary>,
    /// False if another summary has something that this one lacks, because spans came after earlier ones had moved.
    covers_others: bool,
    /// The longest duration by which any of its summaries can nominate it.
    pub(crate) longest_nanos: u64,
}

impl From<Arc<TraceSummary>> for Described {
    fn from(summary: Arc<TraceSummary>) -> Self {
        Self {
            longest_nanos: summary.duration_nanos(),
            summary,
            covers_others: true,
        }
    }
}

impl Described {
    fn among(summaries: &[TraceSummary]) -> Option<Self> {
        let whole = fullest(summaries)?;
        let covers = |other: &TraceSummary| {
            let has = |class| whole.classes.binary_search(class).is_ok();
            whole.start <= other.start
                && other.end <= whole.end
                && (whole.truncated || other.classes.iter().all(has))
        };
        let mut summary = whole.clone();
        summaries
            .iter()
            .for_each(|other| summary.decision.raise_to(&other.decision));
        Some(Self {
            covers_others: summaries.iter().all(covers),
            longest_nanos: summaries.iter().map(TraceSummary::duration_nanos).max()?,
            summary: Arc::new(summary),
        })
    }

    /// Whether only the pages can tell that it covers the whole trace. Within the blocks of a node, and so within one
    /// archive, the newest summary does.
    pub(crate) fn is_in_doubt(&self, trace: &Located) -> bool {
        !self.covers_others
            || trace
                .parts
                .chunk_by(|one, next| one.key().0 == next.key().0)
                .count()
                > 1
    }

    /// Whether it covers the whole trace, whose spans are loaded if that is in doubt.
    pub(crate) fn is_whole(&self, trace: &Located, loaded: &Loaded) -> bool {
        // Different spans can have the same id.
        let mut hashes = BTreeSet::new();
        let parts = trace.parts.iter().filter(|_| self.is_in_doubt(trace));
        let mut pages = parts.filter_map(|place| loaded.page(place).ok());
        let add = |page: &EncodedPage| {
            let fragments = Vec::from_iter(page.fragments_of(trace.key()));
            PageReader::open(&page.bytes)?.visit_all(&fragments, &mut |_, span| {
                hashes.extend([xxh3_64(span.span)])
            })
        };
        self.covers_others
            && pages.try_for_each(add).is_ok()
            && hashes.len() <= self.summary.span_count as usize
    }
}

impl Store {
    /// `None` for a trace without a summary that can be read.
    pub(crate) fn summaries(
        &self,
        traces: &[&Located],
        loaded: &Loaded,
    ) -> Result<Vec<Option<Described>>, PortError> {
        let mut archived = vec![Vec::new(); traces.len()];
        for (place, owners) in by_part(traces) {
            let read = loaded.summaries(place);
            for at in owners {
                match &read {
                    Ok(all) => archived[at].extend(
                        all.iter()
                            .filter(|one| one.trace_id == traces[at].trace_id)
                            .cloned(),
                    ),
                    Err(gap) => self.note_of(gap.clone(), traces[at]),
                }
            }
        }
        let fragments = Vec::from_iter(traces.iter().map(|trace| &trace.fragments));
        let stored = self.shared.storage.blocks.newest_summaries(&fragments);
        let described =
            traces
                .iter()
                .zip(stored)
                .zip(archived)
                .map(|((trace, stored), mut all)| {
                    match stored {
                        Err(error @ (BlockError::Corrupt { .. } | BlockError::NoBlock { .. })) => {
                            self.note_of(Gap::of_block(error), trace)
                        }
                        Ok(Some(only)) if all.is_empty() => return Ok(Some(Arc::new(only).into())),
                        stored => all.extend(stored.map_err(block_error)?),
                    }
                    Ok(Described::among(&all))
                });
        described.collect()
    }

    /// The first spans in the pages of each trace that meet a condition, those of the newest hour first.
    pub(crate) fn matching_spans(
        &self,
        traces: &[&Located],
        loaded: &Loaded,
        predicate: &Predicate,
    ) -> Result<Vec<Vec<SpanId>>, PortError> {
        let fragments = Vec::from_iter(traces.iter().flat_map(|trace| trace.fragments.clone()));
        let found =
            self.shared
                .storage
                .blocks
                .matching_spans(&fragments, predicate, MAX_MATCHED_SPANS);
        let mut found = found.map_err(block_error)?.into_iter();
        let mut matched = vec![BTreeMap::<_, Vec<SpanId>>::new(); traces.len()];
        for (trace, matched) in traces.iter().zip(&mut matched) {
            for (one, spans) in trace.fragments.iter().zip(found.by_ref()) {
                self.note_inspected(one.rows.into(), 0);
                match spans {
                    Some(spans) => drop(matched.insert((Reverse(one.bucket), one.fragment), spans)),
                    None => self.note_of(Gap::Damaged, trace),
                }
            }
        }
        let condition = std::cell::LazyCell::new(|| Condition::new(predicate));
        for (place, owners) in by_part(traces) {
            let found = loaded.matching(place, &condition).map_err(Fault::from);
            for one in self
                .tolerate(found, &place.facts().starts())?
                .into_iter()
                .flatten()
            {
                if let Some(&at) = owners
                    .iter()
                    .find(|at| traces[**at].trace_id == one.trace_id)
                {
                    matched[at]
                        .entry((Reverse(place.bucket()), one.fragment))
                        .or_default()
                        .extend(one.matched);
                }
            }
        }
        Ok(matched
            .into_iter()
            .map(|all| all.into_values().flatten().collect())
            .collect())
    }
}
