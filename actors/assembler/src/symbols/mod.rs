//! Interned strings: many entries of a shard share them, so each is stored once with a reference count.

mod shared_texts;

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use foldhash::fast::{FixedState, FoldHasher};
use hashbrown::HashTable;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::summary::{AttributeText, SpanClass};

pub(crate) use shared_texts::SharedTexts;

/// Memory of a symbol in bytes without its text: slot, table and two reference-counted headers.
const SYMBOL_OVERHEAD_BYTES: u64 = 112;

/// A value that can be interned. Its borrowed form is hashed and compared, so that looking up a known value allocates
/// nothing.
pub(crate) trait Symbol: Sized {
    type Borrowed<'a>: Copy;
    fn hash(borrowed: Self::Borrowed<'_>, hasher: &mut FoldHasher<'_>);
    fn matches(&self, borrowed: Self::Borrowed<'_>) -> bool;
    fn own(borrowed: Self::Borrowed<'_>, texts: &SharedTexts) -> Self;
    fn borrow(&self) -> Self::Borrowed<'_>;
    fn text_bytes(&self) -> usize;
}

/// The symbols of one type in a shard.
///
/// Invariants: a slot without a value is on the free list; `bytes` is the sum over the other slots.
#[derive(Debug)]
pub(crate) struct Symbols<S> {
    slots: Vec<Slot<S>>,
    free: Vec<u32>,
    table: HashTable<u32>,
    seed: FixedState,
    bytes: u64,
}

#[derive(Debug)]
struct Slot<S> {
    value: Option<S>,
    references: u32,
}

impl<S: Symbol> Default for Symbols<S> {
    fn default() -> Self {
        Self::new(0)
    }
}

impl<S: Symbol> Symbols<S> {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            table: HashTable::new(),
            seed: FixedState::with_seed(seed),
            bytes: 0,
        }
    }

    fn hash(seed: &FixedState, borrowed: S::Borrowed<'_>) -> u64 {
        let mut hasher = seed.build_hasher();
        S::hash(borrowed, &mut hasher);
        hasher.finish()
    }

    /// The number of a value, if it is interned.
    pub(crate) fn find(&self, borrowed: S::Borrowed<'_>) -> Option<u32> {
        let found = self
            .table
            .find(Self::hash(&self.seed, borrowed), |&number| {
                self.slots[number as usize]
                    .value
                    .as_ref()
                    .is_some_and(|value| value.matches(borrowed))
            });
        found.copied()
    }

    /// Interns a value and returns its number. Does not count a reference: call [`Self::retain`] for each.
    pub(crate) fn intern(&mut self, borrowed: S::Borrowed<'_>, texts: &SharedTexts) -> u32 {
        if let Some(number) = self.find(borrowed) {
            return number;
        }
        let hash = Self::hash(&self.seed, borrowed);
        let value = S::own(borrowed, texts);
        self.bytes += value.text_bytes() as u64 + SYMBOL_OVERHEAD_BYTES;
        let slot = Slot {
            value: Some(value),
            references: 0,
        };
        let number = match self.free.pop() {
            Some(number) => {
                self.slots[number as usize] = slot;
                number
            }
            None => {
                self.slots.push(slot);
                // No memory limit allows four billion symbols.
                #[allow(clippy::cast_possible_truncation)]
                let number = (self.slots.len() - 1) as u32;
                number
            }
        };
        let (slots, seed) = (&self.slots, &self.seed);
        self.table.insert_unique(hash, number, |&other| {
            slots[other as usize]
                .value
                .as_ref()
                .map_or(0, |value| Self::hash(seed, value.borrow()))
        });
        number
    }

    /// Adds a reference.
    pub(crate) fn retain(&mut self, number: u32) {
        self.slots[number as usize].references += 1;
    }

