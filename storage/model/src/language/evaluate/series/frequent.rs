//! Counts of the most frequent keys on the two sides of a comparison, in bounded memory.
//!
//! This is lossy counting: a key that is new starts with the greatest weight that a dropped one may have had. So a key
//! that becomes frequent late still stays, and one with more than a `keep`th of a side's weight is never dropped.

use std::hash::Hash;

use foldhash::fast::FixedState;
use indexmap::IndexMap;
use smallvec::{SmallVec, smallvec};

use super::SeriesError;
use super::codec::{Reader, put_number};
use super::keys::{ALLOCATION_BYTES, value_bytes};
use super::sums::add_pair;
use crate::query::{Field, Value};
use crate::varint::put_varint;

/// A number for the baseline and one for the selection.
pub(super) type BySide = [f64; 2];

/// What can be counted.
pub(super) trait Key: Hash + Eq + Clone {
    /// Its memory outside itself in bytes.
    fn heap_bytes(&self) -> usize;
}

impl Key for Value {
    fn heap_bytes(&self) -> usize {
        value_bytes(self) - size_of::<Self>()
    }
}

impl Key for Field {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Attribute(_, key) => ALLOCATION_BYTES + key.len(),
            _ => 0,
        }
    }
}

/// What is known of one key.
#[derive(Debug, Clone)]
pub(super) struct Entry<T> {
    /// The weight in each step since the key was last added.
    pub(super) counts: SmallVec<[BySide; 1]>,
    /// The key has not had more weight than this.
    bound: BySide,
    pub(super) inner: T,
}

impl<T> Entry<T> {
    pub(super) fn count(&mut self, step: u32, side: usize, weight: f64) {
        let mut weights = BySide::default();
        weights[side % 2] = weight;
        if let Some(counts) = self.counts.get_mut(step as usize) {
            add_pair(counts, weights);
            add_pair(&mut self.bound, weights);
        }
    }

    /// The weight of all steps.
    pub(super) fn total(&self, side: usize) -> f64 {
        self.counts.iter().map(|counts| counts[side % 2]).sum()
    }
}

/// Keys with their counts, and with a `T` each.
#[derive(Debug, Clone)]
pub(super) struct Frequent<K, T> {
    pub(super) entries: IndexMap<K, Entry<T>, FixedState>,
    /// No key without an entry has had more weight than this.
    floor: BySide,
    bytes: usize,
}

impl<K, T> Default for Frequent<K, T> {
    fn default() -> Self {
        Self {
            entries: IndexMap::default(),
            floor: BySide::default(),
            bytes: 0,
        }
    }
}

impl<K: Key, T: Default> Frequent<K, T> {
    /// Calls `change` with the entry of a key, which it gets unless it has one.
    pub(super) fn update<R>(
        &mut self,
        key: &K,
        steps: usize,
        change: impl FnOnce(&mut Entry<T>) -> R,
    ) -> R {
        if let Some(entry) = self.entries.get_mut(key) {
            return change(entry);
        }
        self.bytes += Self::entry_bytes(key, steps);
        change(self.entries.entry(key.clone()).or_insert(Entry {
            counts: smallvec![BySide::default(); steps],
            bound: self.floor,
            inner: T::default(),
        }))
    }

    /// Whether keys were dropped, so that counts may be too low.
    pub(super) fn has_dropped(&self) -> bool {
        self.floor != BySide::default()
    }

    /// Whether it has so many more keys than `keep` for each side that dropping them is worth the time.
    pub(super) fn is_crowded(&self, keep: usize) -> bool {
        self.entries.len() > 3 * keep
    }

