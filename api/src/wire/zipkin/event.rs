//! Reads the events that OpenTelemetry's exporters write into the text of an annotation.

use std::borrow::Cow;

use serde_json::value::RawValue;

use super::json;

/// The name of an event, and its attributes as a JSON object. Python writes `{"name": {…}}`, Java `"name":{…}`, Go
/// `name: {…}`, and the Collector `name|{…}|0`.
pub(super) fn event(text: &str) -> Option<(Cow<'_, str>, &RawValue)> {
    let inner = text
        .strip_prefix('{')
        .and_then(|text| text.strip_suffix('}'));
    let text = inner.unwrap_or(text);
    let (name, attributes) = if text.starts_with('"') {
        let (name, rest) = text.split_at_checked(text.find("\":")? + 1)?;
        (
            json::text(serde_json::from_str(name).ok()?)?,
            rest.get(1..)?,
        )
    } else if text.ends_with('}') {
        let (name, rest) = text.split_at_checked(text.find(": {")?)?;
        (name.into(), rest.get(1..)?)
    } else {
        let (name, rest) = text.split_once('|')?;
        let (attributes, dropped) = rest.rsplit_once('|')?;
        dropped.parse::<u32>().ok()?;
        (name.into(), attributes)
    };
    let attributes = serde_json::from_str(attributes).ok()?;
    json::each_entry(attributes, |_, _| Ok(())).ok()?;
    Some((name, attributes))
}

/// The keys and values of an exception from Java's exporter. It escapes nothing, so a stack trace makes its JSON invalid.
pub(super) fn unescaped_exception(text: &str) -> Option<impl Iterator<Item = (&str, &str)>> {
    let mut rest = text.strip_prefix("\"exception\":{\"")?.strip_suffix('}')?;
    Some(std::iter::from_fn(move || {
        let (key, after) = rest.split_once("\":")?;
        // A message may quote JSON. That stays in its value, where the rules for its key reach it.
        let is_free_text = matches!(key, "exception.message" | "exception.stacktrace");
        let end = after.find(if is_free_text { ",\"exception." } else { ",\"" });
        let (value, next) = after.split_at_checked(end.unwrap_or(after.len()))?;
        rest = next.get(2..).unwrap_or_default();
        let value = value.strip_prefix('"').unwrap_or(value);
        Some((key, value.strip_suffix('"').unwrap_or(value)))
    }))
}