    /// Removes a reference, and the value with the last one.
    pub(crate) fn release(&mut self, number: u32) {
        let slot = &mut self.slots[number as usize];
        debug_assert!(
            slot.references > 0,
            "a symbol is released once per reference"
        );
        slot.references -= 1;
        if slot.references > 0 {
            return;
        }
        if let Some(value) = slot.value.take() {
            let hash = Self::hash(&self.seed, value.borrow());
            if let Ok(entry) = self.table.find_entry(hash, |&other| other == number) {
                entry.remove();
            }
            self.bytes -= value.text_bytes() as u64 + SYMBOL_OVERHEAD_BYTES;
            self.free.push(number);
        }
    }

    /// The value with this number.
    pub(crate) fn get(&self, number: u32) -> Option<&S> {
        self.slots
            .get(number as usize)
            .and_then(|slot| slot.value.as_ref())
    }

    /// All values with their numbers, sorted by number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &S)> {
        (0u32..)
            .zip(&self.slots)
            .filter_map(|(number, slot)| Some((number, slot.value.as_ref()?)))
    }

    /// One more than the highest number.
    pub(crate) fn bound(&self) -> usize {
        self.slots.len()
    }

    /// Memory of all symbols in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Symbol for SpanClass {
    type Borrowed<'a> = (&'a [u8], &'a [u8], SpanKind, StatusCode);

    fn hash((service, operation, kind, status): Self::Borrowed<'_>, hasher: &mut FoldHasher<'_>) {
        hasher.write(service);
        hasher.write(operation);
        hasher.write_u16(u16::from(kind as u8) << 8 | u16::from(status as u8));
    }

    fn matches(&self, (service, operation, kind, status): Self::Borrowed<'_>) -> bool {
        self.kind == kind
            && self.status == status
            && self.operation.as_bytes() == operation
            && self.service.as_bytes() == service
    }

    fn own((service, operation, kind, status): Self::Borrowed<'_>, texts: &SharedTexts) -> Self {
        Self {
            service: texts.get(service),
            operation: texts.get(operation),
            kind,
            status,
        }
    }

    fn borrow(&self) -> Self::Borrowed<'_> {
        (
            self.service.as_bytes(),
            self.operation.as_bytes(),
            self.kind,
            self.status,
        )
    }

    fn text_bytes(&self) -> usize {
        self.service.len() + self.operation.len()
    }
}

impl Symbol for AttributeText {
    type Borrowed<'a> = (&'a Arc<str>, &'a [u8]);

    fn hash((key, value): Self::Borrowed<'_>, hasher: &mut FoldHasher<'_>) {
        hasher.write(key.as_bytes());
        hasher.write(value);
    }

    fn matches(&self, (key, value): Self::Borrowed<'_>) -> bool {
        self.value.as_bytes() == value && (Arc::ptr_eq(&self.key, key) || self.key == *key)
    }

    fn own((key, value): Self::Borrowed<'_>, texts: &SharedTexts) -> Self {
        Self {
            key: Arc::clone(key),
            value: texts.get(value),
        }
    }

    fn borrow(&self) -> Self::Borrowed<'_> {
        (&self.key, self.value.as_bytes())
    }

    fn text_bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_are_shared_until_the_last_reference_is_released() {
        let mut classes = Symbols::<SpanClass>::new(7);
        let texts = SharedTexts::default();
        let checkout = (
            &b"shop"[..],
            &b"POST /checkout"[..],
            SpanKind::Server,
            StatusCode::Ok,
        );
        let first = classes.intern(checkout, &texts);
        assert_eq!(classes.intern(checkout, &texts), first);
        let failed = classes.intern(
            (
                b"shop",
                b"POST /checkout",
                SpanKind::Server,
                StatusCode::Error,
            ),
            &texts,
        );
        assert_ne!(first, failed);
        classes.retain(first);
        classes.retain(first);
        classes.retain(failed);
        classes.release(first);
        assert!(classes.get(first).is_some());
        classes.release(first);
        assert!(classes.get(first).is_none());
        assert_eq!(classes.iter().count(), 1);
        classes.release(failed);
        assert_eq!(classes.bytes(), 0);
    }
}
