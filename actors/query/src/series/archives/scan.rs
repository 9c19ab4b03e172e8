//! Reads the listed archives, newest first, so that the bound and the deadline cut off the oldest spans.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_storage::archive::{ArchiveId, Head, Request};
use spandrel_storage::values::{Lookup, ValueHasher};

use super::list::{ArchiveList, Place};
use super::part::{OpenPart, Probabilities};
use super::scattered::Backlog;
use crate::cold::reads::{ColdFailure, Pieces};
use crate::limits::{COLD_REQUESTS_AT_ONCE, SERIES_COLD_REQUEST_BYTES, SERIES_COLD_ROUND_BYTES};
use crate::series::pages::PageScan;
use crate::series::partial::{Fault, PartialResult};
use crate::series::scan::{Scan, Starts, overlap};

/// A request for the pages of some parts.
type PageRequest = (Vec<Place>, ArchiveId, Request);

/// A running scan of archives.
struct ArchiveScan {
    pages: Arc<PageScan>,
    list: Arc<ArchiveList>,
    lookup: Lookup,
    /// Only one step runs at a time. The lock lets it run on another thread.
    state: Arc<Mutex<State>>,
    /// A request has met the bound, so only restored archives are read from now on.
    is_at_bound: bool,
}

struct State {
    partial: PartialResult,
    backlog: Backlog,
}

/// Counts the archives of a scan whose journal and blocks are counted, and adds them to `partial`.
pub(in crate::series) async fn count_archives(
    pages: Arc<PageScan>,
    partial: &mut PartialResult,
) -> Result<(), PortError> {
    let scan = Arc::clone(&pages.scan);
    let Some(list) = scan.archives.get().cloned() else {
        return Ok(());
    };
    let backlog = std::mem::replace(&mut *list.deferred.lock(), Backlog::new(&scan)?);
    let state = State {
        partial: PartialResult::new(&scan)?,
        backlog,
    };
    let mut running = ArchiveScan {
        lookup: Lookup::of(
            &scan.selections.any,
            &ValueHasher::new(&scan.request.tenant),
        ),
        state: Arc::new(Mutex::new(state)),
        is_at_bound: false,
        pages,
        list,
    };
    running.run().await?;
    let counted = std::mem::replace(
        &mut running.state.lock().partial,
        PartialResult::new(&scan)?,
    );
    partial.merge(counted)
}

impl ArchiveScan {
    fn scan(&self) -> &Arc<Scan> {
        &self.pages.scan
    }

    async fn run(&mut self) -> Result<(), PortError> {
        self.count_backlog().await?;
        let (scan, mut ranks) = (self.scan(), Vec::new());
        for (rank, archive) in self.list.archives.iter().enumerate() {
            let mut shards = archive.shards.iter();
            let is_own = shards.any(|shard| scan.cells.contains(archive.id.bucket, shard));
            ranks.extend((is_own && overlap(&archive.starts, &scan.starts)).then_some(rank));
        }
        for ranks in ranks.chunks(COLD_REQUESTS_AT_ONCE) {
            let heads = self.heads(ranks).await;
            let mut requests = self.page_requests(heads).await;
            while !requests.is_empty() {
                self.count_round(next_round(&mut requests)).await?;
            }
        }
        self.count_backlog().await
    }

