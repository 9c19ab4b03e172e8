//! Read access to the traces of the whole cluster, as the shards need it.

use spandrel_assembler::{EarlierPart, MissedDrop};
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId};
use spandrel_model::ports::TraceLookup;

pub trait StoredTraces: Send + Sync {
    /// Whether no other node holds any data.
    fn is_alone(&self) -> bool;

    /// Whether every other member has a session with this one.
    fn reaches_all(&self) -> bool;

    /// Whether other nodes hold data of a shard that this one lacks, in the hours up to `last`.
    fn lacks_hours(&self, shard: ShardId, last: Bucket) -> bool;

    /// Whether a shard has changed its primary within the recovery window, so that other nodes may have its dropped traces.
    fn is_scattered(&self, shard: ShardId) -> bool;

    /// The hours before this one are read from archives.
    fn moved_before(&self) -> Bucket;

    /// Fetches a trace with its stored spans from every node that may have some; with `before`, only those that came before
    /// that record. Also returns whether a node that has not answered may have dropped further spans.
    ///
    /// # Errors
    /// When no holder of some data can be reached. Data that a node cannot read is listed as missing in the result.
    fn fetch_stored<'a>(
        &'a self,
        tenant: &'a TenantId,
        trace_id: TraceId,
        before: Option<Lsn>,
    ) -> PortFuture<'a, (TraceLookup, bool)>;

    /// Looks for each of these traces of a shard in the blocks of all holders, in the archives, and among the drops that
    /// this replica has missed.
    fn earlier_parts<'a>(
        &'a self,
        tenant: &'a TenantId,
        shard: ShardId,
        traces: &'a [TraceId],
    ) -> BoxFuture<'a, Vec<(EarlierPart, MissedDrop)>>;

    /// Finds out whether any node has dropped kept traces in an earlier term. It fetches no trace.
    fn missed_drops<'a>(
        &'a self,
        tenant: &'a TenantId,
        shard: ShardId,
        traces: &'a [TraceId],
    ) -> BoxFuture<'a, Vec<MissedDrop>>;
}
