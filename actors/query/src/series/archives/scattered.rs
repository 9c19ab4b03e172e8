//! Traces with spans in several places. They count once the other parts have been read.

use std::collections::BTreeMap;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::MessageRows;
use spandrel_storage::page::{EncodedPage, PageReader, PlacedFragment};
use xxhash_rust::xxh3::xxh3_64;

use super::list::Place;
use crate::cold::page::visit_fragments;
use crate::cold::reads::ColdFailure;
use crate::limits::{MAX_GROUP_BYTES, STEP_TRACES};
use crate::paid::Paid;
use crate::series::partial::{Fault, PartialResult};
use crate::series::scan::{Scan, Starts};
use crate::series::whole::{WeighedTrace, count_whole, locate};

/// The order in which archived fragments count a span that they share: the rank of the archive, whether it is no
/// original, its part, and its first row.
pub(super) type Order = (usize, bool, usize, u32);

pub(super) fn order(place: &Place, fragment: &PlacedFragment, is_original: bool) -> Order {
    (place.rank, !is_original, place.part, fragment.first_row)
}

pub(super) type SpanHashes = HashSet<u64, FixedState>;

/// A trace, or one of its fragments.
pub(super) struct Scattered {
    trace: WeighedTrace,
    /// The parts that were not read yet.
    places: Vec<Place>,
    /// The starts of the spans that are missing if it cannot be counted.
    pub(super) starts: Starts,
    /// For aggregations on columns: the one fragment that is counted, and the spans that count elsewhere.
    fragment: Option<(Order, SpanHashes)>,
}

impl Scattered {
    /// A trace for the aggregations that need it whole.
    pub(super) fn whole(trace: WeighedTrace, places: Vec<Place>, starts: Starts) -> Self {
        Self {
            trace,
            places,
            starts,
            fragment: None,
        }
    }

    /// A fragment for the other aggregations. `elsewhere` has the spans that the journal and the blocks have.
    pub(super) fn fragment(
        trace: WeighedTrace,
        places: Vec<Place>,
        starts: Starts,
        (order, elsewhere): (Order, SpanHashes),
    ) -> Self {
        Self {
            fragment: Some((order, elsewhere)),
            ..Self::whole(trace, places, starts)
        }
    }

    pub(super) fn needs(&self, place: &Place) -> bool {
        self.places.iter().any(|one| one.key() == place.key())
    }

    fn memory_bytes(&self) -> usize {
        let elsewhere = self.fragment.as_ref();
        size_of::<Self>()
            + self.trace.memory_bytes()
            + self.places.capacity() * size_of::<Place>()
            + elsewhere.map_or(0, |(_, hashes)| hashes.allocation_size())
    }
}

/// Traces that wait for parts, with their credit.
pub(super) struct Backlog {
    traces: Vec<Scattered>,
    bytes: usize,
    memory: Paid,
}

impl Backlog {
    pub(super) fn new(scan: &Scan) -> Result<Self, PortError> {
        Ok(Self {
            traces: Vec::new(),
            bytes: 0,
            memory: Paid::for_scan(&scan.shared, 0)?,
        })
    }

    pub(super) fn extend(
        &mut self,
        traces: impl IntoIterator<Item = Scattered>,
    ) -> Result<(), PortError> {
        for trace in traces {
            self.bytes += trace.memory_bytes();
            self.traces.push(trace);
        }
        self.memory.resize(self.bytes)
    }

    /// Whether it should be counted before more is added.
    pub(super) fn is_full(&self) -> bool {
        self.traces.len() >= STEP_TRACES || self.bytes >= MAX_GROUP_BYTES
    }

    /// Removes as many traces as one step counts; `None` if it is empty.
    pub(super) fn batch(&mut self, scan: &Scan) -> Result<Option<Self>, PortError> {
        if self.traces.is_empty() {
            return Ok(None);
        }
        let first = self.traces.len().saturating_sub(STEP_TRACES);
        let traces = self.traces.split_off(first);
        let bytes = traces.iter().map(Scattered::memory_bytes).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
        self.memory.resize(self.bytes)?;
        let mut batch = Self::new(scan)?;
        batch.extend(traces).map(|()| Some(batch))
    }

    /// The parts that it waits for.
    pub(super) fn places(&self) -> Vec<Place> {
        let places = self.traces.iter().flat_map(|trace| &trace.places);
        let places: BTreeMap<_, _> = places.map(|place| (place.key(), place)).collect();
        places.into_values().cloned().collect()
    }

