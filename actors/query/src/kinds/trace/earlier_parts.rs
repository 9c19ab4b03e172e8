//! Finds out which of a shard's traces were kept long ago. The holders nominate candidates for a whole batch, which usually
//! has none. A fetch then reads the decision of each candidate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use spandrel_assembler::EarlierPart;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TenantId, TraceId};
use spandrel_model::ports::{TraceAnswer, TraceLookup};
use spandrel_model::search::{Receipt, TraceState};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::wire::TraceIds;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use tokio::time::Instant;

use super::Marks;
use crate::coordinator::{
    ClusterQuery, Coordinator, Holders, Peer, PeerError, Scattered, WRONG_ANSWER, lookup_deadline,
};
use crate::coverage::{ALL_TIMES, Gap, Part, Times, missing_part};
use crate::limits::{EARLIER_FETCHES_AT_ONCE, EARLIER_PARTS_MS};
use crate::message::{Malformed, decode_trace_id};
use crate::store::{Reading, Store};

/// The question which of some traces are stored.
pub(crate) struct StoredAmong<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) traces: &'a [TraceId],
}

#[async_trait]
impl Reading for StoredAmong<'_> {
    type Value = Vec<TraceId>;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        ALL_TIMES
    }

    async fn read(&self, store: &Arc<Store>) -> Result<Self::Value, PortError> {
        let ids = self.traces.to_vec();
        let stored = store.step(|store| store.stored_among(ids)).await;
        Ok(store.tolerate(stored, &store.starts)?.unwrap_or_default())
    }
}

#[async_trait]
impl ClusterQuery for StoredAmong<'_> {
    async fn ask(&self, peer: &Peer<'_>) -> Result<Part<Self::Value>, PeerError> {
        let question = Question::Stored(TraceIds {
            ids: encode_ids(self.traces),
        });
        match peer.call(LinkClass::Bulk, question).await {
            Ok(Answer::Stored(answer)) => Ok(Part {
                damage: answer
                    .lacks_blocks
                    .then(|| missing_part(peer.node, ALL_TIMES, Gap::Damaged)),
                ..Part::of(decode_ids(&answer.ids)?, Receipt::default())
            }),
            // A node of 0.2 answers only fetches.
            Err(PeerError::TooOld { .. }) => Ok(Part::of(self.traces.to_vec(), Receipt::default())),
            other => other.and(Err(WRONG_ANSWER)),
        }
    }
}

pub(crate) fn encode_ids(ids: &[TraceId]) -> Vec<Bytes> {
    ids.iter().map(|id| id.0.to_vec().into()).collect()
}

pub(crate) fn decode_ids(ids: &[Bytes]) -> Result<Vec<TraceId>, Malformed> {
    ids.iter().map(|id| decode_trace_id(id)).collect()
}

impl Coordinator {
    /// The result for each trace.
    pub(crate) async fn find_earlier_parts(
        &self,
        among: &StoredAmong<'_>,
        shard: ShardId,
    ) -> Vec<EarlierPart> {
        let (candidates, of_others) = self.stored_candidates(among, shard).await;
        let (candidates, deadline) = (&candidates, lookup_deadline());
        let results = among.traces.iter().copied().map(|trace| async move {
            if !candidates.contains(&trace) {
                return of_others;
            }
            let fetch = self.fetch(among.tenant, trace, Marks::Shown);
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
    async fn stored_candidates(
        &self,
        among: &StoredAmong<'_>,
        shard: ShardId,
    ) -> (BTreeSet<TraceId>, EarlierPart) {
        let (mut holders, deadline) = (
            Holders::new(self, Some(shard), ALL_TIMES),
            Instant::now() + Duration::from_millis(EARLIER_PARTS_MS),
        );
        let Ok(Scattered {
            replies, missing, ..
        }) = holders.ask(among, deadline).await
        else {
            return (BTreeSet::new(), EarlierPart::Unknown);
        };
        // A silent node or a lost file may come back. Data that an operator has given up is no reason to keep anything.
        let mut unread = holders
            .status
            .failed
            .keys()
            .chain(missing.iter().map(|part| &part.node));
        let is_unsure = (!missing.is_empty()
            && unread.any(|node| self.state().nodes.contains_key(node)))
            || !replies.iter().all(|reply| reply.receipt.is_complete());
        let of_others = if is_unsure {
            EarlierPart::Unknown
        } else {
            EarlierPart::None
        };
        (
            replies.into_iter().flat_map(|reply| reply.value).collect(),
            of_others,
        )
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