    /// Runs a step in its turn.
    async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&PageScan, &ArchiveList, &mut State) -> T + Send + 'static,
    ) -> Result<T, ColdFailure> {
        let place = self.scan().place().await.ok_or(ColdFailure::Time)?;
        let turn = self.scan().turn(&place).await.ok_or(ColdFailure::Time)?;
        let (pages, list) = (Arc::clone(&self.pages), Arc::clone(&self.list));
        let state = Arc::clone(&self.state);
        let work = move |_: &Scan| work(&pages, &list, &mut state.lock());
        Ok(self.scan().step(turn, work).await)
    }

    fn leave_out(&mut self, starts: &Starts, failure: ColdFailure) {
        self.is_at_bound |= failure == ColdFailure::Bound;
        self.state.lock().partial.gaps.cold(starts.clone(), failure);
    }

    /// Waits for all answers before it returns any: a request that nobody polls would keep its place among those of
    /// the node.
    async fn read<T: Send>(
        &self,
        requests: Vec<(T, ArchiveId, Request)>,
    ) -> Vec<(T, Result<Pieces, ColdFailure>)> {
        self.list.reader.read_all(requests).collect().await
    }

    /// The heads of those archives that may be read.
    async fn heads(&mut self, ranks: &[usize]) -> Vec<(usize, Arc<Head>)> {
        let (list, mut heads) = (Arc::clone(&self.list), Vec::new());
        for &rank in ranks {
            let Some(archive) = list.archives.get(rank) else {
                continue;
            };
            let id = archive.id.clone();
            match self.step(move |_, list, _| list.head(&id)).await.flatten() {
                Ok(head) if self.is_at_bound && !self.is_restored(&head) => {
                    self.leave_out(&archive.starts, ColdFailure::Bound);
                }
                Ok(head) => heads.push((rank, head)),
                Err(failure) => self.leave_out(&archive.starts, failure),
            }
        }
        heads
    }

    fn is_restored(&self, head: &Head) -> bool {
        let restored = &self.scan().shared.cold.restored;
        head.objects().any(|object| restored.contains(&object.name))
    }

    /// The requests for the parts in the range that the value runs do not rule out.
    async fn page_requests(&mut self, heads: Vec<(usize, Arc<Head>)>) -> VecDeque<PageRequest> {
        let (mut groups, mut requests) = (self.value_groups(&heads).await, VecDeque::new());
        for (rank, head) in heads {
            let groups = groups.remove(&rank).unwrap_or(Ok(BTreeMap::new()));
            let parts = groups.and_then(|groups| self.parts(&head, &groups));
            match parts.and_then(|parts| joined(rank, &head, &parts)) {
                Ok(joined) => requests.extend(joined.into_iter().rev()),
                Err(failure) => self.leave_out(&head.entry.starts, failure),
            }
        }
        requests
    }

    /// The groups of each archive's value run that the query needs.
    async fn value_groups(
        &self,
        heads: &[(usize, Arc<Head>)],
    ) -> BTreeMap<usize, Result<BTreeMap<u64, Bytes>, ColdFailure>> {
        let (mut groups, mut requests) = (BTreeMap::new(), Vec::new());
        for (rank, head) in heads.iter().filter(|_| !self.lookup.is_empty()) {
            match head.value_requests(&self.lookup) {
                Ok(wanted) => {
                    for (group, request) in wanted {
                        requests.push(((*rank, group), head.entry.id.clone(), request));
                    }
                }
                Err(error) => drop(groups.insert(*rank, Err(error.into()))),
            }
        }
        for ((rank, group), read) in self.read(requests).await {
            match (groups.entry(rank).or_insert(Ok(BTreeMap::new())), read) {
                (Ok(known), Ok(read)) => {
                    known.extend(read.pieces.into_iter().map(|it| (group, it)))
                }
                (known, Err(failure)) => *known = Err(failure),
                (Err(_), Ok(_)) => {}
            }
        }
        groups
    }

    fn parts(&self, head: &Head, groups: &BTreeMap<u64, Bytes>) -> Result<Vec<usize>, ColdFailure> {
        let mut parts = if self.lookup.is_empty() {
            Vec::from_iter(0..head.parts.len())
        } else {
            head.parts_with(&self.lookup, groups)?
        };
        parts.retain(|part| {
            let part = head.parts.get(*part);
            part.is_some_and(|part| overlap(&part.span_starts, &self.scan().starts))
        });
        Ok(parts)
    }

    async fn count_round(&mut self, requests: Vec<PageRequest>) -> Result<(), PortError> {
        for (places, read) in self.read(requests).await {
            for (at, place) in places.iter().enumerate().rev() {
                let counted = match piece(&read, at) {
                    Ok(piece) => self.count_part(place, piece).await,
                    Err(failure) => Err(failure.into()),
                };
                self.is_at_bound |= matches!(counted, Err(Fault::Cold(ColdFailure::Bound)));
                // A trace that was claimed in a part that then failed is skipped in its other parts.
                let starts = match &counted {
                    Err(Fault::Unreadable(_) | Fault::Cold(ColdFailure::Unreadable(_)))
                        if read.is_ok() && self.scan().needs_traces() =>
                    {
                        &self.scan().starts
                    }
                    _ => place.starts(),
                };
                self.state.lock().partial.tolerate(counted, starts)?;
                if self.state.lock().backlog.is_full() {
                    self.count_backlog().await?;
                }
            }
        }
        Ok(())
    }

    async fn count_part(&self, place: &Place, piece: Bytes) -> Result<(), Fault> {
        if self.try_part(place, piece.clone(), None).await? {
            return Ok(());
        }
        let (head, part) = (&place.head, place.part);
        let request = head
            .summaries_request(part..=part, 0)
            .map_err(ColdFailure::from)?;
        let read = self.list.reader.read(&head.entry.id, &request).await;
        let summaries = self::piece(&read, 0)?;
        self.try_part(place, piece, Some(summaries)).await.map(drop)
    }

    /// Returns false if the part cannot be counted without its summaries.
    async fn try_part(
        &self,
        place: &Place,
        piece: Bytes,
        summaries: Option<Bytes>,
    ) -> Result<bool, Fault> {
        let place = place.clone();
        let count = move |pages: &PageScan, list: &ArchiveList, state: &mut State| {
            let summaries = summaries.map(|piece| probabilities(&place.head, &piece));
            let part = OpenPart {
                pages,
                list,
                place: &place,
                page: &place.head.decode_page(&piece).map_err(ColdFailure::from)?,
            };
            match part.count(summaries.transpose()?.as_ref(), &mut state.partial)? {
                Some(scattered) => Ok(state.backlog.extend(scattered).map(|()| true)?),
                None => Ok(false),
            }
        };
        self.step(count).await?
    }

    /// Reads the other parts of the traces that wait, and counts these.
    async fn count_backlog(&mut self) -> Result<(), PortError> {
        loop {
            let Some(batch) = self.state.lock().backlog.batch(self.scan())? else {
                return Ok(());
            };
            let batch = Arc::new(Mutex::new(batch));
            let counted = self.count_batch(&batch).await;
            let partial = &mut self.state.lock().partial;
            match counted {
                Err(Fault::Cold(failure)) => batch.lock().leave_out(&|_| true, &failure, partial),
                counted => partial.tolerate(counted, &self.scan().starts)?,
            }
        }
    }

    async fn count_batch(&self, batch: &Arc<Mutex<Backlog>>) -> Result<(), Fault> {
        let (places, mut requests) = (batch.lock().places(), VecDeque::new());
        for place in places {
            requests.extend(joined(place.rank, &place.head, &[place.part])?);
        }
        while !requests.is_empty() {
            for (places, read) in self.read(next_round(&mut requests)).await {
                let (batch, piece) = (Arc::clone(batch), piece(&read, 0));
                let add = move |pages: &PageScan, _: &ArchiveList, state: &mut State| {
                    places.first().map_or(Ok(()), |place| {
                        let page = piece.and_then(|piece| Ok(place.head.decode_page(&piece)?));
                        let partial = &mut state.partial;
                        batch.lock().add_part(&pages.scan, (place, page), partial)
                    })
                };
                self.step(add).await??;
            }
        }
        let batch = Arc::clone(batch);
        let count = move |pages: &PageScan, _: &ArchiveList, state: &mut State| {
            let (live, partial) = (&pages.live.spans, &mut state.partial);
            batch.lock().count(&pages.scan, live, partial)
        };
        self.step(count).await?
    }
}

