//! Keeps a dropped trace of a shard that this node leads, because it is linked to a failed one.

use std::time::Duration;

use spandrel_assembler::{LinkedKeep, Linking};
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::verdict::Verdict;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{AssemblerMessage, CheckedDrop};

use crate::coordinator::Coordinator;
use crate::limits::{PROMOTION_PAUSE_MS, PROMOTION_TRIES};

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
        let shard = port.shard(tenant, trace_id);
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
            if !port.is_recent(shard, &drop, flows) || !port.is_recoverable(&drop).await {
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
}
