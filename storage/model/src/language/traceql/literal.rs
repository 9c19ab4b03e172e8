//! Texts, numbers and durations, read and written.

use std::fmt::Write;

use super::{advice, words};

/// The nanoseconds of each unit of a duration. Both the micro sign and the Greek letter occur.
const UNITS: &[(&str, u64)] = &[
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", 60 * SECOND),
    ("h", 3_600 * SECOND),
    ("d", 86_400 * SECOND),
    ("w", 7 * 86_400 * SECOND),
];
const SECOND: u64 = 1_000_000_000;

/// A number as it is written, without a sign.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Numeral {
    Int(u64),
    Float(f64),
    /// In nanoseconds.
    Duration(u64),
}

/// A text as a TraceQL constant.
#[must_use]
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            // Writing to a string cannot fail.
            c if c.is_control() => _ = write!(out, "\\u{:04x}", u32::from(c)),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// The length in bytes of the quoted text that `text` begins with, or `None` if its closing quote is missing.
pub(super) fn quoted_length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate();
    let (_, quote) = bytes.next()?;
    while let Some((at, byte)) = bytes.next() {
        if byte == quote {
            return Some(at + 1);
        }
        if byte == b'\\' && quote != b'`' {
            bytes.next();
        }
    }
    None
}

/// Resolves the escapes of what stands between double quotes. They are those of Go.
pub(super) fn unescaped(inner: &str) -> Result<String, String> {
    let mut bytes = Vec::with_capacity(inner.len());
    let mut rest = inner;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.bytes());
        let Some(length) = push_escape(escape, &mut bytes) else {
            let c = escape.chars().next().unwrap_or(' ');
            return Err(format!(
                "\\{c} is no valid escape; write \\\\{c} for a backslash, or put the text between backticks"
            ));
        };
        rest = escape.get(length..).unwrap_or_default();
    }
    bytes.extend(rest.bytes());
    String::from_utf8(bytes)
        .map_err(|_| "the escaped bytes are not UTF-8; write a character as \\u00e9".to_owned())
}

/// Appends what the escape after a backslash stands for, and returns its length.
fn push_escape(escape: &str, bytes: &mut Vec<u8>) -> Option<usize> {
    let number = |from: usize, to: usize, radix: u32| {
        let mut digits = escape.get(from..to)?.chars();
        digits.try_fold(0, |sum, c| Some(sum * radix + c.to_digit(radix)?))
    };
    let (byte, length) = match escape.bytes().next()? {
        same @ (b'"' | b'\\' | b'\'') => (same, 1),
        b'a' => (7, 1),
        b'b' => (8, 1),
        b't' => (b'\t', 1),
        b'n' => (b'\n', 1),
        b'v' => (11, 1),
        b'f' => (12, 1),
        b'r' => (b'\r', 1),
        b'x' => (u8::try_from(number(1, 3, 16)?).ok()?, 3),
        b'0'..=b'7' => (u8::try_from(number(0, 3, 8)?).ok()?, 3),
        letter @ (b'u' | b'U') => {
            let length = if letter == b'u' { 5 } else { 9 };
            let c = char::from_u32(number(1, length, 16)?)?;
            bytes.extend(c.encode_utf8(&mut [0; 4]).bytes());
            return Some(length);
        }
        _ => return None,
    };
    bytes.push(byte);
    Some(length)
}

/// Reads a word that begins with a digit, or with a point and a digit.
pub(super) fn numeral(word: &str) -> Result<Numeral, String> {
    if word.bytes().all(|byte| byte.is_ascii_digit()) {
        let too_large = |_| advice::TOO_LARGE.to_owned();
        return word.parse().map(Numeral::Int).map_err(too_large);
    }
    if let Ok(float) = word.parse() {
        return Ok(Numeral::Float(float));
    }
    let nanos = duration(word).ok_or_else(|| {
        let word = advice::excerpt(word);
        format!(
            "{word} is no number and no duration; the units are ns, us, ms, s, m, h, d and w, and text needs double quotes"
        )
    })?;
    let too_long = |_| "the duration is too long".to_owned();
    u64::try_from(nanos)
        .map(Numeral::Duration)
        .map_err(too_long)
}

/// The nanoseconds of `1h30m` or `1.5s`, rounded down, without the errors of a double.
fn duration(word: &str) -> Option<u128> {
    let mut nanos: u128 = 0;
    let mut rest = word;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, tail) = tail.split_at(
            tail.find(|c: char| !c.is_alphabetic())
                .unwrap_or(tail.len()),
        );
        let unit = u128::from(words::meaning(UNITS, unit)?);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let whole = whole.chars().try_fold(0, |sum: u128, c| {
            Some(
                sum.saturating_mul(10)
                    .saturating_add(c.to_digit(10)?.into()),
            )
        })?;
        let fraction = fraction.chars().try_rfold(0, |sum, c| {
            Some((sum + unit * u128::from(c.to_digit(10)?)) / 10)
        })?;
        nanos = nanos.saturating_add(whole.saturating_mul(unit).saturating_add(fraction));
        rest = tail;
    }
    Some(nanos)
}

/// A duration, exactly, in the greatest unit that suits it.
pub(super) fn duration_text(nanos: u64) -> String {
    for (unit, size) in [("h", 3_600 * SECOND), ("m", 60 * SECOND)] {
        if nanos > 0 && nanos.is_multiple_of(size) {
            return format!("{}{unit}", nanos / size);
        }
    }
    let (unit, digits) = match nanos {
        0 | SECOND.. => ("s", 9),
        1_000_000.. => ("ms", 6),
        1_000.. => ("us", 3),
        _ => return format!("{nanos}ns"),
    };
    let size = 10_u64.pow(digits);
    let width = digits as usize;
    let number = format!("{}.{:0width$}", nanos / size, nanos % size);
    format!(
        "{}{unit}",
        number.trim_end_matches('0').trim_end_matches('.')
    )
}

/// A double that is read as a double again: `3.0`, `1e30`, `inf`.
pub(super) fn float_text(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    }
    format!("{number:?}")
}

/// A double in a place where integers mean the same: `3`, `0.5`.
pub(super) fn number_text(number: f64) -> String {
    // The sum drops the sign of a negative zero.
    let text = float_text(number + 0.0);
    text.strip_suffix(".0").unwrap_or(&text).to_owned()
}
