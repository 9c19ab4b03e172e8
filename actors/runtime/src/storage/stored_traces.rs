//! Read access to the traces of the whole cluster, as the shards need it.

use async_trait::async_trait;
use spandrel_assembler::EarlierPart;
use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TenantId, TraceId};
use spandrel_model::ports::TraceLookup;

#[async_trait]
pub trait StoredTraces: Send + Sync {
    /// Whether no other node holds any data.
    fn is_alone(&self) -> bool;

    /// Fetches a trace with its stored spans from every node that may have some.
    ///
    /// # Errors
    /// When one of these nodes cannot be reached. Data that a node cannot read is listed as missing in the result.
    async fn fetch_stored(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<TraceLookup, PortError>;

    /// Looks for each of these traces of a shard in the blocks of all holders and in the archives.
    async fn earlier_parts(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<EarlierPart>;
}
