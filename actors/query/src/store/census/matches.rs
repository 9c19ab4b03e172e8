//! Finds the traces with a span that meets the condition of a survey, if classes cannot tell.

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::predicate::{Answer, Predicate};
use spandrel_model::search_plan::SearchPlan;
use spandrel_storage::index::covers;
use spandrel_storage::journal::FoundFrame;

use super::{Count, TraceSet, TraceSink};
use crate::coverage::Fault;
use crate::limits::{
    MAX_SURVEY_FRAME_BYTES, MAX_SURVEY_MATCHES, PROBED_FRAMES, STEP_PAGE_SPANS, STEP_PAGES,
};
use crate::store::Store;
use crate::store::blocks::pages::PageWalk;
use crate::store::live::frames::{TraceMatches, match_found, oldest_needed};
use crate::store::port::storage_error;
use crate::store::task::Task;

/// The result of the scans.
#[derive(Default)]
pub(crate) struct Matches {
    pub(crate) traces: TraceSet,
    /// All spans of live traces in the journal were read.
    pub(crate) covers_journal: bool,
    /// All stored spans of the traces that start at this time or later were read.
    covers_blocks_from: Option<UnixNanos>,
    /// That holds only for those that end before this time.
    unread_from: Option<UnixNanos>,
}

/// The knowledge about a trace beside the matches.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    /// The answer of its classes and listed attributes.
    pub(crate) answer: Answer,
    /// It certainly has the services of the plan.
    pub(crate) has_services: bool,
    /// The scans have read all its spans.
    pub(crate) is_scanned: bool,
}

impl Matches {
    pub(crate) fn covers_stored(&self, start: UnixNanos, end: UnixNanos) -> bool {
        self.covers_blocks_from.is_some_and(|from| start >= from)
            && self.unread_from.is_none_or(|unread| end < unread)
    }

    /// Whether a trace matches.
    pub(crate) fn judge(&self, plan: &SearchPlan, trace_id: TraceId, known: Known) -> Answer {
        if known.answer != Answer::Perhaps {
            return known.answer;
        }
        let is_enough = plan.is_whole && (known.has_services || plan.services.is_empty());
        match (self.traces.contains(trace_id), is_enough, known.is_scanned) {
            (true, true, _) => Answer::Yes,
            (false, _, true) => Answer::No,
            _ => Answer::Perhaps,
        }
    }
}

/// The frames that may have matching spans of live traces.
struct FrameScan {
    condition: Condition,
    frames: Vec<FoundFrame>,
    read: usize,
}

impl<Sink: TraceSink> Task<Count<Sink>> {
    /// The condition to scan for, if a scan is needed.
    pub(super) fn scanned_condition(&self) -> Option<Predicate> {
        let plan = &self.state().request.plan;
        plan.span()
            .filter(|_| plan.ids.is_none() && !covers(plan, &|_| false))
            .cloned()
    }

    pub(crate) async fn match_journal(&self) -> Result<(), Fault> {
        let Some(predicate) = self.scanned_condition() else {
            return Ok(());
        };
        let list = move |_: &mut _, store: &Store| {
            let wanted = store.lookup(&predicate).into_hashes();
            let oldest = oldest_needed(store).map_err(storage_error)?;
            let frames = store.shared.storage.journal.frames_with(&wanted);
            let frames = frames
                .take_while(|found| oldest.is_some_and(|oldest| found.id >= oldest))
                .collect();
            Ok(FrameScan {
                condition: Condition::new(&predicate),
                frames,
                read: 0,
            })
        };
        let mut scan = self.step(list).await?;
        self.walk(move |count| Ok(scan.step(count))).await
    }

    /// Skips the pages whose spans all start after `latest`.
    pub(crate) async fn match_blocks(&self, latest: UnixNanos) -> Result<(), Fault> {
        let Some(predicate) = self.scanned_condition() else {
            return Ok(());
        };
        let mut scan = self
            .step(move |count, store| {
                Ok(PageWalk::new(store, predicate, &count.blocks()?).up_to(store, latest))
            })
            .await?;
        self.walk(move |count| Ok(scan_pages(&mut scan, count)))
            .await
    }
}

impl FrameScan {
    /// Reads some frames. Returns false after the last one, and as soon as it is plain that not all can be read.
    fn step(&mut self, count: &mut Count<impl TraceSink>) -> bool {
        let mut traces = TraceMatches::default();
        for found in self.frames.iter().skip(self.read).take(PROBED_FRAMES) {
            // The verification of the live traces reports the damage, if it matters.
            if match_found(&count.store, found, &self.condition, &mut traces).is_err() {
                return false;
            }
            self.read += 1;
        }
        for trace_id in traces.into_keys() {
            count.matches.traces.insert(trace_id);
        }
        count.matches.covers_journal = self.read == self.frames.len();
        let expected_bytes = count.store.coverage.lock().frame_bytes / self.read.max(1) as u64
            * self.frames.len() as u64;
        !count.matches.covers_journal && expected_bytes <= MAX_SURVEY_FRAME_BYTES
    }
}

/// Reads some pages, the newest first. Returns false after the last one, and at the bounds.
fn scan_pages(scan: &mut PageWalk, count: &mut Count<impl TraceSink>) -> bool {
    let end = count.store.coverage.lock().spans + STEP_PAGE_SPANS;
    for _ in 0..STEP_PAGES {
        if scan.latest_start().is_none() || count.store.coverage.lock().spans >= end {
            break;
        }
        for found in scan.next(&count.store) {
            count.matches.traces.insert(found.trace_id);
        }
    }
    let unread = scan.latest_start();
    count.matches.unread_from = scan.unread_from;
    count.matches.covers_blocks_from = Some(unread.map_or(UnixNanos(0), |latest| latest.plus(1)));
    unread.is_some() && count.matches.traces.len() < MAX_SURVEY_MATCHES
}
