//! Tells an assembler which traces may have an earlier verdict in the journal.

use spandrel_assembler::{PriorVerdict, VerdictHistory};
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_runtime::Shared;

/// Finds earlier verdicts by the journal's filters, for live traffic. The journal has all from the given time on.
pub(crate) struct JournalDecided<'a>(pub(crate) &'a Shared, pub(crate) UnixNanos);

impl VerdictHistory for JournalDecided<'_> {
    fn known_since(&self) -> UnixNanos {
        self.1
    }

    fn prior(&self, shard: ShardId, tenant: &TenantId, trace_id: TraceId, _: Lsn) -> PriorVerdict {
        if self
            .0
            .storage
            .journal
            .maybe_decided(shard, tenant, trace_id)
        {
            PriorVerdict::Ask
        } else {
            PriorVerdict::None
        }
    }
}
