//! Names the traces that a series cannot count on one node because several nodes count the hours of their shard. This node
//! may have such a trace whole, and still count only some of its hours.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::AssemblerMessage;

use super::{LatestStarts, Store};
use crate::coverage::{Fault, Gap};
use crate::plan::{lacking_cells, split_shards};

impl Store {
    /// Lists the traces that start before `to`, and whose hours different nodes may count.
    pub(super) async fn traces_of_split_shards(
        self: &Arc<Self>,
        to: UnixNanos,
    ) -> Result<LatestStarts, Fault> {
        let (state, from) = (
            Arc::clone(&self.port.cluster.borrow()),
            *self.starts.start(),
        );
        let first = self.first_bucket(from);
        let (split, mut shards) = (split_shards(&state, first), self.shards());
        shards.retain(|shard| split.contains(*shard));
        if shards.is_empty() {
            return Ok(LatestStarts::new());
        }
        let ask = |depth, reply| {
            AssemblerMessage::LiveTraces(self.tenant.clone(), (from, to), depth, reply)
        };
        let live = self.ask_shards(&shards, ask).await?;
        let mut found = self
            .step(move |store| store.in_several_hours(&split, to))
            .await?;
        // A restart can bring back the entries of a past hour that other nodes now hold. The present hour is being copied.
        let present = Bucket::containing(self.shared.env.now(), self.port.bucket_nanos());
        let lacking = BTreeSet::from_iter(lacking_cells(&state, self.shared.node, first));
        for (shard, mut traces) in live {
            traces
                .retain(|trace| trace.bucket < present && lacking.contains(&(shard, trace.bucket)));
            found.extend(traces.iter().map(|trace| (trace.trace_id, trace.starts.1)));
        }
        Ok(found)
    }

    /// The traces of some shards that start before a time, and have spans in several blocks.
    fn in_several_hours(&self, shards: &ShardSet, to: UnixNanos) -> Result<LatestStarts, Fault> {
        let listed = self.continued_in_blocks(
            |_| true,
            |_, trace| shards.contains(trace.shard) && trace.start < to,
        )?;
        let keys = Vec::from_iter(listed.iter().map(|(_, one)| (one.shard, one.trace_id)));
        let fragments = self.fragments_of_all(&keys, None).map_err(Gap::damaged)?;
        let found = listed
            .iter()
            .zip(fragments)
            .filter_map(|((bucket, trace), fragments)| {
                let has_other_hour = fragments.iter().any(|one| one.bucket != *bucket);
                has_other_hour.then_some((trace.trace_id, trace.start))
            });
        Ok(found.collect())
    }
}
