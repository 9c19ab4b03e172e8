//! A search over the cluster: rounds of queries to the holders, until the page is full.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use spandrel_link::{LinkClass, MAX_LINK_MESSAGE_BYTES};
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, NodeId, ShardId, TraceId, UnixNanos};
use spandrel_model::search::{
    Cursor, FoundTrace, MissingPart, Receipt, SearchAnswer, SearchOrder, SearchRequest, add_missing,
};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request;
use tokio::time::Instant;

use super::super::found::{Reached, SearchPart, unread_part};
use super::super::message::malformed;
use super::super::part::NodePart;
use super::merge::{Found, Version, least_reached, merge_page};
use super::peer::{PeerError, invalid_answer};
use super::released::ReleasedPeer;
use super::scatter::{Question, Reply, Scattered, answer_ms, scatter};
use super::{Coordinator, add_missing_part};
use crate::cold;
use crate::cold::reads::ArchiveReader;
use crate::cold::search::HotPage;
use crate::limits::{BULK_RESULTS, MAX_ANSWER_DETAIL_BYTES, RESULT_CREDIT_BYTES};
use crate::message::{decode_search, encode_question};
use crate::search::details::{DetailBudget, TOO_MANY_DETAILS};

/// The query of one round.
struct SearchRound<'a> {
    coordinator: &'a Coordinator,
    request: SearchRequest,
}

/// A running search.
struct Progress {
    found: Vec<FoundTrace>,
    seen: BTreeSet<TraceId>,
    order: SearchOrder,
    cursor: Option<Cursor>,
    receipt: Receipt,
    next: Option<Cursor>,
}

impl Coordinator {
    pub(super) async fn find(&self, mut request: SearchRequest) -> Result<SearchAnswer, PortError> {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        let state = self.state();
        let range = (request.filter.from, request.filter.to);
        let scope = self.scope(
            &state,
            &request.tenant,
            None,
            (self.local().first_arrival(&request.filter), range.1),
        );
        let mut status = self.status(&state);
        let (alone, first) = (self.local_part(&scope)?, scope.first_bucket());
        let mut archives: Option<ArchiveReader> = None;
        let limit = request.limit;
        let mut progress = Progress {
            found: Vec::new(),
            seen: BTreeSet::new(),
            order: request.order,
            cursor: request.cursor,
            receipt: Receipt::empty(range.0, range.1),
            next: None,
        };
        let mut details = DetailBudget::new(&self.local().shared, MAX_ANSWER_DETAIL_BYTES);
        loop {
            request.limit = limit - progress.found.len();
            request.cursor = progress.cursor;
            let question = SearchRound {
                coordinator: self,
                request: request.clone(),
            };
            status.answered.clear();
            let mut round = match &alone {
                Some(part) => question.ask_alone(part, deadline).await?,
                None => scatter(&scope, &mut status, deadline, &question).await,
            };
            round.missing.extend(
                self.remove_outdated(&request, &mut round.replies, deadline)
                    .await,
            );
            let opened = self.cold.open_from(&request.tenant, first, deadline).await;
            if let Some(reader) = opened {
                let reader = reader.continuing(archives.take());
                question
                    .add_archives((&reader, first), &mut round.replies)
                    .await;
                archives = Some(reader);
            } else if alone.is_some()
                && archives.is_none()
                && let Some(reply) = round.replies.pop()
            {
                return Ok(self.alone_answer(&request, reply.answer, round.missing));
            }
            add_missing(&mut progress.receipt.missing, round.missing);
            let shared = &self.local().shared;
            let shard = |trace_id| shared.storage.shard(&request.tenant, trace_id);
            let known = progress.found.len();
            let is_unfinished = progress.add(round.replies, request.limit, &shard);
            if !progress.keep_paid(known, &mut details) {
                progress.ends_early(self.parts.node, &request, TOO_MANY_DETAILS.to_owned());
                break;
            }
            if !is_unfinished {
                break;
            }
            if Instant::now() >= deadline {
                let reason = format!("not merged within {} ms", request.timeout_ms);
                progress.ends_early(self.parts.node, &request, reason);
                break;
            }
        }
        let cold = &mut progress.receipt.cold;
        *cold = cold.and(archives.map(|reader| reader.reads()));
        Ok(progress.answer(self.now()))
    }

    /// The answer of this node, which holds everything.
    fn alone_answer(
        &self,
        request: &SearchRequest,
        found: SearchPart,
        mut damage: Vec<MissingPart>,
    ) -> SearchAnswer {
        let (limit, mut answer) = (request.limit, found.answer);
        // A page that is not full has a next one only if its details have ended it.
        let cut = answer
            .next
            .filter(|_| answer.traces.len() < limit)
            .map(|last| {
                unread_part(
                    self.parts.node,
                    request,
                    Some(last),
                    TOO_MANY_DETAILS.to_owned(),
                )
            });
        add_missing_part(&mut answer.receipt, cut);
        add_missing_part(&mut answer.receipt, damage.pop());
        answer
    }
}

