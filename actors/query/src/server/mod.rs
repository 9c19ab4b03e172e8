//! Answers queries of other nodes from the data of this one.

#[cfg(any(test, debug_assertions))]
pub(crate) mod message_oracle;
#[cfg(test)]
mod message_test;
#[cfg(test)]
mod search_test;
#[cfg(test)]
mod series_test;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use spandrel_link::limits::MAX_ANSWER_BYTES;
use spandrel_link::{Caller, IncomingCall, PeerHandler, PeerService};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Lsn, NodeId, TenantId, TraceId};
use spandrel_model::search::SearchRequest;
use spandrel_raft::ClusterState;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{OpenTrace, QueryAnswer, QueryRequest};
use spandrel_runtime::{Site, wire};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::coordinator::{not_member, read_in_sync};
use crate::coverage::{Gap, Part, missing_in};
use crate::kinds::divided::question::{DividedQuestion, encode_divided};
use crate::kinds::names::message::{decode_names_request, encode_names};
use crate::kinds::search::SearchRound;
use crate::kinds::search::message::{decode_request, encode_search};
use crate::kinds::series::Summing;
use crate::kinds::series::message::{CellsRequest, decode_series_request, encode_series};
use crate::kinds::survey::Counting;
use crate::kinds::survey::message::{decode_survey_request, encode_survey};
use crate::kinds::trace::Fetch;
use crate::kinds::trace::earlier_parts::{StoredAmong, decode_ids, encode_ids};
use crate::kinds::trace::message::{OpenedPart, OpenedTrace, encode_decision, encode_trace};
use crate::limits::{
    HOLDERS_RETRY_MS, MAX_PEER_QUERIES, MAX_PEER_QUERIES_WAITING, MAX_PEER_QUERY_MS,
    QUERY_CREDIT_BYTES, QUERY_QUEUE_MS,
};
use crate::message::{
    Chunks, ReaderOwner, Readers, SERIES_LIMIT, decode_cells, decode_part, decode_trace_id,
    encode_refusal, malformed,
};
use crate::paid;
use crate::plan::NodePart;
use crate::store::{BLOCK_REMOVED, CORRUPT_BLOCK, QueryPort, Reading, Share};

/// The handler of [`PeerService::Query`]. Cheap to clone.
#[derive(Clone)]
pub struct QueryServer {
    local: Arc<QueryPort>,
    node: NodeId,
    cluster: watch::Receiver<Arc<ClusterState>>,
    readers: Arc<Readers>,

    /// Limits the queries that run or wait.
    admitted: Arc<Semaphore>,
    running: Arc<Semaphore>,
}

/// The sender of a query.
struct Sender {
    from: NodeId,
    tenant: TenantId,
    deadline: Instant,
}

impl Sender {
    fn owning(&self, trace_id: TraceId) -> ReaderOwner {
        ReaderOwner {
            node: self.from,
            tenant: self.tenant.clone(),
            trace_id,
        }
    }
}

impl PeerHandler for QueryServer {
    fn deliver(&self, call: IncomingCall) {
        let IncomingCall {
            from,
            service,
            request,
            mut reply,
            ..
        } = call;
        let (Caller::Node(from), PeerService::Query) = (from, service) else {
            let _ = reply.send(Err("only members of the cluster may query data".to_owned()));
            return;
        };
        let buggify = self.local.shared.env.buggify.clone();
        if buggify.triggers(Site::QuestionRefused) {
            let _ = reply.send(Ok(self.message(Answer::Refused(encode_refusal(&busy())))));
            return;
        }
        let Ok(permit) = Arc::clone(&self.admitted).try_acquire_owned() else {
            let _ = reply.send(Ok(self.message(Answer::Refused(encode_refusal(&busy())))));
            return;
        };
        let server = self.clone();
        tokio::spawn(async move {
            let _permit = permit;
            buggify.pause(Site::AnswerSlow).await;
            let answer = tokio::select! {
                biased;
                // The caller has given up, or has a response from another node.
                () = reply.closed() => return,
                answer = server.answer(from, request) => answer,
            };
            let _ = reply.send(answer);
        });
    }
}

fn busy() -> PortError {
    let message = format!("{MAX_PEER_QUERIES_WAITING} queries of other nodes wait already");
    PortError::unavailable("busy", message, HOLDERS_RETRY_MS)
}

fn timed_out(timeout: Duration) -> PortError {
    let message = format!("not answered within {} ms", timeout.as_millis());
    PortError::unavailable("busy", message, HOLDERS_RETRY_MS)
}

