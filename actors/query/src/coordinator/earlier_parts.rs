//! Finds out which of a shard's traces were kept long ago. The holders and the catalogue nominate candidates for a whole
//! batch, which usually has none. A fetch then reads the decision of each candidate.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use spandrel_assembler::EarlierPart;
use spandrel_link::LinkClass;
use spandrel_model::ids::{NodeId, ShardId, TenantId, TraceId};
use spandrel_model::ports::{TraceAnswer, TraceLookup};
use spandrel_model::search::{MissingPart, TraceState};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::{TraceIds, query_request};
use tokio::time::Instant;

use super::peer::{PeerError, invalid_answer};
use super::scatter::{Question, scatter};
use super::trace::ALL_TIMES;
use super::{Coordinator, lookup_deadline};
use crate::limits::{EARLIER_FETCHES_AT_ONCE, EARLIER_PARTS_MS};
use crate::message::malformed;
use crate::part::NodePart;
use crate::stored_ids::{StoredIds, encode_ids};

pub(super) struct EarlierParts<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) tenant: &'a TenantId,
    pub(super) shard: ShardId,
    pub(super) traces: &'a [TraceId],
}

impl EarlierParts<'_> {
    /// The result for each trace.
    pub(super) async fn find(&self) -> Vec<EarlierPart> {
        let (candidates, of_others) = self.candidates().await;
        let (candidates, deadline) = (&candidates, lookup_deadline());
        let results = self.traces.iter().copied().map(|trace| async move {
            if !candidates.contains(&trace) {
                return of_others;
            }
            let fetch = self.coordinator.fetch(self.tenant, trace);
            match tokio::time::timeout_at(deadline, Box::pin(fetch)).await {
                Ok(Ok(TraceLookup::Found(found))) => part_of(&found),
                Ok(Ok(TraceLookup::Absent(_))) => EarlierPart::None,
                _ => EarlierPart::Unknown,
            }
        });
        let results = stream::iter(Vec::from_iter(results));
        results.buffered(EARLIER_FETCHES_AT_ONCE).collect().await
    }

    /// The traces that may be stored, and the result for all others.
    async fn candidates(&self) -> (BTreeSet<TraceId>, EarlierPart) {
        let (coordinator, state) = (self.coordinator, self.coordinator.state());
        let scope = coordinator.scope(&state, self.tenant, Some(self.shard), ALL_TIMES);
        let mut status = coordinator.status(&state);
        let deadline = Instant::now() + Duration::from_millis(EARLIER_PARTS_MS);
        let hot = scatter(&scope, &mut status, deadline, self).await;
        // A silent node or a lost file may come back. Data that an operator has given up is no reason to keep anything.
        let is_member = |node| state.nodes.contains_key(node);
        let mut unread = status.failed.keys().chain(status.damaged.keys());
        let is_unsure = !hot.missing.is_empty() && unread.any(is_member);
        let archived = coordinator
            .cold
            .listed((self.tenant, self.shard), self.traces, deadline);
        let (archived, is_complete) = archived.await;
        let stored = hot.replies.into_iter().flat_map(|reply| reply.answer.ids);
        let of_others = if is_complete && !is_unsure {
            EarlierPart::None
        } else {
            EarlierPart::Unknown
        };
        (stored.chain(archived).collect(), of_others)
    }

    async fn ask_peer(&self, node: NodeId, left: Duration) -> Result<StoredIds, PeerError> {
        let ids = encode_ids(self.traces);
        let question = query_request::Question::Stored(TraceIds { ids });
        let call = self
            .coordinator
            .call(node, LinkClass::Bulk, self.tenant, question, left);
        match call.await.map_err(|error| error.of_question(true)) {
            Ok(Answer::Stored(answer)) => StoredIds::decode(&answer).map_err(invalid_answer(node)),
            Ok(_) => Err(invalid_answer(node)(malformed("answer")())),
            // A node of 0.2 answers only fetches.
            Err(PeerError::TooOld { .. }) => Ok(StoredIds {
                ids: self.traces.to_vec(),
                lacks_blocks: false,
            }),
            Err(error) => Err(error),
        }
    }
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // a fraction of 2^32, which a double holds exactly
fn part_of(found: &TraceAnswer) -> EarlierPart {
    match (found.state, &found.decision) {
        (TraceState::Kept, Some(keep)) => EarlierPart::Kept {
            decided_at: keep.decided_at,
            probability: (keep.probability * CERTAIN as f64) as u64,
            start: found.extent.map_or(ALL_TIMES.1, |extent| extent.start),
        },
        (TraceState::Open | TraceState::Dropped, _) if found.is_complete() => EarlierPart::None,
        _ => EarlierPart::Unknown,
    }
}

#[async_trait]
impl Question for EarlierParts<'_> {
    type Answer = StoredIds;

    fn damage(&self, answer: &mut StoredIds) -> Option<MissingPart> {
        answer.lacks_blocks.then(|| MissingPart {
            node: NodeId::default(),
            shards: vec![self.shard],
            from: ALL_TIMES.0,
            to: ALL_TIMES.1,
            reason: "a block cannot be opened".to_owned(),
        })
    }

    async fn ask(&self, node: NodeId, _: &NodePart, left: Duration) -> Result<StoredIds, String> {
        if node != self.coordinator.parts.node {
            return self
                .ask_peer(node, left)
                .await
                .map_err(|error| error.to_string());
        }
        let stored = self
            .coordinator
            .local()
            .stored_ids(self.tenant, self.traces.to_vec());
        stored.await.map_err(|error| error.to_string())
    }
}
