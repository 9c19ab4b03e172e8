//! Reads the parts of a span without copying them. Every value stays JSON until it is needed, so that one of a wrong
//! type costs only itself, and lists of any length take no memory.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The value of a field; `None` if it is absent or null.
pub(super) type Given<'a> = Option<&'a RawValue>;

/// The names of the fields of [`Span`].
pub(crate) const SPAN_FIELDS: [&str; 13] = [
    "traceId",
    "id",
    "parentId",
    "name",
    "kind",
    "timestamp",
    "duration",
    "localEndpoint",
    "remoteEndpoint",
    "annotations",
    "tags",
    "shared",
    "binaryAnnotations",
];

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Span<'a> {
    #[serde(borrow)]
    pub(super) trace_id: Given<'a>,
    pub(super) id: Given<'a>,
    pub(super) parent_id: Given<'a>,
    pub(super) name: Given<'a>,
    pub(super) kind: Given<'a>,
    pub(super) timestamp: Given<'a>,
    pub(super) duration: Given<'a>,
    pub(super) local_endpoint: Given<'a>,
    pub(super) remote_endpoint: Given<'a>,
    pub(super) annotations: Given<'a>,
    pub(super) tags: Given<'a>,
    pub(super) shared: Given<'a>,
    /// Only spans of v1 have it.
    pub(super) binary_annotations: Given<'a>,
}

impl Span<'_> {
    /// Its start in nanoseconds. Zipkin takes 0 for none.
    pub(super) fn start(&self) -> Option<u64> {
        nanos(self.timestamp?).filter(|start| *start > 0)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Endpoint<'a> {
    #[serde(borrow)]
    pub(super) service_name: Given<'a>,
    pub(super) ipv4: Given<'a>,
    pub(super) ipv6: Given<'a>,
    pub(super) port: Given<'a>,
}

#[derive(Deserialize)]
pub(super) struct Annotation<'a> {
    #[serde(borrow)]
    pub(super) timestamp: Given<'a>,
    pub(super) value: Given<'a>,
    /// Only annotations of v1 have it.
    pub(super) endpoint: Given<'a>,
}

/// Text that is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The fields of an object; `None` for other values, and for an object that repeats a field.
pub(super) fn object<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Option<T> {
    let json = Some(value.get()).filter(|json| json.starts_with('{'))?;
    serde_json::from_str(json).ok()
}

/// Text, or a number or boolean as it is written.
pub(super) fn text(value: &RawValue) -> Option<Cow<'_, str>> {
    match value.get().as_bytes().first()? {
        b'"' => serde_json::from_str(value.get())
            .ok()
            .map(|Text(text)| text),
        b'{' | b'[' | b'n' => None,
        _ => Some(Cow::Borrowed(value.get())),
    }
}

/// Nanoseconds from microseconds, which may be text or have a fraction. The scanner replaces a time that is too great.
pub(super) fn nanos(micros: &RawValue) -> Option<u64> {
    let micros = text(micros)?;
    if let Ok(micros) = micros.parse::<u64>() {
        return Some(micros.saturating_mul(1_000));
    }
    let micros = micros
        .parse::<f64>()
        .ok()
        .filter(|micros| (0.0..1e16).contains(micros))?;
    // The value is within the range of the type.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    Some(micros as u64 * 1_000 + (micros.fract() * 1e3).round() as u64)
}

/// An id from hexadecimal digits, with leading zeros added.
pub(super) fn id<const BYTES: usize>(value: &RawValue) -> Option<[u8; BYTES]> {
    let digits = value.get().strip_prefix('"')?.strip_suffix('"')?;
    let mut id = [0; BYTES];
    for (place, digit) in digits.chars().rev().enumerate() {
        let digit = u8::try_from(digit.to_digit(16)?).ok()?;
        *id.get_mut(BYTES.checked_sub(place / 2 + 1)?)? |= digit << (place % 2 * 4);
    }
    Some(id)
}

/// Calls `visit` with each element of a list, until it fails.
pub(super) fn each_element<'a>(
    json: &'a [u8],
    visit: impl FnMut(&'a RawValue) -> serde_json::Result<()>,
) -> serde_json::Result<()> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    // `deserialize_seq` would quote text of any length in its error.
    reader.deserialize_any(Elements(visit))?;
    reader.end()
}

/// Calls `visit` with each key and value of an object, until it fails.
pub(super) fn each_entry<'a>(
    object: &'a RawValue,
    visit: impl FnMut(&str, &'a RawValue) -> serde_json::Result<()>,
) -> serde_json::Result<()> {
    serde_json::Deserializer::from_str(object.get()).deserialize_map(Entries(visit))
}

struct Elements<F>(F);

impl<'a, F: FnMut(&'a RawValue) -> serde_json::Result<()>> Visitor<'a> for Elements<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Err(E::custom("expected a list, not text"))
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element()? {
            (self.0)(element).map_err(Error::custom)?;
        }
        Ok(())
    }
}

struct Entries<F>(F);

impl<'a, F: FnMut(&str, &'a RawValue) -> serde_json::Result<()>> Visitor<'a> for Entries<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut entries: A) -> Result<(), A::Error> {
        while let Some((Text(key), value)) = entries.next_entry()? {
            (self.0)(&key, value).map_err(Error::custom)?;
        }
        Ok(())
    }
}
