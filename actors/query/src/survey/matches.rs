//! Finds the traces with a span that meets the condition of a survey, if classes cannot tell.

use spandrel_model::error::PortError;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::predicate::{Answer, Predicate};
use spandrel_model::search_plan::SearchPlan;
use spandrel_storage::index::covers;
use spandrel_storage::journal::FoundFrame;
use spandrel_storage::values::{Lookup, ValueHasher};

use super::count::{Count, TraceSet};
use super::{Halt, Steps};
use crate::columns::PageWalk;
use crate::frame_spans::TraceMatches;
use crate::limits::{
    MAX_SURVEY_FRAME_BYTES, MAX_SURVEY_MATCHES, MAX_SURVEY_SCANNED_SPANS, PROBED_FRAMES,
    STEP_PAGE_SPANS, STEP_PAGES,
};
use crate::needles::{match_found, oldest_needed};
use crate::storage_error;

/// The result of the scans.
#[derive(Default)]
pub(super) struct Matches {
    pub(super) traces: TraceSet,
    /// All spans of live traces in the journal were read.
    pub(super) covers_journal: bool,
    /// All stored spans of the traces that start at this time or later were read.
    covers_blocks_from: Option<UnixNanos>,
}

/// The knowledge about a trace beside the matches.
#[derive(Clone, Copy)]
pub(super) struct Known {
    /// The answer of its classes and listed attributes.
    pub(super) answer: Answer,
    /// It certainly has the services of the plan.
    pub(super) has_services: bool,
    /// The scans have read all its spans.
    pub(super) is_scanned: bool,
}

impl Matches {
    pub(super) fn covers_stored(&self, start: UnixNanos) -> bool {
        self.covers_blocks_from.is_some_and(|from| start >= from)
    }

    /// Whether a trace matches.
    pub(super) fn judge(&self, plan: &SearchPlan, trace_id: TraceId, known: Known) -> Answer {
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

impl Steps<'_> {
    /// The condition to scan for, if a scan is needed.
    fn scanned_condition(&self) -> Option<Predicate> {
        let plan = &self.request.plan;
        plan.span()
            .filter(|_| plan.ids.is_none() && !covers(plan, &|_| false))
            .cloned()
    }

    pub(super) async fn match_journal(&self) -> Result<(), Halt> {
        let Some(predicate) = self.scanned_condition() else {
            return Ok(());
        };
        let list = move |count: &mut Count| {
            let wanted =
                Lookup::of(&predicate, &ValueHasher::new(&count.request.tenant)).into_hashes();
            let oldest =
                oldest_needed(&count.shared, &count.cells.part().stored).map_err(storage_error)?;
            let frames = count.shared.storage.journal.frames_with(&wanted);
            let frames = frames
                .take_while(|found| oldest.is_some_and(|oldest| found.id >= oldest))
                .collect();
            Ok(FrameScan {
                condition: Condition::new(&predicate),
                frames,
                read: 0,
            })
        };
        self.repeat(self.step(list).await?, |scan, count| Ok(scan.step(count)))
            .await
    }

    pub(super) async fn match_blocks(&self) -> Result<(), Halt> {
        if self.scanned_condition().is_none() {
            return Ok(());
        }
        let open = |count: &mut Count| Ok(PageWalk::new(&count.request, &count.blocks()?));
        self.repeat(self.step(open).await?, scan_pages).await
    }
}

impl FrameScan {
    /// Reads some frames. Returns false after the last one, and as soon as it is plain that not all can be read.
    fn step(&mut self, count: &mut Count) -> bool {
        let (sought, mut traces) = (
            (&count.request.tenant, &self.condition),
            TraceMatches::default(),
        );
        for found in self.frames.iter().skip(self.read).take(PROBED_FRAMES) {
            // The verification of the live traces reports the damage, if it matters.
            if match_found(
                &count.shared,
                found,
                sought,
                &mut traces,
                &mut count.inspected,
            )
            .is_err()
            {
                return false;
            }
            self.read += 1;
        }
        for trace_id in traces.into_keys() {
            count.matches.traces.insert(trace_id);
        }
        count.matches.covers_journal = self.read == self.frames.len();
        let expected_bytes =
            count.inspected.frame_bytes / self.read.max(1) as u64 * self.frames.len() as u64;
        !count.matches.covers_journal && expected_bytes <= MAX_SURVEY_FRAME_BYTES
    }
}

/// Reads some pages, the newest first. Returns false after the last one, and at the bounds.
fn scan_pages(scan: &mut PageWalk, count: &mut Count) -> Result<bool, PortError> {
    let end = count.inspected.spans + STEP_PAGE_SPANS;
    for _ in 0..STEP_PAGES {
        if scan.latest_start().is_none() || count.inspected.spans >= end {
            break;
        }
        for found in scan.next(&count.shared, &count.request, &mut count.inspected)? {
            count.matches.traces.insert(found.trace_id);
        }
    }
    let unread = scan.latest_start();
    count.matches.covers_blocks_from = Some(unread.map_or(UnixNanos(0), |latest| latest.plus(1)));
    Ok(unread.is_some()
        && count.inspected.spans < MAX_SURVEY_SCANNED_SPANS
        && count.matches.traces.len() < MAX_SURVEY_MATCHES)
}
