//! Asks the holders of a search what they have of each other's results.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Field, Spansets};
use spandrel_model::search::{
    FoundTrace, Receipt, SearchFilter, SearchOrder, SearchRequest, TraceState,
};
use spandrel_model::shard_set::ShardSet;
use tokio::time::Instant;

use super::SearchRound;
use super::merge::least_reached;
use super::page::{FoundPage, Reached};
use crate::coordinator::{Holders, Reply};
use crate::limits::COMPARED_TRACES;
use crate::plan::NodePart;

const NOT_COMPARED: &str = "its traces were not compared with those of other nodes, so a result may be only a part of its trace";

/// Some traces, each as different holders know it.
type Versions = BTreeMap<TraceId, Vec<FoundTrace>>;

/// A result on which the holders disagree.
pub(crate) struct DividedTrace {
    pub(crate) trace_id: TraceId,
    /// The versions that match on their holders, on any page.
    pub(crate) matching: Vec<FoundTrace>,
    /// The most spans that a holder knows of.
    pub(crate) spans: u32,
}

/// The questions to the holders about the results of one round.
pub(crate) struct Comparing<'a> {
    pub(crate) holders: &'a Holders,
    pub(crate) request: &'a SearchRequest,
    pub(crate) receipt: &'a mut Receipt,
    pub(crate) deadline: Instant,
}

impl Comparing<'_> {
    /// The results that some holder has without returning them, or that holders have returned in different versions.
    pub(crate) async fn divided(&mut self, replies: &[Reply<FoundPage>]) -> Vec<DividedTrace> {
        let mut results = self.results(replies);
        let others = self.ask(replies, &results, &self.any_version()).await;
        results.retain(|id, found| {
            others.contains_key(id) || found.windows(2).any(|two| !are_copies(&two[0], &two[1]))
        });
        for (id, found) in self.ask(replies, &others, &self.request.filter).await {
            results.entry(id).or_default().extend(found);
        }
        let divided = results.into_iter().map(|(trace_id, matching)| {
            let all = matching
                .iter()
                .chain(others.get(&trace_id).into_iter().flatten());
            let spans = all.map(|one| one.span_count).max().unwrap_or_default();
            DividedTrace {
                trace_id,
                matching,
                spans,
            }
        });
        divided.collect()
    }

    /// The decided results up to the place that all holders have reached. Later ones wait for the next round.
    fn results(&self, replies: &[Reply<FoundPage>]) -> Versions {
        let pages = || replies.iter().map(|reply| &reply.value);
        let reached = least_reached(pages().map(|page| page.reached), self.request.cursor);
        let mut results = Versions::new();
        for found in pages().flat_map(|page| &page.traces) {
            let version = FoundTrace {
                details: None,
                ..found.clone()
            };
            results.entry(found.trace_id).or_default().push(version);
        }
        results.retain(|_, found| {
            let is_reached = |one| reached.covers(self.request.order.place_of(one));
            found.iter().any(is_reached) && found.iter().any(|one| one.state != TraceState::Open)
        });
        results
    }

    /// The filter that admits any part of a trace that has a part in the range.
    fn any_version(&self) -> SearchFilter {
        let (coordinator, mut filter) = (&self.holders.coordinator, self.request.filter.clone());
        (filter.query, filter.overlaps) = (Spansets::default(), true);
        filter.from = coordinator.local().first_arrival(&filter);
        filter.to = filter.to.max(coordinator.now().plus(MAX_TIME_AHEAD_NANOS));
        filter
    }

    /// The decided versions of some traces that a filter admits, on the holders that have not returned these traces.
    async fn ask(
        &mut self,
        replies: &[Reply<FoundPage>],
        traces: &Versions,
        filter: &SearchFilter,
    ) -> Versions {
        let questions = replies
            .iter()
            .map(|reply| self.ask_holder(reply, traces, filter));
        let mut versions = Versions::new();
        for (found, receipt) in join_all(questions).await {
            self.receipt.add(receipt);
            for one in found
                .into_iter()
                .filter(|one| one.state != TraceState::Open)
            {
                versions.entry(one.trace_id).or_default().push(one);
            }
        }
        versions
    }

    async fn ask_holder(
        &self,
        reply: &Reply<FoundPage>,
        traces: &Versions,
        filter: &SearchFilter,
    ) -> (Vec<FoundTrace>, Receipt) {
        let shard = |id: &TraceId| {
            self.holders
                .coordinator
                .local()
                .shard(&self.request.tenant, *id)
        };
        let own = BTreeSet::from_iter(reply.value.traces.iter().map(|found| found.trace_id));
        let is_held = |id: &TraceId| {
            reply
                .part
                .as_ref()
                .is_none_or(|part| part.stored.contains(shard(id)))
        };
        let wanted = Vec::from_iter(
            traces
                .keys()
                .copied()
                .filter(|id| is_held(id) && !own.contains(id)),
        );
        let mut receipt = Receipt::empty(self.request.filter.from, self.request.filter.to);
        let (mut found, mut is_answered) = (Vec::new(), true);
        for ids in wanted.chunks(COMPARED_TRACES) {
            let stored: ShardSet = ids.iter().map(shard).collect();
            let part = reply.part.as_ref().map(|part| NodePart {
                live: stored.without(&stored.without(&part.live)),
                stored,
            });
            let round = SearchRound::new(self.search_among(ids, filter), 0);
            match self
                .holders
                .ask_again(&round, (reply.node, part), self.deadline)
                .await
            {
                Ok(None) => break,
                Ok(Some(answer)) => {
                    // Damage that the search has met is in the receipt, unless another holder has answered instead.
                    let is_known = self.holders.status.damaged.contains_key(&reply.node);
                    is_answered &= answer.value.reached == Reached::End
                        && answer.receipt.is_complete()
                        && (answer.damage.is_none() || is_known);
                    receipt.add(Receipt {
                        missing: Vec::new(),
                        ..answer.receipt
                    });
                    found.extend(answer.value.traces);
                }
                Err(_) => is_answered = false,
            }
            if !is_answered {
                receipt.add_reasons(reply.node, [NOT_COMPARED.to_owned()]);
                break;
            }
        }
        (found, receipt)
    }

    fn search_among(&self, ids: &[TraceId], filter: &SearchFilter) -> SearchRequest {
        let among = Spansets::from(Predicate::one_of(&Field::TraceId, ids));
        let query = if filter.query.is_everything() {
            among
        } else {
            filter.query.clone().in_traces_with([among])
        };
        SearchRequest {
            filter: SearchFilter {
                query,
                ..filter.clone()
            },
            limit: COMPARED_TRACES + 1,
            order: SearchOrder::Newest,
            cursor: None,
            spans_per_set: 0,
            ..self.request.clone()
        }
    }
}

/// Whether two versions have the same spans. Different parts can have equal figures, because a late one takes its times from
/// the verdict, but only one of them has the root.
fn are_copies(one: &FoundTrace, other: &FoundTrace) -> bool {
    let figures = |it: &FoundTrace| (it.state, it.start, it.duration, it.span_count);
    figures(one) == figures(other) && !one.root_is_guessed && !other.root_is_guessed
}
