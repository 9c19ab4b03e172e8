//! Chooses exemplars. The range is divided into one slot for each exemplar that is wanted. In a slot, a hash puts the
//! series in an order, so that small series get as many exemplars as large ones, and the first few keep their best span.
//! The choice does not depend on the order in which spans are offered.

use super::SeriesError;
use super::codec::{Reader, checked, put_number};
use super::hits::{Groups, Hit, Intervals, at, duration};
use super::keys::{ALLOCATION_BYTES, Keys};
use crate::evaluate::SpanRows;
use crate::ids::{SpanId, TraceId, UnixNanos};
use crate::limits::{EXEMPLAR_CANDIDATES, MAX_EXEMPLARS};
use crate::query::{Function, Statistic};
use crate::series::{Exemplar, Steps};
use crate::splitmix::mix;
use crate::varint::put_varint;

/// The span that stands for a series in a slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) series: u32,
    /// The place of the series in the order of the slot.
    order: u64,
    /// Its value is in nanoseconds if it is a duration.
    pub(super) exemplar: Exemplar,
}

/// Which span of a series and slot is the best.
#[derive(Debug, Clone, Copy)]
enum Preference {
    Least,
    Greatest,
    /// Any, by a hash: the exemplars are then a sample of the spans.
    Typical,
    /// The greatest in every second slot, because a sample seldom has a span behind a high quantile.
    Alternating,
}

impl Preference {
    /// The best span has the least rank.
    #[inline]
    fn rank(self, slot: u32, time: u64, value: f64) -> (u64, u64) {
        let bits = value.to_bits();
        let ascending = if value.is_sign_negative() {
            !bits
        } else {
            bits | 1 << 63
        };
        let rank = match self {
            Self::Least => ascending,
            Self::Greatest => !ascending,
            Self::Alternating if slot.is_multiple_of(2) => !ascending,
            Self::Typical | Self::Alternating => mix(time ^ bits),
        };
        (rank, time)
    }
}

/// The hits of one call, as the accumulator has grouped them.
pub(super) struct Offer<'a> {
    pub(super) hits: &'a [Hit],
    /// One for each hit, or none if no field is measured.
    pub(super) numbers: &'a [f64],
    pub(super) groups: &'a Groups,
    /// The series of each group.
    pub(super) series: &'a [u32],
    pub(super) traces: &'a dyn Fn(usize) -> TraceId,
}

/// The candidates of an aggregation.
#[derive(Debug, Clone)]
pub(super) struct Exemplars {
    intervals: Intervals,
    preference: Preference,
    /// Each is sorted by `order`.
    slots: Vec<Vec<Candidate>>,
    bytes: usize,
}

impl Exemplars {
    pub(super) fn new(function: &Function, steps: Steps, wanted: usize) -> Self {
        let count = wanted.min(MAX_EXEMPLARS);
        Self {
            intervals: Intervals::dividing(steps, count),
            preference: match function {
                Function::OverTime(Statistic::Min, _) => Preference::Least,
                Function::OverTime(Statistic::Max, _) => Preference::Greatest,
                Function::Quantiles(..) => Preference::Alternating,
                _ => Preference::Typical,
            },
            slots: vec![Vec::new(); count],
            bytes: count * (size_of::<Vec<Candidate>>() + ALLOCATION_BYTES),
        }
    }

    pub(super) fn slots(&self) -> &[Vec<Candidate>] {
        &self.slots
    }

    /// Whether a slot between these times, which the steps cover, has no candidate.
    pub(super) fn lacks(&self, from: u64, to: u64) -> bool {
        let slot = |time| self.intervals.of(time).unwrap_or(0) as usize;
        let slots = self.slots.get(slot(from)..=slot(to)).unwrap_or_default();
        slots.iter().any(Vec::is_empty)
    }

    /// Takes the hits that are better than its candidates. Ids are read only for those.
    pub(super) fn add(
        &mut self,
        rows: &mut dyn SpanRows,
        offer: &Offer<'_>,
        keys: &Keys,
    ) -> Result<(), SeriesError> {
        if self.slots.is_empty() {
            return Ok(());
        }
        let (starts, ends) = rows.times()?;
        let better = self.better(starts, ends, offer, keys);
        if better.is_empty() {
            return Ok(());
        }
        let span_ids = rows.span_ids()?;
        for (row, series, time, value) in better {
            let exemplar = Exemplar {
                trace_id: (offer.traces)(row as usize),
                span_id: at(span_ids, row),
                time: UnixNanos(time),
                value,
            };
            self.offer(series, exemplar, keys);
        }
        Ok(())
    }

