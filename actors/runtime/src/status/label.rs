//! Text from clients and operators in the labels of metrics.

/// The value of a label that shows this text. The exporter takes a backslash for the start of an escape sequence, and
/// would merge different texts.
#[must_use]
pub fn label_value(text: &str) -> String {
    text.replace('\\', r"\\")
}
