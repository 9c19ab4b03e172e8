//! The strain of a run: sizes that are scaled down so that its small traces cross them, jobs that fail, and rude clients.

use rand::RngExt;
use spandrel_runtime::PageSizes;
use spandrel_storage::block::SpanAmount;

use crate::random::{Stream, stream};

/// Share of the runs with small sizes, and of those with each other strain.
const STRAIN_SHARE: f64 = 0.5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Strain {
    pub(crate) page_sizes: PageSizes,
    /// Of 100 writes of pages, so many fail while a single node has faults. Clusters have the site `paging-fails`.
    pub(crate) failing_percent: u32,
    /// Of 100 requests, so many are sent many times at once, without regard to retry hints.
    pub(crate) flooding_percent: u32,
    /// After so many of 100 requests, a reader asks for a trace and stalls.
    pub(crate) stalling_percent: u32,
}

impl Strain {
    pub(crate) fn of(seed: u64) -> Self {
        let mut random = stream(seed, Stream::Strain);
        let scaled = PageSizes {
            fragment: SpanAmount {
                spans: 1 << random.random_range(2..8),
                bytes: 1 << random.random_range(11..17),
            },
            page: SpanAmount {
                spans: random.random_range(20..300),
                bytes: random.random_range(8_000..100_000),
            },
            job_bytes: random.random_range(20_000..200_000),
        };
        let is_scaled = random.random_bool(STRAIN_SHARE);
        let mut percent = |percent| {
            if random.random_bool(STRAIN_SHARE) {
                percent
            } else {
                0
            }
        };
        Self {
            page_sizes: if is_scaled {
                scaled
            } else {
                PageSizes::default()
            },
            failing_percent: percent(20),
            flooding_percent: percent(3),
            stalling_percent: percent(10),
        }
    }
}
