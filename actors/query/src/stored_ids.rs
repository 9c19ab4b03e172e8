//! Tells which of many traces the blocks of this node have, by filters and locators alone.

use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_runtime::{Shared, Stage, wire};

use crate::message::{Malformed, decode_trace_id};
use crate::port::fragments_of_all;
use crate::{QueryPort, block_error};

/// One node's answer.
#[derive(Debug, PartialEq)]
pub(crate) struct StoredIds {
    /// The traces that the blocks have, or may have where they cannot be read.
    pub(crate) ids: Vec<TraceId>,
    /// A whole block is damaged or missing.
    pub(crate) lacks_blocks: bool,
}

impl StoredIds {
    pub(crate) fn encode(&self) -> wire::StoredAnswer {
        wire::StoredAnswer {
            ids: encode_ids(&self.ids),
            lacks_blocks: self.lacks_blocks,
        }
    }

    pub(crate) fn decode(answer: &wire::StoredAnswer) -> Result<Self, Malformed> {
        Ok(Self {
            ids: decode_ids(&answer.ids)?,
            lacks_blocks: answer.lacks_blocks,
        })
    }
}

pub(crate) fn encode_ids(ids: &[TraceId]) -> Vec<Bytes> {
    ids.iter().map(|id| id.0.to_vec().into()).collect()
}

pub(crate) fn decode_ids(ids: &[Bytes]) -> Result<Vec<TraceId>, Malformed> {
    ids.iter().map(|id| decode_trace_id(id)).collect()
}

impl QueryPort {
    pub(crate) async fn stored_ids(
        &self,
        tenant: &TenantId,
        ids: Vec<TraceId>,
    ) -> Result<StoredIds, PortError> {
        let (shared, tenant) = (Arc::clone(&self.shared), tenant.clone());
        self.shared
            .block(Stage::Query, move || read(&shared, &tenant, ids))
            .await
    }
}

fn read(shared: &Shared, tenant: &TenantId, ids: Vec<TraceId>) -> Result<StoredIds, PortError> {
    let (storage, blocks) = (&shared.storage, &shared.storage.blocks);
    let traces = Vec::from_iter(ids.iter().map(|id| (storage.shard(tenant, *id), *id)));
    let ids = match fragments_of_all(shared, tenant, &traces) {
        Ok(fragments) => {
            let stored = ids.into_iter().zip(fragments);
            stored
                .filter_map(|(id, found)| (!found.is_empty()).then_some(id))
                .collect()
        }
        // One damaged locator must not put all traces in doubt.
        Err(error) if error.is_damage() => {
            let all = blocks.buckets().map_err(block_error)?;
            blocks.possible_in(
                &Vec::from_iter(all.iter().map(|block| block.bucket)),
                tenant,
                ids,
            )
        }
        Err(error) => return Err(block_error(error)),
    };
    let lacks_blocks = blocks.unopenable().last() >= Some(&shared.hidden_before(tenant));
    Ok(StoredIds { ids, lacks_blocks })
}