fn piece(read: &Result<Pieces, ColdFailure>, at: usize) -> Result<Bytes, ColdFailure> {
    let piece = read.as_ref().map_err(Clone::clone)?.pieces.get(at).cloned();
    piece.ok_or_else(|| ColdFailure::unreadable("an answer of the store lacks a part"))
}

fn probabilities(head: &Head, piece: &Bytes) -> Result<Probabilities, ColdFailure> {
    let summaries = head.decode_summaries(piece)?.into_iter();
    let known = summaries.map(|it| {
        (
            (it.shard, it.trace_id, it.fragment),
            it.decision.probability,
        )
    });
    Ok(known.collect())
}

/// The requests for some parts, which ascend. Neighbours share a request.
fn joined(rank: usize, head: &Arc<Head>, parts: &[usize]) -> Result<Vec<PageRequest>, ColdFailure> {
    let mut requests = Vec::new();
    for mut run in parts.chunk_by(|part, next| part + 1 == *next) {
        while let Some((first, last)) = run.first().zip(run.last()) {
            let request = head.page_request(*first..=*last, SERIES_COLD_REQUEST_BYTES)?;
            let (read, rest) = run.split_at(request.piece_count().clamp(1, run.len()));
            let places = read.iter().map(|part| Place {
                rank,
                head: Arc::clone(head),
                part: *part,
            });
            requests.push((places.collect(), head.entry.id.clone(), request));
            run = rest;
        }
    }
    Ok(requests)
}

/// Removes the first requests, as many as run together.
fn next_round(requests: &mut VecDeque<PageRequest>) -> Vec<PageRequest> {
    let (mut round, mut bytes) = (Vec::new(), 0);
    while round.len() < COLD_REQUESTS_AT_ONCE
        && bytes < SERIES_COLD_ROUND_BYTES
        && let Some(request) = requests.pop_front()
    {
        bytes += request.2.bytes();
        round.push(request);
    }
    round
}
