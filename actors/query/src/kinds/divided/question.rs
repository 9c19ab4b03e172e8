//! Judges the traces whose earlier spans lie in moved hours or on other nodes than the later ones. No holder may find such a
//! trace by its own part, so the nodes name them all, and each is fetched.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_link::LinkClass;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{Bucket, TenantId, TraceId, UnixNanos};
use spandrel_model::search::{
    FoundTrace, MissingPart, Receipt, SearchOrder, SearchRequest, add_missing,
};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{ContinuedAnswer, ContinuedQuestion};
use tokio::time::Instant;

use super::fetched::{NOT_FETCHED, judge_all};
use super::merge::least_reached;
use super::page::{FoundPage, Reached};
use crate::coordinator::{
    ClusterQuery, Coordinator, Holders, Peer, PeerFuture, Reply, WRONG_ANSWER,
};
use crate::coverage::{ALL_TIMES, Part, Times, missing_part};
use crate::kinds::trace::earlier_parts::{decode_ids, encode_ids};
use crate::message::encode_part;
use crate::plan::{HolderChoice, first_bucket, split_shards, uneven_shards};
use crate::store::{LatestStarts, Reading, Store, WantedDivided};

/// The question for those with a part that may start from a time on.
pub(crate) struct Continuing<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) from: UnixNanos,
    pub(crate) wanted: WantedDivided,
}

impl<'a> Continuing<'a> {
    pub(crate) fn decode(tenant: &'a TenantId, asked: &ContinuedQuestion) -> Self {
        Self {
            tenant,
            from: UnixNanos(asked.from),
            wanted: WantedDivided {
                checked_to: UnixNanos(asked.checked_to),
                is_of_series: asked.is_of_series,
            },
        }
    }
}

impl Reading for Continuing<'_> {
    type Value = LatestStarts;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        (self.from, ALL_TIMES.1)
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move {
            let named = match () {
                () if store.is_local() => store.divided(self.wanted).await,
                // Different nodes may read the archives of one trace.
                () if self.wanted.is_of_series => store.divided_in_archives().await,
                () => Ok(LatestStarts::new()),
            };
            Ok(store.tolerate(named, &store.starts)?.unwrap_or_default())
        })
    }
}

impl ClusterQuery for Continuing<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let question = ContinuedQuestion {
                part: Some(encode_part(&peer.share.part)),
                from: self.from.0,
                checked_to: self.wanted.checked_to.0,
                is_of_series: self.wanted.is_of_series,
            };
            match peer
                .call(LinkClass::Bulk, Question::Continued(question))
                .await
            {
                Ok(Answer::Continued(answer)) => Ok(Part {
                    damage: answer
                        .is_cut
                        .then(|| missing_part(peer.node, self.range(), NOT_FETCHED)),
                    ..Part::of(
                        decode_ids(&answer.ids)?
                            .into_iter()
                            .zip(answer.starts.into_iter().map(UnixNanos))
                            .collect(),
                        Receipt::default(),
                    )
                }),
                other => other.and(Err(WRONG_ANSWER)),
            }
        })
    }
}

pub(crate) fn encode_continued(found: &Part<LatestStarts>) -> ContinuedAnswer {
    ContinuedAnswer {
        ids: encode_ids(&Vec::from_iter(found.value.keys().copied())),
        starts: found.value.values().map(|start| start.0).collect(),
        is_cut: found.damage.is_some() || !found.receipt.is_complete(),
    }
}

/// The continued traces of one query.
#[derive(Default)]
pub(crate) struct ContinuedTraces {
    pub(crate) unjudged: LatestStarts,
    /// The traces that were fetched. The parts that holders have of them do not count.
    pub(crate) judged: BTreeSet<TraceId>,
    /// The fetched traces that match.
    pub(crate) matching: Vec<FoundTrace>,
    /// The holders that have not named all.
    missing: Vec<MissingPart>,
}

impl ContinuedTraces {
    /// It asks nothing if each trace is whole on the node that is asked for it.
    pub(crate) async fn ask(
        coordinator: &Coordinator,
        request: &SearchRequest,
        deadline: Instant,
    ) -> Self {
        let filter = &request.filter;
        let first = coordinator.local().first_arrival(filter);
        let question = Continuing {
            tenant: &request.tenant,
            from: if filter.overlaps { UnixNanos(0) } else { first },
            wanted: WantedDivided {
                checked_to: filter.to,
                is_of_series: false,
            },
        };
        Self::ask_with(
            coordinator,
            &question,
            (first, (filter.from, filter.to)),
            deadline,
        )
        .await
    }

