//! Loads the pages and summaries of parts.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use spandrel_model::credit::Credit;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::Bucket;
use spandrel_model::summary::TraceSummary;
use spandrel_storage::archive::{ArchiveId, Request};
use spandrel_storage::block::{FoundFragment, find_fragments};
use spandrel_storage::page::{EncodedPage, PageReader};

use super::OpenArchive;
use super::heads::HeldHead;
use crate::coverage::Gap;
use crate::limits::{COLD_REQUESTS_AT_ONCE, COLD_ROUND_BYTES, MAX_JOINED_BYTES};
use crate::store::Store;

/// Identifies an archive by its bucket and its hash. The newest bucket comes first.
pub(crate) type ArchiveKey = (Reverse<Bucket>, u128);

/// Identifies a part by its archive and its index there.
pub(crate) type PlaceKey = (ArchiveKey, usize);

pub(crate) fn archive_key(id: &ArchiveId) -> ArchiveKey {
    (Reverse(id.bucket), id.hash)
}

/// A part of an archive.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    pub(crate) head: Arc<HeldHead>,
    pub(crate) part: usize,
}

impl Place {
    pub(crate) fn all_in((head, parts): OpenArchive) -> impl DoubleEndedIterator<Item = Self> {
        parts.into_iter().map(move |part| Self {
            head: Arc::clone(&head),
            part,
        })
    }

    pub(crate) fn bucket(&self) -> Bucket {
        self.head.entry.id.bucket
    }

    pub(crate) fn key(&self) -> PlaceKey {
        (archive_key(&self.head.entry.id), self.part)
    }

    /// Its line in the head, which has given its index.
    pub(crate) fn facts(&self) -> &spandrel_storage::archive::Part {
        &self.head.parts[self.part]
    }
}

/// The pieces of parts that are loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Piece {
    Summaries,
    /// Each with a request of its own, so that the cache has it for the next one.
    Page,
    /// Neighbours share a request.
    ManyPages,
}

type Read = Result<(Bytes, Arc<Credit>), Gap>;

/// A page that is decoded when it is first used.
struct LoadedPage(Read, OnceLock<Result<EncodedPage, Gap>>);

/// Pieces of parts with their credit, or with the reasons why they cannot be read. Data on this node needs no loading.
#[derive(Clone, Default)]
pub(crate) struct Loaded {
    summaries: BTreeMap<PlaceKey, Read>,
    pages: BTreeMap<PlaceKey, Arc<LoadedPage>>,
    /// Pages with only some columns. [`Self::has`] ignores them, so whoever needs whole spans loads the page again.
    pub(super) projected: BTreeMap<PlaceKey, Arc<(EncodedPage, Credit)>>,
}

fn bytes_of(read: &Read) -> Result<&Bytes, Gap> {
    Ok(&read.as_ref().map_err(Clone::clone)?.0)
}

impl Loaded {
    /// Loads a piece of each part, unless it has that.
    pub(crate) async fn load(&mut self, store: &Store, piece: Piece, mut places: Vec<Place>) {
        let Some(archives) = store.archives.get() else {
            return;
        };
        places.retain(|place| !self.has(piece, place));
        places.sort_unstable_by_key(Place::key);
        places.dedup_by_key(|place| place.key());
        let mut requests = Vec::new();
        for mut run in places.chunk_by(|one, next| (one.key().0, one.part + 1) == next.key()) {
            while let Some((first, last)) = run.first().zip(run.last()) {
                let (head, parts) = (&**first.head, first.part..=last.part);
                let request = match piece {
                    Piece::Summaries => head.summaries_request(parts, MAX_JOINED_BYTES),
                    Piece::Page => head.page_request(parts, 0),
                    Piece::ManyPages => head.page_request(parts, MAX_JOINED_BYTES),
                };
                let count = request.as_ref().map_or(1, Request::piece_count);
                let (covered, rest) = run.split_at(count.clamp(1, run.len()));
                match request {
                    Ok(request) => requests.push((covered, head, request)),
                    Err(error) => self.insert(piece, first, Err(error.into())),
                }
                run = rest;
            }
        }
        // The newest come first, so that the bound cuts off the oldest.
        requests.sort_by_key(|(covered, ..)| {
            covered.first().map(|one| (one.key().0, Reverse(one.part)))
        });
        let reads = archives
            .read_all(requests.iter().map(|one| (one.1, &one.2)).collect())
            .await;
        for ((covered, ..), read) in requests.iter().zip(reads) {
            let mut read = read.map(|read| (read.pieces.into_iter(), Arc::new(read.credit)));
            for place in *covered {
                let read = read.as_mut().map_err(|gap| gap.clone());
                self.insert(
                    piece,
                    place,
                    read.map(|(pieces, credit)| {
                        (pieces.next().unwrap_or_default(), Arc::clone(credit))
                    }),
                );
            }
        }
    }

