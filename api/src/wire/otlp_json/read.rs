//! Transcodes JSON to protobuf in one pass.

use std::fmt;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use prost::encoding::WireType;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::left_out::LeftOut;
use super::schema::{Field, INT_VALUE_AS_DOUBLE, INT_VALUE_AS_TEXT, Kind, Schema, TRACES};
use crate::limits::MAX_JSON_DEPTH;
use crate::wire::protobuf_writer::ProtobufWriter;

/// Why a request could not be transcoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TranscodeError {
    /// The body is not JSON, or spans in it are malformed.
    #[error("the body is no otlp json: {0}")]
    Invalid(#[from] serde_json::Error),
    /// The body is another document: it has other fields and no spans.
    #[error(
        "the body has no `resourceSpans`, but `{0}`: only traces in OTLP's JSON are taken, not those of Jaeger or Zipkin"
    )]
    Foreign(String),
    /// The body for Zipkin's route is no list of its spans.
    #[error("the body is no list of spans in Zipkin's JSON v2: {0}")]
    NoZipkin(serde_json::Error),
    /// No credit was left for the protobuf form.
    #[error("no room for the request")]
    NoCredit,
}

/// A transcoded request.
#[derive(Debug)]
pub(crate) struct Transcoded {
    pub(crate) request: Bytes,
    /// Omitted values, which are reported to the client.
    pub(crate) left_out: LeftOut,
}

/// Transcodes an `ExportTraceServiceRequest` from JSON to protobuf. Unknown fields are ignored, and 64-bit numbers are
/// read from strings and numbers (OTLP, "JSON Protobuf Encoding"). A value that does not fit its field is omitted
/// without affecting the others. `admit` is called with the number of bytes before the output grows.
///
/// Concatenated requests are joined, as in protobuf: the Collector's `file` exporter writes one per line.
pub(crate) fn transcode_request(
    json: &[u8],
    admit: &mut dyn FnMut(u64) -> bool,
) -> Result<Transcoded, TranscodeError> {
    let mut out = Output {
        protobuf: ProtobufWriter::new(admit),
        left_out: LeftOut::default(),
        fields: RequestFields::default(),
    };
    let mut reader = serde_json::Deserializer::from_slice(json);
    loop {
        let seed = MessageSeed {
            schema: &TRACES,
            out: &mut out,
            depth: 1,
        };
        let read = seed.deserialize(&mut reader);
        if out.protobuf.is_refused() {
            return Err(TranscodeError::NoCredit);
        }
        read?;
        let fields = std::mem::take(&mut out.fields);
        if let Some(field) = fields.foreign.filter(|_| !fields.has_spans) {
            return Err(TranscodeError::Foreign(field));
        }
        // An error means that more input follows: the next iteration reads or rejects it.
        if reader.end().is_ok() {
            return Ok(Transcoded {
                request: out.protobuf.finish(),
                left_out: out.left_out,
            });
        }
    }
}

/// Most characters of an unknown field name that an error quotes.
const MAX_SHOWN_NAME_CHARS: usize = 40;

const TOO_DEEP: &str = "nested so deep";

/// Both base64 alphabets with any padding are accepted, as protobuf's JSON mapping requires.
const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

struct Output<'a> {
    protobuf: ProtobufWriter<'a>,
    left_out: LeftOut,
    fields: RequestFields,
}

/// The top-level fields of a request.
#[derive(Default)]
struct RequestFields {
    /// True if there is `resourceSpans`.
    has_spans: bool,
    /// The first unknown field.
    foreign: Option<String>,
}

struct MessageSeed<'o, 'a> {
    schema: &'static Schema,
    out: &'o mut Output<'a>,
    depth: usize,
}

impl<'de> DeserializeSeed<'de> for MessageSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MessageSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let is_request = std::ptr::eq(self.schema, &raw const TRACES);
        while let Some(field) = map.next_key_seed(FieldSeed {
            schema: self.schema,
            request: is_request.then_some(&mut self.out.fields),
        })? {
            match field {
                Some(field) => map.next_value_seed(ValueSeed {
                    field,
                    oneof: self.schema.oneof,
                    element: false,
                    out: &mut *self.out,
                    depth: self.depth + 1,
                })?,
                None => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

/// Looks up a field by its name.
struct FieldSeed<'f> {
    schema: &'static Schema,
    /// Records the top-level fields; `None` for nested messages.
    request: Option<&'f mut RequestFields>,
}

impl<'de> DeserializeSeed<'de> for FieldSeed<'_> {
    type Value = Option<&'static Field>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_identifier(self)
    }
}

impl Visitor<'_> for FieldSeed<'_> {
    type Value = Option<&'static Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field's name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        let field = self.schema.field(name);
        match (self.request, field) {
            (None, _) => {}
            (Some(request), Some(_)) => request.has_spans = true,
            (Some(request), None) => {
                let shown = || name.chars().take(MAX_SHOWN_NAME_CHARS).collect();
                request.foreign.get_or_insert_with(shown);
            }
        }
        Ok(field)
    }
}

