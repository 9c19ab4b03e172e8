//! A committed record on its way to the assembler of its shard.

use std::sync::Arc;

use spandrel_assembler::CompiledSettings;
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::Credit;
use spandrel_model::ids::Lsn;
use spandrel_model::verdict::VerdictRecord;

use crate::counts::OwnRecord;

/// A committed record for its shard's assembler.
pub struct ShardCommit {
    pub lsn: Lsn,
    pub record: ReplicaRecord,
}

/// The spans of a record.
#[derive(Clone)]
pub struct RecordSpans {
    pub batch: Arc<SpanBatch>,
    pub settings: Arc<CompiledSettings>,
    /// Rows of the batch, sorted by shard and trace; the record's own are `start..end`.
    pub rows: Arc<[u32]>,
    pub start: usize,
    pub end: usize,
    /// The shard has these spans already; they are repeated for a joining replica.
    pub repeated: bool,
}

impl RecordSpans {
    pub fn rows(&self) -> &[u32] {
        self.rows.get(self.start..self.end).unwrap_or_default()
    }
}

/// A decoded record of a shard with its credit, numbered by this node or received from the primary.
pub enum ReplicaRecord {
    Spans {
        spans: RecordSpans,
        /// Covers the growth of the shard's entries.
        credit: Credit,
        /// Covers the frame's bytes until their last reader is done.
        request: Arc<Credit>,
        /// Present if this process has numbered the record.
        own: Option<OwnRecord>,
    },
    Verdicts {
        records: Arc<[VerdictRecord]>,
        repeated: bool,
    },
}

impl ReplicaRecord {
    pub fn into_commit(self, lsn: Lsn) -> ShardCommit {
        ShardCommit { lsn, record: self }
    }
}
