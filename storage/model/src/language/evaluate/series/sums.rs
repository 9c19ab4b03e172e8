//! What an accumulator holds for each series and step.

use super::SeriesError;
use super::codec::{Reader, put_number};
use super::sketch::{Sketch, SketchSizes};
use crate::limits::MAX_QUANTILE_BUCKETS;
use crate::query::{Function, Statistic};

/// The place of an entry that is left out.
pub(super) const NOWHERE: usize = usize::MAX;

/// Lists with all steps of the first series, then those of the second, and so on.
#[derive(Debug, Clone)]
pub(super) enum Sums {
    /// The weights of the spans.
    Counts(Vec<f64>),
    /// NaN without a number.
    Least(Vec<f64>),
    /// NaN without a number.
    Greatest(Vec<f64>),
    /// The weighted sum of the numbers, and their weight.
    Totals(Vec<[f64; 2]>),
    Sketches(Vec<Option<Box<Sketch>>>, SketchSizes),
}

impl Sums {
    pub(super) fn new(function: &Function) -> Self {
        match function {
            Function::OverTime(Statistic::Min, _) => Self::Least(Vec::new()),
            Function::OverTime(Statistic::Max, _) => Self::Greatest(Vec::new()),
            Function::OverTime(Statistic::Avg | Statistic::Sum, _) => Self::Totals(Vec::new()),
            Function::Quantiles(..) => Self::Sketches(Vec::new(), SketchSizes::default()),
            Function::Rate
            | Function::Count
            | Function::Histogram(_)
            | Function::Compare(_)
            | Function::Cost => Self::Counts(Vec::new()),
        }
    }

    /// Makes room for so many samples.
    pub(super) fn grow(&mut self, samples: usize) {
        fn grow<T: Clone>(list: &mut Vec<T>, len: usize, empty: T) {
            if len > list.capacity() {
                // Doubling would leave up to half of the memory unused.
                list.reserve_exact(len.max(list.len() + list.len() / 8) - list.len());
            }
            list.resize(len, empty);
        }
        match self {
            Self::Counts(list) => grow(list, samples, 0.0),
            Self::Least(list) | Self::Greatest(list) => grow(list, samples, f64::NAN),
            Self::Totals(list) => grow(list, samples, [0.0; 2]),
            Self::Sketches(list, _) => grow(list, samples, None),
        }
    }

    /// Adds each hit at its place in the lists. `numbers` has one for each, unless spans are only counted.
    pub(super) fn add(
        &mut self,
        weights: &[f64],
        places: impl Iterator<Item = usize>,
        numbers: &[f64],
    ) -> Result<(), SeriesError> {
        let weights = weights.iter().copied();
        let numbers = numbers.iter().copied();
        match self {
            Self::Counts(list) => update(list, places, weights, |sum, weight| *sum += weight),
            Self::Least(list) => update(list, places, numbers, |it, new| *it = it.min(new)),
            Self::Greatest(list) => update(list, places, numbers, |it, new| *it = it.max(new)),
            Self::Totals(list) => {
                let totals = numbers
                    .zip(weights)
                    .map(|(it, weight)| [it * weight, weight]);
                update(list, places, totals, add_pair);
            }
            Self::Sketches(list, sizes) => {
                update(
                    list,
                    places,
                    numbers.zip(weights),
                    |sketch, (it, weight)| {
                        sketch.get_or_insert_default().add(it, weight, sizes);
                    },
                );
            }
        }
        self.check_size()
    }

    /// Adds the entries of other lists, each at its place in these. Those with a place beyond the end are left out.
    pub(super) fn merge(
        &mut self,
        other: Self,
        places: impl Iterator<Item = usize>,
    ) -> Result<(), SeriesError> {
        match (&mut *self, other) {
            (Self::Counts(list), Self::Counts(other)) => {
                update(list, places, other, |sum, weight| *sum += weight);
            }
            (Self::Least(list), Self::Least(other)) => {
                update(list, places, other, |it, new| *it = it.min(new));
            }
            (Self::Greatest(list), Self::Greatest(other)) => {
                update(list, places, other, |it, new| *it = it.max(new));
            }
            (Self::Totals(list), Self::Totals(other)) => update(list, places, other, add_pair),
            (Self::Sketches(list, sizes), Self::Sketches(other, _)) => {
                update(list, places, other, |sketch, other| {
                    if let Some(other) = other {
                        sketch.get_or_insert_default().merge(&other, sizes);
                    }
                });
            }
            _ => return Err(SeriesError::Mismatch),
        }
        self.check_size()
    }

