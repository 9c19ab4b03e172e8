//! One limit: its name, its unit, and its value as people write it.

use std::fmt;
use std::time::Duration;

use crate::amount::{format_period, format_size, parse_period, parse_size};
use crate::limits::{BATCH_SECONDS, MAX_INDEX_KEYS};

/// A limit that tenants and tiers can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Limit {
    /// Spans a second, in the whole cluster.
    SpansPerSecond,
    /// Bytes of spans a second, in the whole cluster.
    BytesPerSecond,
    /// For how long a tenant that has sent little may send without these limits, in seconds of them.
    Burst,
    /// Error spans of refused requests that are stored all the same, in percent of these limits.
    ErrorReserve,
    /// Spans of one trace.
    TraceSpans,
    /// Bytes of the spans of one trace.
    TraceBytes,
    /// Traces that wait for their decision at once, in the whole cluster.
    OpenTraces,
    /// Entries an hour in the index of attribute values, on each node.
    IndexValues,
    /// Distinct attribute keys an hour in that index, on each node.
    IndexKeys,
    /// Queries at once, on each node.
    Queries,
    /// The tenant's part of a full node, in relation to that of others.
    Weight,
    /// How long kept traces are stored. Where nobody sets it, the retention of the cluster holds.
    Retention,
    /// Bytes of kept traces, without the copies on other nodes.
    StoredBytes,
    /// Bytes of spans that sampling keeps in a day, in the whole cluster.
    KeptBytesPerDay,
    /// Requests that one query sends to the cold store.
    ColdRequests,
    /// Bytes that one query reads from the cold store.
    ColdBytes,
}

/// The unit of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Count,
    Bytes,
    Seconds,
    Percent,
}

/// The value of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Setting {
    /// At most this; in bytes, seconds or percent if the limit has such a unit.
    Of(u64),
    /// Without end.
    Unlimited,
}

impl Limit {
    /// Every limit.
    pub const ALL: [Self; 16] = [
        Self::SpansPerSecond,
        Self::BytesPerSecond,
        Self::Burst,
        Self::ErrorReserve,
        Self::TraceSpans,
        Self::TraceBytes,
        Self::OpenTraces,
        Self::IndexValues,
        Self::IndexKeys,
        Self::Queries,
        Self::Weight,
        Self::Retention,
        Self::StoredBytes,
        Self::KeptBytesPerDay,
        Self::ColdRequests,
        Self::ColdBytes,
    ];

    /// The limits on rates.
    pub const RATES: [Self; 2] = [Self::SpansPerSecond, Self::BytesPerSecond];

