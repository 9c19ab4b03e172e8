//! Compares the fragments from another node with those of the block, so that it neither stores spans again nor skips any.
//!
//! Ids cannot tell that. A node that gets a shard back, or turns to another holder, has most spans under other ids already.
//! And two fragments can come with one id: it has only six bits of a node's id, and a node that has lost its block may
//! divide a trace differently the second time. A commit skips an id that the block has.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::ids::{Lsn, NodeId, ShardId, TraceId};
use spandrel_model::summary::TraceSummary;
use xxhash_rust::xxh3::xxh3_64;

use crate::block::error::{BlockError, corrupt};
use crate::block::read::FragmentLocation;
use crate::block::store::BlockStore;
use crate::block::write::commit::{BlockWrite, Key};
use crate::page::{EncodedPage, PageError, PlacedFragment};

/// The hashes of spans.
type Spans = BTreeSet<u64>;
type Trace = (ShardId, TraceId);

fn trace_of((shard, trace, _): Key) -> Trace {
    (shard, trace)
}

fn key_of(stored: &FragmentLocation) -> Key {
    (stored.shard, stored.trace_id, stored.fragment)
}

fn invalid(_: PageError) -> BlockError {
    BlockError::Invalid { part: "page" }
}

impl BlockStore {
    /// Removes the spans that the block has from a write of another node, and changes the ids of the remaining fragments,
    /// so that [`Self::commit_over`] skips only spans that the block has. No other commit may come in between.
    ///
    /// # Errors
    /// When a disk or a database fails, or a page of the write is malformed.
    pub fn resolve_ids(
        &self,
        write: &mut BlockWrite,
        me: NodeId,
        unreadable: &BTreeSet<u64>,
    ) -> Result<(), BlockError> {
        let fragments = write.pages.iter().flat_map(|page| &page.fragments);
        let keys = fragments.map(|fragment| fragment.head.key());
        let keys = Vec::from_iter(keys.filter(|key| key.2.is_copied()));
        let mut stored = self.stored_fragments(write, &keys)?;
        for of_trace in &mut stored {
            of_trace.retain(|one| !unreadable.contains(&one.page));
        }
        stored.retain(|of_trace| !of_trace.is_empty());
        let mut ids = Ids {
            me,
            with_newer_summary: self.with_newer_summary(write, &stored)?,
            ..Ids::default()
        };
        let mut originals = BTreeSet::new();
        for (shard, trace, fragment) in keys {
            if !originals.insert((shard, trace, fragment.original())) {
                ids.compared.entry((shard, trace)).or_default();
            }
        }
        for key in stored.iter().flatten().map(key_of) {
            ids.compared.entry(trace_of(key)).or_default();
            ids.taken.entry(key).or_default();
        }
        self.note_stored_spans(write, stored, &mut ids)?;
        for page in std::mem::take(&mut write.pages) {
            write.pages.extend(ids.resolve(page)?);
        }
        write.summaries.retain_mut(|summary| {
            let key = (summary.shard, summary.trace_id, summary.fragment);
            let chosen = ids.chosen.get(&key).copied();
            let id = chosen.unwrap_or(Some(summary.fragment));
            id.map(|id| summary.fragment = id).is_some()
        });
        Ok(())
    }

    /// Tells `ids` which spans of a write the stored fragments have. It holds no other spans, however large a stored trace is.
    /// The spans of a damaged fragment stay unknown, so they are stored again.
    fn note_stored_spans(
        &self,
        write: &BlockWrite,
        mut stored: Vec<Vec<FragmentLocation>>,
        ids: &mut Ids,
    ) -> Result<(), BlockError> {
        let first = write
            .pages
            .iter()
            .map(|page| page.min_start)
            .min()
            .unwrap_or_default();
        let last = write
            .pages
            .iter()
            .map(|page| page.max_start)
            .max()
            .unwrap_or_default();
        for of_trace in &mut stored {
            self.retain_with_starts(of_trace, &(first..=last));
        }
        let stored = stored.concat();
        let traces = BTreeSet::from_iter(stored.iter().map(key_of).map(trace_of));
        let mut written = HashSet::<u64, FixedState>::default();
        for page in &write.pages {
            let is_stored =
                |fragment: &&PlacedFragment| traces.contains(&trace_of(fragment.head.key()));
            let fragments = Vec::from_iter(page.fragments.iter().filter(is_stored));
            if !fragments.is_empty() {
                let visited = page.visit(&fragments, None, &mut |_, _, span| {
                    written.extend([xxh3_64(span)])
                });
                visited.map_err(invalid)?;
            }
        }
        self.visit_span_hashes(&stored, &mut |at, mut spans| {
            spans.retain(|hash| written.contains(hash));
            if let Some(key) = stored.get(at).map(key_of) {
                ids.compared
                    .entry(trace_of(key))
                    .or_default()
                    .extend(&spans);
                ids.taken.entry(key).or_default().extend(spans);
            }
        })
    }

    /// The fragments that the block of a write has of each of these traces. Like a commit, it takes those for missing that
    /// damage hides.
    fn stored_fragments(
        &self,
        write: &BlockWrite,
        keys: &[Key],
    ) -> Result<Vec<Vec<FragmentLocation>>, BlockError> {
        let mut traces = Vec::from_iter(keys.iter().copied().map(trace_of));
        traces.sort_unstable();
        traces.dedup();
        let found = self.locate(write.bucket, &write.tenant, &traces, &|file| {
            Vec::from_iter((0..traces.len()).take_while(|_| file.bucket == write.bucket))
        });
        match found {
            Err(error) if error.is_damage() => Ok(Vec::new()),
            found => found,
        }
    }