    /// The same for any query, with the first arrival that it reads, and its range.
    pub(crate) async fn ask_with(
        coordinator: &Coordinator,
        question: &Continuing<'_>,
        (first, (from, to)): (UnixNanos, Times),
        deadline: Instant,
    ) -> Self {
        let (local, state, mut traces) =
            (coordinator.local(), coordinator.state(), Self::default());
        let first_hour = first_bucket(first, local.bucket_nanos());
        // Late spans whose lookup has failed may continue a trace of any hour.
        let has_moved = local.has_moved(Bucket(0));
        if !has_moved && (coordinator.has_no_peers() || uneven_shards(&state).is_empty()) {
            return traces;
        }
        let mut holders = Holders::new(coordinator, None, question.range());
        // Any replica may count a split shard, and they differ in their entries.
        if question.wanted.is_of_series && !split_shards(&state, first_hour).is_empty() {
            holders.choice = HolderChoice::All;
        }
        let mut receipt = Receipt::empty(from, to);
        match holders
            .ask(question, deadline)
            .await
            .and_then(|asked| asked.add_to(&mut receipt))
        {
            Ok(replies) => traces
                .unjudged
                .extend(replies.into_iter().flat_map(|reply| reply.value)),
            Err(_) => coordinator.note_unfetched(&mut receipt),
        }
        // Such a fetch would be incomplete, and each page would try it again.
        let unreached = holders.unreached_shards(local.shared.hidden_before(question.tenant));
        let is_futile =
            |id: &TraceId, _: &mut _| unreached.contains(local.shard(question.tenant, *id));
        if traces.unjudged.extract_if(.., is_futile).count() > 0 {
            coordinator.note_unfetched(&mut receipt);
        }
        for part in receipt.missing {
            traces.missing.push(MissingPart { from, to, ..part });
        }
        traces
    }

    /// Fetches those that `is_due` selects by their id and their latest start.
    pub(crate) async fn judge(
        &mut self,
        (coordinator, request): (&Coordinator, &SearchRequest),
        is_due: impl Fn(TraceId, UnixNanos) -> bool,
        receipt: &mut Receipt,
        deadline: Instant,
    ) {
        let due = by_start(
            self.unjudged
                .extract_if(.., |id, start| is_due(*id, *start)),
        );
        let take = |id, found: Option<FoundTrace>| {
            self.judged.insert(id);
            self.matching.extend(found);
            // With details, only those of one page may stay in memory.
            if request.spans_per_set > 0 && self.matching.len() > request.limit + 1 {
                self.matching.sort_by_key(|found| {
                    (
                        !request.order.place_of(found).is_after(request.cursor),
                        request.order.place_of(found),
                    )
                });
                self.matching.pop();
            }
        };
        judge_all((coordinator, request), due, receipt, deadline, take).await;
    }

    /// Fetches those that can be results of a round, and removes their parts from its replies. Returns them as a further one.
    pub(crate) async fn replace_in(
        &mut self,
        replies: &mut [Reply<FoundPage>],
        (coordinator, request): (&Coordinator, &SearchRequest),
        receipt: &mut Receipt,
        deadline: Instant,
    ) -> Option<Reply<FoundPage>> {
        if self.unjudged.is_empty() && self.judged.is_empty() {
            return None;
        }
        let reached = least_reached(
            replies.iter().map(|reply| reply.value.reached),
            request.cursor,
        );
        let listed = BTreeSet::from_iter(
            replies
                .iter()
                .flat_map(|reply| &reply.value.traces)
                .map(|found| found.trace_id),
        );
        let first_place = |id, start| match request.order {
            SearchOrder::Newest => request.order.place(id, start, 0),
            SearchOrder::Slowest => request.order.before(start),
        };
        let is_due = |id, start| listed.contains(&id) || reached.covers(first_place(id, start));
        self.judge((coordinator, request), is_due, receipt, deadline)
            .await;
        for reply in replies {
            reply
                .value
                .traces
                .retain(|found| !self.judged.contains(&found.trace_id));
        }
        let value = FoundPage {
            traces: self.matching.clone(),
            reached: Reached::End,
        };
        Some(Reply {
            node: coordinator.parts.node,
            part: None,
            value,
            receipt: Receipt::default(),
        })
    }

    /// Says that some may be missing, unless the query has met the cause too.
    pub(crate) fn conclude(self, receipt: &mut Receipt) {
        if receipt.is_complete() {
            add_missing(&mut receipt.missing, self.missing);
        }
    }
}

/// The traces to fetch, with unknown numbers of spans. Neighbours share pages, which the cache then has.
pub(crate) fn by_start(
    traces: impl IntoIterator<Item = (TraceId, UnixNanos)>,
) -> Vec<(TraceId, u32)> {
    let sorted = BTreeSet::from_iter(traces.into_iter().map(|(id, start)| (start, id)));
    sorted
        .into_iter()
        .rev()
        .map(|(_, id)| (id, u32::MAX))
        .collect()
}