impl Progress {
    /// Adds the responses of a round. Returns true if the page is not full and another round may find more.
    fn add(
        &mut self,
        replies: Vec<Reply<SearchPart>>,
        limit: usize,
        shard: &dyn Fn(TraceId) -> ShardId,
    ) -> bool {
        let mut is_stopped = false;
        let mut answers = Vec::with_capacity(replies.len());
        for reply in replies {
            let SearchPart {
                answer, reached, ..
            } = reply.answer;
            // The node has stopped because its time or budget was used up, not because the page was full.
            let is_short = !answer.receipt.is_complete() && answer.traces.len() < limit;
            is_stopped |= is_short && reached != Reached::End;
            answers.push(Found {
                versions: versions(answer.traces, &reply.part, shard),
                reached,
            });
            self.receipt.add(answer.receipt);
        }
        let page = merge_page(answers, (self.order, self.cursor), limit, &self.seen);
        self.seen
            .extend(page.traces.iter().map(|found| found.trace_id));
        let is_full = page.traces.len() >= limit;
        self.found.extend(page.traces);
        self.next = None;
        let Reached::Until(reached) = page.reached else {
            return false;
        };
        let has_moved = reached != self.cursor;
        self.cursor = reached;
        // If the page is not full, the next one continues at the cursor, provided that it has moved.
        self.next = reached.filter(|_| has_moved || is_full);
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

    fn ends_early(&mut self, node: NodeId, request: &SearchRequest, reason: String) {
        let part = unread_part(node, request, self.cursor, reason);
        add_missing(&mut self.receipt.missing, [part]);
    }

    fn answer(mut self, now: UnixNanos) -> SearchAnswer {
        self.receipt.index_watermark = self.receipt.index_watermark.min(now);
        SearchAnswer {
            traces: self.found,
            next: self.next,
            receipt: self.receipt,
        }
    }
}

fn versions(
    traces: Vec<FoundTrace>,
    part: &NodePart,
    shard: &dyn Fn(TraceId) -> ShardId,
) -> Vec<Version> {
    let versions = traces.into_iter().map(|found| Version {
        is_live: part.live.contains(shard(found.trace_id)),
        found,
    });
    versions.collect()
}

#[async_trait]
impl Question for SearchRound<'_> {
    type Answer = SearchPart;

    fn damage(&self, answer: &mut SearchPart) -> Option<MissingPart> {
        answer.damage.take()
    }

    async fn ask(
        &self,
        node: NodeId,
        part: &NodePart,
        left: Duration,
    ) -> Result<SearchPart, String> {
        let coordinator = self.coordinator;
        if node == coordinator.parts.node {
            let request = SearchRequest {
                timeout_ms: answer_ms(left),
                ..self.request.clone()
            };
            let found = coordinator.local().find(request, part).await;
            return found.map_err(|error| error.to_string());
        }
        let (request, deadline) = (&self.request, Instant::now() + left);
        let found = match coordinator.search_peer(node, request, part, left).await {
            Err(PeerError::TooOld { .. }) if request.order == SearchOrder::Slowest => {
                ReleasedPeer {
                    coordinator,
                    node,
                    part,
                    deadline,
                }
                .slowest(request)
                .await
            }
            found => found,
        };
        found.map_err(|error| error.to_string())
    }
}

impl SearchRound<'_> {
    /// Searches on this node, which holds everything.
    async fn ask_alone(
        &self,
        part: &NodePart,
        deadline: Instant,
    ) -> Result<Scattered<SearchPart>, PortError> {
        let left = deadline.saturating_duration_since(Instant::now());
        let left_ms = u64::try_from(left.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        let request = SearchRequest {
            timeout_ms: left_ms,
            ..self.request.clone()
        };
        let (node, local) = (self.coordinator.parts.node, self.coordinator.local());
        let found = local.find_within(request, part, MAX_ANSWER_DETAIL_BYTES);
        let (part, mut answer) = (part.clone(), found.await?);
        Ok(Scattered {
            missing: Vec::from_iter(answer.damage.take()),
            replies: vec![Reply { node, part, answer }],
        })
    }

    /// Searches the archives from the bucket `first` on, and adds their response to those of the nodes.
    async fn add_archives(
        &self,
        (reader, first): (&ArchiveReader, Bucket),
        replies: &mut Vec<Reply<SearchPart>>,
    ) {
        let traces = replies.iter().flat_map(|reply| &reply.answer.answer.traces);
        let reached = replies.iter().map(|reply| reply.answer.reached);
        let hot = HotPage {
            keys: traces
                .map(|found| self.request.order.place_of(found))
                .collect(),
            reached: least_reached(reached, self.request.cursor),
        };
        let page = cold::search::search(reader, (self.request.clone(), first), hot).await;
        for reply in replies.iter_mut() {
            // A node that has more spans than the archives knows better.
            let stands = |found: &FoundTrace| {
                let archived = page.ruled_out.get(&found.trace_id);
                archived.is_none_or(|spans| *spans < found.span_count)
            };
            reply.answer.answer.traces.retain(stands);
        }
        // As the first and a live response it wins among equals: a node may have lost a block during its search.
        let reply = Reply {
            node: self.coordinator.parts.node,
            part: NodePart::all(reader.shared().storage.router.shards()),
            answer: page.part,
        };
        replies.insert(0, reply);
    }
}

