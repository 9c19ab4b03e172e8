//! `topk` and `bottomk` over more series than an answer may have: exact, in bounded memory, and in as many passes as it takes.
//!
//! A pass holds the samples whose hashes lie in a range. Whenever they outgrow its memory, it gives up the upper half of that
//! range, and the next pass begins there. So each sample is whole in exactly one pass, of which only the winners are kept.

use std::collections::BinaryHeap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

use super::SeriesError;
use super::codec::{Reader, checked, put_value};
use super::hits::Measured;
use super::keys::key_of;
use super::sums::{NOWHERE, Sums};
use crate::evaluate::Column;
use crate::limits::{MAX_LABEL_BYTES, MAX_RANKING_BYTES};
use crate::query::{Function, Rank, Value};
use crate::splitmix::mix;
use crate::varint::put_varint;

/// The samples of one pass. The name of a sample is the encoding of its step and its labels.
#[derive(Debug, Clone)]
pub(super) struct Ranking {
    function: Arc<Function>,
    /// The numbers of steps and of labels.
    shape: (usize, usize),
    hashes: RangeInclusive<u32>,
    /// All names, one after the other.
    names: Vec<u8>,
    /// The end of each name.
    ends: Vec<u32>,
    /// The hash and the place of each sample.
    places: HashTable<(u32, u32)>,
    sums: Sums,
}

/// The hash of a name, which is the same on all nodes.
fn hash_of(name: &[u8]) -> u32 {
    (xxh3_64(name) >> 32) as u32
}

impl Ranking {
    pub(super) fn new(
        function: &Arc<Function>,
        shape: (usize, usize),
        hashes: RangeInclusive<u32>,
    ) -> Self {
        Self {
            function: Arc::clone(function),
            shape,
            hashes,
            names: Vec::new(),
            ends: Vec::new(),
            places: HashTable::new(),
            sums: Sums::new(function),
        }
    }

    /// The first hash of the next pass; `None` if this is the last one.
    pub(super) fn next_pass(&self) -> Option<u32> {
        self.hashes.end().checked_add(1)
    }

    fn name(&self, place: usize) -> &[u8] {
        let start = place.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.names[start as usize..self.ends[place] as usize]
    }

    /// The place of a sample, which it gets unless it has one or belongs to another pass.
    fn place(&mut self, name: &[u8]) -> usize {
        let hash = hash_of(name);
        if !self.hashes.contains(&hash) {
            return NOWHERE;
        }
        let is_it = |known: &(u32, u32)| known.0 == hash && self.name(known.1 as usize) == name;
        if let Some((_, place)) = self.places.find(mix(hash.into()), is_it) {
            return *place as usize;
        }
        self.names.extend_from_slice(name);
        // Fits: a pass has far less than 4 GiB.
        let [place, end] =
            [self.ends.len(), self.names.len()].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        self.ends.push(end);
        self.places
            .insert_unique(mix(hash.into()), (hash, place), |it| mix(it.0.into()));
        place as usize
    }

    /// `columns` has the labels of the hits.
    pub(super) fn add(
        &mut self,
        columns: &[Column],
        Measured { hits, numbers, .. }: &Measured,
    ) -> Result<(), SeriesError> {
        let (mut name, mut places) = (Vec::new(), Vec::with_capacity(hits.len()));
        for (step, hit) in hits.steps.iter().zip(0..) {
            name.clear();
            put_varint(&mut name, (*step).into());
            for label in key_of(columns, hit) {
                put_value(&mut name, label);
            }
            // One long value of a resource may belong to each hit.
            if self.names.len() + name.len() > 2 * MAX_RANKING_BYTES {
                return Err(SeriesError::LabelsTooLarge);
            }
            places.push(self.place(&name));
        }
        self.sums.grow(self.ends.len());
        self.sums.add(&hits.weights, places.into_iter(), numbers)?;
        self.fit()
    }

    /// Adds other spans of the same pass. It then has only the hashes that both have kept.
    pub(super) fn merge(&mut self, mut other: Self) -> Result<(), SeriesError> {
        // The one with fewer hashes takes the other, and of equal ones the larger.
        if (other.hashes.end(), self.ends.len()) < (self.hashes.end(), other.ends.len()) {
            std::mem::swap(self, &mut other);
        }
        self.take(other, |_| true)?;
        self.fit()
    }

