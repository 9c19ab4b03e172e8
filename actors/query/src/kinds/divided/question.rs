//! Asks a node to name the divided traces of its cells, before a series or a survey counts.

use std::sync::Arc;

use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::search::Receipt;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::{Shared, wire};

use super::NOT_FETCHED;
use crate::coordinator::{CellQuery, ClusterQuery, Peer, PeerFuture, WRONG_ANSWER};
use crate::coverage::{Part, Times, missing_part};
use crate::kinds::trace::earlier_parts::{decode_ids, encode_ids};
use crate::message::{Malformed, encode_listed, encode_shards};
use crate::store::{LatestStarts, Purpose, Reading, Store, WantedDivided};

pub(crate) struct DividedQuestion<'a> {
    pub(crate) tenant: &'a TenantId,
    /// The range of the sum, which decides its cells.
    pub(crate) range: Times,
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
        let range = (wanted.from, wanted.checked_to);
        Self {
            tenant,
            range,
            wanted,
        }
    }
}

impl Reading for DividedQuestion<'_> {
    type Value = LatestStarts;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        self.range
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(store.divided(self.wanted))
    }
}

impl ClusterQuery for DividedQuestion<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let cells = peer.share.cells.clone().unwrap_or_default();
            let question = Question::Divided(wire::DividedQuestion {
                live: encode_shards(&cells.live),
                listed: encode_listed(&cells),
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

impl CellQuery for DividedQuestion<'_> {
    fn counts_traces(&self) -> bool {
        self.wanted.purpose == Purpose::Survey
    }

    fn no_sums(&self, _: &Shared) -> Result<LatestStarts, PortError> {
        Ok(LatestStarts::new())
    }

    fn merge(named: &mut LatestStarts, mut other: LatestStarts) -> Result<(), PortError> {
        named.append(&mut other);
        Ok(())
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
