//! Decodes text files as editors, web pages and Windows write them, and finds characters that a reader cannot see.

mod unseen;

use std::collections::HashSet;
use std::fmt;

use encoding_rs::UTF_8;

pub use unseen::{check_yaml, check_yaml_for};

/// The byte order mark that Windows puts at the start of text files.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Text that cannot be decoded or is ambiguous: the position, the reason and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidText {
    /// Line in the file, from 1; 0 when the error concerns the whole file.
    pub line: usize,
    /// Column in characters, from 1; 0 when the error concerns the whole file.
    pub column: usize,
    /// One lowercase sentence.
    pub message: String,
}

impl InvalidText {
    /// An error at the position after `text`.
    fn after(text: &str, message: String) -> Self {
        // Windows ends a line with `\r\n`, old Macs with `\r`.
        let text = text.replace("\r\n", "\n");
        let mut lines = text.split(['\n', '\r']);
        Self {
            line: lines.clone().count(),
            column: 1 + lines.next_back().unwrap_or_default().chars().count(),
            message,
        }
    }
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line > 0 {
            write!(f, "line {}, column {}: ", self.line, self.column)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for InvalidText {}

/// Decodes a file in UTF-8, or in UTF-16 with a byte order mark, and removes the mark.
///
/// # Errors
/// [`InvalidText`] at the first byte that is neither. The file then has another encoding, which cannot be detected.
pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let is_wrong =
        |letter| letter == '\0' || (is_malformed && letter == char::REPLACEMENT_CHARACTER);
    match text.split_once(is_wrong) {
        None => Ok(text.into_owned()),
        Some((before, _)) => {
            let message = format!("this is not {}: save the file as UTF-8", encoding.name());
            Err(InvalidText::after(before, message))
        }
    }
}

/// Removes the byte order mark from text that is already decoded.
#[must_use]
pub fn without_byte_order_mark(text: String) -> String {
    match text.strip_prefix(BYTE_ORDER_MARK) {
        Some(rest) => rest.to_owned(),
        None => text,
    }
}

/// The lines that only the first text has, and those that only the second has.
#[must_use]
pub fn changed_lines<'a>(before: &'a str, after: &'a str) -> (Vec<&'a str>, Vec<&'a str>) {
    let only = |one: &'a str, other: &'a str| {
        let others: HashSet<&str> = other.lines().collect();
        one.lines().filter(|line| !others.contains(line)).collect()
    };
    (only(before, after), only(after, before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_utf16_files_are_decoded() {
        let text = "name: späť 👩\u{200d}🔬\r\n";
        let units = || text.encode_utf16();
        let little = units().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let big = units().flat_map(u16::to_be_bytes).collect::<Vec<_>>();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", little.as_slice()].concat(),
            [b"\xfe\xff", big.as_slice()].concat(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn an_older_encoding_is_reported_with_its_position() {
        for line_end in ["\n", "\r\n", "\r"] {
            let bytes = [format!("a: b{line_end}name: sp").as_bytes(), b"\xe4t"].concat();
            assert_eq!(
                decode(&bytes).unwrap_err().to_string(),
                "line 2, column 9: this is not UTF-8: save the file as UTF-8"
            );
        }
        for bytes in [&b"\xff\xfea\0b"[..], b"a\0b\0"] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(
                error.contains("column 2") && error.ends_with("as UTF-8"),
                "{error}"
            );
        }
    }
}
