//! Collects the spans of kept traces and encodes them as a page.

use bytes::Bytes;
use hashbrown::HashMap;
use smallvec::SmallVec;
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::{RawContext, visit_context_scopes};

use super::cardinality::Cardinality;
use super::encoder::{Encoder, Row};
use crate::page::KnownDigest;
use crate::page::context::{ContextHash, StoredContext, distinct_parts, put_context};
use crate::page::error::PageFull;
use crate::page::limits::{MAX_PAGE_SPAN_BYTES, MAX_PAGE_SPANS};

/// Identifies a fragment: the spans of a trace that one verdict or late record stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FragmentHead {
    /// The trace's shard.
    pub shard: ShardId,
    /// The trace.
    pub trace_id: TraceId,
    /// The lsn of the verdict or late record.
    pub fragment: Lsn,
    /// When the node received the spans of the fragment.
    pub received_at: UnixNanos,
}

impl FragmentHead {
    /// The sort key of fragments in a page.
    #[must_use]
    pub fn key(&self) -> (ShardId, TraceId, Lsn) {
        (self.shard, self.trace_id, self.fragment)
    }
}

/// A span with its resource and scope.
#[derive(Debug, Clone, Copy)]
pub struct PageSpan<'a> {
    /// The resource and scope.
    pub context: RawContext<'a>,
    /// The bytes of the `Span` message.
    pub span: &'a [u8],
}

/// A fragment with its position in the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlacedFragment {
    /// The fragment.
    pub head: FragmentHead,
    /// Its first row.
    pub first_row: u32,
    /// Its number of rows, at least 1.
    pub rows: u32,
}

/// A page, ready to be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedPage {
    /// The page, versioned and checksummed (docs/internals/formats.md).
    pub bytes: Bytes,
    /// Its fragments in order of (shard, trace id, fragment), without duplicates.
    pub fragments: Vec<PlacedFragment>,
    /// The resources and scopes that the block must store, without duplicates.
    pub contexts: Vec<StoredContext>,
    /// Earliest start of its spans.
    pub min_start: UnixNanos,
    /// Latest start of its spans.
    pub max_start: UnixNanos,
    /// Number of its spans.
    pub span_count: u32,
    pub(crate) digest: KnownDigest,
}

/// Contexts of a fragment that are first compared by address, without hashing them.
const SEEN_CONTEXTS: usize = 16;

#[derive(Debug)]
struct Pending {
    head: FragmentHead,
    first: usize,
    count: usize,
}

/// Builds one page after another, reusing its memory. It performs no I/O.
///
/// Invariants: every row is inside the arena and refers to a known context; the rows of a fragment are consecutive.
#[derive(Debug, Default)]
pub struct PageBuilder {
    arena: Vec<u8>,
    rows: Vec<Row>,
    pending: Vec<Pending>,
    contexts: Vec<StoredContext>,
    context_numbers: HashMap<ContextHash, u32, foldhash::fast::FixedState>,
    context_buffer: Vec<u8>,
    encoder: Encoder,
}

impl PageBuilder {
    /// An empty builder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of spans so far.
    #[must_use]
    pub fn span_count(&self) -> u32 {
        // Fits: `push` enforces a limit.
        u32::try_from(self.rows.len()).unwrap_or(u32::MAX)
    }

    /// Total size of the span messages so far, in bytes.
    #[must_use]
    pub fn span_bytes(&self) -> usize {
        self.arena.len()
    }

