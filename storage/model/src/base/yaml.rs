//! YAML as Spandrel reads and writes it: the bounds of the parser, and a tree that is written for people to read.

use serde::{Serialize, Serializer};
use serde_saphyr::{DoubleQuoted, FlowMap, FlowSeq, Options, UserMessageFormatter, ser_options};

use crate::limits::{MAX_POLICY_ALIAS_EVENTS, MAX_POLICY_YAML_DEPTH};

/// The parser's options for policies and rules: nesting and aliases are bounded, and errors have no drawing.
pub(crate) fn parser_options() -> Options {
    let mut options = Options::default();
    options.with_snippet = false;
    options.budget.get_or_insert_default().max_depth = MAX_POLICY_YAML_DEPTH;
    options.alias_limits.max_total_replayed_events = MAX_POLICY_ALIAS_EVENTS;
    options
}

/// One line that tells a file's author what is wrong and where. The error's own text advises on the parser's API.
#[must_use]
pub fn error_message(error: &serde_saphyr::Error) -> String {
    let error = error.without_snippet();
    let message = error.render_with_formatter(&UserMessageFormatter);
    message.lines().next().unwrap_or_default().to_owned()
}

/// A YAML value to write.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Out {
    /// A number, a boolean, or text that is quoted only if YAML requires it.
    Scalar(serde_json::Value),
    Quoted(String),
    /// A list, on one line if it holds only scalars.
    List(Vec<Out>),
    Map(Vec<(String, Out)>),
    /// A map on one line.
    Line(Vec<(String, Out)>),
}

impl Out {
    pub(crate) fn scalar(value: impl Into<serde_json::Value>) -> Self {
        Self::Scalar(value.into())
    }

    /// Text from a user. Anything but a plain word is quoted, because some characters are refused outside quotes.
    pub(crate) fn text(text: &str) -> Self {
        if is_word(text) {
            return Self::scalar(text);
        }
        Self::Quoted(text.to_owned())
    }

    /// The YAML text, ending in a newline.
    #[allow(clippy::expect_used)] // the writer fails only for tags, anchors and single quotes, and none is used
    pub(crate) fn render(&self) -> String {
        let options = ser_options! { compact_list_indent: false, prefer_block_scalars: false };
        serde_saphyr::to_string_with_options(self, options).expect("a tree of scalars is YAML")
    }
}

impl Serialize for Out {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_scalar = |item: &Self| matches!(item, Self::Scalar(_) | Self::Quoted(_));
        match self {
            Self::Scalar(value) => value.serialize(serializer),
            Self::Quoted(text) => DoubleQuoted(text).serialize(serializer),
            Self::List(items) if items.iter().all(is_scalar) => {
                FlowSeq(items).serialize(serializer)
            }
            Self::List(items) => items.serialize(serializer),
            Self::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key, value)))
            }
            Self::Line(entries) => FlowMap(Self::Map(entries.clone())).serialize(serializer),
        }
    }
}

/// Whether every version of YAML reads the text as text without quotes.
fn is_word(text: &str) -> bool {
    const NOT_TEXT: [&str; 11] = [
        "true", "false", "yes", "no", "on", "off", "y", "n", "null", "inf", "nan",
    ];
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '/');
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(is_plain)
        && !NOT_TEXT.contains(&text.to_ascii_lowercase().as_str())
}

/// Quotes the text unless it is a plain word. Attribute rules are stored and compared as text, so their spelling must
/// not depend on the version of a library.
pub(crate) fn quote(text: &str) -> String {
    if is_word(text) {
        return text.to_owned();
    }
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            c if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}') => {
                quoted.push_str(&format!("\\u{:04X}", u32::from(c)));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn written_text_is_read_back_unchanged(texts in proptest::collection::vec(".{0,20}|(true|NO|~|null|1e3|0x1|-|a b|a: b|# x|.inf|=|<<)", 1..5)) {
            let list = Out::List(texts.iter().map(|text| Out::text(text)).collect());
            let out = Out::Map(vec![
                ("inner".to_owned(), Out::List(vec![
                    Out::Map(vec![("a".to_owned(), list.clone()), ("b".to_owned(), Out::text("x"))]),
                    Out::Map(vec![("a".to_owned(), list)]),
                ])),
            ]);
            let yaml = out.render();
            let read: serde_json::Value = serde_saphyr::from_str_with_options(&yaml, parser_options()).unwrap();
            let expected = serde_json::json!({"inner": [{"a": texts, "b": "x"}, {"a": texts}]});
            prop_assert_eq!(read, expected, "{}", yaml);
        }
    }
}
