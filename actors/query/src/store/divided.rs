//! Names the traces that no holder can judge alone, because other nodes or moved hours have further spans of them.
//!
//! The start of a trace does not tell its first hour: the spans of a sender with a fast clock arrive before they start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_assembler::PartialTrace;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, ShardId, TraceId, UnixNanos};
use spandrel_model::search::{FoundTrace, SearchFilter};
use spandrel_runtime::AssemblerMessage;
use spandrel_storage::block::{ContinuedTrace, FragmentLocation};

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
    /// A holder counts only its cells, and may have more hours of a trace than these.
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
            _ if self.is_local() => Naming::new(self, wanted).run().await,
            // Different nodes may read the archives of one trace.
            Purpose::Series => self.divided_in_archives().await,
            Purpose::Search | Purpose::Survey => Ok(LatestStarts::new()),
        };
        Ok(self.tolerate(named, &self.starts)?.unwrap_or_default())
    }

    /// Whether a result with spans in the hour `first` may have further spans elsewhere, in an hour before its start. The
    /// coordinator trusts a node by its hours from the start of a trace on, and would take such a result for whole.
    pub(crate) fn is_divided_before_start(&self, found: &FoundTrace, first: Bucket) -> bool {
        let start = Bucket::containing(found.start, self.port.bucket_nanos());
        let lacks_hour = || {
            let (state, shard) = (self.port.cluster.borrow(), self.shard(found.trace_id));
            let lacking = state.lacking_hours(self.shared.node, shard, first).next();
            lacking.is_some_and(|hour| hour < start)
        };
        first < start && (first < self.port.cold_settings().moved_before() || lacks_hour())
    }

    /// Notes a gap if a sum would count a part of a trace that the coordinator has not judged. The cells of this node, or
    /// its traces, may have changed since it named them. To be called after the entries were listed.
    pub(crate) async fn note_unjudged(
        self: &Arc<Self>,
        wanted: WantedDivided,
        judged: &BTreeSet<TraceId>,
    ) -> Result<(), Fault> {
        let naming = Naming::new(self, wanted);
        if naming.shares_hours() && !naming.run().await?.keys().all(|id| judged.contains(id)) {
            self.note(Gap::Divided);
        }
        Ok(())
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
}

/// The search of a node for its divided traces.
struct Naming {
    store: Arc<Store>,
    wanted: WantedDivided,
    /// The hours of shards that other nodes hold or count in place of this node.
    lacking: BTreeSet<(ShardId, Bucket)>,
    moved: Range<Bucket>,
    /// The newest of the moved hours whose traces the catalogue may not know.
    unknown_hour: Option<Bucket>,
    found: LatestStarts,
}

/// A trace whose start allows earlier spans in a lacking hour, up to `last`.
#[derive(Clone, Copy)]
struct Suspect {
    key: TraceKey,
    start: UnixNanos,
    /// The hour in which it began on this node, if it has no fragment yet that would tell.
    first: Option<Bucket>,
    last: Bucket,
}

impl Naming {
    fn new(store: &Arc<Store>, wanted: WantedDivided) -> Self {
        let (state, first) = (
            Arc::clone(&store.port.cluster.borrow()),
            store.shared.hidden_before(&store.tenant),
        );
        let (held, has_peers) = (&store.share.part.stored, state.nodes.len() > 1);
        let mut lacking = BTreeSet::from_iter(lacking_cells(&state, store.shared.node, first));
        if store.cells().is_some() {
            for (hour, records) in state.holders.range(store.first_bucket(wanted.from)..) {
                let cells = records.keys().map(|key| (key.shard, *hour));
                lacking.extend(cells.filter(|(shard, hour)| !store.counts(*hour, *shard)));
            }
        }
        lacking.retain(|(shard, _)| has_peers && held.contains(*shard));
        Self {
            store: Arc::clone(store),
            wanted,
            lacking,
            moved: first..store.port.cold_settings().moved_before(),
            unknown_hour: store.shared.last_unknown_hour(&store.tenant),
            found: LatestStarts::new(),
        }
    }

