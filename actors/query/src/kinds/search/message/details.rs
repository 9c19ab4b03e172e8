//! Converts the details of results between nodes.

use spandrel_model::batch::SpanKind;
use spandrel_model::ids::{SpanId, UnixNanos};
use spandrel_model::query::{Field, Value};
use spandrel_model::search::{FoundSpan, FoundSpanset, ServiceCount, SpanDetails};
use spandrel_model::traceql::parse_field;
use spandrel_runtime::wire;
use spandrel_runtime::wire::field_value::Of;

use super::decode_status;
use crate::limits::MAX_TRACE_DETAIL_BYTES;
use crate::message::{Malformed, malformed};

pub(crate) fn encode_details(details: SpanDetails) -> wire::SpanDetails {
    let mut fields: Vec<Field> = Vec::new();
    let sets = details.spansets.into_iter().map(|set| {
        let (names, values) = (set.attributes.into_iter())
            .map(|(name, value)| (name, encode_value(value)))
            .unzip();
        let spans = set.spans.into_iter();
        wire::FoundSpanset {
            spans: spans.map(|span| encode_span(span, &mut fields)).collect(),
            matched: set.matched,
            names,
            values,
        }
    });
    let spansets = sets.collect();
    let services = details.services.into_iter().map(|one| wire::ServiceCount {
        service: one.service,
        spans: one.spans,
        errors: one.errors,
    });
    wire::SpanDetails {
        spansets,
        services: services.collect(),
        fields: fields.iter().map(Field::to_string).collect(),
    }
}

/// Adds the fields of the span to `known`, and refers to them by their positions.
fn encode_span(span: FoundSpan, known: &mut Vec<Field>) -> wire::FoundSpan {
    let fields = span.fields.into_iter().map(|(field, value)| {
        let position = known.iter().position(|one| *one == field);
        let position = position.unwrap_or_else(|| {
            known.push(field);
            known.len() - 1
        });
        (
            u32::try_from(position).unwrap_or(u32::MAX),
            encode_value(value),
        )
    });
    let (fields, values) = fields.unzip();
    wire::FoundSpan {
        span_id: u64::from_be_bytes(span.span_id.0),
        service: span.service,
        name: span.name,
        status: span.status as u32,
        start: span.start.0,
        duration: span.duration,
        fields,
        values,
    }
}

fn encode_value(value: Value) -> wire::FieldValue {
    let of = match value {
        Value::Nil => None,
        Value::Text(text) => Some(Of::Text(text)),
        Value::Int(number) => Some(Of::Int(number)),
        Value::Float(number) => Some(Of::Float(number.to_bits())),
        Value::Bool(holds) => Some(Of::Bool(holds)),
        Value::Duration(nanos) => Some(Of::Duration(nanos)),
        Value::Status(status) => Some(Of::Status(status as u32)),
        Value::Kind(kind) => Some(Of::Kind(kind as i32)),
        Value::List(elements) => Some(Of::List(wire::FieldValues {
            elements: elements.into_iter().map(encode_value).collect(),
        })),
    };
    wire::FieldValue { of }
}

/// Refuses details whose spans repeat more bytes of keys than a node sends.
pub(crate) fn decode_details(details: wire::SpanDetails) -> Result<SpanDetails, Malformed> {
    let refused = malformed("details");
    let fields = details
        .fields
        .iter()
        .map(|text| parse_field(text).map_err(|_| refused()));
    let fields: Vec<Field> = fields.collect::<Result<_, _>>()?;
    let mut room = MAX_TRACE_DETAIL_BYTES;
    let mut field = |position: u32| {
        let field = fields.get(position as usize).ok_or_else(&refused)?;
        if let Field::Attribute(_, key) = field {
            room = room.checked_sub(key.len()).ok_or_else(&refused)?;
        }
        Ok(field.clone())
    };
    let sets = details.spansets.into_iter().map(|set| {
        let spans = set
            .spans
            .into_iter()
            .map(|one| decode_span(one, &mut field));
        Ok(FoundSpanset {
            spans: spans.collect::<Result<_, _>>()?,
            matched: set.matched,
            attributes: with_values(set.names, set.values)?,
        })
    });
    let services = details.services.into_iter().map(|one| ServiceCount {
        service: one.service,
        spans: one.spans,
        errors: one.errors,
    });
    Ok(SpanDetails {
        spansets: sets.collect::<Result<_, _>>()?,
        services: services.collect(),
    })
}

fn decode_span(
    span: wire::FoundSpan,
    field: impl FnMut(u32) -> Result<Field, Malformed>,
) -> Result<FoundSpan, Malformed> {
    let fields = span.fields.into_iter().map(field);
    Ok(FoundSpan {
        span_id: SpanId(span.span_id.to_be_bytes()),
        service: span.service,
        name: span.name,
        status: decode_status(span.status)?,
        start: UnixNanos(span.start),
        duration: span.duration,
        fields: with_values(fields.collect::<Result<_, _>>()?, span.values)?,
    })
}

fn with_values<Name>(
    names: Vec<Name>,
    values: Vec<wire::FieldValue>,
) -> Result<Vec<(Name, Value)>, Malformed> {
    if names.len() != values.len() {
        return Err(malformed("values")());
    }
    let pairs = names.into_iter().zip(values);
    pairs
        .map(|(name, value)| Ok((name, decode_value(value)?)))
        .collect()
}

/// The recursion is bounded, because prost refuses messages that are nested deeper than 100.
fn decode_value(value: wire::FieldValue) -> Result<Value, Malformed> {
    Ok(match value.of {
        None => Value::Nil,
        Some(Of::Text(text)) => Value::Text(text),
        Some(Of::Int(number)) => Value::Int(number),
        Some(Of::Float(bits)) => Value::Float(f64::from_bits(bits)),
        Some(Of::Bool(holds)) => Value::Bool(holds),
        Some(Of::Duration(nanos)) => Value::Duration(nanos),
        Some(Of::Status(status)) => Value::Status(decode_status(status)?),
        Some(Of::Kind(kind)) => Value::Kind(SpanKind::from_wire(kind)),
        Some(Of::List(list)) => {
            let elements = list.elements.into_iter().map(decode_value);
            Value::List(elements.collect::<Result<_, _>>()?)
        }
    })
}