    /// Drops all but the `keep` heaviest keys of each side. Of equal ones the oldest stay.
    pub(super) fn prune(&mut self, keep: usize) {
        if self.entries.len() <= keep {
            return;
        }
        let mut stays = vec![false; self.entries.len()];
        for side in 0..2 {
            let bounds = self.entries.values().map(|entry| entry.bound[side]);
            let mut ranked: Vec<_> = bounds.enumerate().filter(|it| it.1 > 0.0).collect();
            if ranked.len() > keep {
                ranked.select_nth_unstable_by(keep, |a, b| b.1.total_cmp(&a.1).then(a.0.cmp(&b.0)));
            }
            for (index, _) in ranked.into_iter().take(keep) {
                stays[index] = true;
            }
        }
        let mut stays = stays.into_iter();
        self.entries.retain(|key, entry| {
            let stays = stays.next() == Some(true);
            if !stays {
                self.floor = [0, 1].map(|side| self.floor[side].max(entry.bound[side]));
                self.bytes -= Self::entry_bytes(key, entry.counts.len());
            }
            stays
        });
        self.entries.shrink_to(2 * self.entries.len());
    }

    pub(super) fn merge(&mut self, other: Self, merge_inner: impl Fn(&mut T, T)) {
        for (key, entry) in &mut self.entries {
            if !other.entries.contains_key(key) {
                add_pair(&mut entry.bound, other.floor);
            }
        }
        for (key, other) in other.entries {
            self.update(&key, other.counts.len(), |entry| {
                for (counts, more) in entry.counts.iter_mut().zip(other.counts) {
                    add_pair(counts, more);
                }
                add_pair(&mut entry.bound, other.bound);
                merge_inner(&mut entry.inner, other.inner);
            });
        }
        add_pair(&mut self.floor, other.floor);
    }

    /// The memory of an entry in bytes. The table may be half empty, and its hashes and indexes take about as much as
    /// the counts of one step, which need no allocation.
    pub(super) fn entry_bytes(key: &K, steps: usize) -> usize {
        let counts = ALLOCATION_BYTES + steps * size_of::<BySide>();
        2 * size_of::<(K, Entry<T>)>() + key.heap_bytes() + counts
    }

    /// Its memory in bytes, without what each `T` points to. The least table has room for 4 entries.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + 4 * size_of::<(K, Entry<T>)>()
    }

    pub(super) fn encode(
        &self,
        out: &mut Vec<u8>,
        put_key: fn(&mut Vec<u8>, &K),
        put_inner: impl Fn(&mut Vec<u8>, &T),
    ) {
        self.floor.iter().for_each(|it| put_number(out, *it));
        put_varint(out, self.entries.len() as u64);
        for (key, entry) in &self.entries {
            put_key(out, key);
            let numbers = entry.bound.iter().chain(entry.counts.as_flattened());
            numbers.for_each(|it| put_number(out, *it));
            put_inner(out, &entry.inner);
        }
    }

    /// Takes its memory from `memory`, and fails if that is too little.
    pub(super) fn decode(
        reader: &mut Reader<'_>,
        (steps, memory): (usize, &mut usize),
        read_key: fn(&mut Reader<'_>) -> Result<K, SeriesError>,
        read_inner: impl Fn(&mut Reader<'_>, &mut usize) -> Result<T, SeriesError>,
    ) -> Result<Self, SeriesError> {
        let pair = |reader: &mut Reader<'_>| Ok([reader.weight()?, reader.weight()?]);
        let take = |memory: &mut usize, bytes| {
            let left = memory.checked_sub(bytes).ok_or(SeriesError::Damaged);
            left.map(|left| *memory = left)
        };
        let mut decoded = Self {
            floor: pair(reader)?,
            ..Self::default()
        };
        take(memory, decoded.memory_bytes())?;
        for _ in 0..reader.varint()? {
            let key = read_key(reader)?;
            take(memory, Self::entry_bytes(&key, steps))?;
            decoded.bytes += Self::entry_bytes(&key, steps);
            let entry = Entry {
                bound: pair(reader)?,
                counts: (0..steps)
                    .map(|_| pair(reader))
                    .collect::<Result<_, SeriesError>>()?,
                inner: read_inner(reader, memory)?,
            };
            if decoded.entries.insert(key, entry).is_some() {
                return Err(SeriesError::Damaged);
            }
        }
        Ok(decoded)
    }
}
