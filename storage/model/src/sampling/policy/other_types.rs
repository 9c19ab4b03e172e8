//! Finds the policies for which it matters that attributes are compared by value. The Collector compares
//! only values of the policy's own type, so a condition holds for more traces here than there.

use regex::Regex;
use regex_syntax::hir::{Class, Hir, HirKind};

use super::decide::expression::Expression;
use super::decide::leaf::{Leaf, LeafBits, LeafTest, SERVICE_KEY, ValueTest};
use crate::otlp::RawValue;

/// The characters in the text of a finite number.
const NUMBER_CHARS: &str = "-.0123456789";
/// The texts of the other numbers, and of booleans.
const WORDS: [&str; 5] = ["true", "false", "NaN", "inf", "-inf"];

/// How values of other types can change the votes of an expression.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Effect {
    /// It can hold for a trace for which it would not hold without them.
    pub(crate) holds_more: bool,
    /// It can fail for a trace for which it would hold without them.
    pub(crate) holds_less: bool,
}

impl Effect {
    /// The effect on an expression whose conditions are among `leaves`.
    pub(crate) fn on(expression: &Expression, leaves: &[Leaf]) -> Self {
        let on = |part| Self::on(part, leaves);
        match expression {
            Expression::Leaf(bit) => Self {
                holds_more: leaf_of(*bit, leaves).is_some_and(accepts_other_types),
                holds_less: false,
            },
            Expression::Not(part) => {
                let inner = on(part);
                Self {
                    holds_more: inner.holds_less,
                    holds_less: inner.holds_more,
                }
            }
            Expression::All(parts) | Expression::Any(parts) => {
                parts.iter().map(on).fold(Self::default(), Self::or)
            }
            Expression::Composite(shares) => {
                // The first sub-policy that applies decides, even if its share is used up and a later one has room.
                let mut later = shares.iter().rev().map(|share| on(&share.expression));
                let last = later.next().unwrap_or_default();
                let displaces = later.any(Self::is_any);
                last.or(Self {
                    holds_more: displaces,
                    holds_less: displaces,
                })
            }
            Expression::Always
            | Expression::Duration { .. }
            | Expression::SpanCount { .. }
            | Expression::Tenant(_)
            | Expression::Tier(_)
            | Expression::Sample { .. }
            | Expression::Bucket { .. }
            | Expression::Adaptive { .. } => Self::default(),
        }
    }

    /// Whether any vote can change.
    pub(crate) fn is_any(self) -> bool {
        self.holds_more || self.holds_less
    }

    fn or(self, other: Self) -> Self {
        Self {
            holds_more: self.holds_more || other.holds_more,
            holds_less: self.holds_less || other.holds_less,
        }
    }
}

fn leaf_of(bit: LeafBits, leaves: &[Leaf]) -> Option<&Leaf> {
    leaves.get(bit.trailing_zeros() as usize)
}

/// Whether a value of another type than the condition's own may pass it.
fn accepts_other_types(leaf: &Leaf) -> bool {
    let LeafTest::Attribute { key, test } = &leaf.test else {
        return false;
    };
    match test {
        // Only text counts as the name of a service.
        ValueTest::Equal(_) | ValueTest::Match(_) if key == SERVICE_KEY => false,
        _ if WORDS.iter().any(|word| test.holds(RawValue::Text(word))) => true,
        ValueTest::Range { .. } | ValueTest::Bool(_) => true,
        ValueTest::Equal(values) => values.iter().any(|text| is_number(text)),
        ValueTest::Match(patterns) => patterns.iter().any(may_match_other_types),
    }
}

/// Whether a pattern may match in the text of a number or a boolean.
pub(crate) fn may_match_other_types(pattern: &Regex) -> bool {
    WORDS.iter().any(|word| pattern.is_match(word))
        || regex_syntax::parse(pattern.as_str()).map_or(true, |parsed| fits_number(&parsed))
}

/// Whether a number is written like this. None is written as `007`.
fn is_number(text: &str) -> bool {
    text.parse::<i64>()
        .is_ok_and(|number| number.to_string() == text)
        || text
            .parse::<f64>()
            .is_ok_and(|number| number.to_string() == text)
}

/// Whether a pattern can match with the characters of numbers alone, in whatever order.
fn fits_number(pattern: &Hir) -> bool {
    match pattern.kind() {
        HirKind::Literal(literal) => literal
            .0
            .iter()
            .all(|byte| NUMBER_CHARS.contains(char::from(*byte))),
        HirKind::Class(Class::Unicode(class)) => class
            .iter()
            .any(|range| NUMBER_CHARS.contains(|c| (range.start()..=range.end()).contains(&c))),
        HirKind::Repetition(repeated) => repeated.min == 0 || fits_number(&repeated.sub),
        HirKind::Capture(group) => fits_number(&group.sub),
        HirKind::Concat(parts) => parts.iter().all(fits_number),
        HirKind::Alternation(choices) => choices.iter().any(fits_number),
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_support::set;

    #[test]
    fn policies_that_can_drop_more_are_told_from_those_that_can_only_keep_more() {
        let number = "type: numeric_attribute, key: n, min_value: 500";
        let inverted = format!("{number}, invert_match: true");
        let not = |inner: &str| format!("type: not, not_sub_policy: {{{inner}}}");
        let drop = |inner: &str| format!("type: drop, drop_sub_policy: [{{{inner}}}]");
        let and = |inner: &str| format!("type: and, and_sub_policy: [{{{inner}}}]");
        let text = |values: &str| format!("type: string_attribute, key: k, values: [{values}]");
        let pattern = |values: &str| format!("{}, enabled_regex_matching: true", text(values));
        let composite = |first: &str, second: &str| {
            let parts = format!("[{{name: x, {first}}}, {{name: y, {second}}}]");
            format!("type: composite, max_total_spans_per_second: 9, composite_sub_policy: {parts}")
        };
        let (always, boolean) = (
            "type: always_sample",
            "type: boolean_attribute, key: b, value: true",
        );
        for (policy, differs, drops_more) in [
            (number.to_owned(), true, false),
            (inverted.clone(), true, true),
            (not(number), true, true),
            (not(&inverted), true, false),
            (and(&not(boolean)), true, true),
            (drop(number), true, true),
            (drop(&inverted), true, false),
            (drop(&text("health, 200")), true, true),
            (drop(&text("'true'")), true, true),
            (drop(&text("health, '007'")), false, false),
            (
                drop(&pattern("'health', '^GET .*', '(live|ready)z?[0-9]'")),
                false,
                false,
            ),
            (drop(&pattern("'(?i)TRU'")), true, true),
            (drop(&pattern("'^x*[45]..$'")), true, true),
            (drop(&pattern("'^2'")), true, true),
            (drop(&pattern("'^/health'")), false, false),
            (drop(&pattern("'^/health|200'")), true, true),
            (drop(&pattern("'/?200'")), true, true),
            (drop("type: trace_flags"), false, false),
            (composite(number, always), true, true),
            (composite("type: trace_flags", number), true, false),
        ] {
            let set = set(&format!("- {{name: a, {policy}}}"));
            let named = |is_named: bool| Vec::from_iter(is_named.then_some("a"));
            assert_eq!(set.matching_other_types(), named(differs), "{policy}");
            assert_eq!(set.dropping_more_by_value(), named(drops_more), "{policy}");
        }
    }
}
