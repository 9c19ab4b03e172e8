//! OTLP's messages reduced to the fields of an outline, because attributes are most of a trace. Text is read as bytes,
//! since stored text may be invalid UTF-8.

use prost::Message;

/// A `Span`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SpanMessage {
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) parent_span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) name: Vec<u8>,
    #[prost(int32, tag = "6")]
    pub(crate) kind: i32,
    #[prost(fixed64, tag = "7")]
    pub(crate) start: u64,
    #[prost(fixed64, tag = "8")]
    pub(crate) end: u64,
    /// Decoded only if the span failed.
    #[prost(bytes = "vec", repeated, tag = "11")]
    pub(super) events: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "13")]
    pub(super) links: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "15")]
    pub(super) status: Option<StatusMessage>,
}

/// A `Status`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StatusMessage {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) message: Vec<u8>,
    #[prost(int32, tag = "3")]
    pub(super) code: i32,
}

/// An `Event`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EventMessage {
    #[prost(message, repeated, tag = "3")]
    pub(super) attributes: Vec<AttributeMessage>,
}

/// A `Resource`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ResourceMessage {
    #[prost(message, repeated, tag = "1")]
    pub(super) attributes: Vec<AttributeMessage>,
}

/// A `KeyValue`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AttributeMessage {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    value: Option<TextMessage>,
}

/// An `AnyValue` with a string.
#[derive(Clone, PartialEq, Message)]
struct TextMessage {
    #[prost(bytes = "vec", optional, tag = "1")]
    text: Option<Vec<u8>>,
}

/// The string value of an attribute.
pub(super) fn text_of<'a>(attributes: &'a [AttributeMessage], key: &str) -> Option<&'a [u8]> {
    let is_wanted = |attribute: &&AttributeMessage| attribute.key == key.as_bytes();
    let value = attributes.iter().find(is_wanted)?.value.as_ref()?;
    value.text.as_deref()
}