    /// Whether a span was added at a place.
    pub(super) fn has(&self, place: usize) -> bool {
        match self {
            Self::Counts(list) => list.get(place).is_some_and(|it| *it > 0.0),
            Self::Least(list) | Self::Greatest(list) => {
                list.get(place).is_some_and(|it| !it.is_nan())
            }
            Self::Totals(list) => list.get(place).is_some_and(|[_, weight]| *weight > 0.0),
            Self::Sketches(list, _) => list.get(place).is_some_and(Option::is_some),
        }
    }

    fn check_size(&self) -> Result<(), SeriesError> {
        match self {
            Self::Sketches(_, sizes) => check_buckets(sizes),
            _ => Ok(()),
        }
    }

    /// The value at a place, NaN for none; `share` is that of a quantile. Rates are still counts, and durations are in
    /// nanoseconds.
    pub(super) fn value(&self, place: usize, function: &Function, share: f64) -> f64 {
        let value = match self {
            Self::Counts(list) | Self::Least(list) | Self::Greatest(list) => {
                list.get(place).copied()
            }
            Self::Totals(list) => {
                let found = list.get(place).filter(|[_, weight]| *weight > 0.0);
                found.map(|[sum, weight]| match function {
                    Function::OverTime(Statistic::Avg, _) => sum / weight,
                    _ => *sum,
                })
            }
            Self::Sketches(list, _) => list
                .get(place)
                .and_then(|sketch| Some(sketch.as_ref()?.quantile(share))),
        };
        value.unwrap_or(f64::NAN)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        fn bytes<T>(list: &Vec<T>) -> usize {
            list.capacity() * size_of::<T>()
        }
        match self {
            Self::Counts(list) | Self::Least(list) | Self::Greatest(list) => bytes(list),
            Self::Totals(list) => bytes(list),
            Self::Sketches(list, sizes) => bytes(list) + sizes.bytes,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let numbers = match self {
            Self::Counts(list) | Self::Least(list) | Self::Greatest(list) => list.as_slice(),
            Self::Totals(list) => list.as_flattened(),
            Self::Sketches(list, _) => {
                return list
                    .iter()
                    .for_each(|it| Sketch::encode(it.as_deref(), out));
            }
        };
        numbers.iter().for_each(|number| put_number(out, *number));
    }

    /// Reads so many samples into empty lists.
    pub(super) fn decode(
        &mut self,
        reader: &mut Reader<'_>,
        samples: usize,
    ) -> Result<(), SeriesError> {
        reader.require(samples)?;
        self.grow(samples);
        match self {
            Self::Counts(list) => fill(list, || reader.weight()),
            Self::Least(list) | Self::Greatest(list) => fill(list, || reader.number()),
            Self::Totals(list) => fill(list, || Ok([reader.number()?, reader.weight()?])),
            Self::Sketches(list, sizes) => fill(list, || {
                let sketch = Sketch::decode(reader, sizes)?;
                check_buckets(sizes).map(|()| sketch)
            }),
        }
    }
}

fn check_buckets(sizes: &SketchSizes) -> Result<(), SeriesError> {
    if sizes.buckets > MAX_QUANTILE_BUCKETS {
        return Err(SeriesError::TooManyBuckets);
    }
    Ok(())
}

#[inline]
fn update<T, U>(
    list: &mut [T],
    places: impl Iterator<Item = usize>,
    items: impl IntoIterator<Item = U>,
    mut change: impl FnMut(&mut T, U),
) {
    for (place, item) in places.zip(items) {
        if let Some(entry) = list.get_mut(place) {
            change(entry, item);
        }
    }
}

fn fill<T>(
    list: &mut [T],
    mut next: impl FnMut() -> Result<T, SeriesError>,
) -> Result<(), SeriesError> {
    list.iter_mut()
        .try_for_each(|entry| next().map(|it| *entry = it))
}

pub(super) fn add_pair(sums: &mut [f64; 2], [first, second]: [f64; 2]) {
    *sums = [sums[0] + first, sums[1] + second];
}