    pub(super) fn insert(&mut self, piece: Piece, place: &Place, read: Read) {
        match piece {
            Piece::Summaries => drop(self.summaries.insert(place.key(), read)),
            _ => drop(
                self.pages
                    .insert(place.key(), Arc::new(LoadedPage(read, OnceLock::new()))),
            ),
        }
    }

    pub(crate) fn has(&self, piece: Piece, place: &Place) -> bool {
        match piece {
            Piece::Summaries => self.summaries.contains_key(&place.key()),
            _ => self.pages.contains_key(&place.key()),
        }
    }

    /// Fails if a piece has met a gap that ends the query.
    pub(crate) fn check(&self) -> Result<(), Gap> {
        let reads = self
            .summaries
            .values()
            .chain(self.pages.values().map(|page| &page.0));
        let mut gaps = reads.filter_map(|read| bytes_of(read).err());
        gaps.find(Gap::ends_query).map_or(Ok(()), Err)
    }

    /// Fails if the page of a part has not arrived.
    pub(crate) fn check_page(&self, place: &Place) -> Result<(), Gap> {
        self.pages
            .get(&place.key())
            .map_or(Ok(()), |page| bytes_of(&page.0).map(drop))
    }

    pub(crate) fn summaries(&self, place: &Place) -> Result<Vec<TraceSummary>, Gap> {
        let read = self.summaries.get(&place.key()).ok_or(Gap::Lagging)?;
        Ok(place.head.decode_summaries(bytes_of(read)?)?)
    }

    /// The whole page of a part, or else its loaded columns.
    pub(crate) fn page(&self, place: &Place) -> Result<&EncodedPage, Gap> {
        let Some(LoadedPage(read, page)) = self.pages.get(&place.key()).map(Arc::as_ref) else {
            return Ok(&self.projected.get(&place.key()).ok_or(Gap::Lagging)?.0);
        };
        let page = page.get_or_init(|| Ok(place.head.decode_page(bytes_of(read)?)?));
        page.as_ref().map_err(Clone::clone)
    }

    /// The fragments of a part with spans that meet a condition.
    pub(crate) fn matching(
        &self,
        place: &Place,
        condition: &Condition,
    ) -> Result<Vec<FoundFragment>, Gap> {
        let page = self.page(place)?;
        let mut reader = PageReader::open(&page.bytes).map_err(Gap::unreadable)?;
        find_fragments(&mut reader, condition, &mut page.open_contexts()).map_err(Gap::unreadable)
    }
}

/// Splits the parts of a scan, in their order, into those whose pages are loaded together. A round ends where a request
/// would end anyway.
pub(crate) fn rounds(places: &[Place]) -> Vec<Vec<Place>> {
    let (mut rounds, mut requests, mut bytes, mut joined) = (Vec::<Vec<Place>>::new(), 0, 0, 0);
    for place in places {
        let (last, size) = (
            rounds.last().and_then(|round| round.last()),
            place.facts().page_bytes(),
        );
        let is_neighbour = last.is_some_and(|last| {
            last.key().0 == place.key().0 && last.part.abs_diff(place.part) == 1
        });
        if !is_neighbour || joined + size > MAX_JOINED_BYTES {
            if last.is_none() || requests >= COLD_REQUESTS_AT_ONCE || bytes >= COLD_ROUND_BYTES {
                rounds.push(Vec::new());
                (requests, bytes) = (0, 0);
            }
            (requests, joined) = (requests + 1, 0);
        }
        (bytes, joined) = (bytes + size, joined + size);
        if let Some(round) = rounds.last_mut() {
            round.push(place.clone());
        }
    }
    rounds
}

/// The summary that says most about a trace. Ids of fragments differ between nodes, so it goes by the spans.
pub(crate) fn fullest(summaries: &[TraceSummary]) -> Option<&TraceSummary> {
    let rank = |one: &&TraceSummary| (one.span_count, one.bucket, one.fragment.age());
    summaries.iter().max_by_key(rank)
}
