//! Builds queries from the conditions of native searches.

use super::{Aggregate, Field, Join, Spansets, Value};
use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::search::TagCondition;

impl Test {
    /// The test that a span belongs to this service.
    pub fn service(name: impl Into<String>) -> Self {
        Self::Service(name.into())
    }

    /// The test that an attribute has this text.
    pub fn tag(key: impl Into<String>, value: impl Into<String>) -> Self {
        Self::Tag(TagCondition {
            key: key.into(),
            value: value.into(),
        })
    }
}

impl Predicate {
    /// The parts that must all hold, without nested lists of such parts.
    #[must_use]
    pub fn conjuncts(&self) -> Vec<&Self> {
        match self {
            Self::All(parts) => parts.iter().flat_map(Self::conjuncts).collect(),
            other => vec![other],
        }
    }

    /// The condition that all parts hold: one flat list, or the only part itself.
    pub fn all_of<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let parts = parts.into_iter().flat_map(Self::conjuncts);
        let parts: Vec<Self> = parts.cloned().collect();
        <[Self; 1]>::try_from(parts).map_or_else(Self::All, |[only]| only)
    }
}

impl From<Test> for Spansets {
    fn from(test: Test) -> Self {
        Self::Filter(test.into())
    }
}

impl Spansets {
    /// Whether it is `{}`.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        matches!(self, Self::Filter(predicate) if predicate.is_empty())
    }

    /// Both queries. Two lone filters hold on one span. Otherwise the trace must match both, and the spans are those of
    /// `self`, unless that is `{}`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Filter(one), Self::Filter(other)) => Predicate::all_of([&one, &other]).into(),
            (one, other) if one.is_everything() => other,
            (one, other) => one.in_traces_with([other]),
        }
    }

    /// The spans of this query in the traces that also match each of `others`, on any of their spans:
    /// `({} && other) | self`.
    #[must_use]
    pub fn in_traces_with(self, others: impl IntoIterator<Item = Self>) -> Self {
        let others = others.into_iter().filter(|other| !other.is_everything());
        self.behind(others.fold(Self::default(), Self::beside))
    }

    /// The query for the traces that have all these services. A single service and a lone filter hold on one span.
    /// Beside `{}` the spans are those of the services.
    #[must_use]
    pub fn with_services(self, services: &[String]) -> Self {
        let mut filters: Vec<Self> = Vec::new();
        for filter in services.iter().map(|name| Test::service(name).into()) {
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        match (services, &self) {
            ([only], Self::Filter(_)) => Self::from(Test::service(only)).and(self),
            _ if self.is_everything() => filters.into_iter().reduce(Self::beside).unwrap_or(self),
            _ => self.in_traces_with(filters),
        }
    }

    /// The query for the traces whose duration in nanoseconds is within these inclusive bounds.
    #[must_use]
    pub fn within_duration(self, min: Option<u64>, max: Option<u64>) -> Self {
        let bounds = [(Comparison::AtLeast, min), (Comparison::AtMost, max)];
        let tests = bounds.into_iter().filter_map(|(comparison, nanos)| {
            let bound = Value::Duration(i64::try_from(nanos?).unwrap_or(i64::MAX));
            let check = Check::Compare(comparison, bound);
            Some(Test::Field(Field::TraceDuration, check))
        });
        let bounds = Self::from(Predicate::all_of([&tests.collect()]));
        match self {
            _ if bounds.is_everything() => self,
            Self::Filter(_) => self.and(bounds),
            _ => self.behind(bounds),
        }
    }

    /// Whether it is a comparison of `count()` that a set without spans passes.
    pub(crate) fn admits_no_spans(&self) -> bool {
        let Self::Aggregate(Aggregate::Count, comparison, bound) = self else {
            return false;
        };
        let order = bound.number().and_then(|bound| 0.0_f64.partial_cmp(&bound));
        order.is_none_or(|order| comparison.admits(order))
    }

    fn counts_no_spans(&self) -> bool {
        match self {
            Self::Join(left, _, right) => left.counts_no_spans() || right.counts_no_spans(),
            Self::Pipeline(stages) => stages.iter().any(Self::counts_no_spans),
            other => other.admits_no_spans(),
        }
    }

    fn beside(self, other: Self) -> Self {
        Self::Join(Box::new(self), Join::And, Box::new(other))
    }

    /// `guard | self`, where the guard leaves all spans of a trace or none.
    fn behind(self, guard: Self) -> Self {
        if guard.is_everything() {
            return self;
        }
        let mut stages = vec![guard];
        if self.counts_no_spans() {
            // Otherwise `count() = 0` would also find the traces of which the guard has left nothing.
            let some = Self::Aggregate(Aggregate::Count, Comparison::Greater, Value::Int(0));
            stages.push(some);
        }
        match self {
            Self::Pipeline(own) => stages.extend(own),
            other => stages.push(other),
        }
        Self::Pipeline(stages)
    }
}
