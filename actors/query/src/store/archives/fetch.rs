//! Fetches a trace from the archives. All its parts are read before the answer begins, so that this can name what it lacks.
//! Beyond its first piece the trace is held as compressed pages, which are decoded again when they are wanted.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::FixedState;
use futures_util::future::join;
use hashbrown::HashSet;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{Lsn, TraceId};
use spandrel_model::ports::{TraceExtent, TraceReader};
use spandrel_model::search::TraceState;
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::CERTAIN;
use spandrel_storage::page::{EncodedPage, PlacedFragment};
use xxhash_rust::xxh3::xxh3_64;

use super::parts::fullest;
use super::parts::{Loaded, Piece, Place};
use crate::coverage::{Fault, Gap};
use crate::limits::COLD_REQUESTS_AT_ONCE;
use crate::paid::Paid;
use crate::store::Store;
use crate::store::port::{storage_error, stored_decision};
use crate::store::task::Task;
use crate::store::traces::TraceKey;
use crate::store::traces::first_keep::FirstKeep;
use crate::store::traces::lookup::{FoundPart, TraceHead};
use crate::store::traces::pieces::PieceWriter;

/// The memory for the hash of a span in two sets that may be half empty.
const HASH_BYTES: usize = 40;

/// The spans of a trace in the archives, each once.
struct ArchivedTrace {
    key: TraceKey,
    before: Option<Lsn>,
    summaries: Vec<TraceSummary>,
    seen: HashSet<u64, FixedState>,
    pieces: PieceWriter,
    /// The spans that are in no piece yet, and the pages that have them.
    unsent: HashSet<u64, FixedState>,
    later: VecDeque<(Place, Loaded)>,
    paid: Paid,
    has_gaps: bool,
}

impl TraceReader for Task<ArchivedTrace> {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let piece = self.step(|trace, _| Ok(trace.piece()?)).await;
            piece.map_err(storage_error)
        })
    }
}

impl Store {
    /// A trace that the catalogue lists was kept, so it is found even if none of its spans can be read.
    pub(crate) async fn fetch_archived(
        self: &Arc<Self>,
        trace_id: TraceId,
        before: Option<Lsn>,
    ) -> Result<Option<FoundPart>, Fault> {
        let key = (self.shard(trace_id), trace_id);
        let places = self
            .step(move |store| Ok(store.locate_moved(&[key])?.concat()))
            .await?;
        let task = Task::new(
            self,
            ArchivedTrace {
                key,
                before,
                unsent: HashSet::default(),
                later: VecDeque::new(),
                summaries: Vec::new(),
                seen: HashSet::default(),
                pieces: PieceWriter::default(),
                paid: Paid::new(&self.shared),
                has_gaps: false,
            },
        );
        for places in places.chunks(COLD_REQUESTS_AT_ONCE / 2) {
            let (places, mut pages, mut summaries) =
                (places.to_vec(), Loaded::default(), Loaded::default());
            join(
                pages.load(self, Piece::Page, places.clone()),
                summaries.load(self, Piece::Summaries, places.clone()),
            )
            .await;
            let add = move |trace: &mut ArchivedTrace, store: &Store| {
                for place in &places {
                    let own = summaries.summaries(place).map(|all| {
                        trace
                            .summaries
                            .extend(all.into_iter().filter(|one| one.trace_id == trace_id))
                    });
                    let unsent = trace.unsent.len();
                    if let Err(gap) = pages
                        .page(place)
                        .and_then(|page| trace.add_page(page))
                        .and(own)
                    {
                        store.note_in(gap, &place.facts().starts(), None);
                        trace.has_gaps = true;
                    }
                    if trace.unsent.len() > unsent {
                        trace.later.push_back((place.clone(), pages.clone()));
                    }
                }
                Ok(())
            };
            task.step(add).await?;
        }
        let head = task.state().head();
        let has_spans = !task.state().seen.is_empty();
        let is_found = has_spans || task.state().has_gaps;
        Ok(is_found.then(|| FoundPart {
            head,
            has_spans,
            reader: Box::new(task),
        }))
    }

    /// The parts of each trace in moved hours. Notes if the catalogue lacks the ids of an archive.
    pub(crate) fn locate_moved(&self, traces: &[TraceKey]) -> Result<Vec<Vec<Place>>, Gap> {
        let archives = self.archives()?;
        if !archives.lacking()?.is_empty() {
            self.note(Gap::Lagging);
        }
        archives.locate(traces, archives.buckets.clone())
    }
}

impl ArchivedTrace {
    fn fragments<'a>(&self, page: &'a EncodedPage) -> Vec<&'a PlacedFragment> {
        let mut fragments = Vec::from_iter(page.fragments_of(self.key));
        fragments.retain(|one| {
            self.before
                .is_none_or(|before| one.head.fragment.original() < before)
        });
        fragments
    }

    fn piece(&mut self) -> Result<Option<Bytes>, Gap> {
        while !self.pieces.has_piece()
            && let Some((place, loaded)) = self.later.pop_front()
        {
            let page = loaded.page(&place)?;
            let visited = page.visit(&self.fragments(page), None, &mut |_, context, span| {
                if self.unsent.remove(&xxh3_64(span)) {
                    self.pieces.push(context, span);
                }
            });
            visited.map_err(Gap::unreadable)?;
        }
        Ok(self.pieces.next().or_else(|| self.pieces.rest()))
    }

    fn add_page(&mut self, page: &EncodedPage) -> Result<(), Gap> {
        let mut fits = true;
        page.visit(&self.fragments(page), None, &mut |_, context, span| {
            fits = fits && self.paid.covers(self.seen.len() * HASH_BYTES);
            let hash = xxh3_64(span);
            if !fits || !self.seen.insert(hash) {
                return;
            }
            if self.pieces.has_piece() {
                self.unsent.insert(hash);
            } else {
                self.pieces.push(context, span);
            }
        })
        .map_err(Gap::unreadable)?;
        fits.then_some(()).ok_or(Gap::Memory)
    }

    fn head(&self) -> TraceHead {
        let read = u32::try_from(self.seen.len()).unwrap_or(u32::MAX);
        let fullest = fullest(&self.summaries);
        let decisions = fullest
            .into_iter()
            .chain(&self.summaries)
            .map(|summary| &summary.decision);
        let first = FirstKeep::among(decisions.clone().map(|one| (&*one.policy, one.decided_at)));
        let mut decision = decisions
            .clone()
            .min_by_key(|one| first.outranks(&one.policy, one.decided_at))
            .cloned();
        if let Some(decision) = &mut decision {
            decisions.for_each(|other| decision.raise_to(other));
        }
        let extents = self.summaries.iter().filter_map(|summary| summary.extent());
        TraceHead {
            state: TraceState::Kept,
            decision: decision.as_ref().map(stored_decision),
            is_in_doubt: false,
            span_count: fullest.map_or(read, |summary| summary.span_count.max(read)),
            extent: extents.reduce(TraceExtent::joined),
            probability: decision.map_or(CERTAIN, |decision| decision.probability),
        }
    }
}
