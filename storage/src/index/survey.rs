//! Lists all traces of a bucket that may match a filter, with the facts that a survey counts.
//!
//! Decision, root and size of a trace are terms. A step turns their posting lists into columns,
//! at a few nanoseconds a document.

use std::ops::Range;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::policy::fraction;
use spandrel_model::search::TraceState;
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::splitmix::mix;
use spandrel_model::survey::SurveyedTrace;
use tantivy::DocSet;
use tantivy::schema::IndexRecordOption;

use super::error::{Fault, IndexError};
use super::limits::{
    FREQUENT_ROOT_DOCUMENTS, MAX_SURVEYED_ROOTS, SURVEYED_DOCUMENTS, UNTHINNED_DOCUMENTS,
};
use super::manifest::SegmentEntry;
use super::query::Plan;
use super::search::{IndexHit, hit};
use super::segment::OpenSegment;
use super::store::IndexStore;
use super::terms::{TenantTerms, split_text};

/// The documents of a bucket that start in a range, as they were at one time.
#[derive(Default)]
pub struct IndexSnapshot {
    /// It covers the summaries of the block up to this sequence number.
    pub up_to_sequence: u64,
    /// Each trace is in one of them.
    pub parts: Vec<SegmentPart>,
}

/// Some documents of a segment.
pub struct SegmentPart {
    bucket: Bucket,
    segment: Arc<OpenSegment>,
    entry: Arc<SegmentEntry>,
    documents: Range<u32>,
}

/// A trace whose terms admit a filter. Its duration is not checked.
#[derive(Debug)]
pub struct IndexedTrace<'a> {
    /// The trace as a search finds it.
    pub hit: IndexHit,
    /// False if it may match only because its summary is truncated.
    pub has_terms: bool,
    /// Its facts.
    pub trace: SurveyedTrace<&'a str>,
    /// The number of traces that it stands for.
    pub weight: u32,
}

impl IndexStore {
    /// The documents in the range of a plan, and if it asks for that, those that may last into it. The
    /// snapshot is empty if the block has no index.
    ///
    /// # Errors
    /// As [`Self::search`].
    pub fn snapshot(
        &self,
        bucket: Bucket,
        block_id: u128,
        plan: &SearchPlan,
    ) -> Result<IndexSnapshot, IndexError> {
        let snapshot = self.read(bucket, |manifest| {
            if manifest.block_id != block_id {
                return Ok(IndexSnapshot::default());
            }
            let is_in_range = |one: &&SegmentEntry| {
                (plan.overlaps || one.max_start >= plan.from.0) && one.min_start < plan.to.0
            };
            let mut parts = Vec::new();
            for entry in manifest.segments.iter().filter(is_in_range) {
                let (segment, entry) = (self.segment(bucket, entry)?, Arc::new(entry.clone()));
                let lead = if plan.overlaps {
                    segment.longest_duration()
                } else {
                    0
                };
                let all = segment.starting_in(plan.from.minus(lead), plan.to.minus(1));
                parts.extend(
                    all.clone()
                        .step_by(SURVEYED_DOCUMENTS as usize)
                        .map(|first| SegmentPart {
                            bucket,
                            segment: Arc::clone(&segment),
                            entry: Arc::clone(&entry),
                            documents: first..first.saturating_add(SURVEYED_DOCUMENTS).min(all.end),
                        }),
                );
            }
            Ok(IndexSnapshot {
                up_to_sequence: manifest.checkpoint,
                parts,
            })
        });
        Ok(snapshot?.unwrap_or_default())
    }
}

/// The value of the term with some prefix, for each document of a part that has one.
struct TermColumn<T> {
    values: Vec<T>,
    numbers: Vec<u32>,
}

impl<T> TermColumn<T> {
    fn get(&self, row: usize) -> Option<&T> {
        self.values.get(*self.numbers.get(row)? as usize)
    }
}

/// Draws a repeatable sample of documents. Each doubling of the duration has a stratum of failed traces and one of others.
struct Thinning {
    factor: u32,
    /// The documents of each stratum so far.
    met: [[u32; 2]; u64::BITS as usize + 1],
}

impl Thinning {
    fn new(factor: u32) -> Self {
        Self {
            factor,
            met: [[0; 2]; _],
        }
    }

    /// The documents that the next one stands for, given its duration and whether it has failed.
    fn weight(&mut self, document: u32, facts: impl FnOnce() -> (u64, bool)) -> u32 {
        if self.factor <= 1 {
            return 1;
        }
        let (duration, has_failed) = facts();
        let met = &mut self.met[duration.leading_zeros() as usize][usize::from(has_failed)];
        *met += 1;
        if *met <= UNTHINNED_DOCUMENTS {
            return 1;
        }
        // A hash, because traffic can be periodic.
        let lot = (mix(document.into()) >> u32::BITS) * u64::from(self.factor);
        self.factor * u32::from(lot >> u32::BITS == 0)
    }
}

