//! Decides how many spans a scan can afford.
//!
//! It plans once, by fixed costs and the share of selected spans in its first pages, so that the plan repeats. The clock
//! matters only if the scan would still miss its deadline.

#![allow(clippy::cast_precision_loss)] // estimates

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::Scan;
use crate::limits::{MIN_SAMPLED_MATCHES, PACE_CHECKS, SAMPLE_HEADROOM, STEP_PAGE_SPANS};

/// The nanoseconds that a query takes on one core.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Effort {
    /// For each span of a page.
    pub(crate) span: f64,
    /// For each selected one, in addition.
    pub(crate) selected: f64,
}

/// The spans that a scan had read and selected at an instant.
#[derive(Clone, Copy)]
struct Progress {
    at: Instant,
    read: u64,
    selected: u64,
}

/// The pace of a scan in one tier.
pub(super) struct Pace<'a> {
    scan: &'a Scan,
    effort: Effort,
    deadline: Instant,
    /// At the beginning, or at the last decision.
    last: Progress,
    has_planned: bool,
}

impl Scan {
    fn progress(&self) -> Progress {
        Progress {
            at: Instant::now(),
            read: self.store.coverage.lock().spans,
            selected: self.selected.load(Ordering::Relaxed),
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
            deadline,
            last: scan.progress(),
            has_planned: false,
        }
    }

    /// Whether it has read enough pages for a plan.
    pub(super) fn can_plan(&self) -> bool {
        self.scan.progress().read - self.last.read >= STEP_PAGE_SPANS
    }

    /// The instant from which on [`Self::affordable`] can tell the pace.
    pub(super) fn next_check(&self) -> Instant {
        self.last.at
            + self
                .deadline
                .saturating_duration_since(self.scan.store.began)
                / PACE_CHECKS
    }

    /// The spans that so many cores can still read; `None` if all that are `left`, as far as it can tell now.
    pub(super) fn affordable(&mut self, left: impl FnOnce() -> f64, cores: usize) -> Option<f64> {
        let (now, last) = (self.scan.progress(), self.last);
        let plans = !self.has_planned && self.can_plan();
        if !plans && now.at < self.next_check() {
            return None;
        }
        (self.last, self.has_planned) = (now, true);
        let (allowed, read) = (self.scan.allowed_nanos()?, (now.read - last.read) as f64);
        if plans {
            let selected = (now.selected - last.selected) as f64 / read;
            let spans =
                allowed * cores as f64 / (self.effort.span + selected * self.effort.selected);
            // A sample says little about rare matches.
            return Some(spans.max(MIN_SAMPLED_MATCHES / selected)).filter(|spans| *spans < left());
        }
        let spans = read
            * self
                .deadline
                .saturating_duration_since(now.at)
                .div_duration_f64(now.at - last.at);
        (read > 0.0 && spans < left()).then_some(spans * SAMPLE_HEADROOM)
    }
}
