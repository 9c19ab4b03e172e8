//! Names the traces that no holder can judge alone, because other nodes or moved hours have further spans of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_assembler::{Depth, PartialTrace};
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, ShardId, TraceId, UnixNanos};
use spandrel_model::search::SearchFilter;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::AssemblerMessage;
use spandrel_storage::block::ContinuedTrace;

use super::Store;
use super::traces::TraceKey;
use crate::coverage::{Fault, Gap};
use crate::limits::MAX_DIVIDED_TRACES;
use crate::plan::{lacking_cells, uneven_shards};

/// Traces, each with the latest start that it can have.
pub(crate) type LatestStarts = BTreeMap<TraceId, UnixNanos>;

/// Selects the divided traces that a query needs.
#[derive(Clone, Copy)]
pub(crate) struct WantedDivided {
    /// Traces that certainly start earlier are not wanted.
    pub(crate) from: UnixNanos,
    /// The end of the range in which new spans are looked up first.
    pub(crate) checked_to: UnixNanos,
    pub(crate) purpose: Purpose,
}

/// The kind of query that needs divided traces.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A holder reads all that it has of a shard.
    Search,
    /// A holder counts only cells that it holds.
    Survey,
    /// The same, and it reads its blocks in place of their archives.
    Series,
}

impl WantedDivided {
    pub(crate) fn of_traces(filter: &SearchFilter, purpose: Purpose) -> Self {
        Self {
            from: if filter.overlaps {
                UnixNanos(0)
            } else {
                filter.from
            },
            checked_to: filter.to,
            purpose,
        }
    }
}

impl Store {
    /// The traces with spans in this store that may have earlier spans in moved hours or on other nodes.
    pub(crate) async fn divided(
        self: &Arc<Self>,
        wanted: WantedDivided,
    ) -> Result<LatestStarts, PortError> {
        let named = match wanted.purpose {
            _ if self.is_local() => self.divided_on_node(wanted).await,
            // Different nodes may read the archives of one trace.
            Purpose::Series => self.divided_in_archives().await,
            Purpose::Search | Purpose::Survey => Ok(LatestStarts::new()),
        };
        Ok(self.tolerate(named, &self.starts)?.unwrap_or_default())
    }

    /// The divided traces in the archives of shards whose hours different nodes hold.
    async fn divided_in_archives(self: &Arc<Self>) -> Result<LatestStarts, Fault> {
        let shards = uneven_shards(&self.port.cluster.borrow());
        if shards.is_empty() {
            return Ok(LatestStarts::new());
        }
        self.step(move |store| {
            let mut listed = store.continued_in_archives(UnixNanos(0))?;
            listed.retain(|trace| shards.contains(trace.shard));
            if listed.len() > MAX_DIVIDED_TRACES {
                store.note(Gap::Time);
            }
            let named = listed.iter().take(MAX_DIVIDED_TRACES);
            Ok(named.map(|trace| (trace.trace_id, trace.start)).collect())
        })
        .await
    }

    async fn divided_on_node(
        self: &Arc<Self>,
        wanted: WantedDivided,
    ) -> Result<LatestStarts, Fault> {
        let mut naming = Naming::new(self, wanted);
        if naming.lacking.is_empty() && !self.port.has_any_moved() {
            return Ok(naming.found);
        }
        self.await_lists().await;
        self.await_checks((wanted.from, wanted.checked_to)).await?;
        // The shards come first: an entry leaves only when its fragment is in a block, or its verdict in the journal.
        let old_before = naming.old_entries_before();
        let ask = |depth, reply| {
            let before = if depth == Depth::Live {
                old_before
            } else {
                Bucket(0)
            };
            AssemblerMessage::PartialTraces(self.tenant.clone(), before, depth, reply)
        };
        let live = self.ask_shards(&self.shards(), ask).await?;
        self.step(move |_| {
            naming.add_live(&live)?;
            naming.add_stored()?;
            Ok(naming.found)
        })
        .await
    }
}