impl SegmentPart {
    /// The number of its documents.
    #[must_use]
    pub fn documents(&self) -> u32 {
        self.documents.end - self.documents.start
    }

    /// Visits the traces of a tenant that may match, newest first. Of those with a common duration and outcome it visits
    /// only one in `thinning`, so that a sample still has the outliers.
    ///
    /// # Errors
    /// When the segment cannot be read.
    pub fn visit(
        &self,
        tenant: &TenantId,
        plan: &SearchPlan,
        thinning: u32,
        visit: &mut dyn FnMut(&IndexedTrace<'_>),
    ) -> Result<(), IndexError> {
        let plan = Plan::new(tenant, plan, &self.entry.keys);
        self.read(
            &TenantTerms::of(tenant),
            &plan,
            Thinning::new(thinning),
            visit,
        )
        .map_err(|fault| match fault {
            Fault::Other(error) => error,
            Fault::Damaged(reason) => IndexError::Corrupt {
                bucket: self.bucket,
                reason,
            },
        })
    }

    fn read(
        &self,
        terms: &TenantTerms,
        plan: &Plan,
        mut thinning: Thinning,
        visit: &mut dyn FnMut(&IndexedTrace<'_>),
    ) -> Result<(), Fault> {
        let [decisions, roots, sizes] = terms.fact_prefixes();
        let decisions = self.column(&decisions, usize::MAX, read_decision)?;
        let roots = self.column(&roots, MAX_SURVEYED_ROOTS, read_root)?;
        let sizes = self.column(&sizes, usize::MAX, read_size)?;

        let (mut candidates, mut next) = (self.segment.candidates(plan)?, self.documents.start);
        while let Some(candidate) = candidates
            .seek(next)
            .filter(|one| one.document < self.documents.end)
        {
            next = candidate.document + 1;
            if self.entry.stale.binary_search(&candidate.document).is_ok() {
                continue;
            }
            let row = (candidate.document - self.documents.start) as usize;
            let (span_count, error_count) = sizes.get(row).copied().unwrap_or_default();
            let weight = thinning.weight(candidate.document, || {
                (self.segment.duration(candidate.document), error_count > 0)
            });
            if weight == 0 {
                continue;
            }
            let (hit, decision) = (hit(&self.segment, candidate, plan), decisions.get(row));
            let (policy, probability) = decision.map_or(("", 1.0), |(policy, probability)| {
                (policy.as_str(), *probability)
            });
            let trace = SurveyedTrace {
                trace_id: hit.trace_id,
                start: hit.start,
                duration: hit.duration,
                span_count,
                error_count,
                state: TraceState::Kept,
                probability,
                policy,
                root: roots
                    .get(row)
                    .map_or([""; 2], |[service, name]| [service.as_str(), name.as_str()]),
            };
            visit(&IndexedTrace {
                hit,
                has_terms: candidate.holds_conditions,
                trace,
                weight,
            });
        }
        Ok(())
    }

    /// Reads the first `most` terms with a prefix that occur in this part, and all frequent ones.
    fn column<T>(
        &self,
        prefix: &[u8],
        most: usize,
        read: fn(&[u8]) -> Option<T>,
    ) -> Result<TermColumn<T>, Fault> {
        let (index, Range { start, end }) = (self.segment.terms(), self.documents.clone());
        let (mut values, mut numbers) = (Vec::new(), vec![u32::MAX; self.documents.len()]);
        let mut stream = index.terms().range().ge(prefix).into_stream()?;
        while let Some((term, info)) = stream.next()
            && let Some(rest) = term.strip_prefix(prefix)
        {
            if values.len() >= most && info.doc_freq < FREQUENT_ROOT_DOCUMENTS {
                continue;
            }
            let mut list = index.read_postings_from_terminfo(info, IndexRecordOption::Basic)?;
            let mut document = if list.doc() < start {
                list.seek(start)
            } else {
                list.doc()
            };
            if document >= end {
                continue;
            }
            let number = u32::try_from(values.len()).unwrap_or(u32::MAX);
            values
                .push(read(rest).ok_or_else(|| Fault::Damaged("a term is malformed".to_owned()))?);
            while let Some(place) = numbers.get_mut(document.wrapping_sub(start) as usize) {
                *place = number;
                document = list.advance();
            }
        }
        Ok(TermColumn { values, numbers })
    }
}

fn read_decision(term: &[u8]) -> Option<(String, f64)> {
    let (policy, probability) = split_text(term)?;
    Some((
        policy,
        fraction(u64::from_be_bytes(probability.try_into().ok()?)),
    ))
}

fn read_root(term: &[u8]) -> Option<[String; 2]> {
    let (service, rest) = split_text(term)?;
    Some([service, split_text(rest)?.0])
}

fn read_size(term: &[u8]) -> Option<(u32, u32)> {
    let (spans, errors) = term.split_first_chunk()?;
    Some((
        u32::from_be_bytes(*spans),
        u32::from_be_bytes(errors.try_into().ok()?),
    ))
}
