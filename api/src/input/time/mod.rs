//! Times in the API: parsing and formatting.

mod typed;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use spandrel_model::ids::UnixNanos;

pub use typed::{InvalidTime, parse_time};

/// An instant that is written as RFC 3339 UTC with nine fractional digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, JsonSchema)]
#[schemars(inline, extend("format" = "date-time"))]
pub struct Instant(#[schemars(with = "String")] pub UnixNanos);

/// The text is not a valid instant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("must be an RFC 3339 time or unix nanoseconds, got `{text}`")]
pub struct InvalidInstant {
    /// The given text, cut to 64 characters.
    pub text: String,
}

/// Parses the formats that Spandrel writes: RFC 3339, and unix nanoseconds in decimal. [`parse_time`] reads what humans
/// type.
///
/// # Errors
/// [`InvalidInstant`] for other text and for instants before 1970 or after 2554 (64 bits of nanoseconds).
pub fn parse_instant(text: &str) -> Result<UnixNanos, InvalidInstant> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let nanos = if digits {
        text.parse().ok()
    } else {
        text.parse::<Timestamp>()
            .ok()
            .and_then(|at| u64::try_from(at.as_nanosecond()).ok())
    };
    nanos.map(UnixNanos).ok_or_else(|| InvalidInstant {
        text: text.chars().take(64).collect(),
    })
}

/// RFC 3339 UTC with nine fractional digits.
#[must_use]
pub fn format_instant(at: UnixNanos) -> String {
    match Timestamp::from_nanosecond(i128::from(at.0)) {
        Ok(timestamp) => format!("{timestamp:.9}"),
        // Cannot happen: jiff's range ends in the year 9999.
        Err(_) => at.0.to_string(),
    }
}

/// Whether a text has a duration in nanoseconds or microseconds. The tree of a query does not keep units.
pub(crate) fn has_short_duration(text: &str) -> bool {
    let mut after_digits = text.split(|letter: char| letter.is_ascii_digit()).skip(1);
    after_digits.any(|rest| {
        ["ns", "us", "µs", "μs"]
            .iter()
            .any(|unit| rest.starts_with(unit))
    })
}

/// A human-readable time with a precision of one second.
#[must_use]
pub fn format_second(at: UnixNanos) -> String {
    let whole = format_instant(UnixNanos(at.0 - at.0 % UnixNanos::PER_SECOND));
    whole.replace(".000000000Z", "Z")
}

/// The current time of the machine's clock.
#[must_use]
#[allow(clippy::disallowed_methods)] // used for default time ranges of queries only, never for stored data
pub fn now() -> UnixNanos {
    UnixNanos(u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0))
}

/// Nanoseconds as milliseconds with a fraction.
#[must_use]
pub fn nanos_to_ms(nanos: u64) -> f64 {
    // Exact up to 2^53 ns (104 days); beyond it the fraction of a millisecond is meaningless anyway.
    #[allow(clippy::cast_precision_loss)]
    let nanos = nanos as f64;
    nanos / 1e6
}

/// Milliseconds with a fraction as nanoseconds; `None` when negative, not finite, or past 64 bits.
#[must_use]
pub fn ms_to_nanos(ms: f64) -> Option<u64> {
    let nanos = (ms * 1e6).round();
    let legal = (0.0..1.8e19).contains(&nanos);
    // The range check above makes the cast exact.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    legal.then_some(nanos as u64)
}

impl Serialize for Instant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_instant(self.0))
    }
}

impl<'de> Deserialize<'de> for Instant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_instant(&text).map(Self).map_err(D::Error::custom)
    }
}

/// A duration with three significant digits.
#[must_use]
pub fn format_duration(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    if nanos < 1_000 {
        return format!("{sign}{nanos} ns");
    }
    let (unit, per) = match nanos {
        0..1_000_000 => ("µs", 1_000),
        1_000_000..1_000_000_000 => ("ms", 1_000_000),
        1_000_000_000..3_600_000_000_000 => ("s", 1_000_000_000),
        _ => ("h", 3_600_000_000_000),
    };
    let (whole, rest) = (nanos / per, nanos % per * 100 / per);
    match whole {
        0..10 => format!("{sign}{whole}.{rest:02} {unit}"),
        10..100 => format!("{sign}{whole}.{} {unit}", rest / 10),
        _ => format!("{sign}{whole} {unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn instants_are_read_in_both_formats() {
        let at = UnixNanos(1_700_000_000_123_456_789);
        assert_eq!(format_instant(at), "2023-11-14T22:13:20.123456789Z");
        assert_eq!(format_second(at), "2023-11-14T22:13:20Z");
        assert_eq!(parse_instant("1700000000123456789"), Ok(at));
        assert_eq!(parse_instant("2023-11-14T23:13:20.123456789+01:00"), Ok(at));
        for bad in [
            "",
            "now",
            "-1",
            "+5",
            "1960-01-01T00:00:00Z",
            "99999999999999999999",
            "2023-11-14",
        ] {
            assert!(parse_instant(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn instants_round_trip(nanos: u64) {
            prop_assert_eq!(parse_instant(&format_instant(UnixNanos(nanos))), Ok(UnixNanos(nanos)));
        }

        #[test]
        fn milliseconds_round_trip(nanos in 0..1u64 << 50) {
            prop_assert_eq!(ms_to_nanos(nanos_to_ms(nanos)), Some(nanos));
        }
    }

    #[test]
    fn durations_have_three_digits() {
        for (nanos, text) in [
            (0, "0 ns"),
            (999, "999 ns"),
            (1_234, "1.23 µs"),
            (45_678_000, "45.6 ms"),
            (1_200_000_000, "1.20 s"),
            (-3_000_000, "-3.00 ms"),
            (7_200_000_000_000, "2.00 h"),
        ] {
            assert_eq!(format_duration(nanos), text);
        }
    }
}
