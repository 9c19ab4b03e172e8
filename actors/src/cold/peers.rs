//! The calls between nodes about the cold tier: both sides of [`PeerService::Cold`].

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use spandrel_link::{Caller, IncomingCall, LinkClass, PeerHandler, PeerService};
use spandrel_model::cold::NodeStorage;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::settings::VERSION_0_3;
use spandrel_runtime::limits::MAX_SUSPECT_OBJECTS;
use spandrel_runtime::wire::cold_answer::Body as Answer;
use spandrel_runtime::wire::cold_request::Body as Request;
use spandrel_runtime::wire::{self, ColdAnswer, ColdRequest};

use super::ColdNode;
use super::error::ColdError;
use crate::limits::COLD_CALL_MS;

/// Handles the calls of other nodes.
pub(crate) struct ColdServer(pub(crate) Weak<ColdNode>);

impl PeerHandler for ColdServer {
    fn deliver(&self, call: IncomingCall) {
        let request = ColdRequest::decode(call.request)
            .ok()
            .and_then(|request| request.body);
        let (Caller::Node(_), Some(request), Some(node)) = (call.from, request, self.0.upgrade())
        else {
            let _ = call
                .reply
                .send(Err("an unknown request, or not from a member".to_owned()));
            return;
        };
        let (shared, reply) = (Arc::clone(&node.shared), call.reply);
        shared.spawn_job("cold tier", async move {
            let body = Some(node.answer(request).await);
            let _ = reply.send(Ok(ColdAnswer { body }.encode_to_vec().into()));
        });
    }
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
        let request = Bytes::from(ColdRequest { body }.encode_to_vec());
        let (link, deadline) = (&self.member.link, Duration::from_millis(millis));
        let answer = link.call(
            node,
            PeerService::Cold,
            LinkClass::Control,
            request,
            deadline,
        );
        let answer = ColdAnswer::decode(answer.await.map_err(|error| error.to_string())?);
        let answer = answer.ok().and_then(|answer| answer.body);
        answer.ok_or_else(|| "its answer cannot be read".to_owned())
    }

    /// Asks all other nodes at once.
    pub(super) async fn ask_all(
        &self,
        request: &Request,
        millis: u64,
    ) -> Vec<(NodeId, Result<Answer, String>)> {
        let mut nodes: Vec<NodeId> = self.state().nodes.keys().copied().collect();
        nodes.retain(|node| *node != self.shared.node);
        let calls = nodes
            .iter()
            .map(|node| self.ask(*node, request.clone(), millis));
        let answers = join_all(calls.collect::<Vec<_>>()).await;
        nodes.into_iter().zip(answers).collect()
    }

    /// Whether a node is too old to look for lost archives.
    pub(super) fn ignores_losses(&self, node: NodeId) -> bool {
        self.member.link.is_older(node, VERSION_0_3)
    }

    /// The objects that the queries of any node could not read. Only a read shows damage that keeps the size.
    pub(super) async fn all_suspects(&self) -> Result<BTreeSet<String>, ColdError> {
        let request = Request::Suspects(wire::ColdSuspectsRequest {});
        let mut all = self.losses.suspects();
        for (node, answer) in self.ask_all(&request, COLD_CALL_MS).await {
            match answer {
                Ok(Answer::Suspects(suspects)) => all.extend(suspects.objects),
                _ if self.ignores_losses(node) => {}
                _ => {
                    return Err(ColdError::Later(
                        "a node has not told which archives it found damaged",
                    ));
                }
            }
        }
        Ok(all)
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
