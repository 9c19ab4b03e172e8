//! Replaces the parts of divided traces in the results of a search by the whole traces.
//!
//! Beside the traces that holders name, it fetches a result whose holder may lack its later spans, unless a better holder
//! has returned the trace too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::search::{FoundTrace, Receipt, SearchOrder, SearchRequest, TraceState};
use spandrel_runtime::{Shared, describe};
use tokio::time::Instant;

use super::evaluation::left_of;
use super::merge::least_reached;
use super::page::{FoundPage, Reached};
use crate::coordinator::{Coordinator, Holders, Reply};
use crate::coverage::Fault;
use crate::kinds::divided::{DividedTraces, Fetched, Fetching};
use crate::kinds::trace::Marks;
use crate::kinds::trace::earlier_parts::StoredAmong;
use crate::plan::{AnsweringHolder, first_bucket, trusted_holders};
use crate::store::{LatestStarts, PlannedSearch};

/// The divided traces of a search or a survey, and those that match.
pub(crate) struct DividedResults {
    pub(crate) traces: DividedTraces,
    pub(crate) matching: Vec<FoundTrace>,
}

impl DividedResults {
    pub(crate) fn new(traces: DividedTraces) -> Self {
        Self {
            traces,
            matching: Vec::new(),
        }
    }

    /// Fetches the traces that `is_due` selects by their id and their latest start.
    pub(crate) async fn judge(
        &mut self,
        (coordinator, request): (&Coordinator, &SearchRequest),
        is_due: impl Fn(TraceId, UnixNanos) -> bool,
        receipt: &mut Receipt,
        deadline: Instant,
    ) {
        if self.traces.is_empty() {
            return;
        }
        let search = PlannedSearch::new(request.clone());
        let projection = search.query().projection().clone();
        let fetching = Fetching {
            coordinator,
            tenant: &request.tenant,
            marks: Marks::Shown,
            span_bytes: search.query().bytes_per_span(),
            projection: Some(&projection),
            deadline,
        };
        let shared = Arc::clone(&coordinator.local().shared);
        let evaluate = move |_, trace: &Fetched| evaluate(&shared, &search, trace);
        let matching = &mut self.matching;
        let take = |found: Option<FoundTrace>| {
            matching.extend(found);
            // With details, only those of one page may stay in memory.
            if request.spans_per_set > 0 && matching.len() > request.limit + 1 {
                matching.sort_by_key(|found| {
                    let place = request.order.place_of(found);
                    (!place.is_after(request.cursor), place)
                });
                matching.pop();
            }
        };
        self.traces
            .judge(fetching, is_due, receipt, evaluate, take)
            .await;
    }

    /// Fetches the traces that can be results of a round, and removes their parts from its replies. Returns the whole traces
    /// as a further reply.
    pub(super) async fn replace_in(
        &mut self,
        replies: &mut [Reply<FoundPage>],
        (holders, request): (&Holders, &SearchRequest),
        receipt: &mut Receipt,
        deadline: Instant,
    ) -> Option<Reply<FoundPage>> {
        let reached = replies.iter().map(|reply| reply.value.reached);
        let reached = least_reached(reached, request.cursor);
        let round = Round {
            holders,
            request,
            replies,
            reached,
        };
        let mut named = round.of_outdated_holders();
        named.extend(round.of_moved_hours(deadline).await);
        named.extend(round.of_unfinished_archives());
        for reply in &mut *replies {
            named.append(&mut reply.value.divided);
        }
        self.traces.add(holders, &request.tenant, named);
        if self.traces.is_empty() {
            return None;
        }
        let listed = replies.iter().flat_map(|reply| &reply.value.traces);
        let listed = BTreeSet::from_iter(listed.map(|found| found.trace_id));
        let first_place = |id, start| match request.order {
            SearchOrder::Newest => request.order.place(id, start, 0),
            SearchOrder::Slowest => request.order.before(start),
        };
        let is_due = |id, start| listed.contains(&id) || reached.covers(first_place(id, start));
        self.judge((&holders.coordinator, request), is_due, receipt, deadline)
            .await;
        for reply in replies {
            let parts = &mut reply.value.traces;
            parts.retain(|found| !self.traces.judged.contains(&found.trace_id));
        }
        Some(Reply {
            node: holders.coordinator.parts.node,
            part: None,
            value: FoundPage::new(self.matching.clone(), Reached::End),
            receipt: Receipt::default(),
        })
    }
}

/// The replies to one round of a search.
struct Round<'a> {
    holders: &'a Holders,
    request: &'a SearchRequest,
    replies: &'a [Reply<FoundPage>],
    /// Results after this place wait for the next round.
    reached: Reached,
}

