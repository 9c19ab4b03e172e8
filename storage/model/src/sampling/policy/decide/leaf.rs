//! Leaf conditions on single spans. For a trace, each condition is one bit: some span satisfied it. Conditions on the
//! tier of the tenant have such a bit too (`tiers.rs`).

use std::collections::BTreeSet;

use regex::Regex;

use crate::batch::StatusCode;
use crate::evaluate::Condition;
use crate::otlp::RawValue;
use crate::predicate::Predicate;

/// Bit `i` is set when some span of the trace, or the tier of its tenant, satisfied leaf condition `i` of the policy set.
pub type LeafBits = u128;

/// The resource attribute that the scanner reports as [`crate::batch::Context::service`] instead of as an attribute.
pub(crate) const SERVICE_KEY: &str = "service.name";

/// A condition with its description. The description identifies it: conditions with equal text share a bit.
#[derive(Debug)]
pub(crate) struct Leaf {
    pub(crate) text: String,
    pub(crate) test: LeafTest,
}

/// The test that a span or a tenant must pass.
#[derive(Debug)]
pub(crate) enum LeafTest {
    /// The span has one of these statuses.
    Status(Vec<StatusCode>),
    /// The W3C sampled flag of the span is set.
    SampledFlag,
    /// The span belongs to one of these services; spans without a service count as
    /// [`crate::limits::UNKNOWN_SERVICE`].
    Service(BTreeSet<String>),
    /// The `trace_state` of the span has the key with one of these values.
    TraceState {
        key: String,
        values: BTreeSet<String>,
    },
    /// The span or its resource has the attribute with a matching value.
    Attribute { key: String, test: ValueTest },
    /// The span meets a filter of TraceQL.
    Filter(Predicate, Box<Condition>),
    /// The tenant is of one of these tiers.
    Tier(BTreeSet<String>),
}

/// The test for an attribute's value. It compares as a search does, by value and whatever the type: proxies send as
/// text the status code that SDKs send as a number.
#[derive(Debug)]
pub(crate) enum ValueTest {
    /// A value whose text equals one of these.
    Equal(BTreeSet<String>),
    /// A value in whose text one of these patterns matches anywhere (unanchored, like the Collector's `MatchString`).
    Match(Vec<Regex>),
    /// A number, or text that is one, within both bounds. The least and the greatest integer stand for no bound.
    Range { min: i64, max: i64 },
    /// This boolean, or its text.
    Bool(bool),
}

impl ValueTest {
    /// True when the value of an attribute passes the test.
    pub(crate) fn holds(&self, value: RawValue<'_>) -> bool {
        match (self, value) {
            (Self::Equal(values), _) => value.text().is_some_and(|text| values.contains(&*text)),
            (Self::Match(patterns), _) => value
                .text()
                .is_some_and(|text| patterns.iter().any(|pattern| pattern.is_match(&text))),
            (Self::Range { min, max }, RawValue::Int(number)) => (*min..=*max).contains(&number),
            // Beyond 2^53 the bounds are rounded to the nearest double, like the values that they are compared with.
            #[allow(clippy::cast_precision_loss)]
            (Self::Range { min, max }, _) => value.number().is_some_and(|number| {
                !number.is_nan()
                    && (*min == i64::MIN || number >= *min as f64)
                    && (*max == i64::MAX || number <= *max as f64)
            }),
            (Self::Bool(wanted), _) => value.text() == RawValue::Bool(*wanted).text(),
        }
    }
}

/// True when a W3C `tracestate` has `key` with one of `values`.
pub(crate) fn trace_state_has(trace_state: &str, key: &str, values: &BTreeSet<String>) -> bool {
    trace_state
        .split(',')
        .filter_map(|member| member.trim().split_once('='))
        .any(|(name, value)| name == key && values.contains(value))
}
