//! Finds the marks of the fragments that are written to a block.

use std::rc::Rc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use spandrel_model::ids::{Bucket, ShardId, SpanId, TraceId};

use super::commit::{BlockWrite, Key};
use crate::block::error::BlockError;
use crate::block::store::BlockStore;
use crate::page::{EncodedPage, FragmentMark, PageBytes, PageError, PageReader};

/// The marks of some fragments.
#[derive(Debug, Default)]
pub(crate) struct Marks(HashMap<Key, FragmentMark, FixedState>);

impl Marks {
    /// A copy of the page with the marks of its fragments.
    pub(crate) fn add_to(&self, page: &EncodedPage) -> Result<EncodedPage, BlockError> {
        let marked = page.marked(&|head| self.0.get(&head.key()).copied().unwrap_or_default());
        Ok(EncodedPage {
            bytes: marked.map_err(invalid)?,
            ..page.clone()
        })
    }

    /// Adds the marks of a stored page; `None` when it has none.
    pub(crate) fn and_those_of(mut self, source: &dyn PageBytes) -> Option<Self> {
        let mut reader = PageReader::open(source).ok()?;
        let (fragments, marks) = (reader.fragments().ok()?, reader.marks().ok()??);
        let keys = fragments.iter().map(|fragment| fragment.head.key());
        self.0.extend(keys.zip(marks));
        Some(self)
    }
}

fn invalid(_: PageError) -> BlockError {
    BlockError::Invalid { part: "page" }
}

type SpanIds = HashSet<SpanId, FixedState>;
/// For each trace with several fragments in a write, the ids of the spans on the pages so far.
type WrittenIds = HashMap<(ShardId, TraceId), SpanIds, FixedState>;

impl BlockStore {
    /// The marks for a write. A fragment is no original if its trace has another one that cannot be read.
    pub(crate) fn marks_for(&self, write: &BlockWrite) -> Marks {
        let mut marks = Marks::default();
        let mut written = WrittenIds::default();
        let mut seen = HashSet::<_, FixedState>::default();
        for fragment in write.pages.iter().flat_map(|page| &page.fragments) {
            let trace = (fragment.head.shard, fragment.head.trace_id);
            if !seen.insert(trace) {
                written.entry(trace).or_default();
            }
        }
        for page in &write.pages {
            // Without an answer, queries compare the fragments themselves.
            let originals = self
                .originals(write, page, &mut written)
                .unwrap_or_default();
            for (fragment, is_original) in page.fragments.iter().zip(originals) {
                marks.0.entry(fragment.head.key()).or_default().is_original = is_original;
            }
        }
        for summary in &write.summaries {
            let key = (summary.shard, summary.trace_id, summary.fragment);
            marks.0.entry(key).or_default().probability = summary.decision.probability;
        }
        marks
    }

    /// For each fragment of a page, whether no other fragment of its trace has one of its span ids. Equal spans start at
    /// the same time, so only blocks with spans of that time are asked: usually one.
    fn originals(
        &self,
        write: &BlockWrite,
        page: &EncodedPage,
        written: &mut WrittenIds,
    ) -> Result<Vec<bool>, BlockError> {
        let heads = page.fragments.iter().map(|fragment| fragment.head);
        let wanted: Vec<_> = heads.map(|head| (head.shard, head.trace_id)).collect();
        let starts = page.min_start..=page.max_start;
        let stored = self.fragments_of_all(Bucket(0), &write.tenant, &wanted, &starts)?;
        let mut reader = PageReader::open(&page.bytes).map_err(invalid)?;
        let mut originals = Vec::with_capacity(wanted.len());
        // The stored fragments of the page's traces, each with the index and the span ids of the new fragment.
        let (mut others, mut owners) = (Vec::new(), Vec::new());
        for (index, (fragment, mut stored)) in page.fragments.iter().zip(stored).enumerate() {
            self.retain_with_starts(&mut stored, &starts);
            let earlier = written.get_mut(&(fragment.head.shard, fragment.head.trace_id));
            if stored.is_empty() && earlier.is_none() {
                originals.push(true);
                continue;
            }
            let ids = Rc::new(SpanIds::from_iter(
                reader.ids_of(fragment).map_err(invalid)?,
            ));
            originals.push(
                earlier
                    .as_ref()
                    .is_none_or(|earlier| earlier.is_disjoint(&ids)),
            );
            if let Some(earlier) = earlier {
                earlier.extend(ids.iter());
            }
            owners.extend(stored.iter().map(|_| (index, Rc::clone(&ids))));
            others.append(&mut stored);
        }
        let mut disjoint = HashSet::<usize, FixedState>::default();
        self.visit_span_ids(&others, &mut |at, stored| {
            let is_disjoint = owners
                .get(at)
                .is_some_and(|(_, ids)| !stored.iter().any(|id| ids.contains(id)));
            disjoint.extend(is_disjoint.then_some(at));
        })?;
        for (at, (index, _)) in owners.iter().enumerate() {
            if let Some(is_original) = originals.get_mut(*index) {
                *is_original &= disjoint.contains(&at);
            }
        }
        Ok(originals)
    }
}
