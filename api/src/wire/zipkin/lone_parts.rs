//! Gives the parts that came without their spans the names, parents and starts of those. So one filter finds name and
//! tags, and a repeated part is a duplicate. Other spans without a time get one within their trace, for viewers that draw spans as
//! they are stored.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::TraceId;
use spandrel_model::meaning::{Meaning, UNTIMED_KEY};
use spandrel_model::otlp::{RawSpan, service_of, visit_spans};

use super::write::number;
use crate::limits::MAX_NAMED_PARTS;
use crate::wire::protobuf_writer::ProtobufWriter;

type Error = serde_json::Error;

/// The fields that a part takes from its span. It ends where it starts.
const TAKEN: [(u32, WireType); 4] = [
    (number::NAME, WireType::LengthDelimited),
    (number::PARENT_ID, WireType::LengthDelimited),
    (number::START, WireType::SixtyFourBit),
    (number::END, WireType::SixtyFourBit),
];

/// The spans of a transcoded request that have no time.
pub(crate) struct LoneParts<'a> {
    request: &'a [u8],
    /// The [`TAKEN`] fields of each part's span once it is found, by trace id, span id and service.
    spans: BTreeMap<Key<'a>, Option<[Vec<u8>; 4]>>,
    /// The earliest start of a timed span with the ids of each, and under an empty span id, in its trace.
    starts: BTreeMap<Vec<u8>, Option<u64>>,
}

type Key<'a> = (&'a [u8], &'a [u8], &'a str);

impl<'a> LoneParts<'a> {
    pub(crate) fn of(request: &'a [u8]) -> Self {
        let mut spans = BTreeMap::new();
        if memchr::memmem::find(request, UNTIMED_KEY.as_bytes()).is_some() {
            // The request was just written, so it is valid.
            let _ = visit_spans(request, &mut |context, span| {
                let key =
                    key_of_part(context.resource, span).filter(|_| spans.len() < MAX_NAMED_PARTS);
                spans.extend(key.map(|key| (key, None)));
            });
        }
        let ids = spans
            .keys()
            .flat_map(|key| [[key.0, key.1].concat(), key.0.to_vec()]);
        Self {
            request,
            starts: ids.map(|ids| (ids, None)).collect(),
            spans,
        }
    }

    pub(crate) fn traces(&self) -> BTreeSet<TraceId> {
        self.spans
            .keys()
            .filter_map(|key| key.0.try_into().ok().map(TraceId))
            .collect()
    }

    /// Looks for their spans in a piece of a stored trace, or in the request. A damaged piece leaves parts as they are.
    pub(crate) fn note(&mut self, stored: &[u8], admit: &mut dyn FnMut(u64) -> bool) {
        let _ = visit_spans(stored, &mut |context, message| {
            let span = RawSpan::read(message);
            if !self.starts.contains_key(span.trace_id) || Meaning::of(message).is_untimed {
                return;
            }
            for ids in [&[span.trace_id, span.span_id].concat(), span.trace_id] {
                if let Some(start) = self.starts.get_mut(ids) {
                    *start = Some(span.start.min(start.unwrap_or(u64::MAX)));
                }
            }
            let key = (span.trace_id, span.span_id, service_of(context.resource));
            if self.spans.get(&key) == Some(&None)
                && admit(span.name.len() as u64)
                && let Some((_, found)) = self.spans.iter_mut().find(|(own, _)| **own == key)
            {
                let start = span.start.to_le_bytes();
                *found = Some([span.name, span.parent_id, &start, &start].map(<[u8]>::to_vec));
            }
        });
    }

    /// The request with what was found; `None` if that is nothing, or without credit.
    pub(crate) fn named(&self, admit: &mut dyn FnMut(u64) -> bool) -> Option<Bytes> {
        self.starts.values().flatten().next()?;
        let mut out = ProtobufWriter::new(admit);
        self.copy(
            self.request,
            &[number::RESOURCE_SPANS, number::SCOPE_SPANS, number::SPANS],
            &[],
            &mut out,
        )?;
        Some(out.finish())
    }

    /// The [`TAKEN`] fields for a span of the request. One with a name and a kind takes only a time.
    fn fields_for(&self, resource: &'a [u8], message: &'a [u8]) -> Option<[Vec<u8>; 4]> {
        let (key, span) = (key_of_part(resource, message)?, RawSpan::read(message));
        let is_part = span.name.is_empty() || span.kind == SpanKind::Internal;
        self.spans
            .get(&key)?
            .clone()
            .filter(|_| is_part)
            .or_else(|| {
                let start_of = |id: &[u8]| *self.starts.get(&[key.0, id].concat())?;
                let start = start_of(key.1).or_else(|| start_of(&[]))?.to_le_bytes();
                Some([Vec::new(), Vec::new(), start.to_vec(), start.to_vec()])
            })
    }

    /// Copies a message from which the fields of `path` lead to spans. All fields on the way are messages.
    fn copy(
        &self,
        mut message: &'a [u8],
        path: &[u32],
        mut resource: &'a [u8],
        out: &mut ProtobufWriter<'_>,
    ) -> Option<()> {
        let Some((next, path)) = path.split_first() else {
            out.raw::<Error>(message).ok()?;
            let found = self.fields_for(resource, message);
            let fields = found.iter().flatten().zip(TAKEN);
            let mut fields = fields.filter(|(value, _)| !value.is_empty());
            return fields.try_for_each(|(value, (field, wire))| {
                out.scalar::<Error>(field, wire, value).ok()
            });
        };
        while !message.is_empty() {
            let (field, _) = decode_key(&mut message).ok()?;
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            let content = message.split_off(..length)?;
            let start = out.open::<Error>(field).ok()?;
            if field == *next {
                self.copy(content, path, resource, out)?;
            } else {
                // The only other field is the resource above a scope, and the scope above spans.
                resource = if path.is_empty() { resource } else { content };
                out.raw::<Error>(content).ok()?;
            }
            out.close::<Error>(start).ok()?;
        }
        Some(())
    }
}

fn key_of_part<'a>(resource: &'a [u8], span: &'a [u8]) -> Option<Key<'a>> {
    let span = RawSpan::read(span);
    (span.start == 0).then(|| (span.trace_id, span.span_id, service_of(resource)))
}
