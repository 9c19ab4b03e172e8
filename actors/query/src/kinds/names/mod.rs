//! Lists of services, operations, keys and values.

pub(crate) mod message;
mod set;

use std::sync::Arc;

use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::TenantId;
use spandrel_model::search::{LIST_IS_CUT, Name, NamesAnswer, NamesRequest, Receipt};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use tokio::time::Instant;

use self::message::{decode_names, encode_names_request};
use self::set::{NameSet, merge_names};
use crate::coordinator::{ClusterQuery, Coordinator, Holders, Peer, PeerFuture, WRONG_ANSWER};
use crate::coverage::Times;
use crate::limits::{BULK_RESULTS, MAX_PEER_NAMES};
use crate::store::{Reading, Store};

/// The names of one holder, and whether further ones did not fit its message.
pub(crate) type FoundNames = (Vec<Name>, bool);

impl Coordinator {
    pub(crate) async fn list(
        &self,
        mut request: NamesRequest,
        deadline: Instant,
    ) -> Result<NamesAnswer, PortError> {
        let (limit, mut receipt) = (request.limit, Receipt::empty(request.from, request.to));
        // One more name tells whether the limit cuts the list.
        request.limit = (limit + 1).min(MAX_PEER_NAMES);
        let scattered = Holders::new(self, None, request.range())
            .ask(&request, deadline)
            .await?;
        let answers = scattered
            .add_to(&mut receipt)?
            .into_iter()
            .map(|reply| reply.value);
        let (mut names, is_cut) = merge_names(answers.collect(), &request.kind, request.limit);
        let reasons = [
            is_cut.then_some("more names than one message holds: ask by prefix"),
            (names.len() == request.limit).then_some(LIST_IS_CUT),
        ];
        receipt.add_reasons(
            self.parts.node,
            reasons.into_iter().flatten().map(str::to_owned),
        );
        names.truncate(limit);
        Ok(NamesAnswer { names, receipt })
    }
}

impl Reading for NamesRequest {
    type Value = FoundNames;

    fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    fn range(&self) -> Times {
        (self.from, self.to)
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move {
            let names = store
                .names(self, NameSet::new(&self.kind, self.limit))
                .await?;
            Ok((names.into_names(), false))
        })
    }
}

impl ClusterQuery for NamesRequest {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let class = match self.limit {
                BULK_RESULTS.. => LinkClass::Bulk,
                _ => LinkClass::Control,
            };
            let question = Question::Names(encode_names_request(self, &peer.share.part));
            let Answer::Names(answer) = peer.call(class, question).await? else {
                return Err(WRONG_ANSWER);
            };
            Ok(decode_names(answer, self)?)
        })
    }
}
