//! Chooses exemplars. The range is divided into one slot for each exemplar that is wanted. In a slot, a hash puts the
//! series in an order, so that small series get as many exemplars as large ones, and the first few keep their best span.
//! The choice does not depend on the order in which spans are offered. But a page offers only those that would be a real
//! gain, because its starts and ids are costly to read.

use super::SeriesError;
use super::codec::{Reader, checked, put_number};
use super::hits::{Groups, Intervals, at};
use super::keys::{ALLOCATION_BYTES, Keys};
use crate::evaluate::rows::pick;
use crate::evaluate::{SpanRows, all_rows, set_rows};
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
    /// The row of each hit.
    pub(super) rows: &'a [u32],
    /// The bounds of their starts within the steps, if the source knows them.
    pub(super) starts: Option<(u64, u64)>,
    /// One for each hit, or none if no field is measured.
    pub(super) numbers: &'a [f64],
    pub(super) groups: &'a Groups,
    /// The series of each group.
    pub(super) series: &'a [u32],
    /// `None` if the rows have no ids.
    pub(super) traces: Option<&'a dyn Fn(usize) -> TraceId>,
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

    /// The hits that may become candidates, as far as that shows without their starts.
    fn promising(&self, offer: &Offer<'_>, keys: &Keys) -> Vec<u32> {
        let Some((from, to)) = offer.starts else {
            return all_rows(offer.rows.len());
        };
        let slot = |time| self.intervals.of(time).unwrap_or(0);
        let slots = slot(from)..=slot(to);
        if offer.numbers.is_empty() {
            let lacks = slots
                .clone()
                .any(|it| self.slots.get(it as usize).is_some_and(Vec::is_empty));
            return all_rows(if lacks { offer.rows.len() } else { 0 });
        }
        let bar = |series: &u32| {
            let bars = slots
                .clone()
                .map(|slot| self.bar(slot, *series, keys, offer.traces.is_some()));
            bars.fold(f64::INFINITY, f64::min)
        };
        let bars = Vec::from_iter(offer.series.iter().map(bar));
        let sign = if matches!(self.preference, Preference::Least) {
            -1.0
        } else {
            1.0
        };
        let hits = offer.numbers.iter().zip(&offer.groups.of_hit);
        set_rows(&Vec::from_iter(
            hits.map(|(number, group)| sign * number >= at(&bars, *group)),
        ))
    }

    /// The value from which on a span of a page is offered; negated where the least is preferred.
    fn bar(&self, slot: u32, series: u32, keys: &Keys, has_ids: bool) -> f64 {
        let candidates = self.slots.get(slot as usize).map_or(&[][..], Vec::as_slice);
        let known = candidates.iter().find(|known| known.series == series);
        match (known.map(|it| it.exemplar.value), self.preference) {
            // One more candidate is not worth opening a page.
            (None, Preference::Typical | Preference::Alternating)
                if !has_ids && !candidates.is_empty() =>
            {
                f64::INFINITY
            }
            (None, _) if self.may_take(slot, series, (0, 0), keys) => f64::NEG_INFINITY,
            (Some(value), Preference::Least) => -value,
            (Some(value), Preference::Greatest) => value,
            // The greatest of one page already lies behind a high quantile, so only an outlier is a gain.
            (Some(value), Preference::Alternating) if slot.is_multiple_of(2) => value + value.abs(),
            _ => f64::INFINITY,
        }
    }

    /// Takes the hits that are better than its candidates. Ids are read only for those. Returns false if the rows lack them.
    #[allow(clippy::cast_precision_loss)] // durations are exact up to 104 days
    pub(super) fn add(
        &mut self,
        rows: &mut dyn SpanRows,
        offer: &Offer<'_>,
        keys: &Keys,
    ) -> Result<bool, SeriesError> {
        if self.slots.is_empty() {
            return Ok(true);
        }
        let hits = self.promising(offer, keys);
        let (Some(traces), [_, ..]) = (offer.traces, &hits[..]) else {
            return Ok(hits.is_empty());
        };
        let wanted = pick(offer.rows, &hits);
        let (starts, series) = (
            rows.starts_of(&wanted)?,
            pick(offer.series, &pick(&offer.groups.of_hit, &hits)),
        );
        let values = match offer.numbers {
            // Grafana hides an exemplar with the value 0, so a span lasts at least a nanosecond here.
            [] => Vec::from_iter(
                rows.durations_of(&wanted)?
                    .into_iter()
                    .map(|it| it.max(1) as f64),
            ),
            numbers => pick(numbers, &hits),
        };
        for span in self.better(&series, (&starts, &values), keys) {
            let row = at(&wanted, span);
            let exemplar = Exemplar {
                trace_id: traces(row as usize),
                span_id: at(rows.span_ids()?, row),
                time: UnixNanos(at(&starts, span)),
                value: at(&values, span),
            };
            self.offer(at(&series, span), exemplar, keys);
        }
        Ok(true)
    }

    /// The positions of those spans that are the best of their series and slot, and may become candidates.
    fn better(&self, series: &[u32], (starts, values): (&[u64], &[f64]), keys: &Keys) -> Vec<u32> {
        let slots = Vec::from_iter(starts.iter().map(|it| self.intervals.of(*it).unwrap_or(0)));
        let mut groups = Groups::new(series.len());
        groups.split(series.iter().copied(), keys.all().len());
        groups.split(slots.iter().copied(), self.slots.len());
        let rank_of = |span| {
            self.preference
                .rank(at(&slots, span), at(starts, span), at(values, span))
        };
        let mut best = vec![(u64::MAX, u64::MAX); groups.firsts.len()];
        for (span, group) in (0..).zip(&groups.of_hit) {
            if let Some(best) = best.get_mut(*group as usize) {
                *best = rank_of(span).min(*best);
            }
        }
        let taken = groups.firsts.iter().zip(best).map(|(first, rank)| {
            let may = self.may_take(at(&slots, *first), at(series, *first), rank, keys);
            may.then_some(rank)
        });
        let taken: Vec<Option<(u64, u64)>> = taken.collect();
        let spans = (0..).zip(&groups.of_hit);
        let found = spans
            .filter(|(span, group)| at(&taken, **group).is_some_and(|rank| rank == rank_of(*span)));
        found.map(|(span, _)| span).collect()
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
