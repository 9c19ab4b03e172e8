//! Searches: rounds of questions to the holders, until the page is full.

pub(crate) mod details;
pub(crate) mod divided;
pub(crate) mod evaluation;
pub(crate) mod merge;
#[cfg(test)]
pub(crate) mod merge_test;
pub(crate) mod message;
pub(crate) mod page;
pub(crate) mod verify;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{ShardId, TenantId, TraceId};
use spandrel_model::search::{
    Cursor, FoundTrace, MissingPart, Receipt, SearchAnswer, SearchOrder, SearchRequest, add_missing,
};
use spandrel_runtime::wire::query_answer::Answer;
use tokio::time::Instant;

use self::details::DetailBudget;
use self::divided::DividedResults;
use self::merge::{Found, Version, least_reached, merge_page};
use self::message::{decode_search, encode_question};
use self::page::{FoundPage, Reached, fill_page};
use crate::coordinator::{
    ClusterQuery, Coordinator, Holders, Peer, PeerFuture, Reply, WRONG_ANSWER,
};
use crate::coverage::{Gap, NEXT_PAGE_GOES_ON, Times, missing_part};
use crate::kinds::divided::DividedTraces;
use crate::limits::{BULK_RESULTS, MAX_ANSWER_DETAIL_BYTES};
use crate::store::{Purpose, Reading, Store, WantedDivided};

/// The question of one round.
#[derive(Clone)]
pub(crate) struct SearchRound {
    request: SearchRequest,
    /// A page ends when its details would have more.
    detail_bytes: usize,
    /// The places of the results that other holders have given, and the least one that they have reached.
    ahead: (BTreeSet<Cursor>, Reached),
}

impl SearchRound {
    pub(crate) fn new(request: SearchRequest, detail_bytes: usize) -> Self {
        Self {
            request,
            detail_bytes,
            ahead: (BTreeSet::new(), Reached::End),
        }
    }
}

impl Reading for SearchRound {
    type Value = FoundPage;

    fn tenant(&self) -> &TenantId {
        &self.request.tenant
    }

    fn range(&self) -> Times {
        (self.request.filter.from, self.request.filter.to)
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move {
            store.await_lists().await;
            store.await_confirmed().await?;
            let wanted = WantedDivided::of_traces(&self.request.filter, Purpose::Search);
            let (page, divided) = join(fill_page(store, self), store.divided(wanted)).await;
            let (mut page, divided) = (page?, divided?);
            page.divided.extend(divided);
            Ok(page)
        })
    }
}

impl ClusterQuery for SearchRound {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let request = &self.request;
            let class = match (request.spans_per_set, request.limit) {
                (0, ..BULK_RESULTS) => LinkClass::Control,
                _ => LinkClass::Bulk,
            };
            match peer
                .call(class, encode_question(request, &peer.share.part))
                .await?
            {
                Answer::Search(answer) => Ok(decode_search(answer, &request.filter)?),
                _ => Err(WRONG_ANSWER),
            }
        })
    }

    fn after(&self, replies: &[Reply<FoundPage>]) -> Option<Self> {
        let traces = replies.iter().flat_map(|reply| &reply.value.traces);
        let places = traces
            .map(|found| self.request.order.place_of(found))
            .collect();
        let reached = least_reached(
            replies.iter().map(|reply| reply.value.reached),
            self.request.cursor,
        );
        let mut round = Self {
            ahead: (places, reached),
            ..self.clone()
        };
        // The times that a node has left out are searched again, so each of these searches would read their archives.
        let filter = &mut round.request.filter;
        for part in replies.iter().flat_map(|reply| &reply.receipt.missing) {
            if self.request.order == SearchOrder::Slowest
                && part.reason == Gap::Time.to_string()
                && part.from <= filter.from
                && part.to < filter.to
            {
                filter.from = filter.from.max(part.to);
            }
        }
        Some(round)
    }
}

