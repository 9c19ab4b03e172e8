//! Finds the marks of the fragments that are written to a block.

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

/// The traces of a write.
#[derive(Default)]
struct WrittenTraces {
    /// The traces that have several fragments in the write.
    several: HashSet<(ShardId, TraceId), FixedState>,
    /// The spans that stored fragments and earlier pages of the write have of traces with several fragments.
    spans: HashSet<(TraceId, SpanId), FixedState>,
}

impl BlockStore {
    /// The marks for a write. A fragment is no original if its trace has another one that cannot be read.
    pub(crate) fn marks_for(&self, write: &BlockWrite) -> Marks {
        let mut marks = Marks::default();
        let (mut traces, mut seen) = (
            WrittenTraces::default(),
            HashSet::<_, FixedState>::default(),
        );
        for fragment in write.pages.iter().flat_map(|page| &page.fragments) {
            let trace = (fragment.head.shard, fragment.head.trace_id);
            if !seen.insert(trace) {
                traces.several.insert(trace);
            }
        }
        for page in &write.pages {
            // Without an answer, queries compare the fragments themselves.
            let originals = self.originals(write, page, &mut traces).unwrap_or_default();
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
        traces: &mut WrittenTraces,
    ) -> Result<Vec<bool>, BlockError> {
        let heads = page.fragments.iter().map(|fragment| fragment.head);
        let wanted: Vec<_> = heads.map(|head| (head.shard, head.trace_id)).collect();
        let starts = page.min_start..=page.max_start;
        let stored = self.fragments_of_all(Bucket(0), &write.tenant, &wanted, &starts)?;
        let mut stored_ids = self.span_ids(&stored.concat())?.into_iter();
        let mut reader = PageReader::open(&page.bytes).map_err(invalid)?;
        let mut originals = Vec::with_capacity(wanted.len());
        for ((fragment, trace), stored) in page.fragments.iter().zip(&wanted).zip(&stored) {
            if stored.is_empty() && !traces.several.contains(trace) {
                originals.push(true);
                continue;
            }
            let of_trace = |id| (trace.1, id);
            let mut is_readable = true;
            for ids in stored_ids.by_ref().take(stored.len()) {
                is_readable &= !ids.is_empty();
                traces.spans.extend(ids.into_iter().map(of_trace));
            }
            let ids = reader.ids_of(fragment).map_err(invalid)?;
            let repeats = ids.iter().any(|id| traces.spans.contains(&of_trace(*id)));
            originals.push(is_readable && !repeats);
            traces.spans.extend(ids.into_iter().map(of_trace));
        }
        Ok(originals)
    }
}
