//! Shares samples between queries. A page queries the distribution of traces, then the slow ones, then the attributes
//! of the failed ones: one sample serves all three.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::TenantId;
use spandrel_model::search::{SearchFilter, SearchRequest};
use tokio::time::Instant;

use super::sample::Sample;
use crate::limits::{MAX_SHARED_TRACES, SHARED_SAMPLE_MS};

/// A sample counts as at least so many traces, for its conditions and its receipt.
const EMPTY_SAMPLE_TRACES: usize = 50;

/// The most recent samples.
///
/// Invariant: together they hold at most [`MAX_SHARED_TRACES`] traces.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedSamples(Arc<Mutex<VecDeque<Shared>>>);

#[derive(Debug)]
struct Shared {
    tenant: TenantId,
    filter: SearchFilter,
    include_dropped: bool,
    expires: Instant,
    sample: Arc<Sample>,
}

impl Shared {
    fn answers(&self, request: &SearchRequest) -> bool {
        self.tenant == request.tenant
            && self.filter == request.filter
            && self.include_dropped == request.include_dropped
    }
}

impl SharedSamples {
    /// Stores a sample for later queries.
    pub(super) fn put(&self, request: &SearchRequest, sample: &Arc<Sample>) {
        let now = Instant::now();
        let mut samples = self.0.lock();
        samples.retain(|one| one.expires > now && !one.answers(request));
        samples.push_back(Shared {
            tenant: request.tenant.clone(),
            filter: request.filter.clone(),
            include_dropped: request.include_dropped,
            expires: now + Duration::from_millis(SHARED_SAMPLE_MS),
            sample: Arc::clone(sample),
        });
        let traces = |samples: &VecDeque<Shared>| -> usize {
            samples
                .iter()
                .map(|one| one.sample.traces.len().max(EMPTY_SAMPLE_TRACES))
                .sum()
        };
        while traces(&samples) > MAX_SHARED_TRACES {
            samples.pop_front();
        }
    }

    /// The sample of an earlier query with the same conditions and times.
    pub(super) fn get(&self, request: &SearchRequest) -> Option<Arc<Sample>> {
        let now = Instant::now();
        let samples = self.0.lock();
        let mut fitting = samples.iter().filter(|one| one.answers(request));
        let found = fitting.find(|one| one.expires > now)?;
        Some(Arc::clone(&found.sample))
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::search::SearchOrder;

    use super::super::sample::test_support::{sample, sampled};
    use super::*;

    fn request(tenant: &str, from: u64) -> SearchRequest {
        SearchRequest {
            tenant: tenant.parse().unwrap(),
            filter: SearchFilter {
                from: spandrel_model::ids::UnixNanos(from),
                ..SearchFilter::default()
            },
            limit: 1,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: false,
            spans_per_set: 0,
            timeout_ms: 1,
        }
    }

    fn of(traces: u32) -> Arc<Sample> {
        let traces = (0..traces).map(sampled);
        Arc::new(sample(traces.collect()))
    }

    #[tokio::test(start_paused = true)]
    async fn samples_are_shared_until_they_expire() {
        let samples = SharedSamples::default();
        samples.put(&request("a", 1), &of(3));
        let traces = |request| samples.get(&request).map(|sample| sample.traces.len());
        assert_eq!(traces(request("a", 1)), Some(3));
        assert_eq!(traces(request("b", 1)), None, "of another tenant");
        assert_eq!(traces(request("a", 2)), None, "of another time");
        let with_dropped = SearchRequest {
            include_dropped: true,
            ..request("a", 1)
        };
        assert_eq!(traces(with_dropped), None);
        samples.put(&request("a", 1), &of(4));
        assert_eq!(traces(request("a", 1)), Some(4), "the newer one counts");
        tokio::time::advance(Duration::from_millis(SHARED_SAMPLE_MS)).await;
        assert_eq!(traces(request("a", 1)), None, "too old");
    }

    #[tokio::test]
    async fn oldest_samples_are_evicted() {
        let samples = SharedSamples::default();
        let third = u32::try_from(MAX_SHARED_TRACES / 3).unwrap();
        for from in 0..5 {
            samples.put(&request("a", from), &of(third));
        }
        let held = (0..5).filter(|from| samples.get(&request("a", *from)).is_some());
        assert_eq!(held.collect::<Vec<_>>(), [2, 3, 4]);
    }
}
