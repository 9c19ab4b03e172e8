//! Fetches a trace by its id from all holders of its shard's data, and keeps one by request.

pub(crate) mod earlier_parts;
pub(crate) mod linked;
pub(crate) mod merged_reader;
pub(crate) mod message;
mod paid_reader;
pub(crate) mod parts;
pub(crate) mod promote;

use std::sync::Arc;

use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{Lsn, TenantId, TraceId};
use spandrel_model::ports::{TraceAbsence, TraceAnswer, TraceLookup};
use spandrel_model::search::{ColdReads, MissingPart, Receipt};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::wire::OpenTrace;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;

use self::merged_reader::MergedReader;
use self::message::{OpenedTrace, decode_trace};
use self::parts::{
    Answers, expired_spans, merge_absences, merged_head, missing_commit,
    overrule_outdated_decisions,
};
use crate::coordinator::{
    ClusterQuery, Coordinator, Holders, Peer, PeerFuture, RemoteReader, WRONG_ANSWER,
    lookup_deadline,
};
use crate::coverage::{ALL_TIMES, Part, Times};
use crate::limits::LOOKUP_TIMEOUT_MS;
use crate::message::encode_part;
use crate::store::{FoundPart, Reading, Store, TracePart};

/// The question for a trace.
#[derive(Clone)]
pub(crate) struct Fetch {
    pub(crate) tenant: TenantId,
    pub(crate) trace_id: TraceId,
    /// Only the spans that came before this record.
    pub(crate) before: Option<Lsn>,
}

impl Fetch {
    pub(crate) fn whole(tenant: &TenantId, trace_id: TraceId) -> Self {
        Self {
            tenant: tenant.clone(),
            trace_id,
            before: None,
        }
    }
}

/// Whether the spans show the probability with which they were sampled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Marks {
    Shown,
    /// For a node that counts the spans. Each piece of data must be reached.
    None,
}

impl Reading for Fetch {
    type Value = TracePart;

    fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    fn range(&self) -> Times {
        ALL_TIMES
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move { store.look_up(self.trace_id, self.before).await })
    }
}

impl ClusterQuery for Fetch {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let question = Question::Open(OpenTrace {
                part: Some(encode_part(&peer.share.part)),
                trace_id: self.trace_id.0.to_vec().into(),
                before: self.before.map(|lsn| lsn.0),
            });
            let Answer::Trace(answer) = peer.call(LinkClass::Bulk, question).await? else {
                return Err(WRONG_ANSWER);
            };
            let found = match decode_trace(answer)? {
                OpenedTrace::Absent(absence) => {
                    return Ok(Part::of(Err(absence), Receipt::default()));
                }
                OpenedTrace::Found(found) => found,
            };
            let damage = found.missing.into_iter().reduce(|all, other| MissingPart {
                from: all.from.min(other.from),
                to: all.to.max(other.to),
                reason: format!("{}; {}", all.reason, other.reason),
                ..all
            });
            let found = FoundPart {
                head: found.head,
                has_spans: !found.first.bytes.is_empty() || !found.first.last,
                reader: Box::new(RemoteReader::new(
                    peer,
                    self.trace_id,
                    found.reader,
                    found.first,
                )),
            };
            Ok(Part {
                damage,
                ..Part::of(Ok(found), Receipt::default())
            })
        })
    }
}

/// The result of a fetch.
pub(crate) struct Gathered {
    pub(crate) lookup: TraceLookup,
    /// The use of the cold store.
    pub(crate) reads: ColdReads,
}

impl Coordinator {
    /// Fetches a trace from all nodes and archives that may have spans of it.
    pub(crate) async fn fetch(&self, fetch: Fetch, marks: Marks) -> Result<Gathered, PortError> {
        if self.is_erased(&fetch.tenant, fetch.trace_id) {
            return Ok(Gathered {
                lookup: TraceLookup::Absent(TraceAbsence::Erased),
                reads: ColdReads::default(),
            });
        }
        let deadline = lookup_deadline();
        let stale_map = self.stale_map(ALL_TIMES, LOOKUP_TIMEOUT_MS).await;
        let shard = self.local().shard(&fetch.tenant, fetch.trace_id);
        let (mut holders, mut answers) = (
            Holders::new(self, Some(shard), ALL_TIMES),
            Answers::new(self, shard, stale_map),
        );
        answers.add(holders.ask(&fetch, deadline).await?);
        answers
            .check(&holders, marks)
            .map_err(|error| error.with_tenant(&fetch.tenant))?;
        if answers.parts.is_empty() {
            let absence = merge_absences(answers.absences, self.local().is_store_unchecked());
            return Ok(Gathered {
                lookup: TraceLookup::Absent(absence),
                reads: holders.reads,
            });
        }
        self.merge_parts((fetch, marks), holders, answers).await
    }

    /// Makes one trace of the parts that the holders have.
    async fn merge_parts(
        &self,
        (fetch, marks): (Fetch, Marks),
        holders: Holders,
        answers: Answers,
    ) -> Result<Gathered, PortError> {
        let shard = self.local().shard(&fetch.tenant, fetch.trace_id);
        let Answers {
            mut parts,
            absences,
            mut missing,
            ..
        } = answers;
        overrule_outdated_decisions(&mut parts, absences);
        let mut head = merged_head(&mut parts);
        match marks {
            Marks::Shown => missing.extend(missing_commit(&parts, shard)),
            Marks::None => head.probability = CERTAIN,
        }
        // A holder may have named the cause.
        let is_unexplained = marks == Marks::Shown && missing.is_empty();
        let cause = expired_spans(self, shard, &head)
            .filter(|_| is_unexplained && head.may_have_been_dropped());
        parts.retain(|part| part.found.has_spans);
        let (is_cold, reads) = (parts.iter().any(|part| part.is_shared), holders.reads);
        let mut reader = MergedReader::new((fetch, holders), parts, &head);
        let is_short = cause.is_some() && reader.read_ahead().await? < head.span_count;
        missing.extend(cause.filter(|_| is_short));
        let answer = TraceAnswer {
            state: head.state,
            missing,
            decision: head.decision,
            span_count: head.span_count,
            extent: head.extent,
            reader: Box::new(reader),
            is_cold,
        };
        Ok(Gathered {
            lookup: TraceLookup::Found(answer),
            reads,
        })
    }
}