impl Coordinator {
    /// Searches on another node.
    pub(super) async fn search_peer(
        &self,
        node: NodeId,
        request: &SearchRequest,
        part: &NodePart,
        left: Duration,
    ) -> Result<SearchPart, PeerError> {
        let pool = Arc::clone(&self.local().shared.pool);
        let has_details = request.spans_per_set > 0;
        let bytes = if has_details {
            u64::MAX
        } else {
            RESULT_CREDIT_BYTES.saturating_mul(request.limit as u64)
        };
        let credit = pool.try_take(bytes.min(MAX_LINK_MESSAGE_BYTES as u64));
        let _credit = credit.ok_or_else(|| PeerError::Refused {
            node: self.parts.node,
            error: PortError::unavailable("memory", "no memory for answers", PRESSURE_RETRY_MS),
        })?;
        let class = if has_details || request.limit >= BULK_RESULTS {
            LinkClass::Bulk
        } else {
            LinkClass::Control
        };
        let question = encode_question(request, part);
        let is_new = matches!(question, query_request::Question::Ask(_));
        let tenant = &request.tenant;
        let answer = self.call(node, class, tenant, question, left).await;
        match answer.map_err(|error| error.of_question(is_new))? {
            Answer::Search(answer) => {
                decode_search(answer, &request.filter).map_err(invalid_answer(node))
            }
            _ => Err(invalid_answer(node)(malformed("answer")())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress() -> Progress {
        Progress {
            found: Vec::new(),
            seen: BTreeSet::new(),
            order: SearchOrder::Newest,
            cursor: None,
            receipt: Receipt::default(),
            next: None,
        }
    }

    fn found(start: u64) -> FoundTrace {
        super::super::merge_test::trace(1, start, 1)
    }

    fn cursor(start: u64) -> Cursor {
        Cursor {
            rank: start,
            trace_id: TraceId([1; 16]),
        }
    }

    fn reply(starts: &[u64], reached: Reached, complete: bool) -> Reply<SearchPart> {
        let mut receipt = Receipt::default();
        receipt.add_reasons(NodeId(1), (!complete).then(|| "late".to_owned()));
        let answer = SearchAnswer {
            traces: starts.iter().copied().map(found).collect(),
            next: None,
            receipt,
        };
        Reply {
            node: NodeId(1),
            part: NodePart::default(),
            answer: SearchPart {
                answer,
                reached,
                damage: None,
            },
        }
    }

    fn add(progress: &mut Progress, reply: Reply<SearchPart>) -> bool {
        progress.add(vec![reply], 5, &|_| ShardId(0))
    }

    #[test]
    fn results_that_did_not_fit_a_message_come_in_the_next_round() {
        let mut progress = progress();
        let reached = Reached::Until(Some(cursor(9)));
        assert!(add(&mut progress, reply(&[9], reached, true)));
        assert_eq!(progress.cursor, Some(cursor(9)));
        assert!(!add(&mut progress, reply(&[], Reached::End, true)));
        assert_eq!((progress.found.len(), progress.next), (1, None));
    }

    #[test]
    fn a_node_that_ran_out_of_time_is_not_queried_again_but_the_client_may_continue() {
        let mut progress = progress();
        let reached = Reached::Until(Some(cursor(9)));
        assert!(!add(&mut progress, reply(&[9], reached, false)));
        assert_eq!(progress.next, Some(cursor(9)));
    }

    #[test]
    fn a_search_without_progress_ends() {
        let mut progress = progress();
        assert!(!add(&mut progress, reply(&[], Reached::Until(None), false)));
        assert_eq!(progress.next, None);
        assert!(!add(&mut progress, reply(&[], Reached::Until(None), true)));
        assert_eq!(progress.next, None);
    }
}
