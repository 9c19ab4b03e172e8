//! Copies spans out of frames and blocks into one buffer, and each context once.

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_assembler::CompiledSettings;
use spandrel_model::batch::{Context, Slice, SpanBatch};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::otlp::{RawContext, rescan};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The spans of one trace in a [`SpanArena`].
#[derive(Debug, Clone, Default)]
pub struct SpanList(Vec<(u32, Slice)>);

impl SpanList {
    pub fn with_capacity(spans: usize) -> Self {
        Self(Vec::with_capacity(spans))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A buffer with spans and their contexts.
///
/// Invariant: all contexts and spans lie inside `buffer`.
#[derive(Debug, Clone, Default)]
pub struct SpanArena {
    buffer: Vec<u8>,
    contexts: Vec<Context>,
    numbers: HashMap<u64, Vec<u32>, FixedState>,
    /// The addresses and number of the context that was pushed last: spans of one context come together.
    last: Option<([usize; 2], u32)>,
}

impl SpanArena {
    /// Removes all spans and keeps the memory. All span lists become invalid.
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.contexts.clear();
        self.numbers.clear();
        self.last = None;
    }

    /// Reserves memory in one step: growing step by step, the buffer could end up twice as large.
    pub fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve_exact(bytes);
    }

    /// False if none of its spans is a placeholder.
    pub(super) fn may_have_placeholders(&self) -> bool {
        spandrel_model::otlp::may_have_placeholders(&self.buffer)
    }

    fn store(&mut self, bytes: &[u8]) -> Slice {
        // A job holds some megabytes. An offset beyond 32 bits would yield an empty slice.
        let place = (u32::try_from(self.buffer.len()), u32::try_from(bytes.len()));
        let (Ok(offset), Ok(len)) = place else {
            return Slice::default();
        };
        self.buffer.extend_from_slice(bytes);
        Slice { offset, len }
    }

    pub fn push(&mut self, list: &mut SpanList, context: &RawContext<'_>, span: &[u8]) {
        let number = self.context(context);
        self.push_in(list, number, span);
    }

    /// Adds a span whose context has this number from [`Self::context`].
    pub fn push_in(&mut self, list: &mut SpanList, context: u32, span: &[u8]) {
        let slice = self.store(span);
        list.0.push((context, slice));
    }

    /// The number of a context, which is stored if it is new.
    pub fn context(&mut self, context: &RawContext<'_>) -> u32 {
        let place = [
            context.resource.as_ptr() as usize,
            context.scope.as_ptr() as usize,
        ];
        if let Some((known, number)) = self.last
            && known == place
            && self.is(number, context)
        {
            return number;
        }
        let parts = [
            context.resource,
            context.resource_schema_url,
            context.scope,
            context.scope_schema_url,
        ];
        let hash = parts
            .iter()
            .fold(0, |seed, part| xxh3_64_with_seed(part, seed));
        let known = self.numbers.get(&hash).into_iter().flatten();
        let known = known.copied().find(|number| self.is(*number, context));
        let number = known.unwrap_or_else(|| {
            let [resource, resource_schema_url, scope, scope_schema_url] =
                parts.map(|part| self.store(part));
            self.contexts.push(Context {
                resource,
                resource_schema_url,
                scope,
                scope_schema_url,
                ..Context::default()
            });
            let number = u32::try_from(self.contexts.len() - 1).unwrap_or(u32::MAX);
            self.numbers.entry(hash).or_default().push(number);
            number
        });
        self.last = Some((place, number));
        number
    }

    fn is(&self, number: u32, context: &RawContext<'_>) -> bool {
        self.raw(number).is_some_and(|known| known == *context)
    }

    fn raw(&self, number: u32) -> Option<RawContext<'_>> {
        let context = self.contexts.get(number as usize)?;
        Some(RawContext {
            resource: context.resource.of(&self.buffer),
            resource_schema_url: context.resource_schema_url.of(&self.buffer),
            scope: context.scope.of(&self.buffer),
            scope_schema_url: context.scope_schema_url.of(&self.buffer),
        })
    }

    /// The spans of a list, each with its context.
    pub fn iter<'a>(
        &'a self,
        list: &'a SpanList,
    ) -> impl Iterator<Item = (RawContext<'a>, &'a [u8])> {
        let spans = list.0.iter();
        spans.filter_map(|(number, span)| Some((self.raw(*number)?, span.of(&self.buffer))))
    }

    /// Keeps only the spans for whose bytes `stays` returns true.
    pub fn retain(&self, list: &mut SpanList, mut stays: impl FnMut(&[u8]) -> bool) {
        list.0.retain(|(_, span)| stays(span.of(&self.buffer)));
    }

    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Scans the spans of a list again and consumes the arena.
    pub(crate) fn scan(
        self,
        list: SpanList,
        tenant: &TenantId,
        at: UnixNanos,
        settings: &CompiledSettings,
    ) -> Option<SpanBatch> {
        let interests = settings.rules().interests();
        let buffer = Bytes::from(self.buffer);
        let spans = list.0.into_iter();
        rescan(buffer, tenant.clone(), at, self.contexts, spans, interests).ok()
    }
}
