//! Processor time by stage.

use metrics::{Counter, counter};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Scanning requests.
    Scan,
    /// Building and compressing journal frames.
    Frame,
    /// Writing and syncing frames.
    Commit,
    /// Assemblers, including their part of queries.
    Assemble,
    /// Gathering spans and encoding pages of blocks.
    Page,
    /// Building the index.
    Index,
    /// Rewriting the small pages of a closed bucket.
    Seal,
    /// Reading for queries.
    Query,
    /// Sending and receiving copies of older data.
    Copy,
    /// Counting blocks and writing archives for the cold tier, and keeping the catalogue.
    Archive,
    /// Saving and copying the counts of services. The counting itself is a part of `Assemble`.
    Count,
    /// Replaying the journal under a policy that is tried.
    DryRun,
}

/// One counter per stage, looked up once.
pub(crate) struct StageCounters([Counter; 12]);

impl StageCounters {
    pub(crate) fn new() -> Self {
        let names = [
            "scan", "frame", "commit", "assemble", "page", "index", "seal", "query", "copy",
            "archive", "count", "dry_run",
        ];
        Self(names.map(|stage| counter!("spandrel_stage_cpu_nanoseconds_total", "stage" => stage)))
    }

    pub(crate) fn add(&self, stage: Stage, nanos: u64) {
        self.0[stage as usize].increment(nanos);
    }
}

#[allow(clippy::cast_precision_loss)] // a duration for people
pub fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}
