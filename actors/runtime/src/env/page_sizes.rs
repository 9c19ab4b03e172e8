//! The sizes at which the pager ends a fragment, a page and a job.

use spandrel_storage::block::SpanAmount;

use crate::limits::{FRAGMENT_BYTES, FRAGMENT_SPANS, PAGE_SPANS, PAGING_JOB_BYTES};

/// The simulation and tests scale them down, so that small traces cross them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageSizes {
    /// A fragment ends with the journal frame that reaches this amount.
    pub fragment: SpanAmount,
    /// A page ends with the fragment that reaches this amount.
    pub page: SpanAmount,
    /// Bytes of spans that a job plans to write.
    pub job_bytes: usize,
}

impl Default for PageSizes {
    fn default() -> Self {
        let bytes = FRAGMENT_BYTES;
        Self {
            fragment: SpanAmount {
                spans: FRAGMENT_SPANS,
                bytes,
            },
            page: SpanAmount {
                spans: PAGE_SPANS,
                bytes,
            },
            job_bytes: PAGING_JOB_BYTES,
        }
    }
}
