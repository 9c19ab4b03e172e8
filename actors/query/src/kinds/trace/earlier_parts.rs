//! Finds out which of a shard's traces were decided long ago. The holders nominate candidates for a whole batch, which usually
//! has none. A fetch then reads the decision of each candidate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use spandrel_assembler::{EarlierPart, MissedDrop};
use spandrel_link::LinkClass;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{Lsn, NodeId, ShardId, TenantId, Term, TraceId};
use spandrel_model::ports::TraceLookup;
use spandrel_model::search::{MissingPart, Receipt, TraceState};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::wire::TraceIds;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::{Stage, StoredTraces};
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
    /// It also asks which are dropped by the verdicts up to this record.
    pub(crate) drops_up_to: Option<Lsn>,
}

/// The answer of one holder.
#[derive(Default)]
pub(crate) struct Known {
    pub(crate) stored: Vec<TraceId>,
    pub(crate) dropped: Vec<TraceId>,
    /// The ended terms in the shard of these traces of which it may lack drops; `None` if it does not tell.
    pub(crate) lacking_terms: Option<Vec<Term>>,
}

impl Reading for StoredAmong<'_> {
    type Value = Known;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        ALL_TIMES
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move {
            let (ids, last) = (
                self.traces.to_vec(),
                self.drops_up_to.filter(|_| store.is_local()),
            );
            let known = store
                .step(move |store| {
                    Ok(Known {
                        dropped: last.map_or_else(Vec::new, |last| store.dropped_among(&ids, last)),
                        lacking_terms: last
                            .and(ids.first())
                            .map(|id| store.port.lacking_terms(store.shard(*id))),
                        stored: store.stored_among(ids)?,
                    })
                })
                .await;
            Ok(store.tolerate(known, &store.starts)?.unwrap_or_default())
        })
    }
}