impl QueryServer {
    pub fn new(
        local: Arc<QueryPort>,
        node: NodeId,
        cluster: watch::Receiver<Arc<ClusterState>>,
    ) -> Self {
        Self {
            readers: Readers::new(local.shared.reads.clone()),
            local,
            node,
            cluster,
            admitted: Arc::new(Semaphore::new(MAX_PEER_QUERIES_WAITING)),
            running: Arc::new(Semaphore::new(MAX_PEER_QUERIES)),
        }
    }

    /// Encodes an answer whose work has ended.
    fn message(&self, answer: Answer) -> Bytes {
        let answer = QueryAnswer {
            answer: Some(answer),
            applied_index: self.local.index_of_moves(),
        };
        answer.encode_to_vec().into()
    }

    async fn answer(&self, from: NodeId, request: Bytes) -> Result<Bytes, String> {
        let request = QueryRequest::decode(request).map_err(|error| error.to_string())?;
        let timeout = Duration::from_millis(request.timeout_ms.min(MAX_PEER_QUERY_MS));
        let answer = match tokio::time::timeout(timeout, self.handle(from, request, timeout)).await
        {
            Ok(answer) => answer,
            Err(_) => Err(timed_out(timeout)),
        };
        let answer = answer.unwrap_or_else(|error| Answer::Refused(encode_refusal(&error)));
        Ok(self.message(answer))
    }

    async fn handle(
        &self,
        from: NodeId,
        request: QueryRequest,
        timeout: Duration,
    ) -> Result<Answer, PortError> {
        let deadline = Instant::now() + timeout;
        let tenant = request.tenant.parse();
        let sender = Sender {
            from,
            tenant: tenant.map_err(|_| malformed("tenant")())?,
            deadline,
        };
        let question = request.question.ok_or_else(malformed("question"))?;
        let _running = match question {
            // Scans wait for turns of their own, possibly for seconds, and must not keep other queries waiting.
            Question::Series(_) | Question::Survey(_) | Question::Divided(_) => None,
            _ => Some(self.running.acquire().await.map_err(|_| busy())?),
        };
        let mut cluster = self.cluster.clone();
        let is_current = cluster
            .wait_for(|state| state.epoch >= request.epoch)
            .await
            .is_ok();
        is_current
            .then_some(())
            .ok_or_else(|| not_member("the node is stopping"))?;
        self.dispatch(&sender, question).await
    }

    async fn dispatch(&self, sender: &Sender, question: Question) -> Result<Answer, PortError> {
        let (tenant, shards) = (sender.tenant.clone(), self.local.shard_count());
        Ok(match question {
            Question::Search(question) => {
                self.search(sender, decode_request(question, tenant, shards, 0)?)
                    .await?
            }
            Question::Names(question) => {
                let (request, part) = decode_names_request(question, tenant, shards)?;
                Answer::Names(encode_names(
                    self.read(sender, &request, Share::of_part(part)).await?,
                ))
            }
            Question::Series(question) => {
                self.series(sender, decode_series_request(question, tenant, shards)?)
                    .await?
            }
            Question::Survey(question) => {
                let (request, cells) = decode_survey_request(&question, tenant, shards)?;
                Answer::Survey(encode_survey(
                    self.read(
                        sender,
                        &Counting {
                            request: &request,
                            judged: &decode_ids(&question.judged)?.into_iter().collect(),
                        },
                        Share::of_cells(cells, 1, question.applied_index),
                    )
                    .await?,
                ))
            }
            Question::Open(question) => loop {
                match self.open(sender, question.clone()).await {
                    Err(error) if error.code == BLOCK_REMOVED => {}
                    trace => break Answer::Trace(encode_trace(trace?)),
                }
            },
            Question::Pull(pull) => Answer::Piece(
                self.readers
                    .pull(
                        &sender.owning(decode_trace_id(&pull.trace_id)?),
                        pull.reader,
                        pull.number,
                    )
                    .await?,
            ),
            Question::Stored(asked) => {
                let among = StoredAmong {
                    tenant: &tenant,
                    traces: &decode_ids(&asked.ids)?,
                };
                let stored = self
                    .local
                    .read(
                        &among,
                        Share::of_part(NodePart::all(shards)),
                        sender.deadline,
                    )
                    .await?;
                Answer::Stored(wire::StoredAnswer {
                    ids: encode_ids(&stored.value),
                    lacks_blocks: stored.damage.is_some() || !stored.receipt.is_complete(),
                })
            }
            Question::Divided(asked) => {
                let question = DividedQuestion::decode(&tenant, &asked);
                let cells = decode_cells(&asked.live, &asked.listed, shards);
                let share = Share::of_cells(cells.ok_or_else(malformed("cells"))?, 0, 0);
                let found = self.read(sender, &question, share).await?;
                Answer::Divided(encode_divided(&found))
            }
            Question::Promote(question) => {
                let trace_id = self.led_trace(&tenant, &question)?;
                Answer::Decision(encode_decision(
                    &self.local.promote(&tenant, trace_id).await?,
                ))
            }
        })
    }

