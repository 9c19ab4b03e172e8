//! Names the traces that no holder can judge alone, because other nodes or moved hours have further spans of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_assembler::PartialTrace;
use spandrel_model::ids::{Bucket, ShardId, TraceId, UnixNanos};
use spandrel_runtime::AssemblerMessage;
use spandrel_storage::block::ContinuedTrace;

use super::Store;
use super::traces::TraceKey;
use crate::coverage::{Fault, Gap};
use crate::limits::MAX_CONTINUED_TRACES;
use crate::plan::{lacking_cells, uneven_shards};

/// Traces, each with the latest start that it can have.
pub(crate) type LatestStarts = BTreeMap<TraceId, UnixNanos>;

/// Selects the divided traces that a query needs.
#[derive(Clone, Copy)]
pub(crate) struct WantedDivided {
    /// The end of the range in which new spans are looked up first.
    pub(crate) checked_to: UnixNanos,
    /// A series reads blocks in place of their archives.
    pub(crate) is_of_series: bool,
}

impl Store {
    /// The divided traces in the archives of shards whose hours different nodes hold.
    pub(crate) async fn divided_in_archives(self: &Arc<Self>) -> Result<LatestStarts, Fault> {
        let shards = uneven_shards(&self.port.cluster.borrow());
        if shards.is_empty() {
            return Ok(LatestStarts::new());
        }
        self.step(move |store| {
            let mut listed = store.continued_in_archives(UnixNanos(0))?;
            listed.retain(|trace| shards.contains(trace.shard));
            if listed.len() > MAX_CONTINUED_TRACES {
                store.note(Gap::Time);
            }
            let named = listed.iter().take(MAX_CONTINUED_TRACES);
            Ok(named.map(|trace| (trace.trace_id, trace.start)).collect())
        })
        .await
    }

    /// The traces with spans on this node that may have earlier ones in moved hours or on other nodes.
    pub(crate) async fn divided(
        self: &Arc<Self>,
        wanted: WantedDivided,
    ) -> Result<LatestStarts, Fault> {
        self.await_lists().await;
        self.await_checks(wanted.checked_to).await?;
        // The shards come first: an entry leaves only when its fragment is in a block, or its verdict in the journal.
        let ask = |depth, reply| AssemblerMessage::PartialTraces(self.tenant.clone(), depth, reply);
        let live = self.ask_shards(&self.shards(), ask).await?;
        let split = if wanted.is_of_series {
            self.traces_of_split_shards(wanted.checked_to).await?
        } else {
            LatestStarts::new()
        };
        self.step(move |store| {
            let mut naming = Naming::new(store, wanted);
            naming.add_live(&live)?;
            naming.add_stored()?;
            for (trace_id, start) in split {
                naming.add(trace_id, start);
            }
            Ok(naming.found)
        })
        .await
    }
}

/// The search of a node for its divided traces.
struct Naming<'a> {
    store: &'a Store,
    wanted: WantedDivided,
    /// The hours of shards that other nodes hold in place of this one.
    lacking: BTreeSet<(ShardId, Bucket)>,
    moved: Range<Bucket>,
    /// The newest of the moved hours whose traces the catalogue may not know.
    unknown_hour: Option<Bucket>,
    found: LatestStarts,
}

/// A trace whose start allows earlier spans in an hour, up to `last`, that this node lacks.
#[derive(Clone, Copy)]
struct Suspect {
    key: TraceKey,
    start: UnixNanos,
    last: Bucket,
}

impl<'a> Naming<'a> {
    fn new(store: &'a Store, wanted: WantedDivided) -> Self {
        let (state, first) = (
            Arc::clone(&store.port.cluster.borrow()),
            store.shared.hidden_before(&store.tenant),
        );
        let (held, has_peers) = (&store.share.part.stored, state.nodes.len() > 1);
        let lacking = lacking_cells(&state, store.shared.node, first);
        Self {
            store,
            wanted,
            lacking: lacking
                .filter(|cell| has_peers && held.contains(cell.0))
                .collect(),
            moved: first..store.port.cold_settings().moved_before(),
            unknown_hour: store.shared.last_unknown_hour(&store.tenant),
            found: LatestStarts::new(),
        }
    }

    /// Whether it lacks an hour, up to `last`, that may have spans of a trace which starts between `earliest` and `start`.
    /// One that starts before the range matters only if its other part could pass for a trace within it.
    fn lacks(
        &self,
        shard: ShardId,
        (start, earliest): (UnixNanos, UnixNanos),
        last: Bucket,
    ) -> bool {
        let from = *self.store.starts.start();
        let first = self
            .store
            .first_bucket(if start < from { from } else { earliest });
        self.lacks_hour(shard, first, last)
    }

    fn lacks_hour(&self, shard: ShardId, first: Bucket, last: Bucket) -> bool {
        let hours = (shard, first)..=(shard, last);
        first <= last && self.lacking.range(hours).next().is_some()
    }