    /// Its name in files, commands and routes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SpansPerSecond => "spans_per_second",
            Self::BytesPerSecond => "bytes_per_second",
            Self::Burst => "burst",
            Self::ErrorReserve => "error_reserve",
            Self::TraceSpans => "trace_spans",
            Self::TraceBytes => "trace_bytes",
            Self::OpenTraces => "open_traces",
            Self::IndexValues => "index_values",
            Self::IndexKeys => "index_keys",
            Self::Queries => "queries",
            Self::Weight => "weight",
            Self::Retention => "retention",
            Self::StoredBytes => "stored_bytes",
            Self::KeptBytesPerDay => "kept_bytes_per_day",
            Self::ColdRequests => "cold_requests",
            Self::ColdBytes => "cold_bytes",
        }
    }

    /// The limit of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|limit| limit.name() == name)
    }

    fn unit(self) -> Unit {
        match self {
            Self::SpansPerSecond
            | Self::TraceSpans
            | Self::OpenTraces
            | Self::IndexValues
            | Self::IndexKeys
            | Self::Queries
            | Self::Weight
            | Self::ColdRequests => Unit::Count,
            Self::BytesPerSecond
            | Self::TraceBytes
            | Self::StoredBytes
            | Self::KeptBytesPerDay
            | Self::ColdBytes => Unit::Bytes,
            Self::Burst | Self::Retention => Unit::Seconds,
            Self::ErrorReserve => Unit::Percent,
        }
    }

    /// The value where nobody has set one. `retention_seconds` is the retention of the cluster.
    pub(crate) fn built_in(self, retention_seconds: u64) -> Setting {
        match self {
            Self::SpansPerSecond
            | Self::BytesPerSecond
            | Self::TraceSpans
            | Self::TraceBytes
            | Self::OpenTraces
            | Self::IndexValues
            | Self::IndexKeys
            | Self::StoredBytes
            | Self::KeptBytesPerDay => Setting::Unlimited,
            Self::Burst => Setting::Of(BATCH_SECONDS),
            Self::ErrorReserve => Setting::Of(10),
            Self::Queries => Setting::Of(16),
            Self::Weight => Setting::Of(1),
            Self::Retention => Setting::Of(retention_seconds),
            // One for each archive that twelve nodes write in 90 days, and less than a cent at the prices of S3.
            Self::ColdRequests => Setting::Of(20_000),
            // The whole pages of about five million spans.
            Self::ColdBytes => Setting::Of(512 << 20),
        }
    }

    /// The least value: a lower one would be a typing error, or could not be kept.
    fn least(self) -> u64 {
        match self {
            // The hour of a block.
            Self::Retention => 3_600,
            Self::TraceSpans | Self::ColdRequests => 100,
            Self::TraceBytes => 100_000,
            // Each shard takes an equal part.
            Self::OpenTraces => 1_000,
            Self::StoredBytes | Self::KeptBytesPerDay | Self::ColdBytes => 1_000_000,
            Self::ErrorReserve => 0,
            _ => 1,
        }
    }

    /// The greatest value; a greater one is likely a typing error.
    fn most(self) -> u64 {
        match self {
            Self::Burst => 3_600,
            Self::IndexKeys => MAX_INDEX_KEYS,
            Self::ErrorReserve => 100,
            Self::Queries => 1_024,
            Self::Weight => 1_000,
            Self::Retention => 315_360_000,
            _ => u64::MAX,
        }
    }

    /// Reads a value as people write it.
    ///
    /// # Errors
    /// The rule that the text breaks, for people.
    pub fn parse(self, text: &str) -> Result<Setting, InvalidLimits> {
        let text = text.trim();
        let can_be_unlimited = self.built_in(0) == Setting::Unlimited;
        if text.eq_ignore_ascii_case(UNLIMITED) {
            return if can_be_unlimited {
                Ok(Setting::Unlimited)
            } else {
                Err(InvalidLimits(format!(
                    "`{}` cannot be unlimited",
                    self.name()
                )))
            };
        }
        let wrong = |rule: &dyn fmt::Display| {
            InvalidLimits(format!("`{}` {rule}, got `{text}`", self.name()))
        };
        let value = match self.unit() {
            Unit::Count => {
                let digits: String = text.chars().filter(|c| !matches!(c, '_' | ',')).collect();
                let rule = "must be a whole number such as 20000";
                digits.parse().map_err(|_| wrong(&rule))?
            }
            Unit::Bytes => parse_size(text).map_err(|error| wrong(&error))?,
            Unit::Seconds => parse_period(text).map_err(|error| wrong(&error))?.as_secs(),
            // A bare number could mean spans.
            Unit::Percent if text == "0" => 0,
            Unit::Percent => {
                let digits = text.strip_suffix('%').map(str::trim_end);
                let percent = digits.and_then(|digits| digits.parse().ok());
                percent.ok_or_else(|| wrong(&"must be a whole percentage such as 10%"))?
            }
        };
        if value == 0 && self.least() > 0 {
            return Err(if can_be_unlimited {
                wrong(&"must not be 0: `unlimited` lifts the limit")
            } else {
                wrong(&"must not be 0")
            });
        }
        if value < self.least() {
            let least = self.show(Setting::Of(self.least()));
            return Err(wrong(&format_args!("must be at least {least}")));
        }
        if value > self.most() {
            return Err(wrong(&format_args!(
                "can be at most {}",
                self.show(Setting::Of(self.most()))
            )));
        }
        Ok(Setting::Of(value))
    }

    /// A value as people read it; [`Self::parse`] reads it too.
    #[must_use]
    pub fn show(self, setting: Setting) -> String {
        let Setting::Of(value) = setting else {
            return UNLIMITED.to_owned();
        };
        match self.unit() {
            Unit::Count => grouped(value),
            Unit::Bytes => format_size(value),
            Unit::Seconds => format_period(Duration::from_secs(value)),
            Unit::Percent => format!("{value}%"),
        }
    }
}

/// A limit, a tier or a file of them that cannot be used. The message names the rule that it breaks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLimits(pub(crate) String);

impl From<InvalidLimits> for String {
    fn from(invalid: InvalidLimits) -> Self {
        invalid.0
    }
}

/// A number with a comma after each three digits.
fn grouped(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

pub(crate) const UNLIMITED: &str = "unlimited";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_people_write_them() {
        for (limit, text, shown) in [
            (Limit::SpansPerSecond, "20000", "20,000"),
            (Limit::SpansPerSecond, "1_000,000", "1,000,000"),
            (Limit::SpansPerSecond, "Unlimited", "unlimited"),
            (Limit::BytesPerSecond, "100MB", "100MB"),
            (Limit::BytesPerSecond, "100 MiB", "100MiB"),
            (Limit::Burst, "90s", "90s"),
            (Limit::Burst, "60s", "1m"),
            (Limit::ErrorReserve, "25 %", "25%"),
            (Limit::ErrorReserve, "0", "0%"),
        ] {
            let read = limit.parse(text).unwrap();
            assert_eq!(limit.show(read), shown);
            assert_eq!(limit.parse(shown), Ok(read));
        }
        for (limit, text, rule) in [
            (Limit::SpansPerSecond, "0", "`unlimited` lifts"),
            (Limit::SpansPerSecond, "many", "whole number"),
            (Limit::BytesPerSecond, "100m", "could mean both"),
            (Limit::Queries, "unlimited", "cannot be unlimited"),
            (Limit::Queries, "5000", "at most 1,024"),
            (Limit::Burst, "10", "unit"),
            (Limit::ErrorReserve, "50", "percentage such as 10%"),
            (Limit::ErrorReserve, "101%", "at most 100%"),
            (Limit::Retention, "5m", "at least 1h"),
            (Limit::TraceSpans, "10", "at least 100"),
            (Limit::StoredBytes, "0", "`unlimited` lifts"),
        ] {
            let refused = limit.parse(text).unwrap_err().to_string();
            assert!(refused.contains(rule), "{refused}");
        }
    }
}
