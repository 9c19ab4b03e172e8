//! Counts stored traces by a sample of pages, if only their spans can decide and these are too many.
//!
//! A sample meets a trace as often as it has matching fragments, so its weight is divided by their number. A trace that
//! lasts beyond the range may match in a page that no sample of the range has, and is left to the index.

#![allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)] // estimates

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::predicate::{Answer, Predicate};
use spandrel_model::summary::TraceSummary;
use spandrel_model::survey::{SurveyRequest, SurveyedTrace};
use spandrel_storage::block::FragmentLocation;
use tokio::time::Instant;

use super::{Count, MATCH_TIME_PERCENT, TraceSink};
use crate::coverage::{ALL_TIMES, Fault, Gap, overlap};
use crate::limits::{
    EXAMINED_PER_SAMPLE_MS, MAX_UNVERIFIED, MIN_SURVEYED_MATCHES, SCANNED_SPANS_PER_EXAMINED,
    STEP_TRACES, SURVEY_SCAN_MARGIN_NANOS,
};
use crate::store::blocks::starts_of;
use crate::store::blocks::summaries::{Scanned, Wanted, by_summaries, judge_summary};
use crate::store::candidates::Candidate;
use crate::store::port::block_error;
use crate::store::scan::{MatchingTraces, MetTrace};
use crate::store::task::Task;

/// Percent of the time after which the summaries of the sample should be read.
const LOOKUP_TIME_PERCENT: u32 = 60;

/// Reads the summaries of the traces in a sample, or of every second, third and so on.
pub(super) struct Lookups {
    left: MatchingTraces,
    /// The number of traces at first.
    all: usize,
    began: Instant,
    /// The summaries that were read.
    read: usize,
    /// The summaries that met the other conditions.
    matching: usize,
}

/// How the condition on spans is decided for the stored traces.
pub(super) enum Method {
    /// A scan of all pages up to this time finds those that meet it.
    Scan(UnixNanos),
    /// The index leaves so few that verifying them is faster.
    Verification,
    Sample(Lookups),
}

impl<Sink: TraceSink> Task<Count<Sink>> {
    /// Chooses the method, and draws the sample if that is the choice.
    pub(super) async fn choose_method(
        &self,
        (asked, judged): (&SurveyRequest, &BTreeSet<TraceId>),
    ) -> Result<Method, Fault> {
        let Some((condition, examined)) = self.scanned_condition().zip(asked.examined) else {
            return Ok(Method::Scan(ALL_TIMES.1));
        };
        let spans = examined.saturating_mul(SCANNED_SPANS_PER_EXAMINED);
        let few = MAX_UNVERIFIED.min(examined as usize);
        let scanned = condition.clone();
        if !self
            .step(move |count, _| Ok(count.has_more_spans(&scanned, spans)?))
            .await?
        {
            return Ok(Method::Scan(asked.filter.to.plus(SURVEY_SCAN_MARGIN_NANOS)));
        }
        if !self
            .step(move |count, _| Ok(count.has_more_candidates(few)?))
            .await?
        {
            return Ok(Method::Verification);
        }
        // A share of the time that is left, so that a slow beginning does not leave a sample of one page.
        let left = self
            .store
            .deadline
            .saturating_duration_since(Instant::now());
        let deadline = Instant::now() + left * MATCH_TIME_PERCENT / 100;
        let work_ms = examined / EXAMINED_PER_SAMPLE_MS;
        let left = self
            .store
            .sample_matching((asked, judged), condition, work_ms, deadline)
            .await?;
        Ok(Method::Sample(Lookups {
            all: left.traces.len(),
            left,
            began: Instant::now(),
            read: 0,
            matching: 0,
        }))
    }
}

impl Lookups {
    /// Returns false after the last trace.
    pub(super) fn step(&mut self, count: &mut Count<impl TraceSink>) -> Result<bool, PortError> {
        let stride = self.stride(count.store.after_percent(LOOKUP_TIME_PERCENT));
        let traces = &mut self.left.traces;
        let next = traces.split_off(traces.len().saturating_sub(stride * STEP_TRACES));
        let chosen = Vec::from_iter(
            next.chunks(stride)
                .map(|group| (group[0], group.len() as f64)),
        );
        if stride > 1 || !self.left.is_exact {
            count.sink.note_sample();
        }
        self.read += chosen.len();
        self.matching += count.add_met(&chosen, self.left.is_exact)?;
        Ok(!traces.is_empty())
    }