    /// Row, series, start and value of the best hits of each series and slot that may become candidates.
    fn better(
        &self,
        starts: &[u64],
        ends: &[u64],
        offer: &Offer<'_>,
        keys: &Keys,
    ) -> Vec<(u32, u32, u64, f64)> {
        let slot_of = |hit: &Hit| self.intervals.of(at(starts, hit.row)).unwrap_or(0);
        let slots: Vec<u32> = offer.hits.iter().map(slot_of).collect();
        let mut groups = offer.groups.clone();
        groups.split(slots.iter().copied(), self.slots.len());
        let series_of = |hit: u32| at(offer.series, at(&offer.groups.of_hit, hit));
        // Grafana hides an exemplar with the value 0, so a span lasts at least a nanosecond here.
        let value_of = |index: u32, hit: &Hit| match offer.numbers.get(index as usize) {
            Some(number) => *number,
            None => duration(starts, ends, hit.row).max(1.0),
        };
        let rank_of = |index: u32, hit: &Hit| {
            let (slot, time) = (at(&slots, index), at(starts, hit.row));
            self.preference.rank(slot, time, value_of(index, hit))
        };
        let hits = || (0..).zip(offer.hits).zip(&groups.of_hit);
        let mut best = vec![(u64::MAX, u64::MAX); groups.firsts.len()];
        for ((index, hit), group) in hits() {
            if let Some(best) = best.get_mut(*group as usize) {
                *best = rank_of(index, hit).min(*best);
            }
        }
        let taken = groups.firsts.iter().zip(best).map(|(first, rank)| {
            let may = self.may_take(at(&slots, *first), series_of(*first), rank, keys);
            may.then_some(rank)
        });
        let taken: Vec<Option<(u64, u64)>> = taken.collect();
        if taken.iter().all(Option::is_none) {
            return Vec::new();
        }
        let found = hits().filter(|((index, hit), group)| {
            at(&taken, **group).is_some_and(|rank| rank == rank_of(*index, hit))
        });
        let described = found.map(|((index, hit), _)| {
            let time = at(starts, hit.row);
            (hit.row, series_of(index), time, value_of(index, hit))
        });
        described.collect()
    }

    fn may_take(&self, slot: u32, series: u32, rank: (u64, u64), keys: &Keys) -> bool {
        let Some(candidates) = self.slots.get(slot as usize) else {
            return false;
        };
        match candidates.iter().find(|known| known.series == series) {
            Some(Candidate { exemplar, .. }) => {
                rank <= self.preference.rank(slot, exemplar.time.0, exemplar.value)
            }
            None => candidates
                .get(EXEMPLAR_CANDIDATES - 1)
                .is_none_or(|last| order(keys, series, slot) < last.order),
        }
    }

    /// Takes a span if it is better than a candidate.
    pub(super) fn offer(&mut self, series: u32, exemplar: Exemplar, keys: &Keys) {
        let Some(slot) = self.intervals.of(exemplar.time.0) else {
            return;
        };
        let Some(candidates) = self.slots.get_mut(slot as usize) else {
            return;
        };
        let rank = |it: &Exemplar| {
            let rank = self.preference.rank(slot, it.time.0, it.value);
            (rank, it.trace_id, it.span_id)
        };
        if let Some(known) = candidates.iter_mut().find(|known| known.series == series) {
            known.exemplar = std::cmp::min_by_key(known.exemplar, exemplar, rank);
            return;
        }
        let order = order(keys, series, slot);
        let place = candidates.partition_point(|known| known.order <= order);
        if place < EXEMPLAR_CANDIDATES {
            let capacity = candidates.capacity();
            candidates.truncate(EXEMPLAR_CANDIDATES - 1);
            let candidate = Candidate {
                series,
                order,
                exemplar,
            };
            candidates.insert(place, candidate);
            self.bytes += (candidates.capacity() - capacity) * size_of::<Candidate>();
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.slots.iter().map(|it| it.len() as u64).sum());
        for candidate in self.slots.iter().flatten() {
            let exemplar = candidate.exemplar;
            put_varint(out, candidate.series.into());
            out.extend(exemplar.trace_id.0);
            out.extend(exemplar.span_id.0);
            put_varint(out, exemplar.time.0);
            put_number(out, exemplar.value);
        }
    }

    pub(super) fn decode(
        &mut self,
        reader: &mut Reader<'_>,
        keys: &Keys,
    ) -> Result<(), SeriesError> {
        for _ in 0..reader.count(self.slots.len() * EXEMPLAR_CANDIDATES)? {
            let series = u32::try_from(reader.varint()?).unwrap_or(u32::MAX);
            let exemplar = Exemplar {
                trace_id: TraceId(reader.array()?),
                span_id: SpanId(reader.array()?),
                time: UnixNanos(reader.varint()?),
                value: reader.finite()?,
            };
            checked((series as usize) < keys.all().len())?;
            checked(self.intervals.of(exemplar.time.0).is_some())?;
            self.offer(series, exemplar, keys);
        }
        Ok(())
    }
}

fn order(keys: &Keys, series: u32, slot: u32) -> u64 {
    mix(keys.hash(series) ^ u64::from(slot))
}
