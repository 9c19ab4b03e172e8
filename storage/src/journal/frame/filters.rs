//! The value filters of the newest frames, in memory: a search for a rare value reads only the frames that may have it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Frame;
use super::encoded::EncodedFrame;
use crate::journal::journal::Journal;
use crate::journal::record::FrameId;
use crate::values::{FrameFilter, FrameHashes, ValueHasher};

/// Filters by frame. When they take too much memory, those of the oldest frames are removed.
///
/// Invariant: `bytes` is the memory of all filters, and at most `capacity_bytes`.
#[derive(Debug, Default)]
pub(crate) struct FrameFilters {
    capacity_bytes: usize,
    bytes: usize,
    filters: BTreeMap<FrameId, Arc<FrameFilter>>,
    /// Frames of an earlier start that come before this one have no filter yet.
    unfilled: Unfilled,
}

/// The frames of an earlier start that still lack filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Unfilled {
    /// All of them.
    #[default]
    All,
    Before(FrameId),
    /// None, or there is no room for more filters.
    None,
}

impl FrameFilters {
    pub(crate) fn new(capacity_bytes: usize) -> Self {
        Self {
            capacity_bytes,
            ..Self::default()
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a filter of this frame would stay.
    fn has_room_for(&self, id: FrameId) -> bool {
        let is_newer = |(oldest, _): (&FrameId, _)| id > *oldest;
        !self.filters.contains_key(&id)
            && (self.bytes < self.capacity_bytes
                || self.filters.first_key_value().is_some_and(is_newer))
    }

    fn insert(&mut self, id: FrameId, filter: Arc<FrameFilter>) {
        self.bytes += filter.memory_bytes();
        if let Some(replaced) = self.filters.insert(id, filter) {
            self.bytes -= replaced.memory_bytes();
        }
        self.fit();
    }

    fn fit(&mut self) {
        while self.bytes > self.capacity_bytes {
            self.remove_oldest();
        }
    }

    /// Notes that frames were inherited, which come without filters.
    pub(crate) fn fill_inherited(&mut self) {
        self.unfilled = match self.unfilled {
            Unfilled::All => Unfilled::All,
            Unfilled::Before(id) => Unfilled::Before(id.max(FrameId::BEFORE_OWN)),
            Unfilled::None => Unfilled::Before(FrameId::BEFORE_OWN),
        };
    }

    /// Removes the filters of trimmed frames.
    pub(crate) fn remove_up_to(&mut self, last: FrameId) {
        while self
            .filters
            .first_key_value()
            .is_some_and(|(id, _)| *id <= last)
        {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        if let Some((_, filter)) = self.filters.pop_first() {
            self.bytes -= filter.memory_bytes();
        }
    }
}

/// A frame that may contain what was looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundFrame {
    /// The frame.
    pub id: FrameId,
    /// False when the frame has no filter, so that it is found by every lookup. After reading it, pass it to
    /// [`Journal::add_filter`].
    pub has_filter: bool,
}

impl Journal {
    /// Keeps only the newest filters that fit these bytes, or the bytes of the options if those are fewer.
    pub fn limit_filters(&self, most_bytes: usize) {
        let mut filters = self.filters.lock();
        filters.capacity_bytes = most_bytes.min(self.options.filter_bytes);
        filters.fit();
    }

    /// The frames that may have, for each of the lists, a span with at least one of its hashes
    /// ([`ValueHasher`]), newest first.
    pub fn frames_with<'a>(
        &'a self,
        wanted: &'a [Vec<u64>],
    ) -> impl Iterator<Item = FoundFrame> + 'a {
        let mut before = None;
        let chunks = std::iter::from_fn(move || {
            let ids = self.frames_before(before);
            before = Some(*ids.last()?);
            // The filters are tested after the lock is released: commits must not wait for it.
            let filters = self.filters.lock();
            let filters = ids.iter().map(|id| filters.filters.get(id).cloned());
            let filters: Vec<_> = filters.collect();
            Some(ids.into_iter().zip(filters))
        });
        chunks.flatten().filter_map(|(id, filter)| {
            let may_contain = |filter: &Arc<FrameFilter>| filter.may_contain(wanted);
            filter
                .as_ref()
                .is_none_or(may_contain)
                .then_some(FoundFrame {
                    id,
                    has_filter: filter.is_some(),
                })
        })
    }

    /// Makes the filter of a frame that was read anyway, if it has none and is among the newest.
    pub fn add_filter(&self, id: FrameId, frame: &Frame) {
        if self.filters.lock().has_room_for(id)
            && let Some(filter) = filter_of(frame)
        {
            self.filters.lock().insert(id, Arc::new(filter));
        }
    }

    /// Whether frames of an earlier start still lack filters that there is room for.
    #[must_use]
    pub fn lacks_filters(&self) -> bool {
        self.filters.lock().unfilled != Unfilled::None
    }

    /// Makes the filters of frames that an earlier start has written: those of the next `most` frames, from the newest to
    /// older ones. Without them, a search for a rare value would have to read all frames.
    pub fn fill_filters(&self, most: usize) {
        let before = match self.filters.lock().unfilled {
            Unfilled::None => return,
            Unfilled::All => None,
            Unfilled::Before(id) => Some(id),
        };
        let mut unfilled = Unfilled::None;
        let mut buffer = Vec::new();
        for id in self.frames_before(before).into_iter().take(most) {
            let has_filter = self.filters.lock().filters.contains_key(&id);
            if !has_filter && !self.filters.lock().has_room_for(id) {
                unfilled = Unfilled::None;
                break;
            }
            // A search reads a damaged frame itself, and reports it.
            if !has_filter && let Ok(frame) = self.read(id, std::mem::take(&mut buffer)) {
                self.add_filter(id, &frame);
                buffer = frame.into_buffer();
            }
            unfilled = Unfilled::Before(id);
        }
        self.filters.lock().unfilled = unfilled;
    }

    /// Adds the filters of committed frames.
    pub(crate) fn add_filters(&self, ids: &[FrameId], frames: &[EncodedFrame]) {
        let mut filters = self.filters.lock();
        for (id, frame) in ids.iter().zip(frames) {
            if let Some(filter) = frame.filter() {
                filters.insert(*id, filter);
            }
        }
    }
}

/// Makes the filter of a frame; `None` when its spans have too many values.
pub(crate) fn filter_of(frame: &Frame) -> Option<FrameFilter> {
    let mut hashes = FrameHashes::default();
    for record in 0..frame.records().len() {
        let Some(tenant) = frame.tenant(record) else {
            continue;
        };
        let hasher = ValueHasher::new(tenant);
        for span in frame.spans(record) {
            let context = (span.context_number, &span.context);
            hashes.add_span(&hasher, context, span.bytes);
        }
    }
    hashes.finish()
}
