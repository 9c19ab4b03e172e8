//! The values that protobuf's JSON writes differently from serde. `build.rs` names the fields of Tempo's messages that
//! use them.

use std::fmt::Display;

use serde::{Serialize, Serializer};

use super::proto::tempo::any_value::Value;
use super::proto::tempo::{ArrayValue, PartialStatus};

/// A number of 64 bits is text, because JavaScript would round it.
pub(super) fn text<S: Serializer>(number: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

/// A double that JSON has no number for is a word.
pub(super) fn double<S: Serializer>(number: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    match *number {
        finite if finite.is_finite() => serializer.serialize_f64(finite),
        f64::INFINITY => serializer.serialize_str("Infinity"),
        f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
        _ => serializer.serialize_str("NaN"),
    }
}

/// An enumeration has names.
pub(super) fn status<S: Serializer>(status: &i32, serializer: S) -> Result<S::Ok, S::Error> {
    let status = PartialStatus::try_from(*status).unwrap_or(PartialStatus::Partial);
    serializer.serialize_str(status.as_str_name())
}

/// Whether a field has the value that a reader assumes without it.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A `oneof` is an object with the one field that is set.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        enum Field<'a> {
            #[serde(rename = "stringValue")]
            Text(&'a str),
            #[serde(rename = "boolValue")]
            Bool(bool),
            #[serde(rename = "intValue", serialize_with = "text")]
            Int(i64),
            #[serde(rename = "doubleValue", serialize_with = "double")]
            Double(f64),
            #[serde(rename = "arrayValue")]
            Array(&'a ArrayValue),
        }
        let field = match self {
            Self::StringValue(text) => Field::Text(text),
            Self::BoolValue(holds) => Field::Bool(*holds),
            Self::IntValue(number) => Field::Int(*number),
            Self::DoubleValue(number) => Field::Double(*number),
            Self::ArrayValue(array) => Field::Array(array),
        };
        field.serialize(serializer)
    }
}
