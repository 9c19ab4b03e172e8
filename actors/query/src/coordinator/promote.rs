//! Promotes a trace that is open or was dropped: the primary of its shard decides.

use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{DecisionView, TraceLookup};
use spandrel_model::search::TraceState;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::{Promote, query_request};
use tokio::time::Instant;

use super::super::message::malformed;
use super::peer::{PeerError, invalid_answer};
use super::{Coordinator, lookup_deadline};
use crate::limits::HOLDERS_RETRY_MS;
use crate::message::decode_decision;

impl Coordinator {
    /// The decision on a kept trace that the journal has forgotten, from its blocks or archives.
    pub(super) async fn earlier_keep(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<Option<DecisionView>, PortError> {
        Ok(match self.fetch(tenant, trace_id).await? {
            TraceLookup::Found(found) if found.state == TraceState::Kept => found.decision,
            _ => None,
        })
    }

    /// Sends the request to the primary, and to the next one if the shard gets another primary meanwhile.
    pub(super) async fn promote_on_primary(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<DecisionView, PortError> {
        let shard = self.local().shared.storage.shard(tenant, trace_id);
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
            let left = deadline.saturating_duration_since(Instant::now());
            let question = query_request::Question::Promote(Promote {
                trace_id: trace_id.0.to_vec().into(),
            });
            let answer = self
                .call(primary, LinkClass::Control, tenant, question, left)
                .await;
            let error = match answer {
                Ok(Answer::Decision(decision)) => match decode_decision(&decision) {
                    Ok(decision) => return Ok(decision),
                    Err(error) => invalid_answer(primary)(error),
                },
                Ok(_) => invalid_answer(primary)(malformed("answer")()),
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