/// The search of a node for its divided traces.
struct Naming {
    store: Arc<Store>,
    wanted: WantedDivided,
    present: Bucket,
    /// The hours of shards that other nodes hold in place of this node.
    lacking: BTreeSet<(ShardId, Bucket)>,
    moved: Range<Bucket>,
    /// The shards in which this node would count both the blocks and the archives of a series.
    reads_both_tiers: ShardSet,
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

impl Naming {
    fn new(store: &Arc<Store>, wanted: WantedDivided) -> Self {
        let (state, first) = (
            Arc::clone(&store.port.cluster.borrow()),
            store.shared.hidden_before(&store.tenant),
        );
        let (held, has_peers) = (&store.share.part.stored, state.nodes.len() > 1);
        let lacking = lacking_cells(&state, store.shared.node, first);
        let reads_both_tiers = match wanted.purpose {
            Purpose::Series => held.without(&uneven_shards(&state)),
            Purpose::Search | Purpose::Survey => ShardSet::default(),
        };
        Self {
            store: Arc::clone(store),
            wanted,
            present: Bucket::containing(store.shared.env.now(), store.port.bucket_nanos()),
            reads_both_tiers,
            lacking: lacking
                .filter(|cell| has_peers && held.contains(cell.0))
                .collect(),
            moved: first..store.port.cold_settings().moved_before(),
            unknown_hour: store.shared.last_unknown_hour(&store.tenant),
            found: LatestStarts::new(),
        }
    }

    /// Entries of earlier hours may belong to a cell that another node counts: a restart can bring such entries back.
    fn old_entries_before(&self) -> Bucket {
        let past = self.lacking.iter().map(|(_, hour)| *hour);
        let last = past.filter(|hour| *hour < self.present).max();
        let last = last.filter(|_| self.wanted.purpose != Purpose::Search);
        last.map_or(Bucket(0), |hour| Bucket(hour.0 + 1))
    }

    /// Whether a sum leaves this node's data of a cell unread. So a replica that is still copying names none of its parts.
    fn is_unread(&self, shard: ShardId, hour: Bucket) -> bool {
        self.wanted.purpose != Purpose::Search
            && !self.store.share.part.live.contains(shard)
            && self.lacking.contains(&(shard, hour))
    }

    /// Whether it lacks an hour, up to `last`, that may have spans of a trace which starts between `earliest` and `start`.
    /// One that starts before the range matters only if its other part could pass for a trace within it.
    fn lacks(
        &self,
        shard: ShardId,
        (start, earliest): (UnixNanos, UnixNanos),
        last: Bucket,
    ) -> bool {
        let from = self.wanted.from;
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
        if self.found.len() >= MAX_DIVIDED_TRACES {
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
                if trace.bucket >= self.present && self.is_unread(*shard, trace.bucket) {
                    continue;
                }
                let past = Bucket(self.present.0.saturating_sub(1));
                if self.wanted.purpose != Purpose::Search
                    && self.lacks_hour(*shard, trace.bucket, past)
                {
                    self.add(trace.trace_id, start);
                } else if self.lacks(*shard, (start, start), last) {
                    suspects.push(Suspect { key, start, last });
                }
                all.push((key, start));
            }
        }
        self.add_suspects(&suspects)?;
        self.add_moved(&all)
    }

    fn add_stored(&mut self) -> Result<(), Fault> {
        // A block may have got spans since it was archived, also that of a moved hour.
        let moved_end = self.moved.end.start(self.store.port.bucket_nanos());
        let may_have_moved = |trace: &ContinuedTrace| {
            moved_end.0 > 0 && (trace.is_divided || trace.start < moved_end)
        };
        let is_wanted = |bucket, trace: &ContinuedTrace| {
            (may_have_moved(trace) || self.is_among_nodes(bucket, trace))
                && !self.is_unread(trace.shard, bucket)
        };
        let (mut moved, mut suspects) = (Vec::new(), Vec::new());
        let from = self.wanted.from;
        for (bucket, trace) in self.store.continued_in_blocks(from, |_| true, is_wanted)? {
            let (key, start) = ((trace.shard, trace.trace_id), trace.start);
            let is_among_nodes = self.is_among_nodes(bucket, &trace);
            let may_start_earlier = self.unknown_hour.is_some() && start >= from;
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
        let first = self.store.first_bucket(self.wanted.from);
        if self.unknown_hour >= Some(first) {
            traces
                .iter()
                .for_each(|(key, start)| self.add(key.1, *start));
            return Ok(());
        }
        let store = Arc::clone(&self.store);
        for (key, start) in traces {
            let mut archives = store.archives_with(*key, self.moved.clone())?;
            if self.reads_both_tiers.contains(key.0) && !archives.is_empty() {
                let here = store.fragments(*key).map_err(Gap::damaged)?;
                archives
                    .retain(|(head, _)| here.iter().all(|one| one.bucket != head.entry.id.bucket));
            }
            let parts = archives
                .iter()
                .flat_map(|(head, parts)| parts.iter().map(|at| &head.parts[*at]));
            let latest = Vec::from_iter(parts.map(|part| *part.starts().end()));
            // After a failed lookup, the late part has a start of its own, which may lie in the range.
            if latest.iter().any(|one| *one.max(start) >= self.wanted.from) {
                self.add(key.1, latest.into_iter().fold(*start, UnixNanos::min));
            }
        }
        Ok(())
    }
}
