//! Reads the summaries and pages of parts, and chooses among the summaries of a trace.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::summary::TraceSummary;
use spandrel_storage::archive::{ArchiveError, Head, LocatedTrace, Part, Request};
use spandrel_storage::page::EncodedPage;

use super::reads::{ArchiveReader, ColdFailure};
use crate::limits::MAX_JOINED_SUMMARY_BYTES;

/// Identifies a part: its bucket, the hash of its archive, and its index there. The newest bucket comes first.
pub(super) type PlaceKey = (Reverse<Bucket>, u128, usize);

/// A part of an archive.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) head: Arc<Head>,
    pub(super) part: usize,
}

impl Place {
    /// The parts that may have a trace.
    pub(super) fn all_of(located: &LocatedTrace) -> Vec<Self> {
        let places = located.found.iter().flat_map(|(head, parts)| {
            parts.iter().map(|&part| Self {
                head: Arc::clone(head),
                part,
            })
        });
        places.collect()
    }

    pub(super) fn bucket(&self) -> Bucket {
        self.head.entry.id.bucket
    }

    pub(super) fn key(&self) -> PlaceKey {
        (Reverse(self.bucket()), self.head.entry.id.hash, self.part)
    }

    /// The times in which its spans and their traces start; the end is exclusive.
    pub(super) fn times(&self) -> (UnixNanos, UnixNanos) {
        let part = self.head.parts.get(self.part);
        let (first, last) = part.map_or(self.head.entry.starts.clone().into_inner(), starts);
        (first, last.plus(1))
    }
}

/// The earliest and the latest start of a part's spans and of their traces.
pub(super) fn starts(part: &Part) -> (UnixNanos, UnixNanos) {
    let (spans, traces) = (&part.span_starts, &part.trace_starts);
    (
        *spans.start().min(traces.start()),
        *spans.end().max(traces.end()),
    )
}

/// The page or the summaries of a part, as they were read.
pub(super) struct PartPiece {
    pub(super) place: Place,
    read: Result<(Bytes, Arc<Credit>), ColdFailure>,
}

/// The pieces of some parts.
pub(super) type PartPieces = BTreeMap<PlaceKey, PartPiece>;

impl PartPiece {
    /// The failure that ends the query, if this piece has met one.
    pub(super) fn stop(&self) -> Option<ColdFailure> {
        let failure = self.read.as_ref().err();
        failure.filter(|failure| failure.ends_query()).cloned()
    }

    fn bytes(&self) -> Result<&Bytes, ColdFailure> {
        Ok(&self.read.as_ref().map_err(Clone::clone)?.0)
    }

    pub(super) fn summaries(&self) -> Result<Vec<TraceSummary>, ColdFailure> {
        Ok(self.place.head.decode_summaries(self.bytes()?)?)
    }

    pub(super) fn page(&self) -> Result<EncodedPage, ColdFailure> {
        Ok(self.place.head.decode_page(self.bytes()?)?)
    }
}

impl ArchiveReader {
    /// Reads the summaries of parts. Neighbours share a request.
    pub(super) async fn summaries(&self, places: Vec<Place>) -> PartPieces {
        let request = |head: &Head, first, last| {
            head.summaries_request(first..=last, MAX_JOINED_SUMMARY_BYTES)
        };
        self.pieces(places, request).await
    }

    /// Reads the pages of parts. Each is large enough for a request of its own.
    pub(super) async fn pages(&self, places: Vec<Place>) -> PartPieces {
        let request = |head: &Head, first, _| head.page_request(first..=first, 0);
        self.pieces(places, request).await
    }

    /// `request` makes the request for the first parts from one index to another.
    async fn pieces(
        &self,
        mut places: Vec<Place>,
        request: fn(&Head, usize, usize) -> Result<Request, ArchiveError>,
    ) -> PartPieces {
        places.sort_unstable_by_key(Place::key);
        places.dedup_by_key(|place| place.key());
        let (mut requests, mut pieces) = (Vec::new(), PartPieces::new());
        let mut add = |place: Place, read| pieces.insert(place.key(), PartPiece { place, read });
        for mut run in places.chunk_by(are_neighbours) {
            while let Some((first, last)) = run.first().zip(run.last()) {
                let request = request(&first.head, first.part, last.part);
                let count = request.as_ref().map_or(1, Request::piece_count);
                let (covered, rest) = run.split_at(count.clamp(1, run.len()));
                match request {
                    Ok(request) => {
                        requests.push((covered.to_vec(), first.head.entry.id.clone(), request));
                    }
                    Err(error) => drop(add(first.clone(), Err(error.into()))),
                }
                run = rest;
            }
        }
        let mut reads = self.read_all(requests);
        while let Some((covered, read)) = reads.next().await {
            match read {
                Ok(read) => {
                    let credit = Arc::new(read.credit);
                    for (place, piece) in covered.into_iter().zip(read.pieces) {
                        add(place, Ok((piece, Arc::clone(&credit))));
                    }
                }
                Err(failure) => {
                    for place in covered {
                        add(place, Err(failure.clone()));
                    }
                }
            }
        }
        pieces
    }
}

fn are_neighbours(one: &Place, next: &Place) -> bool {
    one.head.entry.id == next.head.entry.id && one.part + 1 == next.part
}

/// The summary that says most about a trace. Ids of fragments differ between nodes, so it goes by the spans.
pub(super) fn fullest(summaries: &[TraceSummary]) -> Option<&TraceSummary> {
    let rank = |one: &&TraceSummary| (one.span_count, one.bucket, one.fragment.age());
    summaries.iter().max_by_key(rank)
}
