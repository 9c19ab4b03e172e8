//! Keeps traces at the request of a user.

use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::verdict::{PROMOTED_POLICY, Trigger, Verdict, VerdictRecord};

use super::weights::promoted_probability;
use crate::entry::Phase;
use crate::state::{Effects, ShardState, Step};

/// Result of a promotion.
#[derive(Debug, Clone, PartialEq)]
pub enum Promotion {
    /// The keep is in the effects.
    Decided,
    /// The trace was kept before.
    AlreadyKept(Box<VerdictRecord>),
    /// A verdict about the trace is not durable yet: try again later.
    Busy,
    /// The shard has no entry for it: search the journal and call [`ShardState::promote_dropped`].
    Absent,
}

impl ShardState {
    /// Keeps a trace of the shard at the request of a user.
    pub fn promote(
        &mut self,
        tenant: &TenantId,
        trace_id: TraceId,
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Promotion {
        let Some(slot) = self.find(tenant, trace_id) else {
            return Promotion::Absent;
        };
        let Some(entry) = self.slots[slot as usize].as_ref() else {
            return Promotion::Absent;
        };
        match &entry.phase {
            Phase::Kept(kept) => Promotion::AlreadyKept(Box::new(kept.record.clone())),
            // Only the primary of the shard decides.
            _ if !step.decides => Promotion::Busy,
            Phase::Deciding(_) | Phase::Unconfirmed(_) => Promotion::Busy,
            Phase::Open => {
                self.decide(slot, Trigger::Promoted, step, effects);
                Promotion::Decided
            }
            Phase::LateDropped(drop) => {
                self.keep_on_request(
                    slot,
                    (PROMOTED_POLICY, promoted_probability(drop)),
                    step,
                    effects,
                );
                Promotion::Decided
            }
        }
    }

    /// Keeps a trace that `earlier`, its newest verdict in the journal, dropped.
    pub fn promote_dropped(
        &mut self,
        earlier: VerdictRecord,
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Promotion {
        if earlier.verdict == Verdict::Keep {
            return Promotion::AlreadyKept(Box::new(earlier));
        }
        let (tenant, trace_id) = (earlier.tenant.clone(), earlier.trace_id);
        if !step.decides {
            return Promotion::Busy;
        }
        if self.find(&tenant, trace_id).is_none() {
            self.insert_dropped(earlier, step);
        }
        self.promote(&tenant, trace_id, step, effects)
    }
}
