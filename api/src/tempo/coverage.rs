//! Says what an answer covers in Tempo's terms, which have no receipt: a partial answer has jobs that are not completed.

use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::Receipt;

use crate::analysis::search::{run_out, unread};
use crate::limits::DEFAULT_RETRY_MS;
use crate::wire::proto::tempo::{MetadataMetrics, SearchMetrics};

/// The sum of the queries behind an answer. Each is one job.
#[derive(Debug)]
pub(super) struct Coverage {
    receipt: Receipt,
    jobs: u32,
    /// More is known to exist than the answer has, or may yet follow.
    pub(super) has_more: bool,
}

impl Coverage {
    pub(super) fn new() -> Self {
        Self {
            receipt: Receipt::empty(UnixNanos(0), UnixNanos(0)),
            jobs: 0,
            has_more: false,
        }
    }

    pub(super) fn add(&mut self, receipt: Receipt) {
        self.receipt.add(receipt);
        self.jobs = self.jobs.saturating_add(1);
    }

    /// Notes that the time ran out between two queries.
    pub(super) fn run_out(&mut self) {
        run_out(&mut self.receipt);
    }

    /// A sentence about the data that was not read, if there is any.
    pub(super) fn lack(&self) -> Option<String> {
        unread(&self.receipt)
    }

    /// Refuses a partial answer that is empty: Grafana would show "no data", as if there were none.
    pub(super) fn check(&self, is_empty: bool) -> Result<(), PortError> {
        match self.lack().filter(|_| is_empty) {
            None => Ok(()),
            Some(lack) => {
                let message =
                    format!("nothing was found, but {lack}: try again, or shorten the range");
                Err(PortError::unavailable(
                    "incomplete",
                    message,
                    DEFAULT_RETRY_MS,
                ))
            }
        }
    }

    /// The completed jobs, and all jobs.
    fn jobs(&self) -> (u32, u32) {
        let is_partial = self.has_more || !self.receipt.is_complete();
        let completed = self.jobs.max(1);
        (completed, completed.saturating_add(is_partial.into()))
    }

    /// For an answer with so many traces. Receipts do not count the traces that were inspected in vain.
    pub(super) fn search_metrics(&self, traces: usize) -> SearchMetrics {
        let (completed_jobs, total_jobs) = self.jobs();
        SearchMetrics {
            inspected_traces: u32::try_from(traces).unwrap_or(u32::MAX),
            inspected_bytes: self.receipt.inspected_bytes,
            completed_jobs,
            total_jobs,
        }
    }

    pub(super) fn metadata_metrics(&self) -> MetadataMetrics {
        let (completed_jobs, total_jobs) = self.jobs();
        MetadataMetrics {
            inspected_bytes: self.receipt.inspected_bytes,
            completed_jobs,
            total_jobs,
        }
    }
}
