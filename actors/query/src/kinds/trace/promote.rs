//! Promotes a trace that is open or was dropped: the primary of its shard decides.

use spandrel_assembler::Promotion;
use spandrel_link::LinkClass;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{DecisionView, TraceLookup};
use spandrel_model::search::TraceState;
use spandrel_model::verdict::Verdict;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::wire::Promote;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::{AssemblerMessage, CheckedDrop};

use super::message::decode_decision;
use super::{Fetch, Marks};
use crate::coordinator::{Coordinator, PeerError, WRONG_ANSWER, lookup_deadline};
use crate::limits::{HOLDERS_RETRY_MS, PROMOTION_PAUSE_MS, PROMOTION_TRIES};
use crate::store::QueryPort;

impl Coordinator {
    /// The decision on a kept trace that the journal has forgotten, from its blocks or archives.
    pub(crate) async fn earlier_keep(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<Option<DecisionView>, PortError> {
        let fetch = Fetch::whole(tenant, trace_id);
        Ok(match self.fetch(fetch, Marks::Shown).await?.lookup {
            TraceLookup::Found(found) if found.state == TraceState::Kept => found.decision,
            _ => None,
        })
    }

    /// Sends the request to the primary, and to the next one if the shard gets another primary meanwhile.
    pub(crate) async fn promote_on_primary(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<DecisionView, PortError> {
        let shard = self.local().shard(tenant, trace_id);
        let deadline = lookup_deadline();
        let mut cluster = self.parts.cluster.clone();
        loop {
            let record = cluster.borrow_and_update().shard(shard).cloned();
            let primary = record.map(|record| record.primary);
            let Some(primary) = primary.filter(|_| self.parts.link.is_some()) else {
                return self.local().promote(tenant, trace_id).await;
            };
            if primary == self.parts.node {
                return self.local().promote(tenant, trace_id).await;
            }

            let question = Question::Promote(Promote {
                trace_id: trace_id.0.to_vec().into(),
            });
            let answer = self
                .peer(primary, tenant, deadline)
                .call(LinkClass::Control, question)
                .await;
            let error = match answer {
                Ok(Answer::Decision(decision)) => match decode_decision(&decision) {
                    Ok(decision) => return Ok(decision),
                    Err(error) => error.into(),
                },
                Ok(_) => WRONG_ANSWER,
                Err(PeerError::Refused { error, .. }) if error.code != "not_member" => {
                    return Err(error.with_tenant(tenant));
                }
                Err(error) => error,
            };
            // Promotion is idempotent, so the next primary may get the request whatever happened to this one.
            let changed = cluster.wait_for(|state| {
                let record = state.shard(shard);
                record.is_some_and(|record| record.primary != primary)
            });
            let changed = tokio::time::timeout_at(deadline, changed).await;
            if !matches!(changed, Ok(Ok(_))) {
                let code = "holders_unreachable";
                let error = PortError::unavailable(code, error.to_string(), HOLDERS_RETRY_MS);
                return Err(error.with_tenant(tenant));
            }
        }
    }
}

impl QueryPort {
    /// Promotes a trace: keeps it although it is open or was dropped.
    pub(crate) async fn promote(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<DecisionView, PortError> {
        let shard = self.shard(tenant, trace_id);
        let mut earlier = None;
        let pause = std::time::Duration::from_millis(PROMOTION_PAUSE_MS);
        for _ in 0..PROMOTION_TRIES {
            let (owner, known) = (tenant.clone(), earlier.take());
            let (promotion, pages) = self
                .ask(shard, |reply| {
                    AssemblerMessage::Promote(owner, trace_id, known, reply)
                })
                .await?;
            match promotion {
                Promotion::AlreadyKept(record) => return Ok(self.decision(&record)),
                Promotion::Decided | Promotion::Busy => tokio::time::sleep(pause).await,
                Promotion::Absent => match self.newest_verdict(tenant, trace_id).await? {
                    Some(record) if record.verdict == Verdict::Keep => {
                        return Ok(self.decision(&record));
                    }
                    Some(record) if self.is_recoverable(&record).await => {
                        earlier = Some(Box::new(CheckedDrop { record, pages }));
                    }
                    _ => {
                        let message = "the journal does not hold the trace any more";
                        let error = PortError::new(ErrorClass::NotFound, "unknown", message);
                        return Err(error.with_tenant(tenant));
                    }
                },
            }
        }
        let message = "the trace's verdict is not durable yet";
        Err(PortError::unavailable("busy", message, PRESSURE_RETRY_MS))
    }
}
