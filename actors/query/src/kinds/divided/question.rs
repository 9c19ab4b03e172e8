//! Asks a holder to name its divided traces, before a series or a survey counts.

use std::sync::Arc;

use spandrel_link::LinkClass;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::search::Receipt;
use spandrel_runtime::wire;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;

use super::NOT_FETCHED;
use crate::coordinator::{ClusterQuery, Peer, PeerFuture, WRONG_ANSWER};
use crate::coverage::{ALL_TIMES, Part, Times, missing_part};
use crate::kinds::trace::earlier_parts::{decode_ids, encode_ids};
use crate::message::{Malformed, encode_part};
use crate::store::{LatestStarts, Purpose, Reading, Store, WantedDivided};

pub(crate) struct DividedQuestion<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) wanted: WantedDivided,
}

impl<'a> DividedQuestion<'a> {
    pub(crate) fn decode(tenant: &'a TenantId, asked: &wire::DividedQuestion) -> Self {
        let wanted = WantedDivided {
            from: UnixNanos(asked.from),
            checked_to: UnixNanos(asked.checked_to),
            purpose: if asked.is_of_series {
                Purpose::Series
            } else {
                Purpose::Survey
            },
        };
        Self { tenant, wanted }
    }

    /// The later spans of a trace may have arrived at any time.
    pub(super) fn times(&self) -> Times {
        (self.wanted.from, ALL_TIMES.1)
    }
}

impl Reading for DividedQuestion<'_> {
    type Value = LatestStarts;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        self.times()
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(store.divided(self.wanted))
    }
}

impl ClusterQuery for DividedQuestion<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let question = Question::Divided(wire::DividedQuestion {
                part: Some(encode_part(&peer.share.part)),
                from: self.wanted.from.0,
                checked_to: self.wanted.checked_to.0,
                is_of_series: self.wanted.purpose == Purpose::Series,
            });
            let Answer::Divided(answer) = peer.call(LinkClass::Bulk, question).await? else {
                return Err(WRONG_ANSWER);
            };
            let cut = || missing_part(peer.node, self.range(), NOT_FETCHED);
            Ok(Part {
                damage: answer.is_cut.then(cut),
                ..Part::of(decode_named(answer.traces)?, Receipt::default())
            })
        })
    }
}

pub(crate) fn encode_divided(found: &Part<LatestStarts>) -> wire::DividedAnswer {
    wire::DividedAnswer {
        traces: encode_named(&found.value),
        is_cut: found.damage.is_some() || !found.receipt.is_complete(),
    }
}

pub(crate) fn encode_named(named: &LatestStarts) -> Option<wire::DividedTraces> {
    (!named.is_empty()).then(|| wire::DividedTraces {
        ids: encode_ids(&Vec::from_iter(named.keys().copied())),
        starts: named.values().map(|start| start.0).collect(),
    })
}

pub(crate) fn decode_named(named: Option<wire::DividedTraces>) -> Result<LatestStarts, Malformed> {
    let named = named.unwrap_or_default();
    let starts = named.starts.into_iter().map(UnixNanos);
    Ok(decode_ids(&named.ids)?.into_iter().zip(starts).collect())
}