    /// Copies the spans of a fragment into the page. If the fragment was added before, its spans are appended to it.
    /// A fragment without spans is ignored.
    ///
    /// # Errors
    /// When the page would exceed [`MAX_PAGE_SPANS`] or [`MAX_PAGE_SPAN_BYTES`]; nothing is added.
    pub fn push(&mut self, head: FragmentHead, spans: &[PageSpan<'_>]) -> Result<(), PageFull> {
        let bytes: usize = spans.iter().map(|span| span.span.len()).sum();
        check(
            "spans",
            self.rows.len() + spans.len(),
            MAX_PAGE_SPANS as usize,
        )?;
        check("span bytes", self.arena.len() + bytes, MAX_PAGE_SPAN_BYTES)?;
        if spans.is_empty() {
            return Ok(());
        }
        self.pending.push(Pending {
            head,
            first: self.rows.len(),
            count: spans.len(),
        });
        // A trace has few contexts and alternates between them.
        let mut seen: SmallVec<[(&RawContext<'_>, u32); SEEN_CONTEXTS]> = SmallVec::new();
        for span in spans {
            let mut known = seen.iter();
            let context = match known.find(|(known, _)| same_slices(known, &span.context)) {
                Some((_, number)) => *number,
                None => {
                    let number = self.context_number(&span.context);
                    if seen.len() < SEEN_CONTEXTS {
                        seen.push((&span.context, number));
                    }
                    number
                }
            };
            // Fits: the check above limits the arena to less than 2^32 bytes.
            let offset = u32::try_from(self.arena.len()).unwrap_or(u32::MAX);
            let len = u32::try_from(span.span.len()).unwrap_or(u32::MAX);
            self.arena.extend_from_slice(span.span);
            self.rows.push(Row {
                offset,
                len,
                context,
            });
        }
        Ok(())
    }

    fn context_number(&mut self, context: &RawContext<'_>) -> u32 {
        self.context_buffer.clear();
        put_context(&mut self.context_buffer, context);
        let hash = ContextHash::of(&self.context_buffer);
        // Fits: there are at most as many contexts as spans.
        let next = u32::try_from(self.contexts.len()).unwrap_or(u32::MAX);
        let number = *self.context_numbers.entry(hash).or_insert(next);
        if number == next {
            self.contexts.push(StoredContext {
                hash,
                bytes: Bytes::copy_from_slice(&self.context_buffer),
            });
        }
        number
    }

    /// Encodes the added spans; `None` when there are none. The builder is empty afterwards.
    ///
    /// # Errors
    /// When zstd fails, which means that memory is short.
    pub fn finish(&mut self) -> std::io::Result<Option<EncodedPage>> {
        let page = self.encode()?;
        self.clear();
        Ok(page)
    }

    /// Like [`Self::finish`], for a page that this node stores. It prepares its digest, and counts the values of all its
    /// attributes for its tenant.
    pub(crate) fn finish_counted(
        &mut self,
        tenant: &TenantId,
        cardinality: &mut Cardinality,
    ) -> std::io::Result<Option<EncodedPage>> {
        let Some(mut page) = self.encode()? else {
            return Ok(None);
        };
        let mut digest = self.encoder.digest(&self.arena, tenant, cardinality);
        for context in distinct_parts(&page.contexts) {
            visit_context_scopes(&context, &mut |scope, key, value| {
                cardinality.add_attribute(tenant, key, value);
                digest.add(scope, key, value);
            });
        }
        page.digest = digest.into();
        self.clear();
        Ok(Some(page))
    }

    fn encode(&mut self) -> std::io::Result<Option<EncodedPage>> {
        if self.rows.is_empty() {
            return Ok(None);
        }
        self.pending.sort_by_key(|pending| pending.head.key());
        let mut rows = Vec::with_capacity(self.rows.len());
        let mut fragments: Vec<PlacedFragment> = Vec::with_capacity(self.pending.len());
        for pending in &self.pending {
            let of_fragment = self.rows.get(pending.first..pending.first + pending.count);
            rows.extend_from_slice(of_fragment.unwrap_or_default());
            let count = u32::try_from(pending.count).unwrap_or(u32::MAX);
            place_rows(&mut fragments, pending.head, count);
        }
        let contexts = std::mem::take(&mut self.contexts);
        let page = self.encoder.encode(&self.arena, &rows, fragments, contexts);
        page.map(Some)
    }

    pub(crate) fn clear(&mut self) {
        self.contexts.clear();
        self.arena.clear();
        self.rows.clear();
        self.pending.clear();
        self.context_numbers.clear();
    }
}

/// Gives the next rows of a page to a fragment: to the last one, if it has the same key.
pub(super) fn place_rows(placed: &mut Vec<PlacedFragment>, head: FragmentHead, rows: u32) {
    let first_row = placed.last().map_or(0, |last| last.first_row + last.rows);
    match placed.last_mut() {
        Some(last) if last.head.key() == head.key() => last.rows += rows,
        _ => placed.push(PlacedFragment {
            head,
            first_row,
            rows,
        }),
    }
}

/// True when both refer to the same memory, which is cheaper to check than equality.
fn same_slices(left: &RawContext<'_>, right: &RawContext<'_>) -> bool {
    std::ptr::eq(left.resource, right.resource)
        && std::ptr::eq(left.scope, right.scope)
        && std::ptr::eq(left.resource_schema_url, right.resource_schema_url)
        && std::ptr::eq(left.scope_schema_url, right.scope_schema_url)
}

fn check(what: &'static str, value: usize, limit: usize) -> Result<(), PageFull> {
    if value <= limit {
        return Ok(());
    }
    Err(PageFull {
        what,
        value: value as u64,
        limit: limit as u64,
    })
}