impl Round<'_> {
    /// The results of nodes that another answering node may have more spans of.
    fn of_outdated_holders(&self) -> LatestStarts {
        let (state, local) = (
            self.holders.coordinator.state(),
            self.holders.coordinator.local(),
        );
        let mut trusted_by_cell = BTreeMap::new();
        self.not_trusted(|reply, found| {
            if reply.part.is_none() {
                return true;
            }
            let shard = local.shard(&self.request.tenant, found.trace_id);
            let hour = Bucket::containing(found.start, local.bucket_nanos());
            let answering = self.replies.iter().filter_map(|reply| {
                let part = reply.part.as_ref()?;
                part.stored.contains(shard).then(|| AnsweringHolder {
                    node: reply.node,
                    is_live: part.live.contains(shard),
                    is_damaged: self.holders.status.is_damaged(reply.node, shard),
                })
            });
            let trusted = trusted_by_cell
                .entry((shard, hour))
                .or_insert_with(|| trusted_holders(&state, shard, hour, answering.collect()));
            trusted.contains(&reply.node)
        })
    }

    /// The results of nodes that the archives may have more spans of. A block stays for a while after its hour has moved.
    async fn of_moved_hours(&self, deadline: Instant) -> LatestStarts {
        let moved_end = self.holders.coordinator.local().moved_end();
        let results =
            self.not_trusted(|reply, found| reply.part.is_none() || found.start >= moved_end);
        if results.is_empty() {
            return results;
        }
        let question = StoredAmong {
            tenant: &self.request.tenant,
            traces: &Vec::from_iter(results.keys().copied()),
        };
        let Ok(archived) = self.holders.ask_archives(&question, deadline).await else {
            return results;
        };
        let ids = archived.into_iter().flat_map(|part| part.value);
        ids.filter_map(|id| Some((id, *results.get(&id)?)))
            .collect()
    }

    /// The results of archives that a node may have more spans of. An hour moves with the first archive of one holder, and
    /// the other holders keep their blocks until they have added their own spans.
    fn of_unfinished_archives(&self) -> LatestStarts {
        let coordinator = &self.holders.coordinator;
        let (state, local) = (coordinator.state(), coordinator.local());
        let first_hot = Bucket::containing(local.moved_end(), local.bucket_nanos());
        self.not_trusted(|reply, found| {
            let shard = local.shard(&self.request.tenant, found.trace_id);
            let first = first_bucket(found.start, local.bucket_nanos()).min(first_hot);
            let mut hours = state.holders.range(first..first_hot);
            reply.part.is_some()
                || !hours.any(|(_, records)| records.keys().any(|key| key.shard == shard))
        })
    }

    /// The results of holders that are not trusted with them, unless a trusted holder has returned as many spans. A drop is
    /// always trusted, because its spans have moved with the shard.
    fn not_trusted(
        &self,
        mut is_trusted: impl FnMut(&Reply<FoundPage>, &FoundTrace) -> bool,
    ) -> LatestStarts {
        if self.replies.len() < 2 {
            return LatestStarts::new();
        }
        let (mut trusted_spans, mut others) = (BTreeMap::new(), Vec::new());
        for reply in self.replies {
            for found in &reply.value.traces {
                let is_dropped = found.state == TraceState::Dropped;
                if is_dropped || is_trusted(reply, found) {
                    let spans = trusted_spans.entry(found.trace_id).or_insert(0);
                    *spans = found.span_count.max(*spans);
                } else if self.reached.covers(self.request.order.place_of(found)) {
                    others.push(found);
                }
            }
        }
        others.retain(|found| trusted_spans.get(&found.trace_id) < Some(&found.span_count));
        let starts = others.iter().map(|found| (found.trace_id, found.start));
        starts.collect()
    }
}

/// The result for a whole trace; `None` if the trace does not match.
fn evaluate(
    shared: &Shared,
    search: &PlannedSearch,
    trace: &Fetched,
) -> Result<Option<FoundTrace>, Fault> {
    if trace.state == TraceState::Dropped && !search.include_dropped {
        return Ok(None);
    }
    let Some(mut found) = describe(shared, &search.tenant, trace.spans.clone()) else {
        return Ok(None);
    };
    if let Some(extent) = trace.extent {
        (found.start, found.duration) = (extent.start, extent.end.since(extent.start));
    }
    (found.state, found.policy, found.probability) = match &trace.decision {
        Some(decision) => (trace.state, decision.policy.clone(), decision.probability),
        None => (trace.state, String::new(), 1.0),
    };
    if !search
        .plan
        .admits((found.start, found.start.plus(found.duration)))
    {
        return Ok(None);
    }
    Ok(left_of(search, &trace.spans, Some(&found))?.map(|left| left.added_to(found)))
}
