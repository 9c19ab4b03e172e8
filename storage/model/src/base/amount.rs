//! Parses and formats periods and sizes as people write them: `1h30m`, `7d`, `512MiB`. Flags, settings, policies and
//! queries use it.

use std::fmt::Display;
use std::time::Duration;

/// Text that is not a valid period or size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be {rule}")]
pub struct InvalidAmount {
    /// The requirement: the message reads "must be ...".
    pub rule: &'static str,
}

/// Seconds in a day.
pub const SECONDS_PER_DAY: u64 = 86_400;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

const PERIOD: InvalidAmount = InvalidAmount {
    rule: "a period such as 7d, 36h, 15m, 1h30m or 500ms",
};
const PERIOD_WITHOUT_UNIT: InvalidAmount = InvalidAmount {
    rule: "a period with its unit, such as 30s, 15m or 7d",
};
const MINUTES_OR_MONTHS: InvalidAmount = InvalidAmount {
    rule: "a period such as 3m for three minutes or 90d for three months: `M` could mean both",
};
const WHOLE_MILLISECONDS: InvalidAmount = InvalidAmount {
    rule: "a period of whole milliseconds, such as 500ms",
};
const SIZE: InvalidAmount = InvalidAmount {
    rule: "a size such as 480MiB, 10GB or a number of bytes",
};
const SMALL_LETTER: InvalidAmount = InvalidAmount {
    rule: "a size such as 512MB (of 1,000,000 bytes) or 512MiB (of 1,048,576): a small `m`, `g` or `t` could mean both",
};

/// Parses numbers with their units, one after the other: `90s`, `1h30m`, `1.5 h`. The case of letters does not
/// matter, except that `M` is refused: it could mean months.
///
/// # Errors
/// [`InvalidAmount`] for other text, and for periods longer than 64 bits of seconds.
pub fn parse_period(text: &str) -> Result<Duration, InvalidAmount> {
    let mut rest = text.trim();
    let mut nanos = 0_u128;
    loop {
        let (number, tail) = split_number(rest);
        let end = tail.find(|c: char| c.is_ascii_digit());
        let (unit, tail) = tail.split_at(end.unwrap_or(tail.len()));
        let part = times(number, period_unit(unit.trim())?).ok_or(PERIOD)?;
        nanos = nanos.checked_add(part).ok_or(PERIOD)?;
        rest = tail;
        if rest.is_empty() {
            let seconds = u64::try_from(nanos / NANOS_PER_SECOND).map_err(|_| PERIOD)?;
            let below = u32::try_from(nanos % NANOS_PER_SECOND).map_err(|_| PERIOD)?;
            return Ok(Duration::new(seconds, below));
        }
    }
}

/// Parses a period as [`parse_period`] does, for a setting in milliseconds.
///
/// # Errors
/// As [`parse_period`], and for a fraction of a millisecond.
pub fn parse_period_ms(text: &str) -> Result<u64, InvalidAmount> {
    let period = parse_period(text)?;
    if !period.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(WHOLE_MILLISECONDS);
    }
    u64::try_from(period.as_millis()).map_err(|_| PERIOD)
}

/// Parses a number of bytes: `512MiB` and `512Mi` use powers of 2, `512MB` and `512M` powers of 10, as in Kubernetes.
/// A fraction of a byte is dropped.
///
/// # Errors
/// [`InvalidAmount`] for other text and for sizes that do not fit 64 bits.
pub fn parse_size(text: &str) -> Result<u64, InvalidAmount> {
    let (number, unit) = split_number(text.trim());
    let bytes = times(number, size_unit(unit.trim())?).ok_or(SIZE)?;
    u64::try_from(bytes).map_err(|_| SIZE)
}

/// Formats the whole milliseconds of a period in the largest unit that represents them exactly: `7d`, `90m`, `30s`.
#[must_use]
pub fn format_period(period: Duration) -> String {
    const UNITS: [(&str, u128); 4] = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
    ];
    in_units(period.as_millis(), &UNITS, "ms")
}

/// As [`format_period`], for a number of milliseconds.
pub(crate) fn format_period_ms(ms: u64) -> String {
    format_period(Duration::from_millis(ms))
}

/// Formats a number with the words that agree with it: `1 span was`, `2 spans were`.
pub fn counted(number: impl Display, one: &str, several: &str) -> String {
    let number = number.to_string();
    let words = if number == "1" { one } else { several };
    format!("{number} {words}")
}

/// Formats a size exactly, in a large unit that divides it: `480MiB`, `100MB`.
#[must_use]
pub fn format_size(bytes: u64) -> String {
    // `kB` precedes `KiB`, so that `512kB` is not shown as `500KiB`.
    const UNITS: [(&str, u128); 8] = [
        ("TiB", 1 << 40),
        ("TB", 1_000_000_000_000),
        ("GiB", 1 << 30),
        ("GB", 1_000_000_000),
        ("MiB", 1 << 20),
        ("MB", 1_000_000),
        ("kB", 1_000),
        ("KiB", 1 << 10),
    ];
    in_units(bytes.into(), &UNITS, "B")
}

/// Formats a measured size, rounded down to a tenth of its unit: `1.5 GiB`.
#[must_use]
pub fn format_rounded_size(bytes: u64) -> String {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let Some((unit, shift)) = units.iter().find(|(_, shift)| bytes >> shift > 0) else {
        return format!("{bytes} B");
    };
    let tenths = (bytes >> (shift - 10) & 1_023) * 10 / 1_024;
    format!("{}.{tenths} {unit}", bytes >> shift)
}

