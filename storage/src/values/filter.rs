//! The filter of a journal frame: tells whether the spans of the frame may have a value.

use spandrel_model::otlp::{RawContext, visit_attribute};

use super::hash::ValueHasher;
use super::limits::{FILTER_BITS, MAX_FILTER_HASHES};
use crate::bloom::Filter;
use crate::page::{ValueKind, split_attribute};

/// Names the hashes of a filter that is sent to other nodes. Increase it when they change, or when more attributes have
/// one.
const VERSION: u8 = 2;

/// Places in the table of attributes that were seen lately: 16 KiB, which stay in the processor's fastest cache.
const RECENT: usize = 2_048;

/// Collects the hashes of a frame's spans. Keep one for a long time: it reuses its memory.
#[derive(Debug)]
pub struct FrameHashes {
    hashes: Vec<u64>,
    /// The last hash for each place, of an attribute as it is encoded or of its key. Most attributes repeat those
    /// of earlier spans, and are skipped here without reading them. A few are collected twice, which makes the filter a
    /// little larger.
    recent: Vec<u64>,
    /// For each context of the frame, the tenant for which it was added last.
    contexts: Vec<Option<ValueHasher>>,
}

impl Default for FrameHashes {
    fn default() -> Self {
        Self {
            hashes: Vec::new(),
            recent: vec![0; RECENT],
            contexts: Vec::new(),
        }
    }
}

impl FrameHashes {
    /// Adds the attributes of a span and of its context, which comes with its number in the frame.
    pub(crate) fn add_span(
        &mut self,
        hasher: &ValueHasher,
        (number, context): (u32, &RawContext<'_>),
        span: &[u8],
    ) {
        let number = number as usize;
        if self.contexts.len() <= number {
            self.contexts.resize(number + 1, None);
        }
        let known = self.contexts.get_mut(number);
        if known.is_some_and(|known| known.replace(*hasher) != Some(*hasher)) {
            // A resource comes once with each of its scopes. The inverse keeps it apart from an attribute with equal bytes.
            if self.is_new(!hasher.pair(context.resource)) {
                self.add_message(hasher, Message::Resource, context.resource);
            }
            self.add_message(hasher, Message::Scope, context.scope);
        }
        self.add_message(hasher, Message::Span, span);
    }

    /// Adds the attributes of a message, its status message and its links. The parts before a fault are still valid.
    fn add_message(&mut self, hasher: &ValueHasher, message: Message, mut rest: &[u8]) {
        while let Some((number, content, behind)) = next_field(rest) {
            rest = behind;
            match message.part(number) {
                Part::Attribute if self.is_new(hasher.pair(content)) => {
                    self.add_attribute(hasher, content);
                }
                Part::Event => self.add_message(hasher, Message::Event, content),
                Part::Link => self.add_message(hasher, Message::Link, content),
                Part::Status => self.add_message(hasher, Message::Status, content),
                Part::StatusMessage => {
                    if let Some(hash) = hasher.without_key(content) {
                        self.add(hash);
                    }
                }
                Part::LinkedTrace => self.add(hasher.link(content)),
                Part::Attribute | Part::Other => {}
            }
        }
    }

    fn add_attribute(&mut self, hasher: &ValueHasher, pair: &[u8]) {
        match split_attribute(pair) {
            Some((key, kind, stored)) if kind != ValueKind::Other => {
                let key = hasher.key(key);
                self.add(key.hash);
                key.stored(kind, stored, &mut |hash| self.collect(hash));
            }
            _ => {
                let _ = visit_attribute(pair, &mut |key, value| {
                    hasher.attribute(key, value, &mut |hash| self.add(hash));
                });
            }
        }
    }

    /// Adds a hash.
    #[inline]
    fn add(&mut self, hash: u64) {
        if self.is_new(hash) {
            self.collect(hash);
        }
    }

    #[inline]
    fn collect(&mut self, hash: u64) {
        if self.hashes.len() <= MAX_FILTER_HASHES {
            self.hashes.push(hash);
        }
    }

    /// False when this hash was added or seen lately.
    #[inline]
    fn is_new(&mut self, hash: u64) -> bool {
        // Always fits: the remainder is less than `RECENT`.
        let place = usize::try_from(hash % RECENT as u64).unwrap_or_default();
        match self.recent.get_mut(place) {
            Some(last) if *last != hash => {
                *last = hash;
                true
            }
            _ => false,
        }
    }

    /// The filter of the hashes that were added since the last call; `None` when there were more than
    /// [`MAX_FILTER_HASHES`].
    pub fn finish(&mut self) -> Option<FrameFilter> {
        let fits = self.hashes.len() <= MAX_FILTER_HASHES;
        let filter = fits.then(|| {
            let mut filter = Filter::new(self.hashes.len() + 1, FILTER_BITS);
            self.hashes.iter().for_each(|hash| filter.insert(*hash));
            // An empty place looks like this hash, which was therefore never collected.
            filter.insert(0);
            FrameFilter(filter)
        });
        self.hashes.clear();
        self.recent.fill(0);
        self.contexts.clear();
        filter
    }
}

/// A message with something to hash.
#[derive(Debug, Clone, Copy)]
enum Message {
    Resource,
    Scope,
    Span,
    Event,
    Link,
    Status,
}

/// The content of a field.
enum Part {
    /// A `KeyValue`.
    Attribute,
    Event,
    Link,
    Status,
    StatusMessage,
    /// The trace id of a link.
    LinkedTrace,
    Other,
}

impl Message {
    #[inline]
    fn part(self, field: u64) -> Part {
        match (self, field) {
            (Self::Resource, 1)
            | (Self::Scope | Self::Event, 3)
            | (Self::Link, 4)
            | (Self::Span, 9) => Part::Attribute,
            (Self::Span, 11) => Part::Event,
            (Self::Span, 13) => Part::Link,
            (Self::Span, 15) => Part::Status,
            (Self::Status, 2) => Part::StatusMessage,
            (Self::Link, 1) => Part::LinkedTrace,
            _ => Part::Other,
        }
    }
}

/// The number and the bytes of a message's next field, and the fields behind it; `None` at the end or when the message
/// is malformed. The bytes of a number are empty.
#[inline]
fn next_field(message: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (number, content, behind) = spandrel_model::otlp::split_field(message)?;
    Some((number.into(), content.unwrap_or_default(), behind))
}

/// A Bloom filter over the hashes of a frame. The default one is that of a frame without values.
#[derive(Debug, Default)]
pub struct FrameFilter(Filter);

impl FrameFilter {
    /// False when the frame certainly lacks all hashes of one of the lists.
    #[must_use]
    pub fn may_contain(&self, wanted: &[Vec<u64>]) -> bool {
        let has_one = |hashes: &Vec<u64>| hashes.iter().any(|hash| self.0.may_contain(*hash));
        wanted.iter().all(has_one)
    }