struct ValueSeed<'o, 'a> {
    field: &'static Field,
    oneof: bool,
    /// Whether the value is an element of a repeated field.
    element: bool,
    out: &'o mut Output<'a>,
    depth: usize,
}

impl ValueSeed<'_, '_> {
    /// Default values are omitted, as in protobuf, except for elements and members of a oneof.
    fn skips(&self, is_default: bool) -> bool {
        is_default && !self.oneof && !self.element
    }

    /// Handles a value of the wrong type: it is omitted, or the request fails if the field contains spans.
    fn mismatch<E: Error>(self, got: &str) -> Result<(), E> {
        let name = self.field.name;
        if self.field.holds_spans && !self.element {
            return Err(E::custom(format_args!("`{name}` cannot be {got}")));
        }
        self.out.left_out.for_spans += u64::from(self.field.holds_spans);
        self.out
            .left_out
            .note(|| format!("`{name}` cannot be {got}"));
        Ok(())
    }

    /// Writes text. Numbers and booleans in a text field arrive here in their JSON form.
    fn text<E: Error>(self, text: &str) -> Result<(), E> {
        if self.skips(text.is_empty()) {
            return Ok(());
        }
        let wire = WireType::LengthDelimited;
        self.out
            .protobuf
            .scalar(self.field.number, wire, text.as_bytes())
    }

    fn integer<E: Error>(self, value: i128) -> Result<(), E> {
        let number = self.field.number;
        if self.field.repeated && !self.element {
            return self.mismatch("a number");
        }
        if self.field.kind.is_number() && self.skips(value == 0) {
            return Ok(());
        }
        let written = match self.field.kind {
            Kind::Fixed64 => u64::try_from(value).map(|value| {
                let value = value.to_le_bytes();
                self.out
                    .protobuf
                    .scalar(number, WireType::SixtyFourBit, &value)
            }),
            Kind::Fixed32 => u32::try_from(value).map(|value| {
                let value = value.to_le_bytes();
                self.out
                    .protobuf
                    .scalar(number, WireType::ThirtyTwoBit, &value)
            }),
            Kind::Uint32 => {
                u32::try_from(value).map(|value| self.out.protobuf.varint(number, u64::from(value)))
            }
            Kind::Int64 => match i64::try_from(value) {
                Ok(value) => Ok(self.out.protobuf.varint(number, value.cast_unsigned())),
                Err(_) => return self.integer_as_text(&value.to_string()),
            },
            Kind::Enum(_) => i32::try_from(value).map(|value| {
                self.out
                    .protobuf
                    .varint(number, i64::from(value).cast_unsigned())
            }),
            // Exact up to 2^53; beyond it the nearest double, as in any JSON reader.
            #[allow(clippy::cast_precision_loss)]
            Kind::Double => return self.double(value as f64),
            Kind::Text => return self.text(&value.to_string()),
            _ => return self.mismatch("a number"),
        };
        written.unwrap_or_else(|_| self.mismatch(&format!("{value}: it is out of range")))
    }

    fn integer_of<E: Error>(self, text: &str) -> Result<(), E> {
        match text.parse() {
            Ok(value) => self.integer(value),
            Err(_) => self.mismatch("text that is no integer"),
        }
    }

    /// Writes the integer part of a number below 2^64.
    fn whole<E: Error>(self, value: f64) -> Result<(), E> {
        // The value fits 128 bits.
        #[allow(clippy::cast_possible_truncation)]
        let whole = value as i128;
        self.integer(whole)
    }

    /// Stores an integer above 64 bits as text.
    fn integer_as_text<E: Error>(self, text: &str) -> Result<(), E> {
        let wire = WireType::LengthDelimited;
        self.out
            .protobuf
            .scalar(INT_VALUE_AS_TEXT, wire, text.as_bytes())
    }

    fn double<E: Error>(self, value: f64) -> Result<(), E> {
        if self.skips(value == 0.0) {
            return Ok(());
        }
        self.out.protobuf.scalar(
            self.field.number,
            WireType::SixtyFourBit,
            &value.to_le_bytes(),
        )
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for `{}`", self.field.name)
    }

