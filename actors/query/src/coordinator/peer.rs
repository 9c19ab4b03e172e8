//! Queries to other nodes.

use std::time::Duration;

use prost::Message;
use spandrel_link::{LinkClass, LinkError, PeerService};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{QueryAnswer, QueryRequest};

use super::super::message::{Malformed, malformed};
use super::Coordinator;
use super::scatter::answer_ms;
use crate::message::decode_refusal;

/// Why a node gave no valid response.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("node {} sent an invalid answer: {malformed}", node.0)]
    Malformed { node: NodeId, malformed: Malformed },
    #[error("node {}: {error}", node.0)]
    Refused { node: NodeId, error: PortError },
    #[error("node {} runs an older version that does not know the conditions of this search: upgrade it", node.0)]
    TooOld { node: NodeId },
    #[error("node {} runs an older version that cannot compute these series: upgrade it", node.0)]
    NoSeries { node: NodeId },
}

impl PeerError {
    /// The error of a question. If the question `is_new`, a node that finds it invalid does not know it.
    pub(super) fn of_question(self, is_new: bool) -> Self {
        match self {
            Self::Refused { node, error } if is_new && error.class == ErrorClass::Invalid => {
                Self::TooOld { node }
            }
            other => other,
        }
    }
}

impl Coordinator {
    /// Sends a query to another node.
    pub(super) async fn call(
        &self,
        to: NodeId,
        class: LinkClass,
        tenant: &TenantId,
        question: Question,
        left: Duration,
    ) -> Result<Answer, PeerError> {
        let Some(link) = &self.parts.link else {
            let reason = "this node is alone".to_owned();
            return Err(LinkError::Unreachable { to, reason }.into());
        };
        let request = QueryRequest {
            timeout_ms: answer_ms(left),
            epoch: self.parts.cluster.borrow().epoch,
            tenant: tenant.as_str().to_owned(),
            question: Some(question),
        };
        let request = request.encode_to_vec().into();
        let answer = link
            .call(to, PeerService::Query, class, request, left)
            .await?;
        let answer = QueryAnswer::decode(answer).ok();
        if let Some(answer) = &answer {
            self.cold.note_applied(answer.applied_index);
        }
        match answer.and_then(|answer| answer.answer) {
            Some(Answer::Refused(refusal)) => Err(PeerError::Refused {
                node: to,
                error: decode_refusal(&refusal),
            }),
            Some(answer) => Ok(answer),
            None => Err(invalid_answer(to)(malformed("answer")())),
        }
    }
}

pub(super) fn invalid_answer(node: NodeId) -> impl Fn(Malformed) -> PeerError {
    move |malformed| PeerError::Malformed { node, malformed }
}
