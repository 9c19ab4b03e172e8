//! Compares values by their text, as native conditions do.

use regex::bytes::{Regex, RegexBuilder};

use super::compare::Scalar;
use crate::limits::MAX_REGEX_BYTES;
use crate::otlp::RawValue;
use crate::stop;

/// The text that a search compares values with, parsed once.
#[derive(Debug, Clone)]
pub(super) struct WholeText {
    pub(super) text: String,
    int: Option<i64>,
    double: Option<f64>,
    boolean: Option<bool>,
    /// The normalised text, if it has the form of a list.
    list: Option<String>,
}

impl WholeText {
    pub(super) fn new(text: &str) -> Self {
        // A value matches only by the texts that answers show: `0200` does not match the integer 200.
        let int = text.parse::<i64>().ok();
        Self {
            text: text.to_owned(),
            int: int.filter(|value| value.to_string() == text),
            double: double_of(text),
            boolean: text.parse().ok(),
            list: (text.starts_with('[') && text.ends_with(']')).then(|| normalised(text)),
        }
    }

    /// True when only a text value can match.
    pub(super) fn is_only_text(&self) -> bool {
        self.int.is_none() && self.double.is_none() && self.boolean.is_none() && self.list.is_none()
    }

    /// Whether some value of the same type matches.
    pub(super) fn may_be_like(&self, sample: Scalar<'_>) -> bool {
        match sample {
            Scalar::Int(_) => self.int.is_some(),
            Scalar::Float(_) => self.double.is_some(),
            Scalar::Bool(_) => self.boolean.is_some(),
            _ => true,
        }
    }

    pub(super) fn is(&self, value: Scalar<'_>) -> bool {
        match value {
            Scalar::Text(text) => self.text == text,
            Scalar::Int(value) => self.int == Some(value),
            // Each double has its own text, except that all NaNs have the text `NaN`.
            Scalar::Float(value) => self.double.is_some_and(|wanted| {
                wanted.to_bits() == value.to_bits() || (wanted.is_nan() && value.is_nan())
            }),
            Scalar::Bool(value) => self.boolean == Some(value),
            Scalar::Status(_) | Scalar::Kind(_) => false,
        }
    }

    /// Whether it is the whole text of a list, as that is displayed.
    pub(super) fn is_list(&self, list: RawValue<'_>) -> bool {
        let is = |wanted: &String| {
            *wanted == list_text(list, |double| double.to_string())
                || *wanted == list_text(list, json_text)
        };
        self.list.as_ref().is_some_and(is)
    }
}

/// The text of a double in JSON answers: `3.0` and `1e+21`, where [`RawValue::text`] has only digits.
fn json_text(double: f64) -> String {
    let number = serde_json::Number::from_f64(double);
    number.map_or_else(|| double.to_string(), |number| number.to_string())
}

/// The double that has this text.
pub(super) fn double_of(text: &str) -> Option<f64> {
    let double = text.parse::<f64>().ok();
    double.filter(|double| double.to_string() == text || json_text(*double) == text)
}

/// Whether a text finds a double that summaries and indexes list under another text.
pub(crate) fn is_other_text_of_double(text: &str) -> bool {
    // Searches ask this for each trace, so most texts must be ruled out without formatting a number.
    (text.ends_with(".0") || text.contains('e'))
        && double_of(text).is_some_and(|double| double.to_string() != text)
}

/// Whether a text of the value passes.
pub(super) fn any_text(value: Scalar<'_>, passes: impl Fn(&str) -> bool) -> bool {
    match value {
        Scalar::Text(text) => passes(text),
        Scalar::Int(int) => passes(&int.to_string()),
        Scalar::Float(double) => passes(&double.to_string()) || passes(&json_text(double)),
        Scalar::Bool(holds) => passes(if holds { "true" } else { "false" }),
        Scalar::Status(_) | Scalar::Kind(_) => false,
    }
}

/// The text of a list without quotes, escapes and spaces, in which displayed forms differ.
fn normalised(text: &str) -> String {
    text.replace(['"', '\\', ' '], "")
}

fn list_text(list: RawValue<'_>, of_double: fn(f64) -> String) -> String {
    let mut texts = Vec::new();
    list.visit_single(&mut |single| {
        match single {
            RawValue::Double(double) => texts.push(of_double(double).into()),
            _ => texts.extend(single.text()),
        }
        true
    });
    normalised(&format!("[{}]", texts.join(",")))
}

/// A part of a text, in any letter case.
#[derive(Debug, Clone)]
pub(super) struct PartOfText {
    /// `None` if the text is too long to compile.
    regex: Option<Regex>,
    lowercase: String,
    /// The text of a number or a boolean may contain it.
    pub(super) may_be_in_others: bool,
}

impl PartOfText {
    pub(super) fn new(text: &str) -> Self {
        let mut regex = RegexBuilder::new(&regex::escape(text));
        regex
            .size_limit(MAX_REGEX_BYTES)
            .dfa_size_limit(MAX_REGEX_BYTES);
        let mut part = Self {
            regex: regex.case_insensitive(true).build().ok(),
            lowercase: text.to_lowercase(),
            may_be_in_others: false,
        };
        let is_of_number = |c: char| c.is_ascii_digit() || "+-.eE".contains(c);
        let words = ["true", "false", "NaN", "-inf"];
        part.may_be_in_others =
            text.chars().all(is_of_number) || words.iter().any(|word| part.is_in(word.as_bytes()));
        part
    }

    pub(super) fn is_in(&self, bytes: &[u8]) -> bool {
        stop::check();
        match &self.regex {
            Some(regex) => regex.is_match(bytes),
            None => (String::from_utf8_lossy(bytes).to_lowercase()).contains(&self.lowercase),
        }
    }

    /// Whether a value that contains it has it in its stored bytes. Invalid bytes count as the replacement character.
    pub(super) fn is_stored_as_text(&self) -> bool {
        !self.may_be_in_others && !self.lowercase.contains(char::REPLACEMENT_CHARACTER)
    }
}