impl ClusterQuery for StoredAmong<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let question = Question::Stored(TraceIds {
                ids: encode_ids(self.traces),
                drops_up_to: self.drops_up_to.map(|lsn| lsn.0),
            });
            match peer.call(LinkClass::Bulk, question).await {
                Ok(Answer::Stored(answer)) => Ok(Part {
                    damage: answer
                        .lacks_blocks
                        .then(|| missing_part(peer.node, ALL_TIMES, Gap::Damaged)),
                    ..Part::of(
                        Known {
                            stored: decode_ids(&answer.ids)?,
                            dropped: decode_ids(&answer.dropped)?,
                            lacking_terms: Some(
                                answer.lacking_terms.into_iter().map(Term).collect(),
                            ),
                        },
                        Receipt::default(),
                    )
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

/// The merged answers of the holders about some traces.
#[derive(Default)]
struct Candidates {
    /// A block or an archive has them, or may have.
    stored: BTreeSet<TraceId>,
    /// Only other nodes know of their drops.
    dropped: BTreeSet<TraceId>,
    /// This node knows of their drops.
    dropped_here: BTreeSet<TraceId>,
    /// Further ones may be stored.
    is_unsure: bool,
    /// Further ones may be dropped.
    is_unheard: bool,
    /// The ended terms of which each node that tells so may lack drops.
    lacking_terms: BTreeMap<NodeId, Vec<Term>>,
}

/// Whether some of these nodes has the drops of each term.
fn have_all_drops(lacking_terms: &BTreeMap<NodeId, Vec<Term>>) -> bool {
    let is_lacked = |term| lacking_terms.values().all(|terms| terms.contains(term));
    let first = lacking_terms.values().next();
    first.is_some_and(|terms| !terms.iter().any(is_lacked))
}

impl Candidates {
    fn missed_drop(&self, trace: TraceId) -> MissedDrop {
        match () {
            () if self.dropped.contains(&trace) => MissedDrop::Elsewhere,
            () if self.is_unheard => MissedDrop::Unheard,
            () => MissedDrop::None,
        }
    }
}

impl Coordinator {
    /// The result for each trace.
    pub(crate) async fn find_earlier_parts(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<(EarlierPart, MissedDrop)> {
        let before = self.before_missed_drops(shard).await;
        let candidates = &self.candidates((tenant, shard), traces, before).await;
        let deadline = lookup_deadline();
        let results = traces.iter().copied().map(|trace| async move {
            let missed = candidates.missed_drop(trace);
            if !candidates.stored.contains(&trace) {
                let is_unknown = candidates.is_unsure && missed != MissedDrop::Elsewhere;
                return (
                    if is_unknown {
                        EarlierPart::Unknown
                    } else {
                        EarlierPart::None
                    },
                    missed,
                );
            }
            let fetch = self.gather_parts(Fetch::whole(tenant, trace), Marks::Shown);
            match tokio::time::timeout_at(deadline, Box::pin(fetch)).await {
                Ok(Ok(found)) => (part_of(&found.lookup), missed),
                _ => (EarlierPart::Unknown, missed),
            }
        });
        let results = stream::iter(Vec::from_iter(results));
        results.buffered(EARLIER_FETCHES_AT_ONCE).collect().await
    }

    /// The result for each kept trace. A drop that only this node knows counts too, because another may have made the keep.
    pub(crate) async fn find_missed_drops(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<MissedDrop> {
        let mut found = self.ask_for_drops((tenant, shard), traces).await;
        found.dropped.append(&mut found.dropped_here);
        Vec::from_iter(traces.iter().map(|trace| found.missed_drop(*trace)))
    }

    /// Whether the journals that were not read have no drop in the shard of a trace that the other nodes lack.
    pub(super) async fn others_have_all_drops(
        &self,
        tenant: &TenantId,
        trace: TraceId,
        unread: &[MissingPart],
    ) -> bool {
        let shard = self.local().shard(tenant, trace);
        let mut told = self
            .ask_for_drops((tenant, shard), &[trace])
            .await
            .lacking_terms;
        told.retain(|node, _| unread.iter().all(|part| part.node != *node));
        have_all_drops(&told)
    }

    async fn ask_for_drops(
        &self,
        (tenant, shard): (&TenantId, ShardId),
        traces: &[TraceId],
    ) -> Candidates {
        let term = self.state().shard(shard).map(|record| record.term);
        match term
            .filter(|_| self.is_scattered(shard))
            .map(Lsn::before_term)
        {
            None => Candidates::default(),
            before => self.candidates((tenant, shard), traces, before).await,
        }
    }

    /// The end of the shard's earlier terms, if this node may lack drops of them.
    async fn before_missed_drops(&self, shard: ShardId) -> Option<Lsn> {
        let (term, local) = (self.state().shard(shard)?.term, Arc::clone(self.local()));
        let lacks = move || !local.lacking_terms(shard).is_empty();
        let lacks =
            self.is_scattered(shard) && self.local().shared.block(Stage::Query, lacks).await;
        lacks.then(|| Lsn::before_term(term))
    }

    async fn candidates(
        &self,
        (tenant, shard): (&TenantId, ShardId),
        traces: &[TraceId],
        drops_up_to: Option<Lsn>,
    ) -> Candidates {
        let (mut holders, deadline) = (
            Holders::new(self, Some(shard), ALL_TIMES),
            Instant::now() + Duration::from_millis(EARLIER_PARTS_MS),
        );
        let lacks_drops = drops_up_to.is_some();
        if lacks_drops {
            holders.include_drops();
        }
        let among = &StoredAmong {
            tenant,
            traces,
            drops_up_to,
        };
        let Ok(Scattered {
            replies, missing, ..
        }) = holders.ask(among, deadline).await
        else {
            return Candidates {
                is_unsure: true,
                is_unheard: lacks_drops,
                ..Candidates::default()
            };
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
        let told = replies.iter();
        let lacking_terms = BTreeMap::from_iter(
            told.filter_map(|reply| Some((reply.node, reply.value.lacking_terms.clone()?))),
        );
        let is_unheard =
            lacks_drops && !holders.unasked(shard).is_empty() && !have_all_drops(&lacking_terms);
        let dropped_by = |is_own| {
            let replies = replies
                .iter()
                .filter(|reply| (reply.node == self.parts.node) == is_own);
            BTreeSet::from_iter(replies.flat_map(|reply| reply.value.dropped.iter().copied()))
        };
        let (stored, dropped_here) = (
            replies.iter().flat_map(|reply| &reply.value.stored),
            dropped_by(true),
        );
        Candidates {
            stored: stored.copied().collect(),
            dropped: &dropped_by(false) - &dropped_here,
            dropped_here,
            is_unsure,
            is_unheard,
            lacking_terms,
        }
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
