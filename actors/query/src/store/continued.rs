//! The traces whose parts no single summary or mark describes, by the lists of blocks and archives.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_runtime::AssemblerMessage;
use spandrel_storage::block::{BlockInfo, ContinuedTrace};

use super::Store;
use super::archives::parts::Place;
use super::traces::TraceKey;
use crate::coverage::{Fault, Gap};
use crate::limits::MAX_CONTINUED_TRACES;

/// Traces, each with the latest start that it can have.
pub(crate) type LatestStarts = BTreeMap<TraceId, UnixNanos>;

impl Store {
    /// The wanted traces that some blocks continue, in the shards of this store.
    pub(crate) fn continued_in_blocks(
        &self,
        is_read: impl Fn(&BlockInfo) -> bool,
        is_wanted: impl Fn(&ContinuedTrace) -> bool,
    ) -> Result<Vec<ContinuedTrace>, PortError> {
        let (from, mut traces) = (*self.starts.start(), Vec::new());
        let is_wanted = |trace: &ContinuedTrace| {
            self.share.part.stored.contains(trace.shard) && is_wanted(trace)
        };
        for block in self
            .blocks(from)?
            .iter()
            .filter(|block| block.bucket >= self.first_bucket(from) && is_read(block))
        {
            let listed =
                self.shared
                    .storage
                    .blocks
                    .continued(block.bucket, &self.tenant, &is_wanted);
            traces.extend(self.unless_damaged(listed, block).into_iter().flatten());
        }
        Ok(traces)
    }

    /// The traces that the archives continue, if these are open: the divided ones, and those that start before a time.
    pub(crate) fn continued_in_archives(
        &self,
        before: UnixNanos,
    ) -> Result<Vec<ContinuedTrace>, Gap> {
        if self.archives.get().is_none() || self.shared.cold.catalogue.hours().is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.shared.cold.catalogue.continued(
            &self.tenant,
            self.first_bucket(*self.starts.start()),
            before,
        )?)
    }

    /// The traces that have spans in moved hours, and later ones in the blocks or the memory of this node. Neither tier can judge them alone.
    pub(crate) async fn continuing_moved(self: &Arc<Self>) -> Result<LatestStarts, Fault> {
        // Only an entry that lacks spans of its trace may have one of this time.
        let ask = |depth, reply| {
            AssemblerMessage::LiveTraces(
                self.tenant.clone(),
                (UnixNanos(0), UnixNanos(0)),
                depth,
                reply,
            )
        };
        let mut traces: Vec<(TraceKey, UnixNanos)> = Vec::new();
        for (shard, live) in self.ask_shards(&self.shards(), ask).await? {
            traces.extend(
                live.iter()
                    .map(|trace| ((shard, trace.trace_id), UnixNanos(u64::MAX))),
            );
        }
        self.step(move |store| {
            let moved_before = store.port.cold_settings().moved_before();
            // A block may have got spans since it was archived, also that of a moved hour.
            let end = moved_before.start(store.port.bucket_nanos());
            let stored = store
                .continued_in_blocks(|_| true, |trace| trace.is_divided || trace.start < end)?;
            traces.extend(
                stored
                    .iter()
                    .map(|trace| ((trace.shard, trace.trace_id), trace.start)),
            );
            Ok(store.with_moved_parts(
                &traces,
                store.shared.hidden_before(&store.tenant)..moved_before,
            )?)
        })
        .await
    }

    /// The traces whose earlier spans were in no block of this node when it stored the later ones.
    pub(crate) async fn divided_in_blocks(self: &Arc<Self>) -> Result<LatestStarts, Fault> {
        self.step(|store| {
            let is_wanted =
                |trace: &ContinuedTrace| trace.is_divided && trace.start >= *store.starts.start();
            let listed = store.continued_in_blocks(|_| true, is_wanted)?;
            if listed.len() > MAX_CONTINUED_TRACES {
                store.note(Gap::Time);
            }
            Ok(listed
                .iter()
                .take(MAX_CONTINUED_TRACES)
                .map(|trace| (trace.trace_id, trace.start))
                .collect())
        })
        .await
    }

    fn with_moved_parts(
        &self,
        traces: &[(TraceKey, UnixNanos)],
        moved: std::ops::Range<Bucket>,
    ) -> Result<LatestStarts, Gap> {
        let mut found = LatestStarts::new();
        for (key, start) in traces {
            let parts =
                self.shared
                    .cold
                    .catalogue
                    .locate_all(&self.tenant, &[*key], moved.clone())?;
            let parts = parts.into_iter().flatten().flat_map(Place::all_in);
            let latest = parts
                .map(|place| *place.facts().starts().end())
                .min()
                .map(|latest| latest.min(*start));
            found.extend(
                latest
                    .filter(|latest| latest >= self.starts.start())
                    .map(|latest| (key.1, latest)),
            );
            if found.len() >= MAX_CONTINUED_TRACES {
                self.note(Gap::Time);
                break;
            }
        }
        Ok(found)
    }
}