    /// Null means that the field is absent.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        match (self.element, self.field.kind) {
            (true, Kind::Message(_)) => {
                self.out
                    .protobuf
                    .scalar(self.field.number, WireType::LengthDelimited, &[])
            }
            _ => Ok(()),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        match self.field.kind {
            _ if self.field.repeated && !self.element => self.mismatch("a boolean"),
            Kind::Bool if self.skips(!value) => Ok(()),
            Kind::Bool => self
                .out
                .protobuf
                .varint(self.field.number, u64::from(value)),
            Kind::Text => self.text(if value { "true" } else { "false" }),
            _ => self.mismatch("a boolean"),
        }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(i128::from(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(i128::from(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        let is_whole = value.fract() == 0.0 && value.abs() < 2f64.powi(64);
        match self.field.kind {
            _ if self.field.repeated && !self.element => self.mismatch("a number"),
            Kind::Double => self.double(value),
            Kind::Text => self.text(&value.to_string()),
            // JavaScript has only doubles, and writes some integers with a fraction or an exponent.
            Kind::Int64 if !is_whole => {
                let value = value.to_le_bytes();
                let wire = WireType::SixtyFourBit;
                self.out.protobuf.scalar(INT_VALUE_AS_DOUBLE, wire, &value)
            }
            // Clients compute times from milliseconds: a fraction of a nanosecond is a rounding error.
            Kind::Fixed64 if value.abs() < 2f64.powi(64) => self.whole(value),
            _ if is_whole => self.whole(value),
            _ => self.mismatch("a fraction"),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        if self.field.repeated && !self.element {
            return self.mismatch("text");
        }
        let wire = WireType::LengthDelimited;
        let number = self.field.number;
        match self.field.kind {
            Kind::Hex | Kind::Base64 if self.skips(text.is_empty()) => Ok(()),
            Kind::Text => self.text(text),
            Kind::Hex => {
                // Ids have 16 or 8 bytes. Longer text is invalid, and nothing is allocated for it.
                let mut id = [0; 16];
                let read = if text.ends_with('=') {
                    base64_into(text, &mut id)
                } else {
                    hex_into(text, &mut id)
                };
                match read {
                    Some(bytes) => self.out.protobuf.scalar(number, wire, bytes),
                    // An id of one byte is invalid: the scanner rejects only this span, with a reason.
                    None => self.out.protobuf.scalar(number, wire, &[0]),
                }
            }
            Kind::Base64 => {
                self.out.protobuf.reserve(text.len())?;
                match STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text)) {
                    Ok(bytes) => self.out.protobuf.scalar(number, wire, &bytes),
                    Err(_) => self.mismatch("text that is no base64"),
                }
            }
            Kind::Double => match text {
                "NaN" => self.double(f64::NAN),
                "Infinity" => self.double(f64::INFINITY),
                "-Infinity" => self.double(f64::NEG_INFINITY),
                _ => match text.parse() {
                    Ok(value) => self.double(value),
                    Err(_) => self.mismatch("text that is no number"),
                },
            },
            Kind::Enum(names) => match names.iter().position(|name| is_name(name, text)) {
                Some(value) => self.integer(value as i128),
                None => self.integer_of(text),
            },
            Kind::Int64 => match text.parse() {
                Ok(value) => self.integer(value),
                Err(_) => self.integer_as_text(text),
            },
            Kind::Fixed64 | Kind::Uint32 | Kind::Fixed32 => self.integer_of(text),
            Kind::Bool => match text {
                "true" | "false" => self.visit_bool(text == "true"),
                _ => self.mismatch("text"),
            },
            Kind::Message(_) => self.mismatch("text"),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let is_wanted = self.field.repeated && !self.element;
        if !is_wanted || self.depth > MAX_JSON_DEPTH {
            self.mismatch(if is_wanted { TOO_DEEP } else { "an array" })?;
            while elements.next_element::<IgnoredAny>()?.is_some() {}
            return Ok(());
        }
        let (field, oneof, depth) = (self.field, self.oneof, self.depth + 1);
        let out = self.out;
        while elements
            .next_element_seed(ValueSeed {
                field,
                oneof,
                element: true,
                out: &mut *out,
                depth,
            })?
            .is_some()
        {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let schema = match self.field.kind {
            Kind::Message(schema) if self.element || !self.field.repeated => Some(schema),
            _ => None,
        };
        let Some(schema) = schema.filter(|_| self.depth <= MAX_JSON_DEPTH) else {
            let is_wanted = schema.is_some();
            self.mismatch(if is_wanted { TOO_DEEP } else { "an object" })?;
            while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
            return Ok(());
        };
        let start = self.out.protobuf.open(self.field.number)?;
        MessageSeed {
            schema,
            out: &mut *self.out,
            depth: self.depth,
        }
        .visit_map(map)?;
        self.out.protobuf.close(start)
    }
}

/// Whether `text` names this enum value, with or without the common prefix: `SPAN_KIND_SERVER`, `Server`.
fn is_name(name: &str, text: &str) -> bool {
    let short = name
        .strip_prefix("SPAN_KIND_")
        .or_else(|| name.strip_prefix("STATUS_CODE_"));
    name.eq_ignore_ascii_case(text) || short.is_some_and(|name| name.eq_ignore_ascii_case(text))
}

/// Decodes an id in protobuf's own JSON mapping: 16 or 8 bytes in base64. The padding distinguishes it from hexadecimal
/// digits.
fn base64_into<'b>(text: &str, into: &'b mut [u8; 16]) -> Option<&'b [u8]> {
    let length = match text.len() {
        24 => 16,
        12 => 8,
        _ => return None,
    };
    let decoded = STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text));
    let decoded = decoded.ok().filter(|decoded| decoded.len() == length)?;
    let bytes = into.get_mut(..length)?;
    bytes.copy_from_slice(&decoded);
    Some(bytes)
}

/// Decodes hexadecimal digits. The decoder skips a leading `0x`, but then the length is wrong, so that is refused too.
fn hex_into<'b>(text: &str, into: &'b mut [u8; 16]) -> Option<&'b [u8]> {
    let bytes = into.get_mut(..text.len() / 2)?;
    const_hex::decode_to_slice(text, bytes).ok()?;
    Some(bytes)
}