    /// The trace of a question that only the primary of its shard may answer.
    fn led_trace(&self, tenant: &TenantId, question: &wire::Promote) -> Result<TraceId, PortError> {
        let trace_id = decode_trace_id(&question.trace_id)?;
        let shard = self.local.shard(tenant, trace_id);
        if self
            .cluster
            .borrow()
            .shard(shard)
            .is_none_or(|record| record.primary != self.node)
        {
            return Err(not_member("it is not the shard's primary"));
        }
        Ok(trace_id)
    }

    async fn read<R: Reading>(
        &self,
        sender: &Sender,
        reading: &R,
        share: Share,
    ) -> Result<Part<R::Value>, PortError> {
        read_in_sync(
            &self.local,
            (self.node, &self.cluster),
            (reading, share),
            sender.deadline,
        )
        .await
    }

    async fn search(
        &self,
        sender: &Sender,
        (request, part): (SearchRequest, NodePart),
    ) -> Result<Answer, PortError> {
        let (order, round) = (request.order, SearchRound::new(request, MAX_ANSWER_BYTES));
        Ok(Answer::Search(encode_search(
            self.read(sender, &round, Share::of_part(part)).await?,
            order,
        )))
    }

    async fn series(&self, sender: &Sender, asked: CellsRequest) -> Result<Answer, PortError> {
        let counted = self
            .read(
                sender,
                &Summing {
                    request: &asked.request,
                    judged: &asked.judged,
                },
                Share::of_cells(asked.cells, asked.sharers, asked.applied_index),
            )
            .await;
        let counted = counted.map_err(|error| match error.class {
            ErrorClass::Invalid => PortError {
                code: SERIES_LIMIT,
                ..error
            },
            _ => error,
        })?;
        let (sums, part) = counted.replace(());
        let (mut opened, chunks) = sums.open(&self.local.shared).await?;
        if !opened.first.last {
            opened.reader = self
                .readers
                .hold(sender.owning(asked.ticket), chunks, None)?;
        }
        Ok(Answer::Series(encode_series(part.with(opened))))
    }

    async fn open(&self, sender: &Sender, question: OpenTrace) -> Result<OpenedTrace, PortError> {
        let (tenant, trace_id) = (sender.tenant.clone(), decode_trace_id(&question.trace_id)?);
        let part = decode_part(question.part, self.local.shard_count())?;
        let shard = self.local.shard(&tenant, trace_id);
        if !part.stored.contains(shard) {
            return Err(malformed("part")().into());
        }
        let Part {
            value,
            receipt,
            damage,
            ..
        } = self
            .read(
                sender,
                &Fetch {
                    tenant,
                    trace_id,
                    before: question.before.map(Lsn),
                },
                Share::of_part(part),
            )
            .await?;
        let found = match value {
            Ok(found) => found,
            Err(absence) => return Ok(OpenedTrace::Absent(absence)),
        };
        // The journal may have spans that no other node has, so a damaged page must not withhold them.
        let (mut chunks, has_skipped) = Chunks::open_past_damage(found.reader).await?;
        let first = chunks.next().await?;
        if has_skipped && first.bytes.is_empty() {
            let message = "a page of this trace cannot be opened: run `spandrel node repair`";
            return Err(PortError::new(ErrorClass::Corrupt, CORRUPT_BLOCK, message));
        }
        let skipped = has_skipped.then(|| missing_in(shard, self.node, Gap::Damaged));
        let reader = if first.last {
            0
        } else {
            let until = Instant::now() + Duration::from_millis(QUERY_QUEUE_MS);
            let credit = paid::admit(
                &self.local.shared,
                &sender.tenant,
                QUERY_CREDIT_BYTES,
                until,
            );
            self.readers
                .hold(sender.owning(trace_id), chunks, Some(credit.await?))?
        };
        Ok(OpenedTrace::Found(OpenedPart {
            head: found.head,
            missing: damage
                .or(skipped)
                .into_iter()
                .chain(receipt.missing)
                .collect(),
            first,
            reader,
        }))
    }

    /// The number of traces that other nodes are reading here.
    pub fn open_readers(&self) -> usize {
        self.readers.len()
    }
}
