//! Takes records, or the spans of erased traces, out of a frame. The records of erased traces stay, even without spans,
//! because their numbers must have no gaps. So do their verdicts, which have nothing that a client has sent but the id.

use std::collections::BTreeMap;

use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::ErasedTraces;
use spandrel_model::varint::put_varint;

use super::builder::put_row;
use super::encoded::EncodedFrame;
use super::filters::filter_of;
use super::scan::ScanWriter;
use super::{Body, Frame};
use crate::compression::FrameCompressor;
use crate::journal::error::JournalError;
use crate::journal::record::RecordHead;
use crate::journal::wire::put_difference;
use crate::limits::REWRITTEN_FRAME_LEVEL;
use crate::wire::put_bytes;

/// Numbers the values of a table in the order of their first use.
struct Numbers<T>(BTreeMap<T, u64>, Vec<T>);

impl<T: Ord + Copy> Numbers<T> {
    fn new() -> Self {
        Self(BTreeMap::new(), Vec::new())
    }

    fn of(&mut self, value: T) -> u64 {
        *self.0.entry(value).or_insert_with(|| {
            self.1.push(value);
            self.1.len() as u64 - 1
        })
    }
}

impl Frame {
    /// Keeps readers from the spans of erased traces. Returns whether it had any.
    pub(crate) fn hide(&mut self, erased: &ErasedTraces) -> bool {
        if erased.tenants.is_empty() {
            return false;
        }
        let (mut bodies, mut kept) = (std::mem::take(&mut self.bodies), Vec::new());
        for body in &mut bodies {
            if let Body::Spans { tenant, rows, .. } = body {
                let (erased, first) = (erased.of_tenant(tenant), kept.len());
                let own = self.rows.get(rows.clone()).unwrap_or_default().iter();
                kept.extend(own.filter(|row| !erased.contains(&self.trace_id(row))));
                *rows = first..kept.len();
            }
        }
        let had_any = kept.len() < self.rows.len();
        (self.bodies, self.rows) = (bodies, kept);
        had_any
    }

    /// Keeps readers from the other records.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&RecordHead) -> bool) {
        let records = self.heads.drain(..).zip(self.bodies.drain(..));
        let records = Vec::from_iter(records.filter(|(head, _)| is_wanted(head)));
        (self.heads, self.bodies) = records.into_iter().unzip();
    }

    /// Encodes what its readers see, with only the resources and scopes of these spans.
    pub(crate) fn encode(&self) -> Result<EncodedFrame, JournalError> {
        Ok(self.encode_unfiltered()?.with_filter(filter_of(self)))
    }

    /// The same without a filter of its values.
    pub(crate) fn encode_unfiltered(&self) -> Result<EncodedFrame, JournalError> {
        let (mut raw, mut directory, mut received_before) = (Vec::new(), Vec::new(), 0);
        let (mut tenants, mut contexts) = (Numbers::<&TenantId>::new(), Numbers::new());
        for (record, (head, body)) in self.heads.iter().zip(&self.bodies).enumerate() {
            let (start, mut entry) = (raw.len(), Vec::new());
            match body {
                Body::Spans {
                    tenant,
                    received_at,
                    rows,
                } => {
                    for row in self.rows(record) {
                        put_varint(&mut raw, contexts.of(row.context));
                        put_row(&mut raw, self.trace_id(row), row.span.of(&self.raw));
                    }
                    put_varint(&mut entry, tenants.of(tenant));
                    put_difference(&mut entry, received_before, received_at.0);
                    put_varint(&mut entry, rows.len() as u64);
                    received_before = received_at.0;
                }
                Body::Verdicts { groups, bytes } => {
                    raw.extend_from_slice(bytes.of(&self.raw));
                    put_varint(&mut entry, groups.len() as u64);
                    for (tenant, count) in groups {
                        put_varint(&mut entry, tenants.of(tenant));
                        put_varint(&mut entry, *count as u64);
                    }
                }
            }
            directory.push(head.kind as u8);
            let length = (raw.len() - start) as u64;
            for number in [head.shard.0.into(), head.term.0, head.lsn.0, length] {
                put_varint(&mut directory, number);
            }
            directory.append(&mut entry);
        }

        let tail_offset = raw.len();
        put_varint(&mut raw, tenants.1.len() as u64);
        for tenant in tenants.1 {
            put_bytes(&mut raw, tenant.as_str().as_bytes());
        }
        put_varint(&mut raw, contexts.1.len() as u64);
        for context in contexts.1 {
            for part in self.contexts.get(context as usize).into_iter().flatten() {
                put_bytes(&mut raw, part.of(&self.raw));
            }
        }
        put_varint(&mut raw, self.heads.len() as u64);
        raw.append(&mut directory);

        let compressor = FrameCompressor::new(REWRITTEN_FRAME_LEVEL);
        EncodedFrame::compress(
            &mut compressor.map_err(JournalError::io("start zstd"))?,
            &raw,
            tail_offset,
            self.kinds(),
            self.ranges(),
            self.verdict_keys()?,
            &mut ScanWriter::default(),
        )
    }
}