    /// Adds the samples at some places of another one.
    fn take(&mut self, other: Self, is_wanted: impl Fn(usize) -> bool) -> Result<(), SeriesError> {
        let place = |at| {
            if is_wanted(at) {
                self.place(other.name(at))
            } else {
                NOWHERE
            }
        };
        let places = Vec::from_iter((0..other.ends.len()).map(place));
        self.sums.grow(self.ends.len());
        self.sums.merge(other.sums, places.into_iter())
    }

    fn narrow(
        &mut self,
        hashes: RangeInclusive<u32>,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<(), SeriesError> {
        let all = std::mem::replace(self, Self::new(&self.function, self.shape, hashes));
        self.take(all, is_wanted)
    }

    fn fit(&mut self) -> Result<(), SeriesError> {
        while self.memory_bytes() > MAX_RANKING_BYTES {
            let (first, last) = self.hashes.clone().into_inner();
            if first == last {
                return Err(SeriesError::LabelsTooLarge);
            }
            self.narrow(first..=first.midpoint(last), |_| true)?;
        }
        Ok(())
    }

    /// Keeps the winners of each step among its samples and the winners of the `earlier` passes. Among equals the first labels win.
    pub(super) fn keep_winners(
        &mut self,
        earlier: Option<Self>,
        (rank, count): (Rank, usize),
    ) -> Result<(), SeriesError> {
        self.hashes = 0..=*self.hashes.end();
        if let Some(earlier) = earlier {
            self.take(earlier, |_| true)?;
        }
        // Each heap has the worst of its step on top.
        let mut steps: Vec<BinaryHeap<(Value, Vec<Value>, usize)>> =
            vec![BinaryHeap::new(); self.shape.0];
        for place in (0..self.ends.len()).filter(|place| self.value(*place).is_finite()) {
            let order = Value::Float(match rank {
                Rank::Top => 0.0 - self.value(place),
                Rank::Bottom => 0.0 + self.value(place),
            });
            let mut name = Reader(self.name(place));
            let best = &mut steps[name.count(self.shape.0 - 1)?];
            if best.len() < count || best.peek().is_some_and(|worst| order <= worst.0) {
                best.push((order, name.values(self.shape.1)?, place));
                if best.len() > count {
                    best.pop();
                }
            }
        }
        let mut has_won = vec![false; self.ends.len()];
        steps
            .into_iter()
            .flatten()
            .for_each(|(.., place)| has_won[place] = true);
        self.narrow(self.hashes.clone(), |place| has_won[place])?;
        if self.names.len() > MAX_LABEL_BYTES {
            return Err(SeriesError::LabelsTooLarge);
        }
        Ok(())
    }

    /// The share of its quantile, if it has one.
    pub(super) fn share(&self) -> Option<f64> {
        let Function::Quantiles(_, shares) = &*self.function else {
            return None;
        };
        Some(shares.first()?.get())
    }

    fn value(&self, place: usize) -> f64 {
        self.sums
            .value(place, &self.function, self.share().unwrap_or(0.0))
    }

    /// The step, the labels and the value of each sample.
    pub(super) fn samples(
        &self,
    ) -> impl Iterator<Item = Result<(usize, Vec<Value>, f64), SeriesError>> {
        (0..self.ends.len()).map(|place| {
            let mut name = Reader(self.name(place));
            Ok((
                name.count(self.shape.0 - 1)?,
                name.values(self.shape.1)?,
                self.value(place),
            ))
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.names.capacity()
            + self.ends.capacity() * size_of::<u32>()
            + self.places.allocation_size()
            + self.sums.memory_bytes()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.hashes.end().to_le_bytes());
        put_varint(out, self.ends.len() as u64);
        out.extend(&self.names);
        self.sums.encode(out);
    }

    /// Reads the samples of the same pass into an empty one.
    pub(super) fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), SeriesError> {
        self.hashes = *self.hashes.start()..=u32::from_le_bytes(reader.array()?);
        checked(!self.hashes.is_empty())?;
        for expected in 0..reader.count(MAX_RANKING_BYTES)? {
            let rest = reader.0;
            reader.count(self.shape.0 - 1)?;
            reader.values(self.shape.1)?;
            checked(self.place(&rest[..rest.len() - reader.0.len()]) == expected)?;
            checked(self.memory_bytes() <= 2 * MAX_RANKING_BYTES)?;
        }
        self.sums.decode(reader, self.ends.len())
    }
}
