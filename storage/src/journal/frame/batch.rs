//! Converts the spans of a frame to batches, as the scanner returns them.

use std::ops::Range;

use spandrel_model::batch::{Context, SpanBatch};
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::rescan;

use super::{Body, Frame, Row};
use crate::journal::error::{InvalidFrame, JournalError};

/// Spans of a frame that arrived together.
#[derive(Debug)]
pub struct FrameBatch {
    /// The spans.
    pub batch: SpanBatch,
    /// The records that contain them, each as its index in the frame with its range in the batch.
    pub records: Vec<(usize, Range<usize>)>,
}

impl FrameBatch {
    /// Sets the time at which the spans were received.
    pub fn receive(&mut self, at: UnixNanos) {
        let before = std::mem::replace(&mut self.batch.received_at, at);
        // The scanner used the time of receipt in place of invalid times, so these change too.
        for span in &mut self.batch.spans {
            for time in [&mut span.start, &mut span.end] {
                if *time == before {
                    *time = at;
                }
            }
            span.end = span.end.max(span.start);
        }
    }
}

/// The most recent requests that are checked for the one that a record belongs to: a frame contains the requests in
/// order.
const MAX_GROUPS_CHECKED: usize = 4;

impl Frame {
    /// The spans of a record, as the scanner returns them.
    ///
    /// # Errors
    /// [`JournalError::NoSuchRecord`] when the record has no spans, [`JournalError::Invalid`] when the scanner
    /// refuses them, which is a bug, because it accepted them before.
    pub fn batch(&self, record: usize, interests: &Interests) -> Result<SpanBatch, JournalError> {
        self.batch_of(record, interests, &mut |_| true)
    }

    /// The spans of selected traces in a record, as the scanner returns them; other spans are not scanned. `wanted`
    /// is called with the trace id of each span, in order.
    ///
    /// # Errors
    /// As [`Self::batch`].
    pub fn batch_of(
        &self,
        record: usize,
        interests: &Interests,
        wanted: &mut dyn FnMut(TraceId) -> bool,
    ) -> Result<SpanBatch, JournalError> {
        let Some(Body::Spans {
            tenant,
            received_at,
            ..
        }) = self.bodies.get(record)
        else {
            return Err(JournalError::NoSuchRecord {
                wanted: "spans",
                record,
            });
        };
        let rows = self.rows(record).iter().copied();
        let rows: Vec<Row> = rows.filter(|row| wanted(self.trace_id(row))).collect();
        self.scan_rows(&rows, tenant, *received_at, interests)
    }

    /// The spans of all records, with one batch for the parts of a request that went to different shards.
    ///
    /// # Errors
    /// [`JournalError::Invalid`] as for [`Self::batch`].
    pub fn batches(&self, interests: &Interests) -> Result<Vec<FrameBatch>, JournalError> {
        self.batches_of(interests, &|_| true)
    }

    /// The same for the records whose index `wanted` accepts; the spans of others are not scanned.
    ///
    /// # Errors
    /// As [`Self::batches`].
    pub fn batches_of(
        &self,
        interests: &Interests,
        wanted: &dyn Fn(usize) -> bool,
    ) -> Result<Vec<FrameBatch>, JournalError> {
        let mut groups: Vec<(&TenantId, UnixNanos, Vec<usize>)> = Vec::new();
        let records = self.bodies.iter().enumerate();
        for (number, body) in records.filter(|(number, _)| wanted(*number)) {
            let Body::Spans {
                tenant,
                received_at,
                ..
            } = body
            else {
                continue;
            };
            // The records of one request are close together.
            let last = groups.iter_mut().rev().take(MAX_GROUPS_CHECKED);
            let mut same = last.filter(|(other, at, _)| *other == tenant && at == received_at);
            match same.next() {
                Some((_, _, records)) => records.push(number),
                None => groups.push((tenant, *received_at, vec![number])),
            }
        }
        let groups = groups.into_iter();
        let scanned = groups.map(|(tenant, received_at, numbers)| {
            let (mut rows, mut records) = (Vec::new(), Vec::with_capacity(numbers.len()));
            for number in numbers {
                let start = rows.len();
                rows.extend_from_slice(self.rows(number));
                records.push((number, start..rows.len()));
            }
            let batch = self.scan_rows(&rows, tenant, received_at, interests)?;
            Ok(FrameBatch { batch, records })
        });
        scanned.collect()
    }

    fn scan_rows(
        &self,
        rows: &[Row],
        tenant: &TenantId,
        received_at: UnixNanos,
        interests: &Interests,
    ) -> Result<SpanBatch, JournalError> {
        let (contexts, numbers) = self.contexts_of(rows);
        let spans = rows.iter().map(|row| {
            let number = numbers.get(row.context as usize).copied();
            (number.unwrap_or_default(), row.span)
        });
        rescan(
            self.raw.clone(),
            tenant.clone(),
            received_at,
            contexts,
            spans,
            interests,
        )
        .map_err(|_| {
            JournalError::Invalid(InvalidFrame {
                reason: "a stored span is not an OTLP span",
            })
        })
    }

    /// The contexts that the rows use, and for each context of the frame its index among them.
    fn contexts_of(&self, rows: &[Row]) -> (Vec<Context>, Vec<u32>) {
        const UNUSED: u32 = u32::MAX;
        let mut numbers = match rows {
            [] => Vec::new(),
            _ => vec![UNUSED; self.contexts.len()],
        };
        let mut contexts = Vec::new();
        for row in rows {
            let index = row.context as usize;
            let (Some(number), Some(parts)) = (numbers.get_mut(index), self.contexts.get(index))
            else {
                continue;
            };
            if *number == UNUSED {
                // Fits: there are no more contexts than rows, and a frame has fewer than 2^32 bytes.
                *number = u32::try_from(contexts.len()).unwrap_or(UNUSED);
                let [resource, resource_schema_url, scope, scope_schema_url] = *parts;
                contexts.push(Context {
                    resource,
                    resource_schema_url,
                    scope,
                    scope_schema_url,
                    ..Context::default()
                });
            }
        }
        (contexts, numbers)
    }
}
