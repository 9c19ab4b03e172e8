//! The keys of a trace, by which `dynamic` policies and budgets tell rare traces from common ones.

use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::limits::{MAX_DYNAMIC_KEYS, MAX_KEYED_VALUES};
use crate::otlp::RawValue;
use crate::splitmix::mix;
use crate::summary::SpanClass;

const HASH_BITS: u32 = 28;
const _: () = assert!(MAX_DYNAMIC_KEYS < 1 << (u32::BITS - HASH_BITS));

/// The hash of a class of spans or of an attribute's value. Its four highest bits name its source: 0 for a class, else
/// the number of the attribute in the policy file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SamplingKey(u32);

/// The distinct keys of a trace's attribute values, at most [`MAX_KEYED_VALUES`].
pub type ValueKeys = SmallVec<[SamplingKey; 4]>;

/// The sources whose keys a limiter reads, one bit each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sources(u16);

impl Sources {
    pub(crate) const CLASSES: Self = Self(1);
    pub(crate) const ALL: Self = Self(u16::MAX);

    pub(crate) fn with(self, attribute: KeyedAttribute) -> Self {
        Self(self.0 | 1 << attribute.source)
    }

    /// The hashes of the keys from these sources. They do not depend on the policy file.
    pub(crate) fn hashes(self, keys: &[SamplingKey]) -> impl Iterator<Item = u64> {
        let keys = keys.iter();
        let read = keys.filter(move |key| self.0 >> (key.0 >> HASH_BITS) & 1 == 1);
        read.map(|key| u64::from(key.0 % (1 << HASH_BITS)))
    }
}

impl SamplingKey {
    /// The key of the spans with one service, operation, kind and status.
    #[must_use]
    pub fn of_class(class: &SpanClass) -> Self {
        let seed = u64::from(class.kind as u8) << 8 | u64::from(class.status as u8);
        let service = xxh3_64(class.service.as_bytes());
        Self::new(0, mix(service ^ seed) ^ xxh3_64(class.operation.as_bytes()))
    }

    pub(crate) fn new(source: u8, hash: u64) -> Self {
        let hash = u32::try_from(hash >> (u64::BITS - HASH_BITS)).unwrap_or_default();
        Self(u32::from(source) << HASH_BITS | hash)
    }
}

/// An attribute whose values are keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyedAttribute {
    source: u8,
    seed: u64,
}

impl KeyedAttribute {
    /// The attribute at this position among those of the file, which is below [`MAX_DYNAMIC_KEYS`].
    pub(crate) fn new(position: usize, name: &str) -> Self {
        Self {
            source: u8::try_from(position + 1).unwrap_or_default(),
            seed: xxh3_64(name.as_bytes()),
        }
    }

    /// Adds the key of a value, if it is new and has room. A number and its text are the same value.
    pub(crate) fn note(self, value: RawValue<'_>, keys: &mut ValueKeys) {
        let of_number = |number: i64| mix(number.cast_unsigned() ^ self.seed);
        let hash = match value {
            RawValue::Int(number) => of_number(number),
            other => match other.text() {
                None => return,
                Some(text) => text
                    .parse()
                    .map_or_else(|_| xxh3_64_with_seed(text.as_bytes(), self.seed), of_number),
            },
        };
        let key = SamplingKey::new(self.source, hash);
        if keys.len() < MAX_KEYED_VALUES && !keys.contains(&key) {
            keys.push(key);
        }
    }
}
