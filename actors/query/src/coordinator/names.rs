//! Lists the names of the whole cluster.

use std::time::Duration;

use async_trait::async_trait;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::NodeId;
use spandrel_model::search::{MissingPart, NamesAnswer, NamesRequest, Receipt};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request;

use super::super::found::NamesPart;
use super::super::message::malformed;
use super::super::part::NodePart;
use super::peer::{PeerError, invalid_answer};
use super::scatter::{Question, scatter};
use super::{Coordinator, add_missing_part, lookup_deadline};
use crate::limits::BULK_RESULTS;
use crate::message::{decode_names, encode_names_request};
use crate::names::merge_names;

struct NamesQuery<'a> {
    coordinator: &'a Coordinator,
    request: &'a NamesRequest,
}

impl Coordinator {
    pub(super) async fn list(&self, request: NamesRequest) -> Result<NamesAnswer, PortError> {
        let state = self.state();
        let scope = self.scope(&state, &request.tenant, None, (request.from, request.to));
        let mut status = self.status(&state);
        if let Some(part) = self.local_part(&scope)? {
            let mut names = self.local().list(request, &part).await?;
            add_missing_part(&mut names.answer.receipt, names.damage);
            return Ok(names.answer);
        }
        let question = NamesQuery {
            coordinator: self,
            request: &request,
        };
        let deadline = lookup_deadline();
        let scattered = scatter(&scope, &mut status, deadline, &question).await;
        let mut receipt = Receipt {
            missing: scattered.missing,
            ..Receipt::empty(request.from, request.to)
        };
        let mut answers = Vec::with_capacity(scattered.replies.len());
        for reply in scattered.replies {
            let NamesPart { answer, cut, .. } = reply.answer;
            answers.push((answer.names, cut));
            receipt.add(answer.receipt);
        }
        let (names, is_cut) = merge_names(answers, &request.kind, request.limit);
        if is_cut {
            receipt.missing.push(MissingPart {
                node: self.parts.node,
                shards: Vec::new(),
                from: request.from,
                to: request.to,
                reason: "more names than one message holds: ask by prefix".to_owned(),
            });
        }
        receipt.index_watermark = receipt.index_watermark.min(self.now());
        Ok(NamesAnswer { names, receipt })
    }
}

#[async_trait]
impl Question for NamesQuery<'_> {
    type Answer = NamesPart;

    fn damage(&self, answer: &mut NamesPart) -> Option<MissingPart> {
        answer.damage.take()
    }

    async fn ask(
        &self,
        node: NodeId,
        part: &NodePart,
        left: Duration,
    ) -> Result<NamesPart, String> {
        if node == self.coordinator.parts.node {
            let answer = self.coordinator.local().list(self.request.clone(), part);
            return answer.await.map_err(|error| error.to_string());
        }
        self.ask_peer(node, part, left)
            .await
            .map_err(|error| error.to_string())
    }
}

impl NamesQuery<'_> {
    async fn ask_peer(
        &self,
        node: NodeId,
        part: &NodePart,
        left: Duration,
    ) -> Result<NamesPart, PeerError> {
        let class = match self.request.limit {
            BULK_RESULTS.. => LinkClass::Bulk,
            _ => LinkClass::Control,
        };
        let question = query_request::Question::Names(encode_names_request(self.request, part));
        let tenant = &self.request.tenant;
        let answer = self
            .coordinator
            .call(node, class, tenant, question, left)
            .await?;
        match answer {
            Answer::Names(answer) => {
                decode_names(answer, self.request).map_err(invalid_answer(node))
            }
            _ => Err(invalid_answer(node)(malformed("answer")())),
        }
    }
}
