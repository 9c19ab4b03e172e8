//! Decodes the entries of columns into the values that conditions compare.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::evaluate::Intrinsic;
use spandrel_model::otlp::RawValue;
use spandrel_model::query::Field;

use crate::page::field::{self, Step, ValueKind};
use crate::wire::Wire;

/// The intrinsics that have a column of values.
pub(super) const INTRINSICS: [(Field, Step); 4] = [
    (Field::Name, field::NAME),
    (Field::Kind, field::KIND),
    (Field::Status, field::STATUS_CODE),
    (Field::StatusMessage, field::STATUS_MESSAGE),
];

/// Decodes a value from a column; `None` when it is malformed.
pub(crate) fn stored_value(kind: ValueKind, stored: &[u8]) -> Option<RawValue<'_>> {
    Some(match kind {
        ValueKind::Text => RawValue::Text(std::str::from_utf8(stored).ok()?),
        ValueKind::Int => RawValue::Int(Wire::new(stored).varint()?.cast_signed()),
        ValueKind::Double => RawValue::Double(f64::from_le_bytes(stored.try_into().ok()?)),
        ValueKind::Bool => RawValue::Bool(*stored.first()? != 0),
        ValueKind::Other => RawValue::read(stored),
    })
}

/// Some value of a kind.
pub(super) fn sample(kind: ValueKind) -> RawValue<'static> {
    match kind {
        ValueKind::Text => RawValue::Text(""),
        ValueKind::Int => RawValue::Int(0),
        ValueKind::Double => RawValue::Double(0.0),
        ValueKind::Bool => RawValue::Bool(false),
        ValueKind::Other => RawValue::List(&[]),
    }
}

/// Decodes an entry of one of the [`INTRINSICS`]. No bytes give the value of a span without the field.
pub(super) fn stored_intrinsic(step: Step, stored: &[u8]) -> Intrinsic<'_> {
    #[allow(clippy::cast_possible_truncation)] // protobuf truncates enums to 32 bits
    let number = || (Wire::new(stored).varint().unwrap_or(0) as u32).cast_signed();
    match step {
        field::KIND => Intrinsic::Kind(SpanKind::from_wire(number())),
        field::STATUS_CODE => Intrinsic::Status(StatusCode::from_wire(number())),
        _ => Intrinsic::Text(stored),
    }
}
