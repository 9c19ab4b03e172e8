//! Judges a result by all its spans if its trace is divided between holders.
//!
//! If a shard or an hour moves while a trace still gets spans, one holder has only some of them. That part can match where
//! the trace does not, and has other figures and another place in the order. So each holder is asked which results of the
//! others it has too, and the traces on which they disagree are fetched.
//!
//! Invariant: such a trace is listed at the place of one version that matches on its holder, and every page chooses the
//! same version. Any other place might fall on a page for which no holder nominates the trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Spansets, Value};
use spandrel_model::search::{
    Cursor, FoundTrace, Receipt, SearchFilter, SearchOrder, SearchRequest, TraceState,
};
use spandrel_model::shard_set::ShardSet;
use tokio::time::{Instant, timeout_at};

use super::SearchRound;
use super::details::DetailBudget;
use super::fetched::judge_fetched;
use super::merge::least_reached;
use super::page::{FoundPage, Reached};
use crate::coordinator::{Holders, PeerError, Reply};
use crate::coverage::Gap;
use crate::limits::{COLD_BESIDE_HOT_MS, COMPARED_TRACES, DIVIDED_FETCHES_AT_ONCE};
use crate::plan::NodePart;
use crate::store::PlannedSearch;

const NOT_COMPARED: &str = "its traces were not compared with those of other nodes, so a result may be only a part of its trace";
const NOT_FETCHED: &str = "some traces have spans in several places that were not read together, so they may be missing or have the figures of one part";

/// Some traces, each as different holders know it.
type Versions = BTreeMap<TraceId, Vec<FoundTrace>>;

/// The results of a search that were judged by all their spans.
#[derive(Default)]
pub(crate) struct WholeResults(BTreeMap<TraceId, FoundTrace>);

/// The questions to the holders about the results of one round.
pub(crate) struct Comparing<'a> {
    pub(crate) holders: &'a Holders,
    pub(crate) request: &'a SearchRequest,
    pub(crate) receipt: &'a mut Receipt,
    pub(crate) deadline: Instant,
}

impl WholeResults {
    /// Removes the divided traces that do not match from the replies, and leaves one version of the others. It asks nothing
    /// unless several holders have answered for one shard.
    pub(crate) async fn judge(
        &mut self,
        mut round: Comparing<'_>,
        replies: &mut [Reply<FoundPage>],
        details: &mut DetailBudget,
    ) {
        if replies.len() < 2 {
            return;
        }
        let least = Instant::now() + Duration::from_millis(COLD_BESIDE_HOT_MS);
        round.deadline = round.deadline.max(least);
        let (order, mut matching) = (round.request.order, round.results(replies));
        let others = round.ask(replies, &matching, &round.any_version()).await;
        matching.retain(|id, found| {
            others.contains_key(id) || found.iter().any(|one| figures(one) != figures(&found[0]))
        });
        if matching.is_empty() {
            return;
        }
        for (id, found) in round.ask(replies, &others, &round.request.filter).await {
            matching.entry(id).or_default().extend(found);
        }
        let (coordinator, deadline) = (&round.holders.coordinator, round.deadline);
        let search = Arc::new(PlannedSearch::new(round.request.clone()));
        let fetches = matching.iter().map(|(id, found)| {
            let all = found.iter().chain(others.get(id).into_iter().flatten());
            let spans = all.map(|one| one.span_count).max().unwrap_or_default();
            let judged = timeout_at(deadline, judge_fetched(coordinator, &search, *id, spans));
            async move { (*id, found, spans, judged.await.ok().and_then(Result::ok)) }
        });
        let mut fetches = stream::iter(Vec::from_iter(fetches)).buffered(DIVIDED_FETCHES_AT_ONCE);
        let mut places = BTreeMap::new();
        while let Some((id, found, spans, judged)) = fetches.next().await {
            let place = match judged {
                Some(None) => None,
                Some(Some(whole)) => {
                    let place = listed_place(order, found, &whole);
                    self.0.extend(details.admits(&whole).then_some((id, whole)));
                    place
                }
                None => {
                    round
                        .receipt
                        .add_reasons(coordinator.parts.node, [NOT_FETCHED.to_owned()]);
                    let fullest = found.iter().find(|one| one.span_count == spans);
                    fullest.map(|one| order.place_of(one))
                }
            };
            places.insert(id, place);
        }
        for reply in replies {
            reply.value.traces.retain(|found| {
                let place = places.get(&found.trace_id);
                place.is_none_or(|place| *place == Some(order.place_of(found)))
            });
        }
    }

    /// Gives the results of a page between two cursors the figures of their whole traces, unless these belong on another page.
    pub(crate) fn replace_parts(
        mut self,
        page: &mut [FoundTrace],
        order: SearchOrder,
        (cursor, next): (Option<Cursor>, Option<Cursor>),
    ) {
        if self.0.is_empty() {
            return;
        }
        let is_on_page = |whole: &FoundTrace| {
            let place = order.place_of(whole);
            place.is_after(cursor) && next.is_none_or(|next| place <= next)
        };
        for found in &mut *page {
            if let Some(whole) = self.0.remove(&found.trace_id).filter(is_on_page) {
                *found = whole;
            }
        }
        page.sort_by_key(|found| order.place_of(found));
    }
}

fn figures(version: &FoundTrace) -> impl PartialEq + use<> {
    (
        version.state,
        version.start,
        version.duration,
        version.span_count,
    )
}

/// The true place of a trace if a version matches there, and else that of the fullest version that matches.
fn listed_place(order: SearchOrder, matching: &[FoundTrace], whole: &FoundTrace) -> Option<Cursor> {
    let rank = |one: &FoundTrace| {
        let place = order.place_of(one);
        let is_kept = one.state != TraceState::Dropped;
        (
            place == order.place_of(whole),
            is_kept,
            one.span_count,
            place,
        )
    };
    matching.iter().map(rank).max().map(|(.., place)| place)
}

impl Comparing<'_> {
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
                // A node of version 0.1 cannot search by id.
                Err(PeerError::TooOld { .. }) | Ok(None) => break,
                Ok(Some(answer)) => {
                    // Damage that the search has met is in the receipt, unless another holder has answered instead.
                    let is_known = self.holders.status.damaged.contains_key(&reply.node);
                    // So are the drops that a node has never had, unless others have them.
                    let drops = Gap::EarlierDrops.to_string();
                    is_answered &= answer.value.reached == Reached::End
                        && answer.receipt.missing.iter().all(|one| one.reason == drops)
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
        let has_id = |id: &TraceId| {
            let check = Check::Compare(Comparison::Equal, Value::Text(id.to_string()));
            Test::Field(Field::TraceId, check).into()
        };
        let among = Spansets::from(Predicate::Any(ids.iter().map(has_id).collect()));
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
