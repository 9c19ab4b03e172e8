//! Counts what a scan rejected and changed, by reason.

use std::fmt;

use super::wire::WireFault;

/// Bytes that are not an `ExportTraceServiceRequest`: the whole request is rejected (400, `INVALID_ARGUMENT`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid otlp request: {part}: {problem}")]
pub struct InvalidRequest {
    /// The invalid message, by its name in OTLP.
    pub part: &'static str,
    /// The reason.
    pub problem: String,
}

impl InvalidRequest {
    pub(crate) fn new(part: &'static str, problem: impl fmt::Display) -> Self {
        Self {
            part,
            problem: problem.to_string(),
        }
    }

    /// For `map_err`: names the message in which the error occurred.
    pub(crate) fn within(part: &'static str) -> impl Fn(WireFault) -> Self {
        move |fault| Self::new(part, fault)
    }
}

/// Declares an enum of reasons with their texts, and a struct that counts them.
macro_rules! reasons {
    ($(#[$enum_doc:meta])* $name:ident, $(#[$counts_doc:meta])* $counts:ident {
        $($(#[$doc:meta])* $variant:ident => $word:literal, $text:literal;)+
    }) => {
        $(#[$enum_doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$doc])* $variant,)+ }

        impl $name {
            /// Every reason, in order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// The word in metrics and in the attribute `spandrel.changed`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            /// The description for people.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }

        $(#[$counts_doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct $counts([u64; $name::ALL.len()]);

        impl $counts {
            /// The count of a reason.
            #[must_use]
            pub fn count(&self, reason: $name) -> u64 {
                self.0.get(reason as usize).copied().unwrap_or(0)
            }

            /// Adds to the count of a reason.
            pub fn add(&mut self, reason: $name, count: u64) {
                if let Some(total) = self.0.get_mut(reason as usize) {
                    *total = total.saturating_add(count);
                }
            }

            /// Adds all the counts of another scan.
            pub fn merge(&mut self, other: &Self) {
                other.iter().for_each(|(reason, count)| self.add(reason, count));
            }

            /// The reasons that occurred, in order, with their counts.
            pub fn iter(&self) -> impl Iterator<Item = ($name, u64)> + '_ {
                $name::ALL
                    .iter()
                    .map(|&reason| (reason, self.count(reason)))
                    .filter(|&(_, count)| count > 0)
            }

            /// Sum over all reasons.
            #[must_use]
            pub fn total(&self) -> u64 {
                self.0.iter().sum()
            }

            /// True when no reason occurred.
            #[must_use]
            pub fn is_empty(&self) -> bool {
                self.total() == 0
            }
        }

        impl fmt::Display for $counts {
            /// `2 x one thing, 1 x another`; empty when no reason occurred.
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                for (index, (reason, count)) in self.iter().enumerate() {
                    let separator = if index == 0 { "" } else { ", " };
                    write!(f, "{separator}{count} x {}", reason.description())?;
                }
                Ok(())
            }
        }
    };
}

reasons! {
    /// Why a span was rejected. An error of its resource or scope is reported first, then the first reason that
    /// applies in this order.
    RejectReason,
    /// Rejected spans by reason. The text is used as `partial_success.error_message`.
    RejectedSpans {
        /// The bytes of the span are not a `Span` message, although their length is right.
        Malformed => "malformed", "span is malformed";
        /// Attribute values or unknown groups are nested too deep.
        NestedTooDeep => "nested_too_deep", "attribute values are nested more than 16 deep";
        /// Not 16 (or 8) bytes, absent, or all zero.
        InvalidTraceId => "invalid_trace_id", "trace_id is not 16 bytes or is zero";
        /// Not 8 bytes, absent, or all zero.
        InvalidSpanId => "invalid_span_id", "span_id is not 8 bytes or is zero";
        /// Neither absent nor 8 bytes.
        InvalidParentSpanId => "invalid_parent_span_id", "parent_span_id is not 8 bytes";
        /// The name, `service.name`, `trace_state` or an attribute of interest.
        InvalidUtf8 => "invalid_utf8", "name, service.name, trace_state or an indexed value is not UTF-8";
        /// Stored with its resource and scope, the span would be too large to be replicated.
        SpanTooLarge => "span_too_large", "span with its resource and scope is larger than 524288 bytes";
        /// The request repeats large resources over too many scopes.
        ContextsTooLarge => "contexts_too_large", "resources and scopes, counted for each pair of them, take more than 1048576 bytes and 8 times the request";
        /// An administrator has erased its trace.
        Erased => "erased", "its trace was erased";
    }
}

reasons! {
    /// Why a span, a resource or a scope was changed.
    ChangeReason,
    /// Changes by reason. Each change is counted: two values cut in one span count twice.
    ChangedSpans {
        /// A value, a name or a key exceeded its limit, or its share of the limit of the whole span.
        ValueTruncated => "value_truncated", "text cut: values to 65536 bytes, names and keys to 1024, and the longest values further when a span exceeds 524288";
        /// An attribute beyond the limit of attributes.
        AttributeDropped => "attribute_dropped", "attribute beyond the limit of 1000 dropped, or of 128 when a span still exceeds its size";
        /// An event beyond the limit.
        EventDropped => "event_dropped", "event beyond the limit of 128 dropped";
        /// A link beyond the limit.
        LinkDropped => "link_dropped", "link beyond the limit of 128 dropped";
        /// An attribute rule drops it.
        PolicyDropped => "policy_dropped", "attribute dropped by policy";
        /// An attribute rule hashes it.
        PolicyHashed => "policy_hashed", "attribute hashed by policy";
        /// An attribute rule truncates it.
        PolicyTruncated => "policy_truncated", "attribute value cut by policy";
        /// An attribute rule masks a part of it.
        PolicyMasked => "policy_masked", "part of a value masked by policy";
        /// A built-in rule has removed a credential, as for the next five reasons.
        SecretHeader => "secret_header", "headers for authorisation, cookies and keys";
        /// As in `?token=x`.
        SecretParameter => "secret_parameter", "secret parameters and signatures in addresses";
        /// As in `postgres://user:x@host` and `Password=x;`.
        SecretConnection => "secret_connection", "passwords in addresses and connection strings";
        /// As in `--password x`.
        SecretArgument => "secret_argument", "secret arguments of commands";
        /// As in `db.password` and `"password": "x"`.
        SecretAttribute => "secret_attribute", "attributes and fields that are named as a password or secret";
        /// As in `password = 'x'`.
        SecretSql => "secret_sql", "literals that SQL gives for such columns";
        /// The name, `service.name`, `trace_state` or an attribute of interest was not UTF-8.
        TextReplaced => "text_replaced", "invalid UTF-8 in text replaced with U+FFFD";
        /// An id of 8 bytes was padded with zeros on the left.
        TraceIdPadded => "trace_id_padded", "trace_id of 8 bytes padded to 16";
        /// The end was raised to the start for decisions and search; the stored bytes of the span keep the original.
        EndBeforeStart => "end_before_start", "end_time_unix_nano before the start treated as equal to the start";
        /// A time that is invalid in any unit was replaced: by the span's other time, its start, or the time of
        /// receipt.
        TimeClamped => "time_clamped", "impossible time replaced by the nearest known time";
        /// A time was given in seconds, milliseconds or microseconds.
        TimeScaled => "time_scaled", "time in seconds, milliseconds or microseconds converted: OTLP uses nanoseconds";
    }
}

impl ChangedSpans {
    /// The changes that lose data, which are reported to the client. Changes by attribute rules are intended;
    /// padding an 8-byte id and raising an end to its start lose nothing.
    #[must_use]
    pub fn told(&self) -> Self {
        let mut told = Self::default();
        for (reason, count) in self.iter() {
            match reason {
                ChangeReason::ValueTruncated
                | ChangeReason::AttributeDropped
                | ChangeReason::EventDropped
                | ChangeReason::LinkDropped
                | ChangeReason::TextReplaced
                | ChangeReason::TimeClamped
                | ChangeReason::TimeScaled => told.add(reason, count),
                ChangeReason::PolicyDropped
                | ChangeReason::PolicyHashed
                | ChangeReason::PolicyTruncated
                | ChangeReason::PolicyMasked
                | ChangeReason::SecretHeader
                | ChangeReason::SecretParameter
                | ChangeReason::SecretConnection
                | ChangeReason::SecretArgument
                | ChangeReason::SecretAttribute
                | ChangeReason::SecretSql
                | ChangeReason::TraceIdPadded
                | ChangeReason::EndBeforeStart => {}
            }
        }
        told
    }
}

impl From<WireFault> for RejectReason {
    fn from(fault: WireFault) -> Self {
        match fault {
            WireFault::TooDeep => Self::NestedTooDeep,
            _ => Self::Malformed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_formatted_as_a_sentence() {
        let mut rejected = RejectedSpans::default();
        assert!(rejected.is_empty());
        assert_eq!(rejected.to_string(), "");
        rejected.add(RejectReason::InvalidSpanId, 2);
        rejected.add(RejectReason::Malformed, 1);
        let mut total = rejected;
        total.merge(&rejected);
        assert_eq!(
            rejected.to_string(),
            "1 x span is malformed, 2 x span_id is not 8 bytes or is zero"
        );
        assert_eq!(total.total(), 6);
    }
}
