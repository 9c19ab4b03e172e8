//! The documents of the index: the terms of a summary, and the columns from which hits are built.

use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_INDEXED_VALUE_BYTES;
use spandrel_model::summary::TraceSummary;
use tantivy::TantivyDocument;
use tantivy::schema::{BytesOptions, FAST, Field, Schema};
use tantivy::store::Compressor;
use tantivy::{IndexSettings, IndexSortByField, Order};

use super::term_table::TermTable;

/// Bytes that a new document has room for: the terms of a trace with some twenty classes.
const DOCUMENT_BYTES: usize = 3 << 10;

pub(super) const TERMS: &str = "terms";
pub(super) const START: &str = "start";
pub(super) const DURATION: &str = "duration";
pub(super) const TRACE_HIGH: &str = "trace_high";
pub(super) const TRACE_LOW: &str = "trace_low";
pub(super) const SHARD: &str = "shard";
pub(super) const FRAGMENT: &str = "fragment";

/// The schema with its resolved fields.
pub(super) struct DocumentSchema {
    pub(super) schema: Schema,
    terms: Field,
    start: Field,
    duration: Field,
    trace_high: Field,
    trace_low: Field,
    shard: Field,
    fragment: Field,
}

impl DocumentSchema {
    pub(super) fn new() -> Self {
        let mut builder = Schema::builder();
        Self {
            terms: builder.add_bytes_field(TERMS, BytesOptions::default().set_indexed()),
            start: builder.add_u64_field(START, FAST),
            duration: builder.add_u64_field(DURATION, FAST),
            trace_high: builder.add_u64_field(TRACE_HIGH, FAST),
            trace_low: builder.add_u64_field(TRACE_LOW, FAST),
            shard: builder.add_u64_field(SHARD, FAST),
            fragment: builder.add_u64_field(FRAGMENT, FAST),
            schema: builder.build(),
        }
    }

    pub(super) fn document<'a>(
        &self,
        summary: &'a TraceSummary,
        terms: &mut TermTable<'a>,
    ) -> TantivyDocument {
        let mut document = TantivyDocument::with_capacity(DOCUMENT_BYTES);
        for term in terms.terms_of(summary) {
            document.add_bytes(self.terms, term);
        }
        let (high, low) = trace_halves(summary.trace_id);
        document.add_u64(self.start, summary.start.0);
        document.add_u64(self.duration, summary.duration_nanos());
        document.add_u64(self.trace_high, high);
        document.add_u64(self.trace_low, low);
        document.add_u64(self.shard, u64::from(summary.shard.0));
        document.add_u64(self.fragment, summary.fragment.0);
        document
    }
}

/// Settings for a new segment. Documents are already added in order, so tantivy need not sort them.
pub(super) fn build_settings() -> IndexSettings {
    IndexSettings {
        // Nothing is stored in the document store, but tantivy would still start a thread to compress it.
        docstore_compression: Compressor::None,
        docstore_compress_dedicated_thread: false,
        ..IndexSettings::default()
    }
}

/// Settings for a merge, which keeps the newest start first.
pub(super) fn merge_settings() -> IndexSettings {
    IndexSettings {
        sort_by_field: Some(IndexSortByField {
            field: START.to_owned(),
            order: Order::Desc,
        }),
        ..build_settings()
    }
}

/// A trace id as the values of two columns; both are big-endian, so that pairs sort like ids.
pub(super) fn trace_halves(trace_id: TraceId) -> (u64, u64) {
    let number = u128::from_be_bytes(trace_id.0);
    // Both casts are intended to keep 64 bits.
    #[allow(clippy::cast_possible_truncation)]
    ((number >> 64) as u64, number as u64)
}

/// The inverse of [`trace_halves`].
pub(super) fn trace_of_halves(high: u64, low: u64) -> TraceId {
    TraceId((u128::from(high) << 64 | u128::from(low)).to_be_bytes())
}

/// True when an indexed text equal to `value` may be the beginning of a longer one that was cut.
pub(super) fn may_be_cut(value: &str) -> bool {
    // Text is cut at a character boundary; a character has at most four bytes.
    value.len() + 4 > MAX_INDEXED_VALUE_BYTES
}
