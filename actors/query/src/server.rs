//! Answers queries of other nodes from the data of this one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use spandrel_link::{Caller, IncomingCall, PeerHandler, PeerService};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::search::SearchRequest;
use spandrel_model::series::SeriesRequest;
use spandrel_raft::ClusterState;
use spandrel_runtime::Site;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{OpenTrace, PullTrace, QueryAnswer, QueryRequest, SurveyQuestion};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::QueryPort;
use super::message::{Malformed, decode_part, decode_trace_id, malformed};
use super::part::NodePart;
use super::reader::PartsReader;
use super::readers::{Chunks, ReaderOwner, Readers};
use super::removals::Attempts;
use super::trace::TracePart;
use crate::cold::ColdAccess;
use crate::coordinator::answer_ms;
use crate::limits::{
    HOLDERS_RETRY_MS, MAX_PEER_QUERIES, MAX_PEER_QUERIES_WAITING, MAX_PEER_QUERY_MS,
};
use crate::message::{
    CellsRequest, OpenedPart, OpenedSums, OpenedTrace, SERIES_LIMIT, decode_ask,
    decode_names_request, decode_request, decode_series_request, decode_survey_request,
    encode_decision, encode_names, encode_refusal, encode_search, encode_series, encode_survey,
    encode_trace,
};
use crate::series::ColdShare;
use crate::stored_ids::decode_ids;

/// The handler of [`PeerService::Query`]. Cheap to clone.
#[derive(Clone)]
pub struct QueryServer {
    local: Arc<QueryPort>,
    node: NodeId,
    cluster: watch::Receiver<Arc<ClusterState>>,
    readers: Arc<Readers>,
    /// Reads the archives of the cells that this node counts for series.
    cold: Arc<ColdAccess>,
    /// Limits the queries that run or wait.
    admitted: Arc<Semaphore>,
    running: Arc<Semaphore>,
}

/// The sender of a query, with its tenant and the epoch of its shard map.
#[derive(Clone)]
struct Sender {
    from: NodeId,
    tenant: TenantId,
    epoch: u64,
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

impl From<Malformed> for PortError {
    fn from(error: Malformed) -> Self {
        Self::invalid(error.field, error.to_string())
    }
}

impl QueryServer {
    pub fn new(
        local: Arc<QueryPort>,
        node: NodeId,
        cluster: watch::Receiver<Arc<ClusterState>>,
    ) -> Self {
        Self {
            cold: Arc::new(ColdAccess::new(&local.shared, cluster.clone())),
            local,
            node,
            cluster,
            readers: Arc::new(Readers::default()),
            admitted: Arc::new(Semaphore::new(MAX_PEER_QUERIES_WAITING)),
            running: Arc::new(Semaphore::new(MAX_PEER_QUERIES)),
        }
    }

    /// Encodes an answer whose work has ended.
    fn message(&self, answer: Answer) -> Bytes {
        let state = Arc::clone(&self.cluster.borrow());
        let has_moved = self.local.shared.cold.settings(&state).moved_before() > Bucket(0);
        let answer = QueryAnswer {
            answer: Some(answer),
            applied_index: if has_moved { state.applied_index } else { 0 },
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
            epoch: request.epoch,
        };
        let question = request.question.ok_or_else(malformed("question"))?;
        let _running = match question {
            // Scans wait for turns of their own, possibly for seconds, and must not keep other queries waiting.
            Question::Series(_) | Question::Survey(_) => None,
            _ => Some(self.running.acquire().await.map_err(|_| busy())?),
        };
        let shards = self.local.shared.storage.router.shards();
        match question {
            Question::Search(question) => {
                let decoded = decode_request(question, sender.tenant.clone(), shards, 0)?;
                self.search(&sender, decoded, deadline).await
            }
            Question::Ask(question) => {
                let decoded = decode_ask(question, sender.tenant.clone(), shards, 0)?;
                self.search(&sender, decoded, deadline).await
            }
            Question::Names(question) => {
                let (request, part) =
                    decode_names_request(question, sender.tenant.clone(), shards)?;
                self.check_in_sync(&sender, &part).await?;
                let names = self.local.list(request, &part).await?;
                Ok(Answer::Names(encode_names(names)))
            }
            Question::Series(question) => {
                let asked = decode_series_request(question, sender.tenant.clone(), shards)?;
                let opened = self.series(sender, asked, deadline).await?;
                Ok(Answer::Series(encode_series(opened)))
            }
            Question::Survey(question) => self.survey(&sender, &question, deadline).await,
            Question::Open(question) => {
                let mut attempts = Attempts::begin(&self.local.shared);
                let trace = loop {
                    let trace = self.open(sender.clone(), question.clone()).await;
                    if trace.is_ok() || !attempts.must_repeat(true)? {
                        break trace?;
                    }
                };
                Ok(Answer::Trace(encode_trace(trace)))
            }
            Question::Pull(pull) => {
                let owner = owner(sender, &pull)?;
                let piece = self.readers.pull(&owner, pull.reader, pull.number).await?;
                Ok(Answer::Piece(piece))
            }
            Question::Stored(asked) => {
                let stored = self
                    .local
                    .stored_ids(&sender.tenant, decode_ids(&asked.ids)?);
                Ok(Answer::Stored(stored.await?.encode()))
            }
            Question::Promote(question) => {
                let trace_id = decode_trace_id(&question.trace_id)?;
                let shard = self.local.shared.storage.shard(&sender.tenant, trace_id);
                let state = self.state(&sender).await?;
                let record = state.shard(shard);
                if record.is_none_or(|record| record.primary != self.node) {
                    return Err(not_member("it is not the shard's primary"));
                }
                let decision = self.local.promote(&sender.tenant, trace_id).await?;
                Ok(Answer::Decision(encode_decision(&decision)))
            }
        }
    }

