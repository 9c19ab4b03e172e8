//! The vocabulary. Parser, printer and completion read the same tables.

use crate::batch::{SpanKind, StatusCode};
use crate::predicate::Comparison;
use crate::query::{Arithmetic, Field, Join, Rank, Relation, Scope, Sides, Statistic, Value};

/// The first name of a field is the one that is printed.
pub(super) const INTRINSICS: &[(&str, Field)] = &[
    ("name", Field::Name),
    ("status", Field::Status),
    ("statusMessage", Field::StatusMessage),
    ("kind", Field::Kind),
    ("duration", Field::Duration),
    ("traceDuration", Field::TraceDuration),
    ("rootName", Field::RootName),
    ("rootServiceName", Field::RootService),
    ("nestedSetLeft", Field::NestedSetLeft),
    ("nestedSetRight", Field::NestedSetRight),
    ("nestedSetParent", Field::NestedSetParent),
    ("span:id", Field::SpanId),
    ("span:parentID", Field::ParentId),
    ("span:size", Field::Size),
    ("span:childCount", Field::ChildCount),
    ("span:name", Field::Name),
    ("span:status", Field::Status),
    ("span:statusMessage", Field::StatusMessage),
    ("span:kind", Field::Kind),
    ("span:duration", Field::Duration),
    ("trace:id", Field::TraceId),
    ("trace:duration", Field::TraceDuration),
    ("trace:rootName", Field::RootName),
    ("trace:rootService", Field::RootService),
    ("event:name", Field::EventName),
    ("event:timeSinceStart", Field::EventTimeSinceStart),
    ("link:traceID", Field::LinkTraceId),
    ("link:spanID", Field::LinkSpanId),
    ("instrumentation:name", Field::InstrumentationName),
    ("instrumentation:version", Field::InstrumentationVersion),
];

/// What stands before the key of an attribute. `None` is all scopes at once.
pub(super) const SCOPES: &[(&str, Option<Scope>)] = &[
    ("span.", Some(Scope::Span)),
    ("resource.", Some(Scope::Resource)),
    ("event.", Some(Scope::Event)),
    ("link.", Some(Scope::Link)),
    ("instrumentation.", Some(Scope::Instrumentation)),
    ("any.", None),
    (".", Some(Scope::Unscoped)),
];

pub(super) const CONSTANTS: &[(&str, Value)] = &[
    ("true", Value::Bool(true)),
    ("false", Value::Bool(false)),
    ("nil", Value::Nil),
    ("error", Value::Status(StatusCode::Error)),
    ("ok", Value::Status(StatusCode::Ok)),
    ("unset", Value::Status(StatusCode::Unset)),
    ("server", Value::Kind(SpanKind::Server)),
    ("client", Value::Kind(SpanKind::Client)),
    ("producer", Value::Kind(SpanKind::Producer)),
    ("consumer", Value::Kind(SpanKind::Consumer)),
    ("internal", Value::Kind(SpanKind::Internal)),
    ("unspecified", Value::Kind(SpanKind::Unspecified)),
    ("minInt", Value::Int(i64::MIN)),
    ("maxInt", Value::Int(i64::MAX)),
    ("inf", Value::Float(f64::INFINITY)),
    ("nan", Value::Float(f64::NAN)),
];

