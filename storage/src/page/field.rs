//! The parts of a span's message as numbers, from which shapes and fixed columns are composed.

use spandrel_model::otlp::RawValue;

/// One step of rebuilding a span: the next field, and so the column that has its value.
pub(crate) type Step = u16;

/// The numbers are stored on disk: never reuse one.
pub(crate) const TRACE_ID: Step = 0;
pub(crate) const SPAN_ID: Step = 1;
pub(crate) const PARENT: Step = 2;
/// An explicitly encoded empty `parent_span_id`, as the Collector writes it.
pub(crate) const PARENT_EMPTY: Step = 3;
pub(crate) const START: Step = 4;
pub(crate) const END: Step = 5;
pub(crate) const TRACE_STATE: Step = 6;
pub(crate) const NAME: Step = 7;
pub(crate) const KIND: Step = 8;
pub(crate) const FLAGS: Step = 9;
pub(crate) const DROPPED_ATTRIBUTES: Step = 10;
pub(crate) const DROPPED_EVENTS: Step = 11;
pub(crate) const DROPPED_LINKS: Step = 12;
pub(crate) const EVENT: Step = 13;
pub(crate) const LINK: Step = 14;
/// An explicitly encoded empty `status`, as the Collector writes it.
pub(crate) const STATUS_EMPTY: Step = 15;
pub(crate) const STATUS_CODE: Step = 16;
/// A `status` with only a message.
pub(crate) const STATUS_MESSAGE: Step = 17;
/// A `status` with a message followed by a code.
pub(crate) const STATUS_MESSAGE_CODE: Step = 18;
/// The whole message as raw bytes, for spans that the other steps cannot rebuild byte for byte.
pub(crate) const RAW: Step = 19;
/// Columns that do not correspond to a step.
pub(crate) const FRAGMENTS: Step = 20;
pub(crate) const CONTEXT_HASHES: Step = 21;
pub(crate) const CONTEXT: Step = 22;
pub(crate) const SHAPES: Step = 23;
pub(crate) const SHAPE: Step = 24;
pub(crate) const PARENT_IDS: Step = 25;
pub(crate) const MARKS: Step = 26;
/// A field that OTLP does not have yet, with its tag.
pub(crate) const UNKNOWN: Step = 27;
/// A known field with its tag, whose encoding the other steps cannot rebuild. The steps of its meaning follow, and add no
/// bytes to the message.
pub(crate) const AS_SENT: Step = 28;
/// Attribute column `n` has the step `FIRST_ATTRIBUTE + n`.
pub(crate) const FIRST_ATTRIBUTE: Step = 32;

/// Steps whose values are in a [`values`](super::values) column with the same number, in the order of the page.
pub(crate) const VALUE_COLUMNS: [Step; 14] = [
    NAME,
    KIND,
    STATUS_CODE,
    STATUS_MESSAGE,
    FLAGS,
    TRACE_STATE,
    DROPPED_ATTRIBUTES,
    DROPPED_EVENTS,
    DROPPED_LINKS,
    EVENT,
    LINK,
    RAW,
    UNKNOWN,
    AS_SENT,
];

/// The column with the value of a step; `None` when the value is stored elsewhere or the step has none.
#[inline]
pub(crate) fn value_column(step: Step) -> Option<Step> {
    /// A bit for each of [`VALUE_COLUMNS`], because this is asked for every field of every span.
    const BITS: u32 = {
        let (mut bits, mut steps) = (0, VALUE_COLUMNS.as_slice());
        while let [step, rest @ ..] = steps {
            (bits, steps) = (bits | 1 << *step, rest);
        }
        bits
    };
    match step {
        STATUS_MESSAGE_CODE => Some(STATUS_MESSAGE),
        FIRST_ATTRIBUTE.. => Some(step),
        _ => (BITS >> step & 1 == 1).then_some(step),
    }
}

/// The type of an attribute's value. The numbers are stored on disk: never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum ValueKind {
    /// `string_value`; stored as its bytes.
    Text = 0,
    /// `int_value`; stored as its varint.
    Int = 1,
    /// `double_value`; stored as its 8 bytes.
    Double = 2,
    /// `bool_value`; stored as its byte.
    Bool = 3,
    /// Any other value; the bytes of the `AnyValue` message.
    Other = 4,
}

impl ValueKind {
    /// Number of kinds.
    pub(crate) const COUNT: usize = 5;

    /// The kind of a value.
    #[must_use]
    pub fn of(value: &RawValue<'_>) -> Self {
        match value {
            RawValue::Text(_) => Self::Text,
            RawValue::Int(_) => Self::Int,
            RawValue::Double(_) => Self::Double,
            RawValue::Bool(_) => Self::Bool,
            RawValue::List(_) | RawValue::Map(_) | RawValue::Other(_) => Self::Other,
        }
    }

    /// Decodes the number that is stored on disk.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::Text,
            1 => Self::Int,
            2 => Self::Double,
            3 => Self::Bool,
            4 => Self::Other,
            _ => return None,
        })
    }

    /// The word that the API uses; `None` for values that are not compared.
    #[must_use]
    pub fn as_str(self) -> Option<&'static str> {
        match self {
            Self::Text => Some("string"),
            Self::Int => Some("int"),
            Self::Double => Some("double"),
            Self::Bool => Some("bool"),
            Self::Other => None,
        }
    }
}
