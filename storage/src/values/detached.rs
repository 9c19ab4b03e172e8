//! Runs for archives. Their groups lie in an object store, and the head of the archive has their descriptions and
//! positions, so a lookup takes one request for each group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::Bucket;
use spandrel_model::varint::put_varint;

use super::group::Group;
use super::hash::ValueHasher;
use super::id_layout::IdLayout;
use super::limits::{ID_HASH_BITS, ID_RUN_STEP};
use super::lookup::Lookup;
use super::merge::{Merger, Source};
use super::omissions::{Omissions, TenantOmissions};
use super::run::{Coverage, Description, OpenRun, RunError, seed};
use super::run_file::Run;
use super::run_writer::{PageHashes, encode};
use crate::wire::{Wire, put_bytes};

/// A run without its groups.
///
/// Invariant: `positions` ascend from 0, and are one more than the groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DetachedRun {
    description: Description,
    positions: Vec<u64>,
}

/// Tells whether the bytes of a group are intact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupCheck {
    low_bits: u32,
    seed: u64,
}

impl GroupCheck {
    pub(crate) fn passes(self, bytes: &[u8]) -> bool {
        Group::read(bytes, self.low_bits, self.seed).is_some()
    }
}

impl DetachedRun {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.description.encode_fields());
        for pair in self.positions.windows(2) {
            if let [start, end] = pair {
                put_varint(out, end - start);
            }
        }
    }

    pub(crate) fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        let description = Description::decode(wire.minimal_bytes()?)?;
        let (mut positions, mut end) = (vec![0], 0u64);
        for _ in 0..description.layout.groups() {
            end = end.checked_add(wire.minimal_varint()?)?;
            positions.push(end);
        }
        Some(Self {
            description,
            positions,
        })
    }

    /// The number of its groups.
    pub(crate) fn groups(&self) -> u64 {
        self.description.layout.groups()
    }

    /// The number of its entries.
    pub(crate) fn entries(&self) -> u64 {
        let entries = self.description.pages.iter().map(|(_, entries)| *entries);
        entries.fold(0, u64::saturating_add)
    }

    /// The last page that it covers.
    pub(crate) fn covered(&self) -> u64 {
        self.description.coverage.up_to
    }

    /// The place of a group, from the start of the first one.
    pub(crate) fn range(&self, group: u64) -> Option<Range<u64>> {
        let at = usize::try_from(group).ok()?;
        Some(*self.positions.get(at)?..*self.positions.get(at.checked_add(1)?)?)
    }

    pub(crate) fn check(&self, group: u64) -> GroupCheck {
        GroupCheck {
            low_bits: self.description.layout.low_bits,
            seed: seed(self.description.number, group),
        }
    }

    /// The groups that [`Self::find`] reads.
    pub(crate) fn groups_for(&self, lookup: &Lookup) -> BTreeSet<u64> {
        let layout = self.description.layout;
        let omits = self.description.omissions.0.contains_key(&lookup.hasher);
        let mut hashes = Vec::new();
        for wanted in &lookup.attributes {
            hashes.extend(&wanted.hashes);
            if omits {
                hashes.extend(TenantOmissions::markers(lookup.hasher, wanted));
            }
        }
        let group = |hash| layout.kept(hash) >> (layout.hash_bits - layout.group_bits);
        hashes.into_iter().map(group).collect()
    }

    /// The covered pages that may have all attributes of a lookup. `None` if a group is missing or damaged.
    pub(crate) fn find(&self, lookup: &Lookup, groups: &BTreeMap<u64, Bytes>) -> Option<Vec<u64>> {
        OpenRun::Groups(groups)
            .pages(&self.description, lookup)
            .ok()
    }

    /// The layout of a run of ids.
    pub(crate) fn id_layout(&self) -> IdLayout {
        IdLayout {
            bits: self.description.layout,
            number: self.description.number,
        }
    }

    /// The number of the places that its entries name.
    pub(crate) fn places(&self) -> u64 {
        self.description.pages.len() as u64
    }

    /// The page at a place.
    pub(crate) fn page_at(&self, place: u64) -> Option<u64> {
        let (page, _) = self.description.pages.get(usize::try_from(place).ok()?)?;
        Some(*page)
    }
}

/// The runs of a block at one time. Their files stay while they are held.
#[derive(Debug, Clone, Default)]
pub struct HeldRuns(pub(super) Vec<Arc<Run>>);

impl HeldRuns {
    /// Begins a run with the entries of some pages of one tenant; `None` if no page is covered.
    pub(crate) fn copy(&self, tenant: ValueHasher, pages: &dyn Fn(u64) -> bool) -> Option<RunCopy> {
        let mut copy = RunCopy::new(self.0.clone(), pages, true)?;
        copy.merger.keep_omissions_of(tenant);
        Some(copy)
    }
}

/// Merges runs into one, and hands out its groups one by one.
pub(crate) struct RunCopy {
    runs: Vec<Arc<Run>>,
    merger: Merger<Vec<u8>>,
}

impl RunCopy {
    fn new(runs: Vec<Arc<Run>>, pages: &dyn Fn(u64) -> bool, finished: bool) -> Option<Self> {
        let descriptions: Vec<_> = runs.iter().map(|run| &run.description).collect();
        let merger = Merger::new(&descriptions, 0, pages, finished, Vec::new()).ok()?;
        Some(Self { runs, merger })
    }

    /// The next group; `None` after the last one.
    pub(crate) fn next_group(&mut self) -> std::io::Result<Option<Vec<u8>>> {
        let sources: Result<Vec<_>, _> = self.runs.iter().map(|run| Source::of(run)).collect();
        match self.merger.step(&sources?) {
            Ok(has_written) => Ok(has_written.then(|| std::mem::take(self.merger.out()))),
            Err(RunError::Io(error)) => Err(error),
            Err(error) => Err(std::io::Error::other(error)),
        }
    }

    pub(crate) fn finish(self) -> DetachedRun {
        let (description, positions) = self.merger.detach();
        DetachedRun {
            description,
            positions,
        }
    }
}

/// Gathers the hashes of the trace ids on pages. It encodes them in steps, so that an id takes four bytes of memory.
#[derive(Debug, Default)]
pub(crate) struct IdRunBuilder {
    runs: Vec<Arc<Run>>,
    pages: Vec<PageHashes>,
    hashes: usize,
}

impl IdRunBuilder {
    /// Adds a page with a higher number than those before.
    pub(crate) fn add(&mut self, page: u64, hashes: Vec<u64>) -> std::io::Result<()> {
        if self.hashes >= ID_RUN_STEP {
            self.encode()?;
        }
        self.hashes += hashes.len();
        let hashes = Some(hashes);
        self.pages.push(PageHashes { page, hashes });
        Ok(())
    }

    fn encode(&mut self) -> std::io::Result<()> {
        let coverage = Coverage {
            bucket: Bucket(0),
            block_id: 0,
            after: 0,
            up_to: self.pages.last().map_or(0, |last| last.page),
        };
        let (bytes, description) = encode(
            (coverage, 0),
            ID_HASH_BITS,
            &self.pages,
            Omissions::default(),
        )?;
        self.runs.push(Arc::new(Run::in_memory(bytes, description)));
        (self.pages, self.hashes) = (Vec::new(), 0);
        Ok(())
    }

    pub(crate) fn finish(mut self) -> std::io::Result<RunCopy> {
        self.encode()?;
        let copy = RunCopy::new(self.runs, &|_| true, false);
        copy.ok_or_else(|| std::io::Error::other("there is no run of ids"))
    }
}
