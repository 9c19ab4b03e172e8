//! The least and greatest span duration of a page, and the same for the numbers of each attribute key.

use spandrel_model::otlp::RawValue;
use spandrel_model::predicate::{Answer, Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Value};
use xxhash_rust::xxh3::xxh3_64;

use crate::page::limits::MAX_BOUNDED_KEYS;
use crate::wire::Wire;

/// Bounds may be too wide, never too narrow: all scopes of a key share a range, as do keys with the same hash, and a text
/// that is a number counts although TraceQL does not compare it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Bounds {
    shortest: u64,
    longest: u64,
    /// The numbers of the keys that found no room.
    others: Numbers,
    by_key: Vec<(KeyHash, Numbers)>,
}

type KeyHash = [u8; 4];

/// A range that includes both ends. NaN is left out, because it is neither less nor greater than anything, nor equal.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Numbers {
    least: f64,
    greatest: f64,
}

impl Bounds {
    pub(super) fn of_durations(durations: impl Iterator<Item = u64>) -> Self {
        let widen = |(least, most): (u64, u64), one| (least.min(one), most.max(one));
        let (shortest, longest) = durations.fold((u64::MAX, 0), widen);
        Self {
            shortest,
            longest,
            others: Numbers::NONE,
            by_key: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, key: &str, numbers: Numbers) {
        if numbers == Numbers::NONE {
            return;
        }
        let (hash, has_room) = (key_hash(key), self.by_key.len() < MAX_BOUNDED_KEYS);
        match self.by_key.iter_mut().find(|(known, _)| *known == hash) {
            Some((_, known)) => known.widen(numbers.least, numbers.greatest),
            None if has_room => self.by_key.push((hash, numbers)),
            None => self.others.widen(numbers.least, numbers.greatest),
        }
    }

    /// Whether any bounds can rule a condition out, so that reading them may pay.
    pub(crate) fn can_exclude(condition: &Predicate) -> bool {
        !Self::of_durations(std::iter::empty()).admit(condition)
    }

    /// False when no span of the page meets a condition.
    pub(crate) fn admit(&self, condition: &Predicate) -> bool {
        let answer = |test: &Test| Answer::from(self.may_pass(test)).min(Answer::Perhaps);
        condition.answer(&answer) != Answer::No
    }

    fn may_pass(&self, test: &Test) -> bool {
        match test {
            Test::Duration { min, max } => self.shortest.max(*min) <= self.longest.min(*max),
            Test::Number(one) => self
                .of_key(&one.key)
                .may_compare(one.comparison, &Value::Float(one.number.get())),
            Test::Field(
                field,
                Check::Compare(
                    comparison,
                    number @ (Value::Int(_) | Value::Float(_) | Value::Duration(_)),
                ),
            ) => match field {
                Field::Duration => self.durations().may_compare(*comparison, number),
                Field::Attribute(_, key) => self.of_key(key).may_compare(*comparison, number),
                _ => true,
            },
            _ => true,
        }
    }

    fn of_key(&self, key: &str) -> Numbers {
        let hash = key_hash(key);
        let found = self.by_key.iter().find(|(known, _)| *known == hash);
        found.map_or(self.others, |(_, numbers)| *numbers)
    }

    /// The durations as TraceQL has them: as signed integers.
    fn durations(&self) -> Numbers {
        let mut numbers = Numbers::NONE;
        if self.shortest <= self.longest {
            for nanos in [self.shortest, self.longest] {
                numbers.add(RawValue::Int(i64::try_from(nanos).unwrap_or(i64::MAX)));
            }
        }
        numbers
    }

    /// Appends the form that docs/internals/formats.md describes under Block.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.shortest.to_le_bytes());
        out.extend(self.longest.to_le_bytes());
        self.others.write(out);
        for (hash, numbers) in &self.by_key {
            out.extend(hash);
            numbers.write(out);
        }
    }

    /// `None` when the bytes are malformed.
    pub(crate) fn read(mut wire: Wire<'_>) -> Option<Self> {
        let mut bounds = Self {
            shortest: wire.u64()?,
            longest: wire.u64()?,
            others: Numbers::read(&mut wire)?,
            by_key: Vec::with_capacity(wire.rest().len() / size_of::<Numbers>()),
        };
        while !wire.is_empty() {
            bounds
                .by_key
                .push((wire.array()?, Numbers::read(&mut wire)?));
        }
        Some(bounds)
    }
}

