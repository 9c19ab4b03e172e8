//! Buckets of numbers: four to each doubling for quantiles, and powers of two for histograms. Both are read from the
//! bits of a double, so all nodes agree on them.

use super::SeriesError;
use super::codec::{Reader, put_number};
use super::keys::ALLOCATION_BYTES;
use crate::varint::{put_varint, unzigzag, zigzag};

const FRACTION_BITS: u32 = 52;
const FRACTION: u64 = (1 << FRACTION_BITS) - 1;
/// The fractions of 2^0, 2^(1/4), 2^(2/4) and 2^(3/4).
const QUARTERS: [u64; 4] = [
    0,
    1.189_207_115_002_721_f64.to_bits() & FRACTION,
    std::f64::consts::SQRT_2.to_bits() & FRACTION,
    1.681_792_830_507_429_f64.to_bits() & FRACTION,
];
/// The bucket of the greatest double.
const LAST_BUCKET: i32 = 2_047 * 4;
/// The codes of [`power_code`] are below this.
pub(super) const POWER_CODES: usize = 4_096;

/// The least of 0 and the positive and negative powers of two that is not below a finite number.
#[inline]
pub(super) fn power_above(number: f64) -> f64 {
    let carry = if number > 0.0 { FRACTION } else { 0 };
    // Adding 0 turns -0 into 0.
    f64::from_bits((number.to_bits() + carry) & !FRACTION).min(f64::MAX) + 0.0
}

/// A small number that is equal for numbers with the same [`power_above`].
#[inline]
pub(super) fn power_code(number: f64) -> u32 {
    let bits = power_above(number).to_bits();
    // The greatest double stands in for 2^1024.
    ((bits >> FRACTION_BITS) as u32) + u32::from(bits & FRACTION != 0)
}

/// The bucket of a finite number: 0 for zero, and negative for negative numbers.
#[inline]
fn bucket_of(number: f64) -> i32 {
    if number == 0.0 {
        return 0;
    }
    let bits = number.abs().to_bits();
    let reached = QUARTERS.map(|quarter| i32::from(bits & FRACTION >= quarter));
    let bucket = (bits >> FRACTION_BITS) as i32 * 4 + reached.iter().sum::<i32>();
    if number < 0.0 { -bucket } else { bucket }
}

/// The bounds of a bucket, the lower one first.
fn bounds(bucket: i32) -> (f64, f64) {
    let edge = |index: u32| {
        let fraction = QUARTERS[index as usize % 4];
        f64::from_bits(u64::from(index / 4) << FRACTION_BITS | fraction)
    };
    let index = bucket.unsigned_abs();
    let (near, far) = (edge(index.saturating_sub(1)), edge(index));
    if bucket < 0 {
        (-far, -near)
    } else {
        (near, far)
    }
}

/// The distribution of some numbers. A quantile of it is in the bucket of the true one, so at most 19 % from it.
#[derive(Debug, Clone)]
pub(super) struct Sketch {
    least: f64,
    greatest: f64,
    /// Buckets and their weights, ascending.
    buckets: Vec<(i32, f64)>,
}

impl Default for Sketch {
    fn default() -> Self {
        Self {
            least: f64::INFINITY,
            greatest: f64::NEG_INFINITY,
            buckets: Vec::new(),
        }
    }
}

/// The size of all sketches of an accumulator.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SketchSizes {
    pub(super) buckets: usize,
    pub(super) bytes: usize,
}

impl Sketch {
    #[inline]
    pub(super) fn add(&mut self, number: f64, weight: f64, sizes: &mut SketchSizes) {
        self.least = self.least.min(number);
        self.greatest = self.greatest.max(number);
        self.add_to_bucket(bucket_of(number), weight, sizes);
    }

    pub(super) fn merge(&mut self, other: &Self, sizes: &mut SketchSizes) {
        self.least = self.least.min(other.least);
        self.greatest = self.greatest.max(other.greatest);
        for &(bucket, weight) in &other.buckets {
            self.add_to_bucket(bucket, weight, sizes);
        }
    }

