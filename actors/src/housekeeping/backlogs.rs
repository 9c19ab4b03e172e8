//! The gauges of work that waits: requests in queues, traces without a verdict, and data without an index.

use std::sync::atomic::Ordering;

use metrics::gauge;
use spandrel_model::ids::UnixNanos;
use spandrel_runtime::{Gauges, Shared, seconds};
use spandrel_storage::block::BlockInfo;

use super::index_lag::{IndexLag, Progress};

#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    search: IndexLag,
    values: IndexLag,
}

impl Backlogs {
    /// Sets the gauges.
    pub(crate) fn report(&mut self, shared: &Shared) {
        report_queues(shared);
        report_decisions(shared);
        // A list that cannot be read does not mean that nothing waits.
        if let Ok(blocks) = shared.storage.blocks.buckets() {
            self.report_indexes(shared, &blocks);
        }
    }

    fn report_indexes(&mut self, shared: &Shared, blocks: &[BlockInfo]) {
        let (storage, now) = (&shared.storage, shared.env.now());
        let summaries = blocks.iter().map(|block| Progress {
            block_id: block.block_id,
            stored: block.last_sequence,
            indexed: storage
                .index
                .checkpoint(block.bucket, block.block_id.into()),
        });
        let pages = blocks.iter().map(|block| Progress {
            block_id: block.block_id,
            stored: block.last_page,
            indexed: storage.values.coverage(block.bucket, block.block_id).up_to,
        });
        for (index, lag) in [
            ("search", self.search.update(summaries, now)),
            ("values", self.values.update(pages, now)),
        ] {
            gauge!("spandrel_index_lag_seconds", "index" => index).set(seconds(lag));
        }
        let waiting = storage.recent.waiting();
        let waiting: usize = waiting.iter().map(|(_, count)| count).sum();
        gauge!("spandrel_unindexed_traces").set(waiting as f64);
    }
}

fn report_queues(shared: &Shared) {
    let gauges = &shared.gauges;
    gauge!("spandrel_credit_waiting_requests").set(shared.pool.waiting() as f64);
    gauge!("spandrel_window_waiting_requests").set(shared.fair_shares.waiting_requests() as f64);
    gauge!("spandrel_writer_queue_bytes").set(gauges.writer_bytes.load(Ordering::Relaxed) as f64);
    gauge!("spandrel_unpaged_traces").set(Gauges::total(&gauges.unpaged_traces) as f64);
    let failed = gauges
        .paging_failure
        .lock()
        .as_ref()
        .map_or(0, |failure| failure.traces);
    gauge!("spandrel_paging_failed_traces").set(failed as f64);
}

fn report_decisions(shared: &Shared) {
    let gauges = &shared.gauges;
    gauge!("spandrel_open_traces").set(Gauges::total(&gauges.open_traces) as f64);
    let oldest = shared.env.now().since(gauges.undecided_since());
    gauge!("spandrel_oldest_open_trace_seconds").set(seconds(oldest));
    let settings = shared.settings.load();
    let policy = settings.current().set();
    for (setting, millis) in [
        ("idle", policy.decision_idle_ms()),
        ("max_age", policy.decision_max_age_ms()),
    ] {
        gauge!("spandrel_decision_wait_seconds", "setting" => setting)
            .set(seconds(millis * UnixNanos::PER_MILLI));
    }
}