pub(super) const COMPARISONS: &[(&str, Comparison)] = &[
    ("=", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    (">", Comparison::Greater),
    (">=", Comparison::AtLeast),
    ("<", Comparison::Less),
    ("<=", Comparison::AtMost),
];

pub(super) const ARITHMETIC: &[(&str, Arithmetic)] = &[
    ("+", Arithmetic::Add),
    ("-", Arithmetic::Subtract),
    ("*", Arithmetic::Multiply),
    ("/", Arithmetic::Divide),
    ("%", Arithmetic::Remainder),
    ("^", Arithmetic::Power),
];

pub(super) const JOINS: &[(&str, Join)] = &[
    ("&&", Join::And),
    ("||", Join::Or),
    (">", Join::Structure(Relation::Child, Sides::Right)),
    (">>", Join::Structure(Relation::Descendant, Sides::Right)),
    ("<", Join::Structure(Relation::Parent, Sides::Right)),
    ("<<", Join::Structure(Relation::Ancestor, Sides::Right)),
    ("~", Join::Structure(Relation::Sibling, Sides::Right)),
    ("!>", Join::Structure(Relation::Child, Sides::Unrelated)),
    (
        "!>>",
        Join::Structure(Relation::Descendant, Sides::Unrelated),
    ),
    ("!<", Join::Structure(Relation::Parent, Sides::Unrelated)),
    ("!<<", Join::Structure(Relation::Ancestor, Sides::Unrelated)),
    ("!~", Join::Structure(Relation::Sibling, Sides::Unrelated)),
    ("&>", Join::Structure(Relation::Child, Sides::Both)),
    ("&>>", Join::Structure(Relation::Descendant, Sides::Both)),
    ("&<", Join::Structure(Relation::Parent, Sides::Both)),
    ("&<<", Join::Structure(Relation::Ancestor, Sides::Both)),
    ("&~", Join::Structure(Relation::Sibling, Sides::Both)),
];

pub(super) const STATISTICS: &[(&str, Statistic)] = &[
    ("avg", Statistic::Avg),
    ("min", Statistic::Min),
    ("max", Statistic::Max),
    ("sum", Statistic::Sum),
];

pub(super) const RANKS: &[(&str, Rank)] = &[("topk", Rank::Top), ("bottomk", Rank::Bottom)];

/// The stages that take spans and return spans.
pub(super) const STAGES: &[&str] = &[
    "select", "by", "count", "avg", "min", "max", "sum", "coalesce",
];

/// The stages that take spans and return series.
pub(super) const FUNCTIONS: &[&str] = &[
    "rate",
    "count_over_time",
    "quantile_over_time",
    "histogram_over_time",
    "avg_over_time",
    "min_over_time",
    "max_over_time",
    "sum_over_time",
    "compare",
];

/// The function by which a node asks another for cost. Users ask through a route of its own.
pub(super) const COST: &str = "cost";

/// How tightly an operator binds, from the loosest. As in Tempo, `&&` and `||` bind equally.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Pipeline,
    Logic,
    /// Also the structural operators.
    Comparison,
    Sum,
    Product,
    Sign,
    Power,
    Operand,
}

impl Level {
    /// The next tighter level.
    pub(super) fn above(self) -> Self {
        match self {
            Self::Pipeline => Self::Logic,
            Self::Logic => Self::Comparison,
            Self::Comparison => Self::Sum,
            Self::Sum => Self::Product,
            Self::Product => Self::Sign,
            Self::Sign => Self::Power,
            Self::Power | Self::Operand => Self::Operand,
        }
    }

    pub(super) fn of_arithmetic(operator: Arithmetic) -> Self {
        match operator {
            Arithmetic::Add | Arithmetic::Subtract => Self::Sum,
            Arithmetic::Multiply | Arithmetic::Divide | Arithmetic::Remainder => Self::Product,
            Arithmetic::Power => Self::Power,
        }
    }

    pub(super) fn of_join(join: Join) -> Self {
        match join {
            Join::And | Join::Or => Self::Logic,
            Join::Structure(..) => Self::Comparison,
        }
    }
}

/// What a word means by a table.
pub(super) fn meaning<T: Clone>(table: &[(&str, T)], word: &str) -> Option<T> {
    let entry = table.iter().find(|(spelling, _)| *spelling == word);
    entry.map(|(_, meaning)| meaning.clone())
}

/// The first word of a table with this meaning.
pub(super) fn spelling<T: PartialEq>(table: &[(&'static str, T)], wanted: &T) -> &'static str {
    let entry = table.iter().find(|(_, meaning)| meaning == wanted);
    entry.map_or("", |(spelling, _)| spelling)
}

impl Field {
    /// Every name of every intrinsic. Some have two, such as `name` and `span:name`; the first is the one that is printed.
    pub fn intrinsics() -> impl Iterator<Item = (&'static str, Field)> {
        INTRINSICS.iter().cloned()
    }
}
