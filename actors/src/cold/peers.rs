//! The calls between nodes about the cold tier, on both sides.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use spandrel_model::cold::NodeStorage;
use spandrel_model::ids::{Bucket, NodeId, ShardId, UnixNanos};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::limits::MAX_SUSPECT_OBJECTS;
use spandrel_runtime::wire::cold_answer::Body as Answer;
use spandrel_runtime::wire::cold_request::Body as Request;
use spandrel_runtime::wire::{self, ColdAnswer, ColdRequest};

use super::ColdNode;
use super::error::ColdError;
use crate::limits::COLD_CALL_MS;
use crate::membership::{Answered, Asker, Serves, UNKNOWN_REQUEST};

/// Handles the calls of other nodes.
pub(crate) struct ColdServer(pub(crate) Weak<ColdNode>);

impl Serves<ColdRequest> for ColdServer {
    async fn reply(&self, _: &Asker, request: ColdRequest) -> Answered<ColdRequest> {
        let node = self.0.upgrade().ok_or("it is stopping")?;
        let body = Some(node.answer(request.body.ok_or(UNKNOWN_REQUEST)?).await);
        Ok(ColdAnswer { body })
    }
}

fn body_of(answer: Answered<ColdRequest>) -> Result<Answer, String> {
    answer?
        .body
        .ok_or_else(|| "its answer cannot be read".to_owned())
}

impl ColdNode {
    async fn answer(self: &Arc<Self>, request: Request) -> Answer {
        match request {
            Request::Storage(_) => {
                let storage = self.own_storage().await;
                Answer::Storage(wire::ColdStorage {
                    now: self.shared.env.expiry_time().0,
                    hot_bytes: storage.hot_bytes,
                    cold_bytes: storage.cold_bytes,
                    free_bytes: storage.free_bytes,
                    growth_bytes_per_day: storage.growth_bytes_per_day,
                    lasts_seconds: storage.lasts_seconds,
                    waiting_hours: storage.waiting_hours,
                    lost_archives: storage.lost_archives,
                    error: storage.error,
                })
            }
            Request::Probe(probe) => {
                let error = self.probe(Some(&probe.url)).await.err();
                let error = error.map(|error| error.to_string());
                Answer::Probe(wire::ColdOutcome { error })
            }
            Request::Suspects(_) => {
                let objects = self
                    .losses
                    .suspects()
                    .into_iter()
                    .take(MAX_SUSPECT_OBJECTS)
                    .collect();
                Answer::Suspects(wire::ColdSuspects { objects })
            }
            Request::Upload(request) => {
                let shards = self.mover.shards_in_upload(Bucket(request.bucket));
                let shards = shards.iter().map(|shard| shard.0.into()).collect();
                Answer::Upload(wire::ColdUpload { shards })
            }
            Request::Work(request) => Answer::Work(self.work_on(request)),
        }
    }

    pub(super) async fn own_storage(self: &Arc<Self>) -> NodeStorage {
        let node = Arc::clone(self);
        self.shared.env.block(move || node.storage()).await
    }

    /// Asks another node, and waits for at most `millis`.
    pub(super) async fn ask(
        &self,
        node: NodeId,
        request: Request,
        millis: u64,
    ) -> Result<Answer, String> {
        let body = Some(request);
        body_of(self.member.call(node, &ColdRequest { body }, millis).await)
    }

    /// Asks all other nodes at once.
    pub(super) async fn ask_all(
        &self,
        request: &Request,
        millis: u64,
    ) -> Vec<(NodeId, Result<Answer, String>)> {
        let body = Some(request.clone());
        let answers = self.member.call_all(&ColdRequest { body }, millis).await;
        answers
            .into_iter()
            .map(|(node, answer)| (node, body_of(answer)))
            .collect()
    }

    /// The objects that the queries of any node could not read. Only a read shows damage that keeps the size.
    pub(super) async fn all_suspects(&self) -> Result<BTreeSet<String>, ColdError> {
        let request = Request::Suspects(wire::ColdSuspectsRequest {});
        let mut all = self.losses.suspects();
        for (_, answer) in self.ask_all(&request, COLD_CALL_MS).await {
            match answer {
                Ok(Answer::Suspects(suspects)) => all.extend(suspects.objects),
                _ => {
                    return Err(ColdError::Later(
                        "a node has not told which archives it found damaged",
                    ));
                }
            }
        }
        Ok(all)
    }

    /// Those of some shards of an hour that no other node says it is archiving.
    pub(super) async fn left_by_others(&self, bucket: Bucket, shards: &ShardSet) -> ShardSet {
        if shards.is_empty() {
            return ShardSet::default();
        }
        let request = Request::Upload(wire::ColdUploadRequest { bucket: bucket.0 });
        let mut taken = BTreeSet::new();
        for (_, answer) in self.ask_all(&request, COLD_CALL_MS).await {
            if let Ok(Answer::Upload(upload)) = answer {
                taken.extend(upload.shards);
            }
        }
        let is_left = |shard: &ShardId| !taken.contains(&shard.0.into());
        shards.iter().filter(is_left).collect()
    }

    /// The clocks and the storage of the other nodes that answer.
    pub(super) async fn ask_storage(&self) -> Vec<(UnixNanos, NodeStorage)> {
        let request = Request::Storage(wire::ColdStorageRequest {});
        let answers = self.ask_all(&request, COLD_CALL_MS).await.into_iter();
        let storages = answers.filter_map(|(node, answer)| {
            let Ok(Answer::Storage(answer)) = answer else {
                return None;
            };
            let storage = NodeStorage {
                node,
                hot_bytes: answer.hot_bytes,
                cold_bytes: answer.cold_bytes,
                free_bytes: answer.free_bytes,
                growth_bytes_per_day: answer.growth_bytes_per_day,
                lasts_seconds: answer.lasts_seconds,
                waiting_hours: answer.waiting_hours,
                lost_archives: answer.lost_archives,
                error: answer.error,
            };
            Some((UnixNanos(answer.now), storage))
        });
        storages.collect()
    }
}