impl Coordinator {
    pub(crate) async fn find(
        &self,
        mut request: SearchRequest,
        deadline: Instant,
    ) -> Result<SearchAnswer, PortError> {
        let (local, limit) = (self.local(), request.limit);
        let mut holders = Holders::new(
            self,
            None,
            (local.first_arrival(&request.filter), request.filter.to),
        );
        let mut receipt = Receipt::empty(request.filter.from, request.filter.to);
        let mut progress = Progress {
            order: request.order,
            cursor: request.cursor,
            ..Progress::default()
        };
        let mut details = DetailBudget::new(&local.shared, MAX_ANSWER_DETAIL_BYTES);
        let range = (request.filter.from, request.filter.to);
        let mut divided = DividedResults::new(DividedTraces::new(range));
        let mut round = SearchRound::new(request.clone(), MAX_ANSWER_DETAIL_BYTES);
        let mut scattered = holders.ask(&round, deadline).await;
        let stopped = loop {
            let known = progress.found.len();
            let mut replies = match scattered.and_then(|round| round.add_to(&mut receipt)) {
                // The details of earlier rounds may hold the credit that this round needs.
                Err(error) if known > 0 && error.code == "memory" => break Some(Gap::Memory),
                replies => replies?,
            };
            let fetched = divided
                .replace_in(&mut replies, (&holders, &request), &mut receipt, deadline)
                .await;
            replies.extend(fetched);
            let erased = local.shared.erased(&self.state());
            let is_unfinished = progress.add(
                (replies, erased.of_tenant(&request.tenant)),
                request.limit,
                &|id| local.shard(&request.tenant, id),
            );
            match () {
                () if !progress.keep_paid(known, &mut details) => break Some(Gap::Details),
                () if !is_unfinished => break None,
                () if Instant::now() >= deadline => break Some(Gap::Time),
                () => {}
            }
            (request.limit, request.cursor) = (limit - progress.found.len(), progress.cursor);
            holders.status.answered.clear();
            round = SearchRound::new(request.clone(), MAX_ANSWER_DETAIL_BYTES);
            scattered = holders.ask(&round, deadline).await;
        };
        add_missing(
            &mut receipt.missing,
            stopped.map(|gap| {
                missing_part(
                    self.parts.node,
                    unread_times(&request, progress.cursor),
                    gap.of_stop(request.order, progress.next.is_some()),
                )
            }),
        );
        // The gaps that a further request covers must not hide those of this one.
        let later = Vec::from_iter(
            receipt
                .missing
                .extract_if(.., |part| is_left_for_later(part, &request, progress.next)),
        );
        divided.traces.conclude(&mut receipt);
        receipt.missing.extend(later);
        Ok(SearchAnswer {
            traces: progress.found,
            next: progress.next,
            receipt,
        })
    }
}

/// The part of a search's range that comes after `last`. That may be before the range, if traces may overlap it.
pub(crate) fn unread_times(request: &SearchRequest, last: Option<Cursor>) -> Times {
    let (filter, latest) = (&request.filter, request.order.latest_start(last));
    (filter.from, latest.max(filter.from).plus(1).min(filter.to))
}

/// Whether a client reads a missing part by going on: with the cursor, or for the slowest also with an earlier end.
fn is_left_for_later(part: &MissingPart, request: &SearchRequest, next: Option<Cursor>) -> bool {
    match request.order {
        SearchOrder::Newest => next.is_some() && part.to <= unread_times(request, next).1,
        SearchOrder::Slowest => {
            part.to < request.filter.to || part.reason.ends_with(NEXT_PAGE_GOES_ON)
        }
    }
}

/// A running search.
#[derive(Default)]
struct Progress {
    found: Vec<FoundTrace>,
    seen: BTreeSet<TraceId>,
    order: SearchOrder,
    cursor: Option<Cursor>,
    next: Option<Cursor>,
}

impl Progress {
    /// Adds the responses of a round. Returns true if the page is not full and another round may find more.
    fn add(
        &mut self,
        (replies, erased): (Vec<Reply<FoundPage>>, &BTreeSet<TraceId>),
        limit: usize,
        shard: &dyn Fn(TraceId) -> ShardId,
    ) -> bool {
        let mut is_stopped = false;
        let mut answers = Vec::with_capacity(replies.len());
        for reply in replies {
            let FoundPage {
                traces, reached, ..
            } = reply.value;
            // The node has stopped because its time or budget was used up, not because the page was full.
            let is_short = !reply.receipt.is_complete() && traces.len() < limit;
            is_stopped |= is_short && reached != Reached::End;
            let shown = traces
                .into_iter()
                .filter(|one| !erased.contains(&one.trace_id));
            let versions = shown.map(|found| Version {
                is_live: reply
                    .part
                    .as_ref()
                    .is_none_or(|part| part.live.contains(shard(found.trace_id))),
                found,
            });
            answers.push(Found {
                versions: versions.collect(),
                reached,
            });
        }
        let page = merge_page(answers, (self.order, self.cursor), limit, &self.seen);
        self.seen
            .extend(page.traces.iter().map(|found| found.trace_id));
        let is_full = page.traces.len() >= limit;
        self.found.extend(page.traces);
        let had_moved = self.next.take().is_some();
        let Reached::Until(reached) = page.reached else {
            return false;
        };
        let has_moved = reached != self.cursor;
        self.cursor = reached;
        // If the page is not full, the next one continues at the cursor, provided that some round has moved it.
        self.next = reached.filter(|_| had_moved || has_moved || is_full);
        !is_full && !is_stopped && has_moved
    }

