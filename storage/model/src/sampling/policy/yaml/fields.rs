//! Reads typed fields from the YAML tree. Errors name the position and path of the value.

use super::tree::{Entry, Node, Place, Value};
use crate::amount::{format_period_ms, parse_period_ms, parse_size};
use crate::limits::MAX_POLICY_VALUES;
use crate::policy::error::PolicyError;

/// A value with its path in the file.
#[derive(Debug, Clone)]
pub(crate) struct Item<'a> {
    pub(crate) node: &'a Node,
    pub(crate) path: String,
}

impl<'a> Item<'a> {
    pub(crate) fn root(node: &'a Node) -> Self {
        Self {
            node,
            path: String::new(),
        }
    }

    /// An error at this value.
    pub(crate) fn error(&self, message: impl Into<String>) -> PolicyError {
        PolicyError::new(self.node.place, self.path.clone(), message)
    }

    fn expected(&self, what: &str) -> PolicyError {
        self.error(format!("must be {what}, got {}", self.node.value.kind()))
    }

    /// Non-empty text. Numbers and booleans are accepted with their spelling in the file.
    pub(crate) fn text(&self) -> Result<&'a str, PolicyError> {
        match self.node.scalar() {
            Some("") => Err(self.error("must not be empty")),
            Some(text) => Ok(text),
            None => Err(self.expected("text")),
        }
    }

    /// A boolean, also in quotes, as templates write it.
    pub(crate) fn boolean(&self) -> Result<bool, PolicyError> {
        match &self.node.value {
            Value::Bool { value, .. } => Ok(*value),
            Value::Text(text) if text == "true" || text == "false" => Ok(text == "true"),
            _ => Err(self.expected("true or false")),
        }
    }

    /// A whole number, also in quotes, as templates often write it.
    pub(crate) fn integer(&self) -> Result<i64, PolicyError> {
        let number = match &self.node.value {
            Value::Int { value, .. } => Some(*value),
            Value::Text(text) => text.trim().parse().ok(),
            _ => None,
        };
        number.ok_or_else(|| self.expected("a whole number"))
    }

    /// A whole number from `min` to `max`.
    pub(crate) fn whole(&self, min: u64, max: u64) -> Result<u64, PolicyError> {
        let number = self.integer()?;
        match u64::try_from(number) {
            Ok(number) if (min..=max).contains(&number) => Ok(number),
            _ => Err(self.error(format!("must be {min} to {max}, got {number}"))),
        }
    }

    /// A percentage from 0 to 100, with fractions, with or without the percent sign.
    pub(crate) fn percentage(&self) -> Result<f64, PolicyError> {
        // A whole number beyond f64's exact range is not a valid percentage anyway.
        #[allow(clippy::cast_precision_loss)]
        let number = match &self.node.value {
            Value::Int { value, .. } => Some(*value as f64),
            Value::Float { value, .. } => Some(*value),
            Value::Text(text) => text.trim_end_matches('%').trim_end().parse().ok(),
            _ => None,
        };
        let number = number.ok_or_else(|| self.expected("a number"))?;
        if (0.0..=100.0).contains(&number) {
            Ok(number)
        } else {
            Err(self.error(format!("must be 0 to 100 percent, got {number}")))
        }
    }

    /// A period in milliseconds, such as `10s` or `1m30s`.
    pub(crate) fn duration_ms(&self, min: u64, max: u64) -> Result<u64, PolicyError> {
        let text = self.text()?;
        match parse_period_ms(text) {
            Ok(ms) if (min..=max).contains(&ms) => Ok(ms),
            Ok(ms) => {
                let [min, max, ms] = [min, max, ms].map(format_period_ms);
                Err(self.error(format!("must be {min} to {max}, got {ms}")))
            }
            Err(invalid) => Err(self.error(format!("{invalid}, got `{text}`"))),
        }
    }

    /// A number of bytes from `min` to `max`, optionally with a unit, such as `10MiB`.
    pub(crate) fn size(&self, min: u64, max: u64) -> Result<u64, PolicyError> {
        let Value::Text(text) = &self.node.value else {
            return self.whole(min, max);
        };
        match parse_size(text) {
            Ok(bytes) if (min..=max).contains(&bytes) => Ok(bytes),
            Ok(bytes) => Err(self.error(format!("must be {min} to {max}, got {bytes}"))),
            Err(invalid) => Err(self.error(format!("{invalid}, got `{text}`"))),
        }
    }

    /// A list of 1 to `MAX_POLICY_VALUES` entries.
    pub(crate) fn list(&self) -> Result<Vec<Item<'a>>, PolicyError> {
        let Value::List(items) = &self.node.value else {
            return Err(self.expected("a list"));
        };
        if items.is_empty() {
            return Err(self.error("must not be empty"));
        }
        if items.len() > MAX_POLICY_VALUES {
            return Err(self.error(format!(
                "has {} entries, the limit is {MAX_POLICY_VALUES}",
                items.len()
            )));
        }
        let item = |(index, node)| Item {
            node,
            path: format!("{}[{index}]", self.path),
        };
        Ok(items.iter().enumerate().map(item).collect())
    }

    /// The fields of a map.
    pub(crate) fn fields(&self) -> Result<Fields<'a>, PolicyError> {
        let Value::Map(entries) = &self.node.value else {
            return Err(self.expected("a map"));
        };
        Ok(Fields {
            entries: entries
                .iter()
                .map(|entry| (entry, Taken::No))
                .collect::<Vec<_>>(),
            path: self.path.clone(),
            place: self.node.place,
            known: Vec::new(),
        })
    }
}