    #[inline]
    fn add_to_bucket(&mut self, bucket: i32, weight: f64, sizes: &mut SketchSizes) {
        let place = self.buckets.partition_point(|(known, _)| *known < bucket);
        match self.buckets.get_mut(place) {
            Some((known, sum)) if *known == bucket => *sum += weight,
            _ => self.insert(place, (bucket, weight), sizes),
        }
    }

    fn insert(&mut self, place: usize, entry: (i32, f64), sizes: &mut SketchSizes) {
        let capacity = self.buckets.capacity();
        if capacity == 0 {
            sizes.bytes += size_of::<Self>() + 2 * ALLOCATION_BYTES;
        }
        if capacity == self.buckets.len() {
            // Doubling would leave up to half of the memory unused.
            self.buckets.reserve_exact(capacity / 4 + 1);
        }
        self.buckets.insert(place, entry);
        sizes.buckets += 1;
        sizes.bytes += (self.buckets.capacity() - capacity) * size_of_val(&entry);
    }

    /// The number below which this share of the weight lies. The extremes are exact.
    pub(super) fn quantile(&self, share: f64) -> f64 {
        let total: f64 = self.buckets.iter().map(|(_, weight)| weight).sum();
        let (wanted, mut before) = (total * share.clamp(0.0, 1.0), 0.0);
        for &(bucket, weight) in &self.buckets {
            if before + weight >= wanted && share < 1.0 {
                let (low, high) = bounds(bucket);
                let (low, high) = (low.max(self.least), high.min(self.greatest));
                return low + (high - low) * ((wanted - before) / weight);
            }
            before += weight;
        }
        self.greatest
    }

    /// Appends a sketch, or that there is none.
    pub(super) fn encode(sketch: Option<&Self>, out: &mut Vec<u8>) {
        put_varint(out, sketch.map_or(0, |it| it.buckets.len() as u64));
        let Some(sketch) = sketch else {
            return;
        };
        put_number(out, sketch.least);
        put_number(out, sketch.greatest);
        let mut before = 0;
        for &(bucket, weight) in &sketch.buckets {
            put_varint(out, zigzag(i64::from(bucket - before)));
            put_number(out, weight);
            before = bucket;
        }
    }

    pub(super) fn decode(
        reader: &mut Reader<'_>,
        sizes: &mut SketchSizes,
    ) -> Result<Option<Box<Self>>, SeriesError> {
        let count = reader.count(2 * LAST_BUCKET as usize + 1)?;
        if count == 0 {
            return Ok(None);
        }
        let mut sketch = Self {
            least: reader.finite()?,
            greatest: reader.finite()?,
            buckets: Vec::new(),
        };
        for place in 0..count {
            let before = sketch.buckets.last().map(|(bucket, _)| *bucket);
            let bucket = unzigzag(reader.varint()?).saturating_add(before.unwrap_or(0).into());
            let bucket = i32::try_from(bucket).ok().filter(|bucket| {
                (-LAST_BUCKET..=LAST_BUCKET).contains(bucket) && Some(*bucket) > before
            });
            let bucket = bucket.ok_or(SeriesError::Damaged)?;
            sketch.insert(place, (bucket, reader.weight()?), sizes);
        }
        Ok(Some(Box::new(sketch)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NUMBERS: [f64; 9] = [0.0, 5e-324, 0.3, 1.0, 1.19, 1_024.0, 1e6, 1e300, f64::MAX];

    #[test]
    fn each_number_is_within_its_bucket() {
        for number in NUMBERS.into_iter().flat_map(|it| [it, -it]) {
            let (low, high) = bounds(bucket_of(number));
            assert!(low <= number && number <= high, "{number}");
            assert!(bucket_of(number).abs() <= LAST_BUCKET);
            assert!((power_code(number) as usize) < POWER_CODES);
        }
        for bucket in 4_000..4_200 {
            let (low, high) = bounds(bucket);
            assert!((1.189..1.19).contains(&(high / low)));
        }
    }

    #[test]
    fn a_histogram_rounds_up_to_powers_of_two() {
        let powers = [0.0, 0.3, 1.0, 5.0, -5.0, -4.0, f64::MAX].map(power_above);
        assert_eq!(powers, [0.0, 0.5, 1.0, 8.0, -4.0, -4.0, f64::MAX]);
        assert!(power_above(-0.0).is_sign_positive());
    }
}