    /// Adds the spans of a part. If it cannot be read, the traces that need it are left out.
    pub(super) fn add_part(
        &mut self,
        scan: &Scan,
        (place, page): (&Place, Result<EncodedPage, ColdFailure>),
        partial: &mut PartialResult,
    ) -> Result<(), PortError> {
        let raw_bytes = place
            .head
            .parts
            .get(place.part)
            .map_or(0, |it| it.raw_bytes);
        let _memory = Paid::for_scan(
            &scan.shared,
            usize::try_from(raw_bytes).unwrap_or(usize::MAX),
        )?;
        if let Err(failure) = page.and_then(|page| absorb(&mut self.traces, place, &page)) {
            self.leave_out(&|trace| trace.needs(place), &failure, partial);
        }
        self.bytes = self.traces.iter().map(Scattered::memory_bytes).sum();
        self.memory.resize(self.bytes)
    }

    /// Removes some traces, and notes them for the receipt.
    pub(super) fn leave_out(
        &mut self,
        is_left_out: &dyn Fn(&Scattered) -> bool,
        failure: &ColdFailure,
        partial: &mut PartialResult,
    ) {
        for trace in self.traces.extract_if(.., |trace| is_left_out(trace)) {
            partial.gaps.cold(trace.starts, failure.clone());
        }
    }

    /// Counts the traces, whose parts have all been added.
    pub(super) fn count(
        &mut self,
        scan: &Scan,
        live: &SpanHashes,
        partial: &mut PartialResult,
    ) -> Result<(), Fault> {
        let (mut rows, mut owners) = (MessageRows::default(), Vec::new());
        for Scattered {
            trace, fragment, ..
        } in &self.traces
        {
            let Some((_, elsewhere)) = fragment else {
                continue;
            };
            for (context, span) in trace.whole.spans.iter() {
                let hash = xxh3_64(span);
                if !elsewhere.contains(&hash) && !live.contains(&hash) {
                    rows.push(&context, span);
                    owners.push((trace.trace_id, trace.probability));
                }
            }
        }
        partial.add_messages(scan, &mut rows, (&owners, 1.0))?;
        drop(rows);
        let whole = self.traces.drain(..).filter(|one| one.fragment.is_none());
        let whole = Vec::from_iter(whole.map(|one| one.trace));
        if whole.is_empty() {
            return Ok(());
        }
        let keys = Vec::from_iter(whole.iter().map(|trace| (trace.shard, trace.trace_id)));
        let stored = locate(scan, &keys, &scan.surroundings())?;
        count_whole(scan, whole, &stored, partial)
    }
}

/// Gives the spans of a part to the traces that need it.
pub(super) fn absorb(
    traces: &mut [Scattered],
    place: &Place,
    page: &EncodedPage,
) -> Result<(), ColdFailure> {
    let mut needing: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (at, one) in traces
        .iter()
        .enumerate()
        .filter(|(_, one)| one.needs(place))
    {
        needing.entry(one.trace.trace_id).or_default().push(at);
    }
    if needing.is_empty() {
        return Ok(());
    }
    let marks = PageReader::open(&page.bytes)?.marks()?.unwrap_or_default();
    let (mut fragments, mut readers) = (Vec::new(), Vec::new());
    for (at, fragment) in page.fragments.iter().enumerate() {
        if let Some(needing) = needing.get(&fragment.head.trace_id) {
            let is_original = marks.get(at).is_some_and(|mark| mark.is_original);
            fragments.push(fragment);
            readers.push((order(place, fragment, is_original), needing));
        }
    }
    visit_fragments(page, &fragments, None, &mut |at, context, span| {
        let Some((order, needing)) = readers.get(at) else {
            return;
        };
        for &at in *needing {
            let Some(Scattered {
                trace, fragment, ..
            }) = traces.get_mut(at)
            else {
                continue;
            };
            match fragment {
                Some((own, elsewhere)) if *order < *own => {
                    elsewhere.insert(xxh3_64(span));
                }
                Some((own, _)) if *order > *own => {}
                _ => {
                    trace.push(context, span);
                }
            }
        }
    })?;
    for trace in traces {
        trace.places.retain(|one| one.key() != place.key());
    }
    Ok(())
}