    /// Adds the suspects, except those that began on this node after the last hour that it lacks. A new primary lacks old
    /// hours, and would otherwise name every trace with a late span.
    fn add_suspects(&mut self, suspects: &[Suspect]) -> Result<(), Gap> {
        let keys = Vec::from_iter(suspects.iter().map(|suspect| suspect.key));
        let fragments = self.store.fragments_of_all(&keys, None);
        for (suspect, fragments) in suspects.iter().zip(fragments.map_err(Gap::damaged)?) {
            let Suspect { key, start, last } = *suspect;
            let start_hour = Bucket::containing(start, self.store.port.bucket_nanos());
            let first_hour = fragments.iter().map(|fragment| fragment.bucket).min();
            if first_hour.is_none_or(|first| {
                first > last || self.lacks_hour(key.0, first.min(start_hour), last)
            }) {
                self.add(key.1, start);
            }
        }
        Ok(())
    }

    fn add(&mut self, trace_id: TraceId, latest_start: UnixNanos) {
        if self.found.len() >= MAX_CONTINUED_TRACES {
            return self.store.note(Gap::Time);
        }
        let known = self.found.entry(trace_id).or_insert(latest_start);
        *known = latest_start.min(*known);
    }

    fn add_live(&mut self, live: &[(ShardId, Vec<PartialTrace>)]) -> Result<(), Gap> {
        let (mut all, mut suspects) = (Vec::new(), Vec::new());
        for (shard, traces) in live {
            for trace in traces {
                let (key, start, last) = ((*shard, trace.trace_id), trace.start, Bucket(u32::MAX));
                if self.lacks(*shard, (start, start), last) {
                    suspects.push(Suspect { key, start, last });
                }
                all.push((key, start));
            }
        }
        self.add_suspects(&suspects)?;
        self.add_moved(&all)
    }

    fn add_stored(&mut self) -> Result<(), Fault> {
        if self.lacking.is_empty() && self.moved.is_empty() {
            return Ok(());
        }
        // A block may have got spans since it was archived, also that of a moved hour.
        let moved_end = self.moved.end.start(self.store.port.bucket_nanos());
        let may_have_moved = |trace: &ContinuedTrace| {
            moved_end.0 > 0 && (trace.is_divided || trace.start < moved_end)
        };
        let is_wanted = |bucket, trace: &ContinuedTrace| {
            may_have_moved(trace) || self.is_among_nodes(bucket, trace)
        };
        let (mut moved, mut suspects) = (Vec::new(), Vec::new());
        for (bucket, trace) in self.store.continued_in_blocks(|_| true, is_wanted)? {
            let (key, start) = ((trace.shard, trace.trace_id), trace.start);
            let is_among_nodes = self.is_among_nodes(bucket, &trace);
            let may_start_earlier =
                self.unknown_hour.is_some() && self.store.starts.contains(&start);
            if trace.is_divided && (is_among_nodes || may_start_earlier) {
                self.add(trace.trace_id, start);
            } else if is_among_nodes {
                let last = Bucket(bucket.0 - 1);
                suspects.push(Suspect { key, start, last });
            }
            moved.extend(may_have_moved(&trace).then_some((key, start)));
        }
        self.add_suspects(&suspects)?;
        Ok(self.add_moved(&moved)?)
    }

    /// Whether other nodes may have earlier spans of a trace that the block of an hour continues.
    fn is_among_nodes(&self, bucket: Bucket, trace: &ContinuedTrace) -> bool {
        if trace.is_divided {
            return self.lacks(trace.shard, (trace.start, UnixNanos(0)), bucket);
        }
        // It has earlier spans here too, but another node may have had the shard in between.
        trace.start < bucket.start(self.store.port.bucket_nanos())
            && self.lacks(
                trace.shard,
                (trace.start, trace.start),
                Bucket(bucket.0 - 1),
            )
    }

    /// Adds the traces that archives of moved hours have too, or all if this node cannot tell.
    fn add_moved(&mut self, traces: &[(TraceKey, UnixNanos)]) -> Result<(), Gap> {
        if self.moved.is_empty() || traces.is_empty() {
            return Ok(());
        }
        let first = self.store.first_bucket(*self.store.starts.start());
        if self.unknown_hour >= Some(first) {
            traces
                .iter()
                .for_each(|(key, start)| self.add(key.1, *start));
            return Ok(());
        }
        let store = self.store;
        for (key, start) in traces {
            let mut archives = store.archives_with(*key, self.moved.clone())?;
            if self.wanted.is_of_series && !archives.is_empty() {
                let here = store.fragments(*key).map_err(Gap::damaged)?;
                archives
                    .retain(|(head, _)| here.iter().all(|one| one.bucket != head.entry.id.bucket));
            }
            let parts = archives
                .iter()
                .flat_map(|(head, parts)| parts.iter().map(|at| &head.parts[*at]));
            let latest = Vec::from_iter(parts.map(|part| *part.starts().end()));
            // After a failed lookup, the late part has a start of its own, which may lie in the range.
            if latest
                .iter()
                .any(|one| one.max(start) >= store.starts.start())
            {
                self.add(key.1, latest.into_iter().fold(*start, UnixNanos::min));
            }
        }
        Ok(())
    }
}
