//! Keeps a dropped trace of a shard that this node leads, because it is linked to a failed one.

use std::time::Duration;

use spandrel_assembler::{LinkedKeep, Linking};
use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Flows;
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{AssemblerMessage, CheckedDrop};

use super::Coordinator;
use crate::limits::{MAX_LINKED_JOURNAL_BYTES, PROMOTION_PAUSE_MS, PROMOTION_TRIES};

impl Coordinator {
    /// Keeps a linked trace if the policy in force allows it, and answers when the keep is durable.
    ///
    /// # Errors
    /// When this node does not lead the trace's shard, or the keep does not become durable in time.
    pub async fn keep_linked(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<LinkedKeep, PortError> {
        self.check_not_deleted(tenant)?;
        let (port, shared) = (self.local(), &self.local().shared);
        let flows = shared.settings.load().current().set().flows();
        let Some(flows) = flows.filter(|_| shared.pressure.level() < 2) else {
            return Ok(LinkedKeep::Limited);
        };
        let shard = shared.storage.shard(tenant, trace_id);
        let (mut checked, mut kept) = (None, LinkedKeep::AlreadyKept);
        for _ in 0..PROMOTION_TRIES {
            let (owner, drop) = (tenant.clone(), checked.take());
            let ask = |reply| AssemblerMessage::KeepLinked(owner, trace_id, drop, reply);
            let (linking, pages) = port.ask(shard, ask).await?;
            let drop = match linking {
                Linking::Answered(LinkedKeep::AlreadyKept) => return Ok(kept),
                Linking::Answered(answer) => return Ok(answer),
                Linking::NotPrimary => break,
                waiting @ (Linking::Decided | Linking::Busy) => {
                    if waiting == Linking::Decided {
                        kept = LinkedKeep::Kept;
                    }
                    tokio::time::sleep(Duration::from_millis(PROMOTION_PAUSE_MS)).await;
                    continue;
                }
                Linking::Dropped(drop) => *drop,
                Linking::Absent => match port.newest_verdict(tenant, trace_id).await? {
                    None => return Ok(LinkedKeep::Unknown),
                    Some(record) if record.verdict == Verdict::Keep => return Ok(kept),
                    Some(drop) => drop,
                },
            };
            if let Some(refusal) = LinkedKeep::refusal(&drop) {
                return Ok(refusal);
            }
            if !self.is_recent(shard, &drop, flows) || !port.is_recoverable(&drop).await {
                return Ok(LinkedKeep::Gone);
            }
            checked = Some(Box::new(CheckedDrop {
                record: drop,
                pages,
            }));
        }
        let message = "this node cannot decide about the trace now";
        Err(PortError::unavailable("busy", message, PRESSURE_RETRY_MS))
    }

    /// Whether a drop is within `max_wait`, and its first record near enough to the end of the journal.
    fn is_recent(&self, shard: ShardId, drop: &VerdictRecord, flows: Flows) -> bool {
        let Some(&first) = drop.references.first() else {
            return false;
        };
        let slices = self.local().shared.storage.journal.slices();
        let later = slices.iter().skip_while(|slice| {
            let mut ranges = slice.shards.iter();
            !ranges.any(|range| range.shard == shard && range.last >= first)
        });
        self.now().since(drop.decided_at) <= flows.max_wait_ms * UnixNanos::PER_MILLI
            && later.map(|slice| slice.allocated_bytes).sum::<u64>() <= MAX_LINKED_JOURNAL_BYTES
    }
}
