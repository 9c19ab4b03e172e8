//! Parses YAML into a tree in which every key and value has a position, so that errors can report it.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Location, Spanned};

use crate::limits::MAX_POLICY_BYTES;
use crate::policy::error::PolicyError;
use crate::yaml::{error_message, parser_options};

/// A position in the file; lines and columns count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Place {
    pub(crate) line: u32,
    pub(crate) column: u32,
}

/// A value with its position.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) place: Place,
    pub(crate) value: Value,
}

/// The content of a value. Scalars other than text keep their spelling, because `200` may be meant as text.
#[derive(Debug)]
pub(crate) enum Value {
    Null,
    Bool { value: bool, spelling: String },
    Int { value: i64, spelling: String },
    Float { value: f64, spelling: String },
    Text(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

/// A key with its value.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) place: Place,
    pub(crate) node: Node,
}

impl Value {
    /// The type of the value, as error messages name it.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "nothing",
            Self::Bool { .. } => "true or false",
            Self::Int { .. } | Self::Float { .. } => "a number",
            Self::Text(_) => "text",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
        }
    }
}

impl Node {
    /// The value of a key; `None` when this is not a map or lacks the key.
    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        self.entries()
            .iter()
            .find(|entry| entry.key == key)
            .map(|entry| &entry.node)
    }

    /// The entries of a map; empty for other values.
    pub(crate) fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Map(entries) => entries,
            _ => &[],
        }
    }

    /// The elements of a list; empty for other values.
    pub(crate) fn items(&self) -> &[Node] {
        match &self.value {
            Value::List(items) => items,
            _ => &[],
        }
    }

    /// The text of a scalar as written in the file.
    pub(crate) fn scalar(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            Value::Bool { spelling, .. }
            | Value::Int { spelling, .. }
            | Value::Float { spelling, .. } => Some(spelling),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }
}

/// Parses a file of one YAML document.
///
/// # Errors
/// As [`parse_all`], and for a file with several documents.
pub(crate) fn parse(yaml: &str) -> Result<Node, PolicyError> {
    let documents = parse_all(yaml)?;
    if let Some(second) = documents.get(1) {
        let message = format!(
            "the file has {} YAML documents, with `---` between them: a policy file is one",
            documents.len()
        );
        return Err(PolicyError::new(second.place, "", message));
    }
    let empty = Node {
        place: Place { line: 1, column: 1 },
        value: Value::Null,
    };
    Ok(documents.into_iter().next().unwrap_or(empty))
}

/// Parses all YAML documents of a file; empty ones are omitted.
///
/// # Errors
/// Text that is too large, nested too deep or not YAML, and duplicate keys.
pub(crate) fn parse_all(yaml: &str) -> Result<Vec<Node>, PolicyError> {
    if yaml.len() > MAX_POLICY_BYTES {
        let message = format!(
            "the file has {} bytes, the limit is {MAX_POLICY_BYTES}",
            yaml.len()
        );
        return Err(PolicyError::new(Place::default(), "", message));
    }
    let documents: Vec<Spanned<Raw>> =
        serde_saphyr::from_multiple_with_options(yaml, parser_options()).map_err(|error| {
            let place = error.location().map(place_of).unwrap_or_default();
            PolicyError::new(place, "", sentence(&error_message(&error), place))
        })?;
    Ok(documents.into_iter().map(|raw| node(raw, yaml)).collect())
}

/// The parser's message without the position, which is reported separately.
fn sentence(message: &str, place: Place) -> String {
    let suffix = format!("at line {}, column {}", place.line, place.column);
    let line = message.replace(&suffix, "");
    let line = line.trim().trim_end_matches(':');
    let line = if line.contains("ScalarBytes") {
        "its aliases expand to too much text"
    } else {
        line
    };
    format!("the file is not the YAML expected: {line}")
}

fn place_of(location: Location) -> Place {
    Place {
        line: u32::try_from(location.line()).unwrap_or(u32::MAX),
        column: u32::try_from(location.column()).unwrap_or(u32::MAX),
    }
}

/// A value as serde returns it, before its spelling is taken from the file.
enum Raw {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    List(Vec<Spanned<Raw>>),
    Map(Vec<(Spanned<String>, Spanned<Raw>)>),
}

fn node(raw: Spanned<Raw>, yaml: &str) -> Node {
    let place = place_of(raw.referenced);
    let spelling = || {
        let span = raw.defined.span();
        span.byte_offset()
            .zip(span.byte_len())
            .and_then(|(start, len)| {
                let start = usize::try_from(start).ok()?;
                let end = start.checked_add(usize::try_from(len).ok()?)?;
                yaml.get(start..end)
            })
            .map(|text| text.trim().to_owned())
    };
    let value = match raw.value {
        Raw::Null => Value::Null,
        Raw::Bool(value) => Value::Bool {
            value,
            spelling: spelling().unwrap_or_else(|| value.to_string()),
        },
        Raw::Int(value) => Value::Int {
            value,
            spelling: spelling().unwrap_or_else(|| value.to_string()),
        },
        Raw::Float(value) => Value::Float {
            value,
            spelling: spelling().unwrap_or_else(|| value.to_string()),
        },
        Raw::Text(text) => Value::Text(text),
        Raw::List(items) => Value::List(items.into_iter().map(|item| node(item, yaml)).collect()),
        Raw::Map(entries) => Value::Map(
            entries
                .into_iter()
                .map(|(key, value)| Entry {
                    place: place_of(key.referenced),
                    key: key.value,
                    node: node(value, yaml),
                })
                .collect(),
        ),
    };
    Node { place, value }
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Raw, E> {
        Ok(Raw::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Raw, E> {
        Ok(Raw::Int(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Raw, E> {
        // Numbers beyond i64 become floats. They fail the range check of every field.
        #[allow(clippy::cast_precision_loss)]
        Ok(i64::try_from(value).map_or(Raw::Float(value as f64), Raw::Int))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Raw, E> {
        Ok(Raw::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Raw, E> {
        Ok(Raw::Text(value))
    }

    fn visit_unit<E>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_none<E>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Raw, D::Error> {
        Raw::deserialize(deserializer)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Raw, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            items.push(item);
        }
        Ok(Raw::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Raw, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Raw::Map(entries))
    }
}
