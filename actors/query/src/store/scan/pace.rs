//! Decides how many spans a scan can afford.
//!
//! It plans once, by fixed costs and the share of selected spans in its first pages, so that the plan repeats. The clock
//! matters only if the scan would still miss its deadline.

#![allow(clippy::cast_precision_loss)] // estimates

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::Scan;
use crate::limits::{MIN_SAMPLED_MATCHES, STEP_PAGE_SPANS, SUMS_EFFORT_SHARE};
use crate::store::allowance::{Allowance, TimeUse};

/// The nanoseconds that a query takes on one core.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Effort {
    /// For each span of a page.
    pub(crate) span: f64,
    /// For each selected one, in addition.
    pub(crate) selected: f64,
}

/// The spans that a scan has read and selected.
#[derive(Clone, Copy)]
struct Progress {
    read: u64,
    selected: u64,
    summed: u64,
}

/// The pace of a scan in one tier.
pub(super) struct Pace<'a> {
    scan: &'a Scan,
    effort: Effort,
    time: TimeUse,
    first: Progress,
    has_planned: bool,
}

impl Scan {
    fn progress(&self) -> Progress {
        Progress {
            read: self.store.coverage.lock().spans,
            selected: self.selected.load(Ordering::Relaxed),
            summed: self.summed.load(Ordering::Relaxed),
        }
    }

    /// The nanoseconds of work on each core beyond which it reads a sample, if it may.
    pub(super) fn allowed_nanos(&self) -> Option<f64> {
        Some(self.selection.sample_beyond_ms? as f64 * 1e6)
    }
}

impl<'a> Pace<'a> {
    pub(super) fn new(scan: &'a Scan, effort: Effort, deadline: Instant) -> Self {
        Self {
            scan,
            effort,
            time: TimeUse::new(scan.store.began, deadline, scan.progress().read),
            first: scan.progress(),
            has_planned: false,
        }
    }

    /// The spans that it has yet to read before it can plan.
    pub(super) fn spans_until_plan(&self) -> u64 {
        if self.has_planned {
            return 0;
        }
        STEP_PAGE_SPANS.saturating_sub(self.scan.progress().read - self.first.read)
    }

    /// The instant from which on [`Self::affordable`] can tell the pace.
    pub(super) fn next_check(&self) -> Instant {
        self.time.next_check()
    }

    /// The spans that so many cores can still read; `None` if all that are `left`, as far as it can tell now.
    pub(super) fn affordable(
        &mut self,
        left: impl FnOnce() -> f64,
        cores: usize,
    ) -> Option<Allowance> {
        let (now, first) = (self.scan.progress(), self.first);
        if self.has_planned || self.spans_until_plan() > 0 {
            self.has_planned |= Instant::now() >= self.next_check();
            let in_time = self.time.allowance(now.read, left);
            return self.scan.allowed_nanos().and(in_time);
        }
        self.has_planned = true;
        self.time.restart(now.read);
        let (allowed, read) = (self.scan.allowed_nanos()?, (now.read - first.read) as f64);
        let selected = (now.selected - first.selected) as f64 / read;
        let summed = ((now.summed - first.summed) as f64 / read).min(1.0);
        let span = self.effort.span * (1.0 - summed * (1.0 - SUMS_EFFORT_SHARE));
        let spans = allowed * cores as f64 / (span + selected * self.effort.selected);
        // A sample says little about rare matches.
        let spans = spans.max(MIN_SAMPLED_MATCHES / selected);
        (spans < left()).then(|| Allowance::about(spans))
    }
}