    /// Pays for the details of the results after the first `paid`. Returns false if it has removed some for that.
    fn keep_paid(&mut self, paid: usize, details: &mut DetailBudget) -> bool {
        let added = self.found.iter().skip(paid);
        let kept = paid + added.take_while(|found| details.admits(found)).count();
        if kept == self.found.len() {
            return true;
        }
        self.found.truncate(kept);
        self.cursor = self.found.last().map(|last| self.order.place_of(last));
        self.next = self.cursor;
        false
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::{NodeId, UnixNanos};
    use spandrel_model::search::SearchFilter;

    use super::*;

    fn found(start: u64) -> FoundTrace {
        merge_test::trace(1, start, 1)
    }

    fn cursor(start: u64) -> Cursor {
        Cursor {
            rank: start,
            trace_id: TraceId([1; 16]),
        }
    }

    fn reply(starts: &[u64], reached: Reached, complete: bool) -> Reply<FoundPage> {
        let mut receipt = Receipt::default();
        receipt.add_reasons(NodeId(1), (!complete).then(|| "late".to_owned()));
        let traces = starts.iter().copied().map(found).collect();
        Reply {
            node: NodeId(1),
            part: None,
            value: FoundPage::new(traces, reached),
            receipt,
        }
    }

    fn add(progress: &mut Progress, reply: Reply<FoundPage>) -> bool {
        progress.add((vec![reply], &BTreeSet::new()), 5, &|_| ShardId(0))
    }

    #[test]
    fn results_that_did_not_fit_a_message_come_in_the_next_round() {
        let mut progress = Progress::default();
        let reached = Reached::Until(Some(cursor(9)));
        assert!(add(&mut progress, reply(&[9], reached, true)));
        assert_eq!(progress.cursor, Some(cursor(9)));
        assert!(!add(&mut progress, reply(&[], Reached::End, true)));
        assert_eq!((progress.found.len(), progress.next), (1, None));
    }

    #[test]
    fn a_node_that_ran_out_of_time_is_not_queried_again_but_the_client_may_continue() {
        let mut progress = Progress::default();
        let reached = Reached::Until(Some(cursor(9)));
        assert!(!add(&mut progress, reply(&[9], reached, false)));
        assert_eq!(progress.next, Some(cursor(9)));
    }

    /// A last round without progress took the cursor away, so the search could not be continued.
    #[test]
    fn the_progress_of_an_earlier_round_is_kept() {
        let mut progress = Progress::default();
        let reached = Reached::Until(Some(cursor(9)));
        assert!(add(&mut progress, reply(&[9], reached, true)));
        assert!(!add(&mut progress, reply(&[], reached, false)));
        assert_eq!(progress.next, Some(cursor(9)));
    }

    #[test]
    fn the_older_times_of_a_search_for_the_slowest_hide_no_other_gap() {
        let request = SearchRequest {
            tenant: TenantId::default(),
            filter: SearchFilter {
                to: UnixNanos(99),
                ..SearchFilter::default()
            },
            limit: 1,
            order: SearchOrder::Slowest,
            cursor: None,
            include_dropped: false,
            spans_per_set: 0,
            timeout_ms: 1,
        };
        let is_left = |to, gap: Gap| {
            is_left_for_later(
                &missing_part(NodeId(1), (UnixNanos(0), UnixNanos(to)), gap),
                &request,
                None,
            )
        };
        assert!(is_left(50, Gap::Time) && is_left(99, Gap::Time.of_stop(request.order, true)));
        assert!(!is_left(99, Gap::Time));
    }

    #[test]
    fn a_search_without_progress_ends() {
        let mut progress = Progress::default();
        assert!(!add(&mut progress, reply(&[], Reached::Until(None), false)));
        assert_eq!(progress.next, None);
        assert!(!add(&mut progress, reply(&[], Reached::Until(None), true)));
        assert_eq!(progress.next, None);
    }
}
