//! Gives the fragments from another node ids that no fragment with other spans has.
//!
//! Two fragments can come with one id: it has only six bits of a node's id, and a node that has lost its block may divide
//! a trace differently the second time. A commit skips an id that the block has, so their spans are compared first.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::Lsn;
use xxhash_rust::xxh3::xxh3_64;

use crate::block::error::{BlockError, corrupt};
use crate::block::read::FragmentLocation;
use crate::block::store::BlockStore;
use crate::block::write::commit::{BlockWrite, Key};
use crate::page::{EncodedPage, PageError, PlacedFragment};

/// The hashes of the spans of a fragment.
type Spans = BTreeSet<u64>;

/// The key that all copies of a fragment have in common.
fn original((shard, trace, fragment): Key) -> Key {
    (shard, trace, fragment.original())
}

fn key_of(stored: &FragmentLocation) -> Key {
    (stored.shard, stored.trace_id, stored.fragment)
}

fn invalid(_: PageError) -> BlockError {
    BlockError::Invalid { part: "page" }
}

impl BlockStore {
    /// Changes the ids in a write from another node, so that [`Self::commit_over`] skips only spans that the block has. A
    /// fragment whose id is taken, or that has another copy in the write, gets the id of a copy that has all its spans, or
    /// else a free one. No other commit may come in between.
    ///
    /// # Errors
    /// When a disk or a database fails, or a page of the write is malformed.
    pub fn resolve_ids(
        &self,
        write: &mut BlockWrite,
        unreadable: &BTreeSet<u64>,
    ) -> Result<(), BlockError> {
        let fragments = write.pages.iter().flat_map(|page| &page.fragments);
        let keys = fragments.map(|fragment| fragment.head.key());
        let keys = Vec::from_iter(keys.filter(|key| key.2.is_copied()));
        let mut stored = self.stored_copies(write, &keys)?;
        stored.retain(|one| !unreadable.contains(&one.page));
        let contested = contested(&keys, &stored);
        if contested.is_empty() {
            return Ok(());
        }
        stored.retain(|one| contested.contains(&original(key_of(one))));
        let mut ids = Ids {
            contested,
            // The spans of a damaged fragment stay unknown, so they are stored again.
            taken: stored.iter().map(|it| (key_of(it), Spans::new())).collect(),
            ..Ids::default()
        };
        self.visit_all(&stored, &mut |at, _, _, span| {
            if let Some(spans) = stored.get(at).and_then(|it| ids.taken.get_mut(&key_of(it))) {
                spans.insert(xxh3_64(span));
            }
        })?;
        for page in std::mem::take(&mut write.pages) {
            write.pages.extend(ids.resolve(page)?);
        }
        for summary in &mut write.summaries {
            let key = (summary.shard, summary.trace_id, summary.fragment);
            summary.fragment = ids.chosen.get(&key).copied().unwrap_or(summary.fragment);
        }
        Ok(())
    }

    /// The copied fragments that the block of a write has of these traces. Like a commit, it takes those for missing that
    /// damage hides.
    fn stored_copies(
        &self,
        write: &BlockWrite,
        keys: &[Key],
    ) -> Result<Vec<FragmentLocation>, BlockError> {
        let mut traces = Vec::from_iter(keys.iter().map(|&(shard, trace, _)| (shard, trace)));
        traces.sort_unstable();
        traces.dedup();
        let found = self.locate(write.bucket, &write.tenant, &traces, &|file| {
            Vec::from_iter((0..traces.len()).take_while(|_| file.bucket == write.bucket))
        });
        let found = match found {
            Err(error) if error.is_damage() => Vec::new(),
            found => found?,
        };
        let all = found.into_iter().flatten();
        Ok(all.filter(|one| one.fragment.is_copied()).collect())
    }
}

/// The originals of the fragments whose id is stored, or that have several copies among `keys`.
fn contested(keys: &[Key], stored: &[FragmentLocation]) -> BTreeSet<Key> {
    let stored = BTreeSet::from_iter(stored.iter().map(key_of));
    let mut seen = BTreeSet::new();
    let keys = keys.iter().copied();
    keys.filter(|key| !seen.insert(original(*key)) || stored.contains(key))
        .map(original)
        .collect()
}

#[derive(Default)]
struct Ids {
    /// The originals whose copies are compared.
    contested: BTreeSet<Key>,
    /// Their copies in the block, and in the pages so far.
    taken: BTreeMap<Key, Spans>,
    /// Their keys in the pages so far.
    written: BTreeSet<Key>,
    /// The id of each copy, by the key that it came with.
    chosen: BTreeMap<Key, Lsn>,
}

impl Ids {
    /// The page with the chosen ids, and without the fragments that an earlier one of the write has; `None` if none is left.
    fn resolve(&mut self, page: EncodedPage) -> Result<Option<EncodedPage>, BlockError> {
        let is_contested =
            |one: &&PlacedFragment| self.contested.contains(&original(one.head.key()));
        let (compared, others): (Vec<_>, Vec<_>) = page.fragments.iter().partition(is_contested);
        if compared.is_empty() {
            return Ok(Some(page));
        }
        let mut spans = vec![Spans::new(); compared.len()];
        page.visit(&compared, None, &mut |at, _, span| {
            if let Some(spans) = spans.get_mut(at) {
                spans.insert(xxh3_64(span));
            }
        })
        .map_err(invalid)?;
        let mut kept = Vec::from_iter(others.into_iter().copied());
        for (mut fragment, spans) in compared.into_iter().copied().zip(spans) {
            fragment.head.fragment = self.choose(fragment.head.key(), spans)?;
            if self.written.insert(fragment.head.key()) {
                kept.push(fragment);
            }
        }
        kept.sort_unstable_by_key(|fragment| fragment.first_row);
        if kept == page.fragments {
            return Ok(Some(page));
        }
        let rebuilt = (!kept.is_empty()).then(|| page.only(&kept));
        rebuilt.transpose().map_err(invalid)
    }

    /// The id of a copy that has all these spans, or else a free one.
    fn choose(&mut self, key: Key, spans: Spans) -> Result<Lsn, BlockError> {
        let (shard, trace, given) = key;
        let spans_of = |id: &Lsn| self.taken.get(&(shard, trace, *id));
        let has_all = |id: &Lsn| spans_of(id).is_some_and(|has| spans.is_subset(has));
        let id = given.ids_of_copies().find(has_all);
        let id = id.or_else(|| given.ids_of_copies().find(|id| spans_of(id).is_none()));
        let id = id.ok_or_else(|| corrupt("number of the copies of a fragment"))?;
        self.taken.entry((shard, trace, id)).or_insert(spans);
        self.chosen.insert(key, id);
        Ok(id)
    }
}