    /// Whether other nodes hold or count some hours of its shards.
    fn shares_hours(&self) -> bool {
        let part = &self.store.share.part;
        !self.lacking.is_empty() || part.live != part.stored
    }

    async fn run(mut self) -> Result<LatestStarts, Fault> {
        let store = Arc::clone(&self.store);
        if !self.shares_hours() && !store.port.has_any_moved() {
            return Ok(self.found);
        }
        store.await_lists().await;
        let range = (self.wanted.from, self.wanted.checked_to);
        store.await_checks(range).await?;
        // The shards come first: an entry leaves only when its fragment is in a block, or its verdict in the journal.
        let before = self.old_entries_before();
        let ask = |depth, reply| {
            AssemblerMessage::PartialTraces(store.tenant.clone(), before, depth, reply)
        };
        let live = store.ask_shards(&store.shards(), ask).await?;
        let name = move |_: &Store| {
            self.add_live(&live)?;
            self.add_stored()?;
            Ok(self.found)
        };
        store.step(name).await
    }

    /// Entries of earlier hours may belong to a cell that another node counts: a restart can bring such entries back.
    fn old_entries_before(&self) -> Bucket {
        let store = &self.store;
        let present = Bucket::containing(store.shared.env.now(), store.port.bucket_nanos());
        let foreign = self.lacking.iter().filter(|(shard, hour)| {
            *hour < present
                && store.share.part.live.contains(*shard)
                && !store.counts(*hour, *shard)
        });
        let last = foreign.map(|(_, hour)| *hour).max();
        last.map_or(Bucket(0), |hour| Bucket(hour.0 + 1))
    }

    /// Adds those of some traces that have a fragment in a counted cell. They also have spans here in a cell that another node
    /// counts. That node may know nothing of them: a replica that had the first hour has not stored a repeated span.
    fn add_partly_counted(&mut self, traces: &[(TraceKey, UnixNanos)]) -> Result<(), Gap> {
        let keys = Vec::from_iter(traces.iter().map(|(key, _)| *key));
        let fragments = self.store.fragments_of_all(&keys, None);
        for (((shard, id), start), fragments) in traces.iter().zip(fragments.map_err(Gap::damaged)?)
        {
            let mut hours = fragments.iter().map(|fragment| fragment.bucket);
            if hours.any(|hour| self.store.counts(hour, *shard)) {
                self.add(*id, *start);
            }
        }
        Ok(())
    }