    /// The number of traces for which one summary is read. The clock matters only if the deadline would be missed.
    fn stride(&self, deadline: Instant) -> usize {
        let (now, read, left) = (
            Instant::now(),
            self.read.max(1) as f64,
            self.left.traces.len(),
        );
        let planned = self.all as f64 * self.matching as f64 / read / MIN_SURVEYED_MATCHES;
        let needed = (now - self.began).div_duration_f64(deadline.saturating_duration_since(now))
            * left as f64
            / read;
        let hurried = if self.read > 0 { needed.ceil() } else { 1.0 };
        (planned.max(hurried) as usize)
            .min(left.div_ceil(STEP_TRACES))
            .max(1)
    }
}

impl<Sink: TraceSink> Count<Sink> {
    /// Whether the pages of the range that may meet a condition have more than so many spans.
    fn has_more_spans(&self, condition: &Predicate, most: u64) -> Result<bool, PortError> {
        let (store, mut blocks, mut spans) = (&self.store, self.blocks()?, 0);
        blocks.retain(|block| overlap(&starts_of(block), &store.starts));
        let mut pages = blocks.iter().flat_map(|block| {
            store.list_pages(&mut store.snapshot(), block, (condition, &store.starts))
        });
        Ok(blocks.iter().map(|block| block.spans).sum::<u64>() > most
            && pages.any(|page| {
                spans += u64::from(page.spans);
                spans > most
            }))
    }

    /// Whether more than so many stored traces may match by their summaries.
    fn has_more_candidates(&self, limit: usize) -> Result<bool, PortError> {
        let wanted = Wanted {
            request: &self.request,
            blocks: &self.blocks()?,
            cursor: None,
            limit: limit.max(1),
            scanned: &Scanned::new(),
            unread_from: None,
            first_unread: Bucket(0),
            overlapping_since: None,
        };
        Ok(by_summaries(&self.store, &wanted)?
            .iter()
            .any(|batch| batch.bound.is_some()))
    }

    /// Counts traces that each stand for so many of the sample. Returns the number of those that may match.
    fn add_met(&mut self, traces: &[(MetTrace, f64)], is_exact: bool) -> Result<usize, PortError> {
        let request = Arc::clone(&self.request);
        let stored = self
            .store
            .stored_traces(traces.iter().map(|(one, _)| one.trace_id))?;
        let counts = |one: &TraceSummary| {
            one.end < self.indexed_from
                && !self.seen.contains(one.trace_id)
                && self.store.counts(one.bucket, one.shard)
                && judge_summary(one, &request.plan) != Answer::No
        };
        let (found, fragments): (Vec<_>, Vec<_>) = stored
            .into_iter()
            .zip(traces)
            .filter_map(|((summary, fragments), met)| {
                Some(((summary.filter(counts)?, met), fragments))
            })
            .unzip();
        let matching = if is_exact {
            found.iter().map(|(_, (met, _))| met.fragments).collect()
        } else {
            self.matching_fragments(fragments)?
        };
        for ((summary, (met, stride)), matching) in found.iter().zip(matching) {
            self.matches.traces.insert(summary.trace_id);
            let weight = met.fragments / matching * stride;
            let answer = self.judge(summary, false);
            self.add(
                (&SurveyedTrace::from(summary), summary.bucket),
                weight,
                answer,
                || Candidate::stored(summary, &request),
            );
        }
        Ok(found.len())
    }

    /// The number of fragments with a matching span, for traces that have at least one.
    fn matching_fragments(
        &self,
        mut fragments: Vec<Vec<FragmentLocation>>,
    ) -> Result<Vec<f64>, PortError> {
        let store = &self.store;
        for of_trace in &mut fragments {
            of_trace.retain(|one| store.counts(one.bucket, one.shard));
            // A single fragment need not be read again.
            if of_trace.len() == 1 {
                of_trace.clear();
            }
        }
        let (blocks, condition) = (
            &store.shared.storage.blocks,
            self.request.plan.span().cloned().unwrap_or_default(),
        );
        let matched = blocks
            .matching_spans(&fragments.concat(), &condition, 1)
            .map_err(block_error)?;
        if matched.contains(&None) {
            store.note(Gap::Damaged);
        }
        let mut matched = matched.into_iter();
        let count = |of_trace: &Vec<_>| {
            let spans = matched.by_ref().take(of_trace.len()).flatten();
            spans.filter(|spans| !spans.is_empty()).count().max(1) as f64
        };
        Ok(fragments.iter().map(count).collect())
    }
}
