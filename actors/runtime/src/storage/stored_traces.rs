//! Read access to the traces of the whole cluster, as the shards need it.

use spandrel_assembler::EarlierPart;
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId};
use spandrel_model::ports::TraceLookup;

pub trait StoredTraces: Send + Sync {
    /// Whether no other node holds any data.
    fn is_alone(&self) -> bool;

    /// The newest hour in which other nodes hold data of a shard that this node lacks.
    fn last_lacking_hour(&self, shard: ShardId) -> Option<Bucket>;

    /// The hours before this one are read from archives.
    fn moved_before(&self) -> Bucket;

    /// Fetches a trace with its stored spans from every node that may have some; with `before`, only those that came before
    /// that record.
    ///
    /// # Errors
    /// When no holder of some data can be reached. Data that a node cannot read is listed as missing in the result.
    fn fetch_stored<'a>(
        &'a self,
        tenant: &'a TenantId,
        trace_id: TraceId,
        before: Option<Lsn>,
    ) -> PortFuture<'a, TraceLookup>;

    /// Looks for each of these traces of a shard in the blocks of all holders and in the archives.
    fn earlier_parts<'a>(
        &'a self,
        tenant: &'a TenantId,
        shard: ShardId,
        traces: &'a [TraceId],
    ) -> BoxFuture<'a, Vec<EarlierPart>>;
}