    async fn search(
        &self,
        sender: &Sender,
        (mut request, part): (SearchRequest, NodePart),
        deadline: Instant,
    ) -> Result<Answer, PortError> {
        self.check_in_sync(sender, &part).await?;
        request.timeout_ms = left_ms(deadline);
        let order = request.order;
        let found = self.local.find(request, &part).await?;
        Ok(Answer::Search(encode_search(found, order)))
    }

    async fn survey(
        &self,
        sender: &Sender,
        question: &SurveyQuestion,
        deadline: Instant,
    ) -> Result<Answer, PortError> {
        let shards = self.local.shared.storage.router.shards();
        let (mut request, cells) = decode_survey_request(question, sender.tenant.clone(), shards)?;
        let part = cells.part();
        self.check_in_sync(sender, &part).await?;
        request.timeout_ms = answer_ms(deadline.saturating_duration_since(Instant::now()));
        self.cold.note_applied(question.applied_index);
        let counted = self.local.survey(&request, cells, &self.cold).await?;
        // A replica that has left its shard meanwhile may have discarded open traces before they were listed.
        self.check_in_sync(sender, &part).await?;
        Ok(Answer::Survey(encode_survey(counted)))
    }

    async fn series(
        &self,
        sender: Sender,
        asked: CellsRequest,
        deadline: Instant,
    ) -> Result<OpenedSums, PortError> {
        let part = asked.cells.part();
        self.check_in_sync(&sender, &part).await?;
        let request = SeriesRequest {
            // The sums must be encoded before the deadline.
            timeout_ms: answer_ms(deadline.saturating_duration_since(Instant::now())),
            ..asked.request
        };
        self.cold.note_applied(asked.applied_index);
        let cold = ColdShare {
            access: &self.cold,
            sharers: asked.sharers,
        };
        let counted = self.local.count(request, asked.cells, cold).await;
        let counted = counted.map_err(|error| match error.class {
            ErrorClass::Invalid => PortError {
                code: SERIES_LIMIT,
                ..error
            },
            _ => error,
        })?;
        // A replica that has left its shard meanwhile may have discarded open traces before they were listed.
        self.check_in_sync(&sender, &part).await?;
        let (mut opened, chunks) = counted.open(&self.local.shared).await?;
        if !opened.first.last {
            let owner = ReaderOwner {
                node: sender.from,
                tenant: sender.tenant,
                trace_id: asked.ticket,
            };
            opened.reader = self.readers.hold(owner, chunks)?;
        }
        Ok(opened)
    }

    /// The cluster's state, at least as new as the caller's.
    async fn state(&self, sender: &Sender) -> Result<Arc<ClusterState>, PortError> {
        let mut cluster = self.cluster.clone();
        let state = cluster.wait_for(|state| state.epoch >= sender.epoch).await;
        let state = state.map_err(|_| not_member("the node is stopping"))?;
        Ok(Arc::clone(&state))
    }

    /// Checks that this node has an in-sync replica of each shard whose live traces are wanted.
    async fn check_in_sync(&self, sender: &Sender, part: &NodePart) -> Result<(), PortError> {
        let (state, node) = (self.state(sender).await?, self.node);
        let lacks = part.live.iter().find(|shard| {
            let record = state.shard(*shard);
            record.is_none_or(|record| !record.isr.contains(&node))
        });
        match lacks {
            Some(shard) => Err(not_member(&format!(
                "its replica of shard {} is not in sync",
                shard.0
            ))),
            None => Ok(()),
        }
    }

    async fn open(&self, sender: Sender, question: OpenTrace) -> Result<OpenedTrace, PortError> {
        let shared = &self.local.shared;
        let trace_id = decode_trace_id(&question.trace_id)?;
        let part = decode_part(question.part, shared.storage.router.shards())?;
        let shard = shared.storage.shard(&sender.tenant, trace_id);
        if !part.stored.contains(shard) {
            return Err(malformed("part")().into());
        }
        self.check_in_sync(&sender, &part).await?;
        let depth = part.depth(shard);
        let found = match self.local.look_up(&sender.tenant, trace_id, depth).await? {
            TracePart::Absent(absence) => return Ok(OpenedTrace::Absent(absence)),
            TracePart::Found(found) => found,
        };
        let probability = found.parts.probability;
        let reader = PartsReader::new(Arc::clone(shared), found.parts.unmarked(), found.located_at);
        let mut chunks = Chunks::open(Box::new(reader)).await?;
        let first = chunks.next().await?;
        let owner = ReaderOwner {
            node: sender.from,
            tenant: sender.tenant,
            trace_id,
        };
        let reader = if first.last {
            0
        } else {
            self.readers.hold(owner, chunks)?
        };
        Ok(OpenedTrace::Found(OpenedPart {
            state: found.state,
            missing: found.missing,
            decision: found.decision,
            is_in_doubt: found.is_in_doubt,
            span_count: found.span_count,
            extent: found.extent,
            probability,
            first,
            reader,
        }))
    }

    /// The number of traces that other nodes are reading here.
    pub fn open_readers(&self) -> usize {
        self.readers.len()
    }
}

fn owner(sender: Sender, pull: &PullTrace) -> Result<ReaderOwner, Malformed> {
    Ok(ReaderOwner {
        node: sender.from,
        tenant: sender.tenant,
        trace_id: decode_trace_id(&pull.trace_id)?,
    })
}

fn not_member(reason: &str) -> PortError {
    PortError {
        retry_after_ms: Some(HOLDERS_RETRY_MS),
        ..PortError::new(ErrorClass::Unavailable, "not_member", reason)
    }
}

fn left_ms(deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(Instant::now());
    u64::try_from(left.as_millis()).unwrap_or(u64::MAX)
}
