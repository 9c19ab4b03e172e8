//! Finds out which of a shard's traces were kept long ago. The holders nominate candidates for a whole batch, which usually
//! has none. A fetch then reads the decision of each candidate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use spandrel_assembler::EarlierPart;
use spandrel_link::LinkClass;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{ShardId, TenantId, TraceId};
use spandrel_model::ports::TraceLookup;
use spandrel_model::search::{Receipt, TraceState};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::wire::TraceIds;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use tokio::time::Instant;

use super::{Fetch, Marks};
use crate::coordinator::{
    ClusterQuery, Coordinator, Holders, Peer, PeerFuture, Scattered, WRONG_ANSWER, lookup_deadline,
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

impl Reading for StoredAmong<'_> {
    type Value = Vec<TraceId>;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        ALL_TIMES
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move {
            let ids = self.traces.to_vec();
            let known = store.step(move |store| store.stored_among(ids)).await;
            Ok(store.tolerate(known, &store.starts)?.unwrap_or_default())
        })
    }
}

impl ClusterQuery for StoredAmong<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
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
                other => other.and(Err(WRONG_ANSWER)),
            }
        })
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
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<EarlierPart> {
        let (stored, of_others) = &self.candidates((tenant, shard), traces).await;
        let deadline = lookup_deadline();
        let results = traces.iter().copied().map(|trace| async move {
            if !stored.contains(&trace) {
                return *of_others;
            }
            let fetch = self.fetch(Fetch::whole(tenant, trace), Marks::Shown);
            match tokio::time::timeout_at(deadline, Box::pin(fetch)).await {
                Ok(Ok(found)) => part_of(&found.lookup),
                _ => EarlierPart::Unknown,
            }
        });
        let results = stream::iter(Vec::from_iter(results));
        results.buffered(EARLIER_FETCHES_AT_ONCE).collect().await
    }

    /// The traces that a block or an archive may have, and the result for all other traces.
    async fn candidates(
        &self,
        (tenant, shard): (&TenantId, ShardId),
        traces: &[TraceId],
    ) -> (BTreeSet<TraceId>, EarlierPart) {
        let mut holders = Holders::new(self, Some(shard), ALL_TIMES);
        let deadline = Instant::now() + Duration::from_millis(EARLIER_PARTS_MS);
        let answers = holders.ask(&StoredAmong { tenant, traces }, deadline).await;
        let Ok(Scattered {
            replies, missing, ..
        }) = answers
        else {
            return (BTreeSet::new(), EarlierPart::Unknown);
        };
        // A silent node or a lost file may come back. Data that an operator has given up is no reason to keep anything.
        let failed = holders.status.failed.keys();
        let mut unread = failed.chain(missing.iter().map(|part| &part.node));
        let is_unsure = (!missing.is_empty()
            && unread.any(|node| self.state().nodes.contains_key(node)))
            || !replies.iter().all(|reply| reply.receipt.is_complete());
        let stored = replies.into_iter().flat_map(|reply| reply.value).collect();
        (
            stored,
            if is_unsure {
                EarlierPart::Unknown
            } else {
                EarlierPart::None
            },
        )
    }
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // a fraction of 2^32, which a double holds exactly
fn part_of(lookup: &TraceLookup) -> EarlierPart {
    let TraceLookup::Found(found) = lookup else {
        return EarlierPart::None;
    };
    match (found.state, &found.decision) {
        (TraceState::Kept, Some(keep)) => EarlierPart::Kept {
            decided_at: keep.decided_at,
            probability: (keep.probability * CERTAIN as f64) as u64,
            extent: found.extent.map_or((ALL_TIMES.1, ALL_TIMES.0), |extent| {
                (extent.start, extent.end)
            }),
        },
        (TraceState::Open | TraceState::Dropped, _) if found.is_complete() => EarlierPart::None,
        _ => EarlierPart::Unknown,
    }
}
