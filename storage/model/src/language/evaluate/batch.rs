//! The scanner's headers as rows, for the filters of policies. A follower has no more of a span, so this source reads
//! nothing else: name, kind, status, times, ids, service, and the attributes that the scan has reported whole.

use super::column::Column;
use super::fields::{AttributeFields, Intrinsic, SERVICE_KEY, is_service, value_among};
use super::probe::Probe;
use super::rows::{RowsError, SpanRows};
use crate::batch::{AttributeValue, SpanBatch, SpanHeader};
use crate::ids::SpanId;
use crate::limits::UNKNOWN_SERVICE;
use crate::otlp::parts::RawPair;
use crate::query::{Field, Scope, Value};

const SCOPES: [Scope; 2] = [Scope::Span, Scope::Resource];

/// Some spans of a batch.
pub(crate) struct BatchRows<'b> {
    batch: &'b SpanBatch,
    spans: Vec<&'b SpanHeader>,
    /// The fields that are no reported attributes.
    intrinsics: [Field; 4],
    /// These are empty until they are asked for.
    starts: Vec<u64>,
    ends: Vec<u64>,
    ids: Vec<SpanId>,
}

impl<'b> BatchRows<'b> {
    /// The spans with these indexes.
    pub(crate) fn new(batch: &'b SpanBatch, rows: &[u32]) -> Self {
        let spans = rows.iter().filter_map(|row| batch.spans.get(*row as usize));
        Self {
            batch,
            spans: spans.collect(),
            intrinsics: [Field::Name, Field::Kind, Field::Status, Field::service()],
            starts: Vec::new(),
            ends: Vec::new(),
            ids: Vec::new(),
        }
    }

    fn intrinsic(&self, field: &Field, span: &SpanHeader) -> Intrinsic<'b> {
        match field {
            Field::Name => Intrinsic::Text(self.batch.bytes(span.name)),
            Field::Kind => Intrinsic::Kind(span.kind),
            Field::Status => Intrinsic::Status(span.status),
            _ => Intrinsic::Text(match self.batch.bytes(self.batch.context(span).service) {
                b"" => UNKNOWN_SERVICE.as_bytes(),
                service => service,
            }),
        }
    }

    fn pairs(
        &self,
        scope: Scope,
        span: &SpanHeader,
    ) -> impl Iterator<Item = RawPair<'b>> + use<'b> {
        let batch = self.batch;
        let run = match scope {
            Scope::Resource => batch.context(span).attributes,
            _ => span.attributes,
        };
        let attributes = batch.attributes(run).iter();
        attributes.filter_map(move |attribute| match attribute.value {
            AttributeValue::Message(message) => RawPair::read(batch.bytes(message)),
            _ => None,
        })
    }

    fn passes(&self, probe: &Probe, span: &SpanHeader) -> bool {
        let passes = |field| probe.reads(field) && probe.passes(self.intrinsic(field, span));
        let has_passing = |scope| {
            self.pairs(scope, span)
                .any(|pair| probe.passes_pair(scope, pair))
        };
        self.intrinsics.iter().any(passes) || SCOPES.into_iter().any(has_passing)
    }

    fn of_spans(&self, value: impl Fn(&SpanHeader) -> Value) -> Column {
        self.spans.iter().map(|span| value(span)).collect()
    }
}

impl SpanRows for BatchRows<'_> {
    fn len(&self) -> usize {
        self.spans.len()
    }

    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError> {
        match field {
            Field::Attribute(scope, key) if SCOPES.contains(scope) && !is_service(field) => {
                Ok(self.of_spans(|span| value_among(key, self.pairs(*scope, span))))
            }
            _ if self.intrinsics.contains(field) => {
                Ok(self.of_spans(|span| self.intrinsic(field, span).value()))
            }
            _ => Err(RowsError::new(format!("a scan does not have {field}"))),
        }
    }

    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError> {
        if self.starts.is_empty() {
            let times = self.spans.iter().map(|span| (span.start.0, span.end.0));
            (self.starts, self.ends) = times.unzip();
        }
        Ok((&self.starts, &self.ends))
    }

    fn span_ids(&mut self) -> Result<&[SpanId], RowsError> {
        self.ids = self.spans.iter().map(|span| span.span_id).collect();
        Ok(&self.ids)
    }

    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError> {
        self.ids = self.spans.iter().map(|span| span.parent_span_id).collect();
        Ok(&self.ids)
    }

    fn trace_states(&mut self) -> Result<Column, RowsError> {
        Ok(
            self.of_spans(|span| match self.batch.text(span.trace_state) {
                "" => Value::Nil,
                state => state.into(),
            }),
        )
    }

    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError> {
        let mut fields = AttributeFields::default();
        for span in &self.spans {
            fields.add_key(Scope::Resource, SERVICE_KEY);
            for scope in SCOPES {
                let pairs = self.pairs(scope, span);
                pairs.for_each(|pair| fields.add(scope, pair.key, pair.value()));
            }
        }
        Ok(fields.finish())
    }

    fn passing(&mut self, probe: &Probe, wanted: &[bool]) -> Result<Vec<bool>, RowsError> {
        let rows = self.spans.iter().zip(wanted);
        let passes = rows.map(|(span, is_wanted)| *is_wanted && self.passes(probe, span));
        Ok(passes.collect())
    }
}