/// Parses a duration from a Collector file, in milliseconds.
pub(crate) fn parse_duration_ms(text: &str) -> Option<u64> {
    parse_period_ms(text).ok()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Taken {
    No,
    Yes,
}

/// The fields of a map. Each can be taken once; [`Fields::finish`] refuses the fields that were not taken.
#[derive(Debug)]
pub(crate) struct Fields<'a> {
    entries: Vec<(&'a Entry, Taken)>,
    path: String,
    place: Place,
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }

    /// An error at the position of the map that names one of its fields.
    pub(crate) fn error(&self, key: &str, message: impl Into<String>) -> PolicyError {
        PolicyError::new(self.place, self.path_of(key), message)
    }

    /// Takes an optional field.
    pub(crate) fn optional(&mut self, key: &'static str) -> Option<Item<'a>> {
        self.known.push(key);
        let path = self.path_of(key);
        let (entry, taken) = self
            .entries
            .iter_mut()
            .find(|(entry, _)| entry.key == key)?;
        *taken = Taken::Yes;
        Some(Item {
            node: &entry.node,
            path,
        })
    }

    /// The message for a missing field; names an unknown field that may be a misspelling of it.
    fn required_message(&self, key: &str) -> String {
        let similar = |other: &str| {
            let same = |(a, b): &(u8, u8)| a == b;
            let start = key.bytes().zip(other.bytes()).take_while(same).count();
            let backwards = key.bytes().rev().zip(other.bytes().rev());
            start + backwards.take_while(same).count() >= key.len().div_ceil(2)
        };
        let mut unknown = self.entries.iter().filter(|(_, taken)| *taken == Taken::No);
        match unknown.find(|(entry, _)| similar(&entry.key)) {
            Some((entry, _)) => format!(
                "is required; is `{}` in line {} a misspelling of it?",
                entry.key, entry.place.line
            ),
            None => "is required".to_owned(),
        }
    }

    /// Takes a required field.
    pub(crate) fn required(&mut self, key: &'static str) -> Result<Item<'a>, PolicyError> {
        self.optional(key)
            .ok_or_else(|| self.error(key, self.required_message(key)))
    }

    /// Takes all remaining fields.
    pub(crate) fn rest(&mut self) -> Vec<(&'a Entry, Item<'a>)> {
        let path = self.path.clone();
        self.entries
            .iter_mut()
            .filter(|(_, taken)| *taken == Taken::No)
            .map(|(entry, taken)| {
                *taken = Taken::Yes;
                let path = format!("{path}.{}", entry.key);
                let node = &entry.node;
                (*entry, Item { node, path })
            })
            .collect()
    }

    /// Refuses fields that were not taken.
    pub(crate) fn finish(self, of: &str) -> Result<(), PolicyError> {
        let Some((entry, _)) = self.entries.iter().find(|(_, taken)| *taken == Taken::No) else {
            return Ok(());
        };
        let message = if entry.key == of {
            format!(
                "unknown field: write the fields of `{of}` beside `type`, without the block (`spandrel policy import \
                 FILE` converts a Collector file)"
            )
        } else {
            format!("unknown field: {of} has {}", self.known.join(", "))
        };
        Err(PolicyError::new(
            entry.place,
            self.path_of(&entry.key),
            message,
        ))
    }
}
