//! Reads traces whose ids are known: locate them, load what they need, then read their summaries or spans.

pub(crate) mod first_keep;
pub(crate) mod lookup;
pub(crate) mod pieces;
pub(crate) mod reader;
pub(crate) mod summaries;
pub(crate) mod whole;

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{Bucket, Lsn, ShardId, TraceId};
use spandrel_model::search::TraceState;
use spandrel_storage::block::FragmentLocation;

use super::Store;
use super::archives::parts::{Loaded, Piece, Place, PlaceKey};
use super::candidates::{Candidate, Origin};
use super::port::block_error;
use crate::coverage::{ALL_TIMES, Fault, Gap, hull};
use crate::limits::COLD_REQUESTS_AT_ONCE;

/// A trace with its shard.
pub(crate) type TraceKey = (ShardId, TraceId);

/// The places of a trace's spans, which may repeat each other.
#[derive(Debug, Clone)]
pub(crate) struct Located {
    pub(crate) shard: ShardId,
    pub(crate) trace_id: TraceId,
    /// Records of the journal.
    pub(in crate::store) records: Vec<Lsn>,
    /// Fragments in blocks.
    pub(in crate::store) fragments: Vec<FragmentLocation>,
    /// Parts of archives.
    pub(in crate::store) parts: Vec<Place>,
}

impl Located {
    /// A trace without any place yet.
    pub(crate) fn new((shard, trace_id): TraceKey) -> Self {
        Self {
            shard,
            trace_id,
            records: Vec::new(),
            fragments: Vec::new(),
            parts: Vec::new(),
        }
    }

    pub(crate) fn key(&self) -> TraceKey {
        (self.shard, self.trace_id)
    }

    /// The number of pages with its spans.
    pub(crate) fn pages(&self) -> usize {
        self.fragments.len() + self.parts.len()
    }

    /// The earliest hour whose block has spans of the trace.
    pub(crate) fn first_block(&self) -> Option<Bucket> {
        self.fragments.iter().map(|one| one.bucket).min()
    }
}

/// The pieces that must be loaded before some traces can be read. Usually there are none.
pub(crate) struct Needs(Piece, Vec<Place>);

impl Needs {
    /// `None` if their summaries can be read at once.
    pub(crate) fn summaries<'a>(
        loaded: &Loaded,
        traces: impl Iterator<Item = &'a Located>,
    ) -> Option<Self> {
        Self::of(Piece::Summaries, loaded, traces)
    }

    /// `None` if their spans can be read at once.
    pub(crate) fn spans<'a>(
        loaded: &Loaded,
        traces: impl Iterator<Item = &'a Located>,
    ) -> Option<Self> {
        Self::of(Piece::Page, loaded, traces)
    }

    fn of<'a>(
        piece: Piece,
        loaded: &Loaded,
        traces: impl Iterator<Item = &'a Located>,
    ) -> Option<Self> {
        let places = traces
            .flat_map(|trace| &trace.parts)
            .filter(|place| !loaded.has(piece, place));
        Some(Self(piece, places.cloned().collect())).filter(|needs| !needs.1.is_empty())
    }

    pub(crate) async fn load(self, store: &Store, loaded: &mut Loaded) {
        loaded.load(store, self.0, self.1).await;
    }
}

/// How many of the first traces are loaded together: those that fill one round of requests, and at least one.
pub(crate) fn loaded_together<'a>(traces: impl Iterator<Item = &'a Located>) -> usize {
    let mut parts = BTreeSet::new();
    let has_room = |trace: &&Located| {
        let has_room = parts.len() < COLD_REQUESTS_AT_ONCE;
        parts.extend(trace.parts.iter().map(Place::key));
        has_room
    };
    traces.take_while(has_room).count()
}

/// The parts of some traces, each with the positions of the traces that it has.
pub(crate) fn by_part<'a>(
    traces: &[&'a Located],
) -> impl Iterator<Item = (&'a Place, Vec<usize>)> + use<'a> {
    let mut parts: BTreeMap<PlaceKey, (&Place, Vec<usize>)> = BTreeMap::new();
    for (at, trace) in traces.iter().enumerate() {
        for place in &trace.parts {
            parts
                .entry(place.key())
                .or_insert((place, Vec::new()))
                .1
                .push(at);
        }
    }
    parts.into_values()
}

impl Store {
    /// Finds the places of a candidate.
    ///
    /// Nodes see only the late spans of a trace whose first hour has moved. So the archives read those too, once their
    /// hour is archived.
    pub(crate) fn locate(&self, candidate: &Candidate) -> Result<Located, Fault> {
        if let Origin::Sampled(located) = &candidate.origin {
            return Ok(Located::clone(located));
        }
        let mut located =
            Located::new((self.shard(candidate.key.trace_id), candidate.key.trace_id));
        if !self.is_local() {
            let archives = self.archives()?;
            located.parts = archives
                .locate(&[located.key()], archives.buckets.start..Bucket(u32::MAX))?
                .concat();
            if !located
                .parts
                .iter()
                .any(|place| archives.buckets.contains(&place.bucket()))
            {
                // An archive without a head may have replaced the one that named the candidate.
                located.parts = self.locate_moved(&[located.key()])?.concat();
            }
            return Ok(located);
        }
        located.records = candidate
            .live()
            .map(|trace| trace.references.clone())
            .unwrap_or_default();
        // A replica that has joined may hold a part of a kept trace in memory that a block has in full.
        if !matches!(&candidate.origin, Origin::Live(live) if live.0.state != TraceState::Kept) {
            located.fragments = self.readable_fragments(located.key())?;
        }
        Ok(located)
    }

    /// Notes that some of a trace cannot be read.
    pub(crate) fn note_of(&self, gap: Gap, trace: &Located) {
        let starts = trace
            .parts
            .iter()
            .map(|place| place.facts().starts())
            .reduce(hull);
        let starts = starts.filter(|_| trace.fragments.is_empty() && trace.records.is_empty());
        let shard = (gap == Gap::Damaged).then_some(trace.shard);
        self.note_in(gap, starts.as_ref().unwrap_or(&self.starts), shard);
    }

    /// Those of many traces that are stored, or may be where that cannot be read. It reads no page.
    pub(crate) fn stored_among(&self, ids: Vec<TraceId>) -> Result<Vec<TraceId>, Fault> {
        let (keys, blocks) = (
            Vec::from_iter(ids.iter().map(|id| (self.shard(*id), *id))),
            &self.shared.storage.blocks,
        );
        let places: Vec<usize> = if self.is_local() {
            let all = self.blocks(ALL_TIMES.0)?;
            match self.fragments_of_all(&keys, None) {
                // One damaged locator must not put all traces in doubt.
                Err(error) if error.is_damage() => {
                    let buckets = Vec::from_iter(all.iter().map(|block| block.bucket));
                    return Ok(blocks.possible_in(&buckets, &self.tenant, ids));
                }
                found => found.map_err(block_error)?.iter().map(Vec::len).collect(),
            }
        } else {
            self.locate_moved(&keys)?.iter().map(Vec::len).collect()
        };
        Ok(ids
            .into_iter()
            .zip(places)
            .filter_map(|(id, places)| (places > 0).then_some(id))
            .collect())
    }
}
