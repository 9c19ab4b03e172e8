//! Keeps the placeholders of cut traces from matching by what they lack, or by the name of their limit.

use super::{Field, Filters, Scope, Spansets};
use crate::evaluate::Projection;
use crate::meaning::UNTIMED_KEY;
use crate::otlp::{CUT_KEY, SIZE_LIMITS};
use crate::predicate::{Check, Predicate, Test};

impl Predicate {
    /// The condition that a span is no placeholder.
    #[must_use]
    pub fn no_placeholder() -> Self {
        Self::lacks(CUT_KEY)
    }

    /// The condition that a span was sent with a time.
    #[must_use]
    pub fn timed() -> Self {
        Self::lacks(UNTIMED_KEY)
    }

    /// The condition that a span has a time and is no placeholder.
    #[must_use]
    pub fn usual() -> Self {
        Self::All(vec![Self::timed(), Self::no_placeholder()])
    }

    fn lacks(key: &str) -> Self {
        let key = Field::Attribute(Scope::Span, key.to_owned());
        Self::Not(Box::new(Test::Field(key, Check::Present).into()))
    }
}

impl Spansets {
    /// Lets no placeholder meet a condition such as `span.user = nil` or `contains("span")`, which its span may not meet.
    /// A query that asks for placeholders stays as it is.
    pub fn guard_against_placeholders(&mut self) {
        if !Projection::of(self).names_placeholders() {
            self.visit_filters(&mut guard);
        }
    }
}

fn guard(predicate: &mut Predicate) {
    let mut limits = SIZE_LIMITS.iter().map(|limit| limit.name());
    let may_differ = match predicate {
        Predicate::All(parts) | Predicate::Any(parts) => return parts.iter_mut().for_each(guard),
        Predicate::Not(_) => true,
        Predicate::Test(Test::Contains(text)) => {
            limits.any(|name| name.contains(&text.to_lowercase()))
        }
        Predicate::Test(Test::Pattern(None, pattern)) => limits.any(|name| pattern.matches(name)),
        Predicate::Test(test) => matches!(
            test,
            Test::Computed(_) | Test::Field(Field::StatusMessage | Field::Size, _)
        ),
    };
    if may_differ && reads_beyond_header(predicate) {
        *predicate = Predicate::All(vec![std::mem::take(predicate), Predicate::no_placeholder()]);
    }
}

/// Whether it reads a part of spans that placeholders do not have.
fn reads_beyond_header(predicate: &Predicate) -> bool {
    let mut reads_message = false;
    predicate.visit_fields(&mut |field| reads_message |= *field == Field::StatusMessage);
    reads_message || Projection::of(&Spansets::Filter(predicate.clone())) != Projection::default()
}
