//! Tells whether a dropped trace can still be kept.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Flows;
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_runtime::Stage;

use crate::limits::MAX_LINKED_JOURNAL_BYTES;
use crate::store::port::{QueryPort, storage_error};

impl QueryPort {
    /// The newest verdict on a trace in the journal.
    pub(crate) async fn newest_verdict(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<Option<VerdictRecord>, PortError> {
        let shard = self.shared.storage.shard(tenant, trace_id);
        let (journal, owner) = (Arc::clone(&self.shared.storage.journal), tenant.clone());
        let look = move || journal.verdict(shard, &owner, trace_id);
        let found = self.shared.block(Stage::Query, look).await;
        found.map_err(storage_error)
    }

    /// Whether a verdict is a drop, and the journal has some of its spans.
    pub(crate) async fn is_recoverable(&self, record: &VerdictRecord) -> bool {
        let (shard, records) = (
            self.shard(&record.tenant, record.trace_id),
            record.references.clone(),
        );
        let journal = Arc::clone(&self.shared.storage.journal);
        let is_readable = move |lsn| matches!(journal.locate(shard, lsn), Ok(Some(id)) if journal.frame(id).is_ok());
        record.verdict == Verdict::Drop
            && self
                .shared
                .block(Stage::Query, || records.into_iter().any(is_readable))
                .await
    }

    /// Whether a drop is within `max_wait`, and its first record near enough to the end of the journal.
    pub(crate) fn is_recent(&self, shard: ShardId, drop: &VerdictRecord, flows: Flows) -> bool {
        let Some(&first) = drop.references.first() else {
            return false;
        };
        let slices = self.shared.storage.journal.slices();
        let later = slices.iter().skip_while(|slice| {
            let mut ranges = slice.shards.iter();
            !ranges.any(|range| range.shard == shard && range.last >= first)
        });
        self.shared.env.now().since(drop.decided_at) <= flows.max_wait_ms * UnixNanos::PER_MILLI
            && later.map(|slice| slice.allocated_bytes).sum::<u64>() <= MAX_LINKED_JOURNAL_BYTES
    }
}
