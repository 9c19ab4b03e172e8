//! Tells which rows of a page count, so that each span of a snapshot counts once, and with which probability.
//!
//! Fragments of a trace may repeat spans, after a replay or a copy from another node. A span counts in the first
//! fragment that has it: originals come before the others, and those are ordered by bucket and id.

use std::ops::Deref;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::ids::{Bucket, Lsn, SpanId};
use spandrel_model::verdict::CERTAIN;
use xxhash_rust::xxh3::xxh3_64;

use super::FragmentLocation;
use super::snapshot::{BlockSnapshot, ListedPage};
use crate::block::BlockStore;
use crate::block::error::{BlockError, corrupt, panic_as_damage};
use crate::page::{FragmentMark, PlacedFragment};

/// How the spans of some fragments of a page count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counting {
    /// For each fragment the probability with which its trace was kept, in 2^-32.
    pub probabilities: Vec<u64>,
    /// The rows whose spans count in another fragment.
    pub repeated: Vec<u32>,
}

/// A fragment that is no original, with the other fragments of its trace.
struct Suspect {
    own: FragmentLocation,
    others: Vec<FragmentLocation>,
}

impl<Store: Deref<Target = BlockStore>> BlockSnapshot<Store> {
    /// How the spans of these fragments of a page count. For originals it reads one locator, because a repair leaves
    /// the damaged page in place until all its traces have a copy.
    ///
    /// # Errors
    /// When a locator, a summary or another fragment cannot be read.
    pub fn counting(
        &self,
        page: &ListedPage,
        fragments: &[(PlacedFragment, Option<FragmentMark>)],
    ) -> Result<Counting, BlockError> {
        let mut probabilities = Vec::with_capacity(fragments.len());
        let mut suspects = Vec::new();
        for (fragment, mark) in fragments {
            let is_original = mark.is_some_and(|mark| mark.is_original);
            if let Some(mark) = mark.filter(|_| is_original && !probabilities.is_empty()) {
                probabilities.push(mark.probability);
                continue;
            }
            let head = fragment.head;
            let mut others = self.locate((head.shard, head.trace_id), &page.starts)?;
            let is_own = |one: &FragmentLocation| order(one) == (page.bucket, head.fragment);
            let own = others.iter().position(is_own);
            let own = others.swap_remove(own.ok_or_else(|| corrupt("locator"))?);
            probabilities.push(match mark {
                Some(mark) => mark.probability,
                None => self.probability(&own)?,
            });
            if own.page != page.page {
                // A repair has replaced the fragment.
                return Err(corrupt("page"));
            }
            if !is_original && !others.is_empty() {
                suspects.push(Suspect { own, others });
            }
        }
        Ok(Counting {
            probabilities,
            repeated: panic_as_damage(|| self.repeated(suspects))?,
        })
    }

    /// The probability in the summary of a fragment.
    fn probability(&self, fragment: &FragmentLocation) -> Result<u64, BlockError> {
        if fragment.sequence == 0 {
            return Ok(CERTAIN);
        }
        let summary = self.store.summary_at(fragment.bucket, fragment.sequence)?;
        Ok(summary.decision.probability)
    }

    /// The rows of the suspects that an earlier fragment has too. Ids are compared first, because few are repeated and
    /// rebuilding spans reads all columns.
    fn repeated(&self, mut suspects: Vec<Suspect>) -> Result<Vec<u32>, BlockError> {
        let mut ids = self.ids_and_marks(&locations(&suspects))?.into_iter();
        suspects.retain_mut(|Suspect { own, others }| {
            let (own_ids, _) = ids.next().unwrap_or_default();
            let own_ids: HashSet<SpanId, FixedState> = own_ids.into_iter().collect();
            others.retain(|other| {
                let (ids, is_original) = ids.next().unwrap_or_default();
                let is_earlier = is_original || order(other) < order(own);
                is_earlier && ids.iter().any(|id| own_ids.contains(id))
            });
            !others.is_empty()
        });
        let mut hashes = self.span_hashes(&locations(&suspects))?.into_iter();
        let mut repeated = Vec::new();
        for Suspect { own, others } in &suspects {
            let rows = (own.first_row..).zip(hashes.next().unwrap_or_default());
            let earlier = hashes.by_ref().take(others.len()).flatten();
            let earlier: HashSet<u64, FixedState> = earlier.collect();
            repeated.extend(rows.filter_map(|(row, hash)| earlier.contains(&hash).then_some(row)));
        }
        Ok(repeated)
    }

    /// The span ids of each fragment, and whether it is an original.
    fn ids_and_marks(
        &self,
        locations: &[FragmentLocation],
    ) -> Result<Vec<(Vec<SpanId>, bool)>, BlockError> {
        self.page_by_page(locations, &|reader, wanted| {
            let (all, marks) = (reader.fragments()?, reader.marks()?.unwrap_or_default());
            let read = wanted.iter().map(|fragment| {
                let at = all.partition_point(|one| one.first_row < fragment.first_row);
                let is_original = marks.get(at).is_some_and(|mark| mark.is_original);
                Ok((reader.ids_of(fragment)?, is_original))
            });
            read.collect()
        })
    }

    /// The hashes of the span messages of each fragment, in the order of its rows.
    ///
    /// # Errors
    /// When a page cannot be read.
    pub fn span_hashes(&self, locations: &[FragmentLocation]) -> Result<Vec<Vec<u64>>, BlockError> {
        self.page_by_page(locations, &|reader, wanted| {
            let mut hashes = vec![Vec::new(); wanted.len()];
            reader.visit_all(&Vec::from_iter(wanted), &mut |at, span| {
                if let Some(hashes) = hashes.get_mut(at) {
                    hashes.push(xxh3_64(span.span));
                }
            })?;
            Ok(hashes)
        })
    }
}

fn order(fragment: &FragmentLocation) -> (Bucket, Lsn) {
    (fragment.bucket, fragment.fragment)
}

/// Each suspect, followed by its other fragments.
fn locations(suspects: &[Suspect]) -> Vec<FragmentLocation> {
    let all = suspects.iter();
    let all = all.flat_map(|suspect| std::iter::once(&suspect.own).chain(&suspect.others));
    all.cloned().collect()
}

#[cfg(test)]
#[path = "distinct_test.rs"]
mod distinct_test;
