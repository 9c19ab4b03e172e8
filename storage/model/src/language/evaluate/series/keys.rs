//! The numbers of series, by the values that they are grouped by.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use smallvec::SmallVec;

use super::SeriesError;
use crate::evaluate::Column;
use crate::limits::MAX_LABEL_BYTES;
use crate::query::Value;

/// The label of a series whose spans have none of its fields.
pub(super) const NIL: &str = "nil";
/// What an allocator adds to an allocation on average, in bytes.
pub(super) const ALLOCATION_BYTES: usize = 16;

/// Distinct lists of values, numbered in the order of their first use.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    keys: Vec<Vec<Value>>,
    numbers: HashTable<u32>,
    label_bytes: usize,
    /// The series of the answer for each key.
    series_of_key: usize,
    steps: usize,
}

impl Keys {
    pub(super) fn new(series_of_key: usize, steps: usize) -> Self {
        Self {
            keys: Vec::new(),
            numbers: HashTable::new(),
            label_bytes: 0,
            series_of_key,
            steps,
        }
    }

    /// The keys by their numbers.
    pub(super) fn all(&self) -> &[Vec<Value>] {
        &self.keys
    }

    /// The number of a key, which it gets unless it has one.
    pub(super) fn number(&mut self, key: &[&Value]) -> Result<u32, SeriesError> {
        let keys = &mut self.keys;
        let is_key = |number: &u32| {
            let known = keys.get(*number as usize);
            known.is_some_and(|known| known.iter().eq(key.iter().copied()))
        };
        let hash = FixedState::default().hash_one(key);
        if let Some(number) = self.numbers.find(hash, is_key) {
            return Ok(*number);
        }
        SeriesError::check_size((keys.len() + 1) * self.series_of_key, self.steps)?;
        let bytes: usize = key.iter().map(|value| value_bytes(value)).sum();
        if self.label_bytes + bytes > MAX_LABEL_BYTES {
            return Err(SeriesError::LabelsTooLarge);
        }
        self.label_bytes += bytes;
        let number = u32::try_from(keys.len()).map_err(|_| SeriesError::TooManySeries)?;
        keys.push(key.iter().copied().cloned().collect());
        self.numbers
            .insert_unique(hash, number, |number| hash_of(keys, *number));
        Ok(number)
    }

    /// A hash of the key with this number.
    pub(super) fn hash(&self, number: u32) -> u64 {
        hash_of(&self.keys, number)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let lists = self.keys.capacity() * (size_of::<Vec<Value>>() + ALLOCATION_BYTES);
        lists + self.numbers.allocation_size() + self.label_bytes
    }
}

fn hash_of(keys: &[Vec<Value>], number: u32) -> u64 {
    let key = keys.get(number as usize).map_or(&[][..], Vec::as_slice);
    FixedState::default().hash_one(key)
}

/// Makes keys equal that would have the same labels: a list of one value is that value, and the text `nil` beside
/// nothing else is nil.
fn normalize(key: &mut [&Value]) {
    for value in key.iter_mut() {
        while let Value::List(elements) = value
            && let [only] = elements.as_slice()
        {
            *value = only;
        }
    }
    if let [first, rest @ ..] = key
        && matches!(first, Value::Text(text) if text == NIL)
        && rest.iter().all(|value| matches!(value, Value::Nil))
    {
        *first = &Value::Nil;
    }
}

/// The key of a row by the columns of `by`.
pub(super) fn key_of(columns: &[Column], row: u32) -> SmallVec<[&Value; 8]> {
    let mut key = SmallVec::from_iter(columns.iter().map(|it| it.value(row as usize)));
    normalize(&mut key);
    key
}

/// The memory of a value in bytes.
pub(super) fn value_bytes(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::Text(text) => ALLOCATION_BYTES + text.len(),
            Value::List(all) => ALLOCATION_BYTES + all.iter().map(value_bytes).sum::<usize>(),
            _ => 0,
        }
}
