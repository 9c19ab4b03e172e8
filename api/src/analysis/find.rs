//! Finds the spans of a trace that contain a text.

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::with_valid_text;
use spandrel_model::ports::Query;

use super::needle::Needle;
use super::spans::UnreadableSpans;
use crate::dto::FoundSpans;
use crate::limits::MAX_FOUND_SPANS;

/// A search within one trace.
pub(crate) struct SpanSearch {
    /// The text, and the hashes that attribute rules may have stored in its place.
    needles: Vec<Needle>,
    /// Ids and kinds of the spans found.
    found: Vec<(Vec<u8>, u8)>,
    is_cut: bool,
}

impl SpanSearch {
    pub(crate) fn new(query: &dyn Query, tenant: &TenantId, text: &str) -> Self {
        let mut texts = query.stored_forms(tenant, text);
        if let Some((key, value)) = text.split_once('=') {
            let forms = query.stored_forms(tenant, value).into_iter();
            texts.extend(forms.map(|form| format!("{key}={form}")));
        }
        texts.push(text.to_owned());
        Self {
            needles: texts.iter().map(|text| Needle::new(text)).collect(),
            found: Vec::new(),
            is_cut: false,
        }
    }

    /// Searches an encoded `TracesData`.
    pub(crate) fn add(&mut self, piece: Bytes) -> Result<(), UnreadableSpans> {
        if !self.is_cut {
            let piece = TracesData::decode(with_valid_text(piece));
            self.search_piece(&piece.map_err(UnreadableSpans::because)?);
        }
        Ok(())
    }

    fn search_piece(&mut self, piece: &TracesData) {
        for resource_spans in &piece.resource_spans {
            let resource = resource_spans.resource.as_ref();
            let is_in_resource = resource.is_some_and(|resource| self.is_in(&resource.attributes));
            for scope_spans in &resource_spans.scope_spans {
                let scope = scope_spans.scope.as_ref();
                let is_in_context =
                    is_in_resource || scope.is_some_and(|scope| self.is_in(&scope.attributes));
                for span in &scope_spans.spans {
                    if !is_in_context && !self.needles.iter().any(|needle| needle.is_in_span(span))
                    {
                        continue;
                    }
                    if self.found.len() >= MAX_FOUND_SPANS {
                        self.is_cut = true;
                        return;
                    }
                    self.found
                        .push((span.span_id.clone(), SpanKind::from_wire(span.kind) as u8));
                }
            }
        }
    }

    fn is_in(&self, attributes: &[KeyValue]) -> bool {
        self.needles
            .iter()
            .any(|needle| needle.is_in_attributes(attributes))
    }

    pub(crate) fn answer(&self) -> FoundSpans {
        FoundSpans {
            spans: self
                .found
                .iter()
                .map(|(id, _)| const_hex::encode(id))
                .collect(),
            kinds: self.found.iter().map(|(_, kind)| *kind).collect(),
            is_cut: self.is_cut,
        }
    }
}