fn in_units(amount: u128, units: &[(&str, u128)], smallest: &str) -> String {
    let divides = |unit| amount > 0 && amount.is_multiple_of(unit);
    match units.iter().find(|(_, unit)| divides(*unit)) {
        Some((name, unit)) => format!("{}{name}", amount / unit),
        None => format!("{amount}{smallest}"),
    }
}

/// The length of a unit in nanoseconds.
fn period_unit(unit: &str) -> Result<u64, InvalidAmount> {
    const SECOND: u64 = 1_000_000_000;
    const DAY: u64 = 86_400 * SECOND;
    if unit == "M" {
        return Err(MINUTES_OR_MONTHS);
    }
    Ok(match unit.to_lowercase().as_str() {
        "" => return Err(PERIOD_WITHOUT_UNIT),
        "ns" => 1,
        // Keyboards produce either the micro sign or the Greek letter mu, and lowercasing may turn the first into the
        // second.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND,
        "m" | "min" | "mins" | "minute" | "minutes" => 60 * SECOND,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600 * SECOND,
        "d" | "day" | "days" => DAY,
        "w" | "week" | "weeks" => 7 * DAY,
        "y" | "year" | "years" => 365 * DAY,
        "mo" | "month" | "months" => return Err(MINUTES_OR_MONTHS),
        _ => return Err(PERIOD),
    })
}

/// The size of a unit in bytes.
fn size_unit(unit: &str) -> Result<u64, InvalidAmount> {
    if matches!(unit, "m" | "g" | "t") {
        return Err(SMALL_LETTER);
    }
    Ok(match unit.to_ascii_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => 1,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "t" | "tb" => 1_000_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        "ti" | "tib" => 1 << 40,
        _ => return Err(SIZE),
    })
}

fn split_number(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    text.split_at(end.unwrap_or(text.len()))
}

/// A decimal number times a factor, rounded down; `None` when the text is not a number or does not fit 64 bits.
fn times(number: &str, factor: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let factor = u128::from(factor);
    let parts = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let fraction = u128::from(fraction.parse::<u64>().ok()?) * factor / parts;
    // Cannot overflow: a product of two 64-bit numbers plus less than another one fits 128 bits.
    Some(u128::from(whole.parse::<u64>().ok()?) * factor + fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_takes_the_singular() {
        let shown = [0.0, 0.1, 1.0, 11.0].map(|number| counted(number, "copy", "copies"));
        assert_eq!(shown, ["0 copies", "0.1 copies", "1 copy", "11 copies"]);
    }

    #[test]
    fn periods_are_read_as_people_write_them() {
        for (text, ms) in [
            ("7d", 604_800_000),
            ("36h", 129_600_000),
            ("15m", 900_000),
            ("30S", 30_000),
            ("500MS", 500),
            ("0s", 0),
            ("1w", 604_800_000),
            ("1h30m", 5_400_000),
            ("1m30s500ms", 90_500),
            ("1h 30 min", 5_400_000),
            ("1.5h", 5_400_000),
            (" 10\u{a0}seconds ", 10_000),
            ("1y", 31_536_000_000),
            ("9999999d", 863_999_913_600_000),
            ("2000us", 2),
            ("2000\u{b5}s", 2),
        ] {
            assert_eq!(parse_period_ms(text), Ok(ms), "{text}");
        }
        assert_eq!(parse_period("1500ns"), Ok(Duration::from_nanos(1_500)));
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("4096", 4_096),
            ("4096B", 4_096),
            ("512mb", 512_000_000),
            ("512M", 512_000_000),
            ("2G", 2_000_000_000),
            ("64k", 64_000),
            ("1Gi", 1 << 30),
            ("1GiB", 1 << 30),
            ("1gib", 1 << 30),
            ("1.5 GiB", 3 << 29),
            ("10 TB", 10_000_000_000_000),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn amounts_are_written_as_they_are_read() {
        for text in ["7d", "36h", "90m", "30s", "1500ms", "0ms"] {
            assert_eq!(format_period(parse_period(text).unwrap()), text);
        }
        for text in ["10GiB", "2GB", "480MiB", "512kB", "64KiB", "1025B", "0B"] {
            assert_eq!(format_size(parse_size(text).unwrap()), text);
        }
    }

    /// `3M` used to be read as three minutes, even by users who meant three months.
    #[test]
    fn ambiguous_units_are_refused_and_both_readings_named() {
        for text in ["3M", "3 M", "1h3M", "3 months"] {
            let message = parse_period(text).unwrap_err().to_string();
            assert!(
                message.contains("3m") && message.contains("90d"),
                "{message}"
            );
        }
        for text in ["512m", "2g", "1t"] {
            let message = parse_size(text).unwrap_err().to_string();
            assert!(
                message.contains("512MB") && message.contains("512MiB"),
                "{message}"
            );
        }
    }

    #[test]
    fn invalid_amounts_are_refused() {
        for text in [
            "",
            "m",
            "30",
            "1h30",
            "-1h",
            "+1h",
            "1,5h",
            "1 000ms",
            "1..5h",
            "1.h",
            ".5h",
            "1\u{f6}",
            "1e3s",
            "99999999999999999999s",
        ] {
            assert!(parse_period(text).is_err(), "{text}");
        }
        assert!(parse_period_ms("1500us").is_err());
        for text in [
            "",
            "GiB",
            "1 000 MB",
            "1,5GB",
            "-1",
            "1GB2",
            "1G512M",
            "512 Mbit",
            "20000000TB",
        ] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
