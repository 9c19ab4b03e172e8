//! Counts the archived fragments that may repeat spans of another place. Only the hashes of their spans are held, so a trace
//! of any size can be counted.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_storage::block::Counting;
use spandrel_storage::page::{EncodedPage, PageError, PageReader, PlacedFragment};
use xxhash_rust::xxh3::xxh3_64;

use super::counter::{Counter, Waiting};
use super::{Scan, SpanSink};
use crate::coverage::{Fault, Gap};
use crate::paid::Paid;
use crate::store::archives::parts::{ArchiveKey, Loaded, Place};
use crate::store::traces::by_part;
use crate::store::traces::whole::fragments_in;

/// The order in which archived fragments count a span that they share: their archive, whether they are no originals, their
/// part, and their first row.
type Order = (ArchiveKey, bool, usize, u32);

fn order_of(place: &Place, fragment: &PlacedFragment, is_original: bool) -> Order {
    (place.key().0, !is_original, place.part, fragment.first_row)
}

/// An archived fragment whose spans count unless an earlier place has them.
pub(crate) struct HeldFragment {
    pub(crate) place: Place,
    pub(crate) fragment: PlacedFragment,
    pub(crate) is_original: bool,
}

impl HeldFragment {
    fn order(&self) -> Order {
        order_of(&self.place, &self.fragment, self.is_original)
    }
}

/// The hashes of the spans that some traces have in archives.
struct Hashes {
    /// The first fragment with each span.
    first: HashMap<u64, Order, FixedState>,
    /// The spans of each held fragment, by their rows. A fragment is absent if a part of its trace cannot be read.
    held: BTreeMap<Order, Vec<u64>>,
    memory: Paid,
}

impl<Sink: SpanSink> Counter<Sink> {
    /// Counts those spans of the held fragments that no earlier place has.
    pub(super) fn count_fragments(
        &mut self,
        traces: &[Waiting],
        loaded: &Loaded,
    ) -> Result<(), Fault> {
        let scan = Arc::clone(&self.scan);
        let hashes = Hashes::read(&scan, traces, loaded)?;
        let (stored, live) = (scan.stored_hashes(traces)?, scan.live.get());
        let is_repeated = |hash: &u64, own: &HeldFragment| {
            hashes.first.get(hash) != Some(&own.order())
                || stored.contains(hash)
                || live.is_some_and(|live| live.spans.contains(hash))
        };
        let mut held = Vec::from_iter(traces.iter().filter_map(|one| {
            let own = one.fragment.as_ref()?;
            Some((own, one, hashes.held.get(&own.order())?))
        }));
        held.sort_by_key(|(own, ..)| (own.place.key(), own.fragment.first_row));
        for of_page in held.chunk_by(|one, next| one.0.place.key() == next.0.place.key()) {
            let (mut fragments, mut counting) = (Vec::new(), Counting::default());
            for (own, one, spans) in of_page {
                fragments.push((own.fragment, None));
                counting.probabilities.push(one.probability);
                let rows = (own.fragment.first_row..).zip(*spans);
                let repeated = rows.filter(|(_, hash)| is_repeated(hash, own));
                counting.repeated.extend(repeated.map(|(row, _)| row));
            }
            let (own, one, _) = of_page[0];
            self.count_held(
                loaded.page(&own.place)?,
                &scan.weights(&fragments, counting, one.factor),
            )?;
        }
        Ok(())
    }
}

impl Hashes {
    fn read(scan: &Scan, traces: &[Waiting], loaded: &Loaded) -> Result<Self, Fault> {
        let own = || traces.iter().filter_map(|one| one.fragment.as_ref());
        let rows: usize = own().map(|one| one.fragment.rows as usize).sum();
        let room =
            |one: &HeldFragment| (one.order(), Vec::with_capacity(one.fragment.rows as usize));
        let mut hashes = Self {
            memory: Paid::for_scan(&scan.store.shared, rows * size_of::<u64>())?,
            first: HashMap::default(),
            held: own().map(room).collect(),
        };
        let located = Vec::from_iter(traces.iter().map(|one| &one.located));
        for (place, owners) in by_part(&located) {
            let mut distinct = owners.clone();
            distinct.sort_by_key(|at| located[*at].key());
            distinct.dedup_by_key(|at| located[*at].key());
            let read = loaded.page(place).and_then(|page| {
                let (_, fragments) = fragments_in(page, &located, &distinct);
                hashes.add(place, page, &fragments).map_err(Gap::unreadable)
            });
            for (at, gap) in owners.into_iter().zip(read.err().iter().cycle()) {
                scan.store.note_of(gap.clone(), located[at]);
                if let Some(own) = &traces[at].fragment {
                    hashes.held.remove(&own.order());
                }
            }
            let bytes = hashes.first.allocation_size() + rows * size_of::<u64>();
            hashes.memory.resize(bytes)?;
        }
        Ok(hashes)
    }

    /// Adds the spans of some fragments of a part.
    fn add(
        &mut self,
        place: &Place,
        page: &EncodedPage,
        fragments: &[&PlacedFragment],
    ) -> Result<(), PageError> {
        let marks = PageReader::open(&page.bytes)?.marks()?.unwrap_or_default();
        page.visit(fragments, None, &mut |at, _, span| {
            let number = page
                .fragments
                .partition_point(|one| one.first_row < fragments[at].first_row);
            let is_original = marks.get(number).is_some_and(|mark| mark.is_original);
            let (hash, order) = (xxh3_64(span), order_of(place, fragments[at], is_original));
            let first = self.first.entry(hash).or_insert(order);
            *first = order.min(*first);
            if let Some(spans) = self.held.get_mut(&order) {
                spans.push(hash);
            }
        })
    }
}