fn key_hash(key: &str) -> KeyHash {
    let [low @ .., _, _, _, _] = xxh3_64(key.as_bytes()).to_le_bytes();
    low
}

impl Numbers {
    pub(super) const NONE: Self = Self {
        least: f64::INFINITY,
        greatest: f64::NEG_INFINITY,
    };

    /// Adds a number, a text that is one, or such elements of an array.
    #[allow(clippy::cast_precision_loss)] // the range is widened where a double may not have the integer
    pub(super) fn add(&mut self, value: RawValue<'_>) {
        match value {
            RawValue::Int(int) if int.unsigned_abs() > 1 << f64::MANTISSA_DIGITS => {
                self.widen((int as f64).next_down(), (int as f64).next_up())
            }
            RawValue::Int(int) => self.widen(int as f64, int as f64),
            RawValue::Double(double) => self.widen(double, double),
            RawValue::Text(text) => self.add_text(text.as_bytes()),
            RawValue::List(_) => value.elements().for_each(|element| self.add(element)),
            RawValue::Bool(_) | RawValue::Map(_) | RawValue::Other(_) => {}
        }
    }

    #[inline]
    pub(super) fn add_text(&mut self, text: &[u8]) {
        // Most texts fail within a few bytes. The letters are those of exponents and of `infinity`, and white space
        // need not be ASCII.
        let may_be_in_number = |byte: &u8| {
            matches!(
                byte.to_ascii_lowercase(),
                b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'i' | b'n' | b'f' | b't' | b'y'
            ) || !byte.is_ascii_graphic()
        };
        if text.iter().all(may_be_in_number)
            && let Ok(text) = std::str::from_utf8(text)
            && let Some(number) = RawValue::Text(text).number()
        {
            self.widen(number, number);
        }
    }

    /// Comparisons with NaN are false, so it changes nothing.
    fn widen(&mut self, least: f64, greatest: f64) {
        if least < self.least {
            self.least = least;
        }
        if greatest > self.greatest {
            self.greatest = greatest;
        }
    }

    fn may_compare(self, comparison: Comparison, number: &Value) -> bool {
        let least = |comparison| Value::Float(self.least).compares(comparison, number);
        let greatest = |comparison| Value::Float(self.greatest).compares(comparison, number);
        match comparison {
            // NaN and an empty array differ from every number.
            Comparison::NotEqual => true,
            Comparison::Equal => least(Comparison::AtMost) && greatest(Comparison::AtLeast),
            Comparison::Less | Comparison::AtMost => least(comparison),
            Comparison::Greater | Comparison::AtLeast => greatest(comparison),
        }
    }

    fn write(self, out: &mut Vec<u8>) {
        out.extend(self.least.to_le_bytes());
        out.extend(self.greatest.to_le_bytes());
    }

    fn read(wire: &mut Wire<'_>) -> Option<Self> {
        Some(Self {
            least: f64::from_bits(wire.u64()?),
            greatest: f64::from_bits(wire.u64()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_text_counts_exactly_if_searches_take_it_for_a_number(
            text in "[ \t\u{a0}]?[+-]?([0-9]{0,3}\\.?[0-9]?([eE]-?[0-9]{1,3})?|inf|INFINITY|NaN)[ \nx]?",
        ) {
            let mut numbers = Numbers::NONE;
            numbers.add_text(text.as_bytes());
            let number = RawValue::Text(&text).number().filter(|one| !one.is_nan());
            let expected = number.map(|least| Numbers { least, greatest: least });
            prop_assert_eq!(numbers, expected.unwrap_or(Numbers::NONE));
        }

        #[test]
        fn stored_bounds_admit_every_integer_of_any_number_of_keys(
            ints in prop::collection::vec(any::<i64>(), 0..2 * MAX_BOUNDED_KEYS),
        ) {
            let mut bounds = Bounds::of_durations(ints.iter().map(|int| int.cast_unsigned()));
            for int in &ints {
                let mut numbers = Numbers::NONE;
                numbers.add(RawValue::Int(*int));
                bounds.add(&int.to_string(), numbers);
            }
            for int in ints {
                let numbers = bounds.of_key(&int.to_string());
                prop_assert!(numbers.may_compare(Comparison::Equal, &Value::Int(int)));
            }
            let mut stored = Vec::new();
            bounds.write(&mut stored);
            prop_assert_eq!(Bounds::read(Wire::new(&stored)), Some(bounds));
        }
    }
}