    /// Whether a trace that starts at a time may have spans in a counted cell before an hour that another node counts.
    fn may_be_partly_counted(&self, shard: ShardId, start: UnixNanos, hour: Bucket) -> bool {
        let mut earlier = self.store.first_bucket(start).0..hour.0;
        earlier.any(|earlier| self.store.counts(Bucket(earlier), shard))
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
            let (key, start, last) = (suspect.key, suspect.start, suspect.last);
            let start_hour = Bucket::containing(start, self.store.port.bucket_nanos());
            let hours = fragments.iter().map(|fragment| fragment.bucket);
            let is_divided = match hours.chain(suspect.first).min() {
                Some(first) if first <= last => self.lacks_hour(key.0, first.min(start_hour), last),
                Some(_) if start_hour > last => self.lacks_spans(&fragments)?,
                _ => true,
            };
            if is_divided {
                self.add(key.1, start);
            }
        }
        Ok(())
    }

    /// Whether the summary of a trace counts more spans than its fragments on this node have.
    fn lacks_spans(&self, fragments: &[FragmentLocation]) -> Result<bool, Gap> {
        let summary = self.store.shared.storage.blocks.newest_summary(fragments);
        let rows: u64 = fragments.iter().map(|one| u64::from(one.rows)).sum();
        Ok(summary
            .map_err(Gap::damaged)?
            .is_none_or(|summary| u64::from(summary.span_count) > rows))
    }

    fn add(&mut self, trace_id: TraceId, latest_start: UnixNanos) {
        if self.found.len() >= MAX_DIVIDED_TRACES {
            return self.store.note(Gap::Time);
        }
        let known = self.found.entry(trace_id).or_insert(latest_start);
        *known = latest_start.min(*known);
    }

    fn add_live(&mut self, live: &[(ShardId, Vec<PartialTrace>)]) -> Result<(), Gap> {
        let (mut all, mut suspects, mut foreign) = (Vec::new(), Vec::new(), Vec::new());
        for (shard, traces) in live {
            for trace in traces {
                let (key, start, last) = ((*shard, trace.trace_id), trace.start, Bucket(u32::MAX));
                if self.store.counts(trace.bucket, *shard) {
                    let is_suspect = self.lacks(*shard, (start, start), last);
                    suspects.extend(is_suspect.then_some(Suspect {
                        key,
                        start,
                        first: trace.revived_in,
                        last,
                    }));
                } else if self.store.share.part.live.contains(*shard) {
                    self.add(trace.trace_id, start);
                } else {
                    foreign.push((key, start));
                }
                all.push((key, start));
            }
        }
        self.add_suspects(&suspects)?;
        self.add_partly_counted(&foreign)?;
        self.add_moved(&all)
    }

    fn add_stored(&mut self) -> Result<(), Fault> {
        // A block may have got spans since it was archived, also that of a moved hour.
        let (store, moved_end) = (Arc::clone(&self.store), self.moved.end);
        let may_have_moved = |trace: &ContinuedTrace| {
            moved_end.0 > 0 && (trace.is_divided || store.first_bucket(trace.start) < moved_end)
        };
        let is_wanted = |bucket, trace: &ContinuedTrace| {
            may_have_moved(trace) || self.is_among_nodes(bucket, trace)
        };
        let (mut moved, mut suspects, mut foreign) = (Vec::new(), Vec::new(), Vec::new());
        let from = self.wanted.from;
        for (bucket, trace) in self.store.continued_in_blocks(from, |_| true, is_wanted)? {
            let (key, start) = ((trace.shard, trace.trace_id), trace.start);
            let is_among_nodes = self.is_among_nodes(bucket, &trace);
            let may_start_earlier = self.unknown_hour.is_some() && start >= from;
            if !self.store.counts(bucket, trace.shard) {
                foreign.extend(is_among_nodes.then_some((key, start)));
            } else if trace.is_divided && (is_among_nodes || may_start_earlier) {
                self.add(trace.trace_id, start);
            } else if is_among_nodes {
                let last = Bucket(bucket.0.saturating_sub(1));
                suspects.push(Suspect {
                    key,
                    start,
                    first: None,
                    last,
                });
            }
            moved.extend(may_have_moved(&trace).then_some((key, start)));
        }
        self.add_suspects(&suspects)?;
        self.add_partly_counted(&foreign)?;
        Ok(self.add_moved(&moved)?)
    }

    /// Whether other nodes may have or count other spans of a trace that the block of an hour continues.
    fn is_among_nodes(&self, bucket: Bucket, trace: &ContinuedTrace) -> bool {
        if !self.store.counts(bucket, trace.shard) {
            return self.may_be_partly_counted(trace.shard, trace.start, bucket);
        }
        if trace.is_divided {
            return self.lacks(trace.shard, (trace.start, UnixNanos(0)), bucket);
        }
        // It has earlier spans here too, but another node may have had the shard in between.
        let last = Bucket(bucket.0.saturating_sub(1));
        self.lacks(trace.shard, (trace.start, trace.start), last)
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
            if self.wanted.purpose == Purpose::Series && !archives.is_empty() {
                let here = store.fragments(*key).map_err(Gap::damaged)?;
                archives.retain(|(head, _)| {
                    let hour = head.entry.id.bucket;
                    !store.counts(hour, key.0) || here.iter().all(|one| one.bucket != hour)
                });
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