    /// The fragments of a write whose summaries tell more than the stored one of their trace.
    fn with_newer_summary(
        &self,
        write: &BlockWrite,
        stored: &[Vec<FragmentLocation>],
    ) -> Result<BTreeSet<Key>, BlockError> {
        let mut newest = BTreeMap::new();
        for summary in self.newest_summaries(stored) {
            match summary {
                Err(error) if error.is_damage() => {}
                summary => newest.extend(summary?.map(|it| ((it.shard, it.trace_id), it))),
            }
        }
        let newer = write.summaries.iter().filter(|copied| {
            let stored = newest.get(&(copied.shard, copied.trace_id));
            stored.is_none_or(|stored| adds_to(copied, stored))
        });
        Ok(newer
            .map(|it| (it.shard, it.trace_id, it.fragment))
            .collect())
    }
}

/// Whether the other node knows of spans in other hours or archives, or of a greater probability.
fn adds_to(copied: &TraceSummary, stored: &TraceSummary) -> bool {
    copied.span_count > stored.span_count
        || copied.start < stored.start
        || copied.end > stored.end
        || (copied.truncated && !stored.truncated)
        || copied.decision.probability > stored.decision.probability
}

#[derive(Default)]
struct Ids {
    /// The node of the block.
    me: NodeId,
    /// The traces that the block has, or of whose fragments the write has several copies, with the write's spans that the block has.
    compared: BTreeMap<Trace, Spans>,
    /// Their fragments in the block, and in the pages so far.
    taken: BTreeMap<Key, Spans>,
    /// Their keys in the pages so far.
    written: BTreeSet<Key>,
    /// The fragments whose summaries the block needs.
    with_newer_summary: BTreeSet<Key>,
    /// The id of each copy, by the key that it came with; `None` if it adds nothing.
    chosen: BTreeMap<Key, Option<Lsn>>,
}

impl Ids {
    /// The page with the chosen ids, and without the spans that the block has and the fragments that an earlier one of the
    /// write has; `None` if none is left.
    fn resolve(&mut self, page: EncodedPage) -> Result<Option<EncodedPage>, BlockError> {
        let is_compared = |one: &&PlacedFragment| {
            one.head.fragment.is_copied() && self.compared.contains_key(&trace_of(one.head.key()))
        };
        let (compared, others): (Vec<_>, Vec<_>) = page.fragments.iter().partition(is_compared);
        if compared.is_empty() {
            return Ok(Some(page));
        }
        let mut hashes = vec![Vec::new(); compared.len()];
        page.visit(&compared, None, &mut |at, _, span| {
            if let Some(hashes) = hashes.get_mut(at) {
                hashes.push(xxh3_64(span));
            }
        })
        .map_err(invalid)?;
        let mut kept = Vec::from_iter(others.into_iter().copied());
        for (mut fragment, hashes) in compared.into_iter().copied().zip(hashes) {
            let key = fragment.head.key();
            let (rows, spans) = self.needed_rows(&fragment, &hashes);
            if rows.is_empty() {
                self.chosen.insert(key, None);
                continue;
            }
            let wanted = if rows.len() < hashes.len() {
                key.2.shortened_by(self.me)
            } else {
                key.2
            };
            fragment.head.fragment = self.choose(key, wanted, spans)?;
            if self.written.insert(fragment.head.key()) {
                let runs = rows.chunk_by(|row, next| row + 1 == *next);
                kept.extend(runs.map(|run| PlacedFragment {
                    first_row: run[0],
                    rows: run[run.len() - 1] - run[0] + 1,
                    ..fragment
                }));
            }
        }
        kept.sort_unstable_by_key(|fragment| fragment.first_row);
        if kept == page.fragments {
            return Ok(Some(page));
        }
        let rebuilt = (!kept.is_empty()).then(|| page.only(&kept));
        rebuilt.transpose().map_err(invalid)
    }

    /// The rows of a fragment that the block lacks, with their spans. A summary is stored only with a fragment, so a newer
    /// one needs at least one row.
    fn needed_rows(&self, fragment: &PlacedFragment, hashes: &[u64]) -> (Vec<u32>, Spans) {
        let key = fragment.head.key();
        let stored = self.compared.get(&trace_of(key));
        let rows = || (fragment.first_row..).zip(hashes.iter().copied());
        let is_new = |(_, hash): &(u32, u64)| stored.is_none_or(|stored| !stored.contains(hash));
        if self.with_newer_summary.contains(&key) && !rows().any(|row| is_new(&row)) {
            return rows().take(1).unzip();
        }
        rows().filter(is_new).unzip()
    }

    /// The id of a copy that has all these spans, or else the first free one from `wanted` on.
    fn choose(&mut self, key: Key, wanted: Lsn, spans: Spans) -> Result<Lsn, BlockError> {
        let (shard, trace, _) = key;
        let spans_of = |id: &Lsn| self.taken.get(&(shard, trace, *id));
        let has_all = |id: &Lsn| spans_of(id).is_some_and(|has| spans.is_subset(has));
        let id = wanted.ids_of_copies().find(has_all);
        let id = id.or_else(|| wanted.ids_of_copies().find(|id| spans_of(id).is_none()));
        let id = id.ok_or_else(|| corrupt("number of the copies of a fragment"))?;
        self.taken.entry((shard, trace, id)).or_insert(spans);
        self.chosen.insert(key, Some(id));
        Ok(id)
    }
}