    /// The filter as it is sent beside its frame.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        bytes.extend(self.0.to_bytes());
        bytes
    }

    /// Decodes a filter; `None` when it was made in another way or is damaged.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (&VERSION, blocks) if !blocks.is_empty() => Filter::from_bytes(blocks).map(Self),
            _ => None,
        }
    }

    /// Its memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.0.memory_bytes() + size_of::<Self>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn hash(number: u32) -> u64 {
        xxh3_64(&number.to_le_bytes())
    }

    proptest! {
        #[test]
        fn a_frame_with_one_hash_of_each_list_is_never_ruled_out(
            hashes in proptest::collection::vec(prop_oneof![any::<u64>(), 0..9u64], 1..500),
            others: Vec<u64>,
        ) {
            let mut frame = FrameHashes::default();
            hashes.iter().for_each(|hash| frame.add(*hash));
            let filter = frame.finish().unwrap();
            let wanted: Vec<Vec<u64>> = hashes.chunks(7).map(|some| {
                let mut list = others.clone();
                list.extend(some);
                list
            }).collect();
            prop_assert!(filter.may_contain(&wanted));
            let sent = filter.to_bytes();
            prop_assert!(FrameFilter::from_bytes(&sent).unwrap().may_contain(&wanted));
            prop_assert!(FrameFilter::from_bytes(&sent[..sent.len() - 1]).is_none());
            prop_assert!(filter.may_contain(&[]));
            prop_assert!(!filter.may_contain(&[hashes, Vec::new()]));
        }
    }

    #[test]
    fn a_filter_is_small_and_rejects_nearly_all_other_hashes() {
        let mut frame = FrameHashes::default();
        for _ in 0..5 {
            (0..2_000).for_each(|number| frame.add(hash(number)));
        }
        let filter = frame.finish().unwrap();
        let passed = (10_000..110_000).filter(|number| filter.may_contain(&[vec![hash(*number)]]));
        let passed = passed.count();
        assert!(passed < 250, "{passed} of 100,000");
        assert!(
            !frame.finish().unwrap().may_contain(&[vec![hash(1)]]),
            "the next frame is empty"
        );
    }

    #[test]
    fn a_frame_with_too_many_hashes_has_no_filter() {
        let mut frame = FrameHashes::default();
        let limit = u32::try_from(MAX_FILTER_HASHES).unwrap();
        (0..=limit).for_each(|number| frame.add(hash(number)));
        assert!(frame.finish().is_none());
        (0..limit).for_each(|number| frame.add(hash(number)));
        let filter = frame.finish().unwrap();
        assert!(filter.memory_bytes() <= 600_000);
    }
}
