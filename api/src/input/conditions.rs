//! The conditions of a search as one list, which compiles to the query tree. HTTP, gRPC and typed text fill the same list.

use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Join, Metrics, MetricsQuery, Spansets, Statement, Value};
use spandrel_model::traceql;

use crate::input::declared::{self, Declared, Kind};
use crate::input::error::InputError;
use crate::input::parameters::Parameters;
use crate::input::query::check_text;
use crate::input::scope::ScopeInput;
use crate::input::search_text::{is_query, read_text};
use crate::input::tag::{KINDS, STATUSES, read_tag};
use crate::input::time::{has_short_duration, ms_to_nanos};
use crate::input::trace_id::parse_trace_id;
use crate::limits::MAX_CONDITIONS;

/// One checked condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    /// A service occurs in the trace. If it is the only one, the matching span belongs to it.
    Service(String),
    /// The matching span meets this.
    Span(Predicate),
    /// A bound of a duration, in nanoseconds.
    Duration(Bound, u64),
    /// The trace has this id.
    Trace(TraceId),
    /// Typed words, which the matching span contains. `analysis/words.rs` replaces those that name a service or a value.
    Words(String),
    /// TraceQL.
    Query(Statement),
}

/// An inclusive bound of the duration of the matching span or of the trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    SpanMin,
    SpanMax,
    TraceMin,
    TraceMax,
}

/// A parameter that is a condition.
pub(super) struct Parameter {
    pub(super) name: &'static str,
    kind: Kind,
    about: &'static str,
    read: Reader,
}

/// Checks a value, given the name of its parameter.
type Reader = fn(&str, &str) -> Result<Condition, PortError>;

/// The native conditions, in the order in which a query shows them.
pub(super) const PARAMETERS: [Parameter; 13] = [
    parameter(
        "service",
        Kind::Texts,
        "A service that occurs in the trace.",
        |_, text| Ok(Condition::Service(text.to_owned())),
    ),
    parameter("operation", Kind::Text, "The name of a span.", |_, text| {
        Ok(Test::Operation(text.to_owned()).into())
    }),
    parameter(
        "status",
        Kind::Choice(&["error", "ok", "unset"]),
        "The status of a span.",
        status,
    ),
    parameter(
        "tag",
        Kind::Texts,
        "A condition on an attribute, such as `order.id=7c1f`, `region!=south` or `size>=500`.",
        |_, text| read_tag(text).map(Condition::Span),
    ),
    parameter(
        "value",
        Kind::Texts,
        "The value of any attribute.",
        |_, text| Ok(Test::Value(text.to_owned()).into()),
    ),
    parameter(
        "exists",
        Kind::Texts,
        "The key of an attribute.",
        |_, text| Ok(Test::Exists(text.to_owned()).into()),
    ),
    parameter(
        "contains",
        Kind::Texts,
        "A part of a span's name, status message, events or attribute values, in any letter case.",
        |_, text| Ok(Test::Contains(text.to_owned()).into()),
    ),
    parameter(
        "linkedTo",
        Kind::Text,
        "The id of a trace to which a span has a link.",
        linked_to,
    ),
    parameter(
        "kind",
        Kind::Choice(&["server", "client", "internal", "producer", "consumer"]),
        "The kind of a span.",
        kind,
    ),
    parameter(
        "minSpanDurationMs",
        Kind::Number,
        "The least duration of a span.",
        |name, text| duration(Bound::SpanMin, name, text),
    ),
    parameter(
        "maxSpanDurationMs",
        Kind::Number,
        "Its greatest duration.",
        |name, text| duration(Bound::SpanMax, name, text),
    ),
    parameter(
        "minDurationMs",
        Kind::Number,
        "The least duration of the trace.",
        |name, text| duration(Bound::TraceMin, name, text),
    ),
    parameter(
        "maxDurationMs",
        Kind::Number,
        "Its greatest duration.",
        |name, text| duration(Bound::TraceMax, name, text),
    ),
];

const fn parameter(name: &'static str, kind: Kind, about: &'static str, read: Reader) -> Parameter {
    Parameter {
        name,
        kind,
        about,
        read,
    }
}

impl Parameter {
    /// Checks one value.
    pub(super) fn condition(&self, text: &str) -> Result<Condition, PortError> {
        check_text(self.name, text)?;
        (self.read)(self.name, text)
    }

    fn take(&self, parameters: &mut Parameters) -> Result<Vec<Condition>, PortError> {
        let name = self.name;
        let texts = if matches!(self.kind, Kind::Texts) {
            parameters.many(name)
        } else {
            Vec::from_iter(parameters.one(name)?)
        };
        if texts.len() > MAX_CONDITIONS {
            let message = format!("at most {MAX_CONDITIONS} of `{name}` are taken");
            return Err(PortError::invalid(name, message));
        }
        texts.iter().map(|text| self.condition(text)).collect()
    }
}

fn status(name: &str, text: &str) -> Result<Condition, PortError> {
    let status = STATUSES.into_iter().find(|one| one.as_str() == text);
    let wrong = || PortError::invalid(name, "`status` must be one of error, ok and unset");
    Ok(Test::Status(status.ok_or_else(wrong)?).into())
}

fn kind(name: &str, text: &str) -> Result<Condition, PortError> {
    let kind = KINDS.into_iter().find(|one| one.as_str() == text);
    let wrong = || {
        let names = KINDS.map(SpanKind::as_str).join(", ");
        PortError::invalid(name, format!("`kind` must be one of {names}"))
    };
    Ok(Test::Kind(kind.ok_or_else(wrong)?).into())
}

fn linked_to(name: &str, text: &str) -> Result<Condition, PortError> {
    let wrong = |error| PortError::invalid(name, format!("`{name}` takes a trace id, but {error}"));
    Ok(links_to(parse_trace_id(text).map_err(wrong)?).into())
}

/// The test that a span has a link to this trace. The value index and the filters of frames know it.
pub(crate) fn links_to(trace_id: TraceId) -> Test {
    let check = Check::Compare(Comparison::Equal, Value::Text(trace_id.to_string()));
    Test::Field(Field::LinkTraceId, check)
}

fn duration(bound: Bound, name: &str, text: &str) -> Result<Condition, PortError> {
    let nanos = text.parse().ok().and_then(ms_to_nanos);
    let wrong = || PortError::invalid(name, format!("`{name}` must be milliseconds from 0 on"));
    Ok(Condition::Duration(bound, nanos.ok_or_else(wrong)?))
}

impl From<Test> for Condition {
    fn from(test: Test) -> Self {
        Self::Span(test.into())
    }
}

/// Conditions that must all hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    pub(crate) list: Vec<Condition>,
    /// The environment and the namespace. They stand apart, because a page keeps them out of its query.
    pub(crate) scope: Predicate,
    /// Whether `q` or `text` was given. Then a search shows the matching spans by default.
    pub(crate) has_query: bool,
    /// Whether `text` is a whole query, and not conditions or words.
    pub(crate) text_is_query: bool,
    /// Whether a query ends in `with(sample=false)`.
    pub(crate) forbids_sample: bool,
    /// Whether a very short duration can only come from a number without a unit.
    pub(crate) may_lack_unit: bool,
}

impl Declared for Conditions {
    fn parameters() -> Vec<declared::Parameter> {
        let typed = [
            (
                "q",
                Kind::Text,
                "TraceQL of up to 128 KiB (an address has at most 64 KiB), which the other conditions narrow.",
            ),
            (
                "text",
                Kind::Text,
                "What a person has typed: words, conditions, an id or a query.",
            ),
        ];
        let all = typed
            .into_iter()
            .chain(PARAMETERS.map(|one| (one.name, one.kind, one.about)));
        all.map(|(name, kind, about)| declared::Parameter::new(name, kind, about))
            .chain(ScopeInput::parameters())
            .collect()
    }

    /// Takes `q`, `text` and the native conditions. A blank `q` or `text` is no condition, as an empty box is none.
    fn from_parameters(parameters: &mut Parameters) -> Result<Self, InputError> {
        let (query, text) = (parameters.one("q")?, parameters.one("text")?);
        let mut conditions = Self {
            list: Vec::new(),
            scope: ScopeInput::from_parameters(parameters)?.condition()?,
            has_query: query.is_some() || text.is_some(),
            text_is_query: text.as_deref().is_some_and(is_query),
            may_lack_unit: query
                .iter()
                .chain(&text)
                .any(|one| !has_short_duration(one)),
            forbids_sample: query
                .iter()
                .chain(&text)
                .any(|one| one.contains("sample") && traceql::forbids_sample(one)),
        };
        if let Some(query) = query.filter(|query| !query.trim().is_empty()) {
            let parsed = traceql::parse(&query);
            let parsed = parsed.map_err(|error| InputError::in_query("q", &query, &error))?;
            conditions.list.push(Condition::Query(parsed));
        }
        for parameter in &PARAMETERS {
            conditions.list.extend(parameter.take(parameters)?);
        }
        conditions
            .list
            .extend(read_text(&text.unwrap_or_default())?);
        Ok(conditions)
    }
}

impl Conditions {
    /// The query for traces.
    pub(crate) fn into_search(self) -> Result<Spansets, PortError> {
        match self.into_statement()? {
            Statement::Search(search) => Ok(search),
            Statement::Metrics(_) => Err(PortError::invalid(
                "q",
                "this query computes series and finds no traces: leave out its function, or send it to \
                 /v1/query/series or `spandrel query`",
            )),
        }
    }

    /// The query for series.
    pub(crate) fn into_metrics(self) -> Result<MetricsQuery, PortError> {
        match self.into_statement()? {
            Statement::Metrics(metrics) => Ok(metrics),
            Statement::Search(_) => Err(PortError::invalid(
                "q",
                "this query computes no series: add a function, as in `{ status = error } | rate()`",
            )),
        }
    }

    /// The query. Beside a query for series, the other conditions narrow the spans that it counts.
    pub(crate) fn into_statement(self) -> Result<Statement, PortError> {
        let mut parts = Parts::default();
        let (mut search, mut metrics) = (Spansets::default(), None);
        for condition in self.list {
            match condition {
                Condition::Service(service) => parts.services.push(service),
                Condition::Span(predicate) => parts.on_span.push(predicate),
                Condition::Duration(bound, nanos) => parts.bound(bound, nanos),
                Condition::Trace(id) => {
                    let check = Check::Compare(Comparison::Equal, Value::Text(id.to_string()));
                    parts
                        .on_span
                        .push(Test::Field(Field::TraceId, check).into());
                }
                Condition::Words(words) => parts.on_span.push(Test::Contains(words).into()),
                Condition::Query(Statement::Search(more)) => search = search.and(more),
                Condition::Query(Statement::Metrics(query)) => {
                    if metrics.replace(query).is_some() {
                        let message = "`q` and `text` both compute series: give one of them";
                        return Err(PortError::invalid("text", message));
                    }
                }
            }
        }
        parts
            .on_span
            .extend(Some(self.scope).filter(|scope| *scope != Predicate::default()));
        parts.finish()?;
        let Some(mut metrics) = metrics else {
            return Ok(Statement::Search(parts.narrow(search)));
        };
        visit_spans(&mut metrics.metrics, &mut |spans| {
            *spans = parts.narrow_counted(std::mem::take(spans).and(search.clone()));
        });
        Ok(Statement::Metrics(metrics))
    }
}

/// The native conditions, sorted by how they join a query.
#[derive(Default)]
struct Parts {
    services: Vec<String>,
    on_span: Vec<Predicate>,
    span_duration: (Option<u64>, Option<u64>),
    trace_duration: (Option<u64>, Option<u64>),
}

impl Parts {
    fn bound(&mut self, bound: Bound, nanos: u64) {
        let (known, stricter): (_, fn(u64, u64) -> u64) = match bound {
            Bound::SpanMin => (&mut self.span_duration.0, u64::max),
            Bound::SpanMax => (&mut self.span_duration.1, u64::min),
            Bound::TraceMin => (&mut self.trace_duration.0, u64::max),
            Bound::TraceMax => (&mut self.trace_duration.1, u64::min),
        };
        *known = Some(known.map_or(nanos, |known| stricter(known, nanos)));
    }

    /// Refuses bounds that admit nothing, and turns those of the span into its last test.
    fn finish(&mut self) -> Result<(), PortError> {
        for (bounds, least, most) in [
            (self.trace_duration, "minDurationMs", "maxDurationMs"),
            (self.span_duration, "minSpanDurationMs", "maxSpanDurationMs"),
        ] {
            if matches!(bounds, (Some(min), Some(max)) if min > max) {
                let message = format!("`{least}` is greater than `{most}`");
                return Err(PortError::invalid(least, message));
            }
        }
        if self.span_duration != (None, None) {
            let (min, max) = self.span_duration;
            let (min, max) = (min.unwrap_or(0), max.unwrap_or(u64::MAX));
            self.on_span.push(Test::Duration { min, max }.into());
        }
        Ok(())
    }

    /// As [`Self::narrow`], for spans that are counted: those of another service must not be added to them.
    fn narrow_counted(&self, query: Spansets) -> Spansets {
        match self.services.as_slice() {
            [service] if names_other_service(&query, service) => {
                query.in_traces_with([self.narrow(Spansets::default())])
            }
            _ => self.narrow(query),
        }
    }

    /// The query with these conditions.
    fn narrow(&self, query: Spansets) -> Spansets {
        let own = Spansets::from(Predicate::all_of(&self.on_span));
        let services = self.services.as_slice();
        let narrowed = match services {
            // No span belongs to two services.
            [service] if names_other_service(&query, service) => {
                let own = Box::new(own.with_services(services));
                Spansets::Join(Box::new(query), Join::And, own)
            }
            [_] => query.and(own.with_services(services)),
            _ => query.and(own).with_services(services),
        };
        let (min, max) = self.trace_duration;
        narrowed.within_duration(min, max)
    }
}

fn names_other_service(query: &Spansets, service: &str) -> bool {
    let is_other = |part: &Predicate| matches!(part, Predicate::Test(Test::Service(named)) if named != service);
    matches!(query, Spansets::Filter(filter) if filter.conjuncts().into_iter().any(is_other))
}

/// Calls `visit` with the spans of each aggregation. The parser bounds the depth.
pub(crate) fn visit_spans(metrics: &mut Metrics, visit: &mut dyn FnMut(&mut Spansets)) {
    match metrics {
        Metrics::Aggregation(aggregation) => visit(&mut aggregation.spans),
        Metrics::Constant(_) => {}
        Metrics::Arithmetic(left, _, right) => {
            visit_spans(left, visit);
            visit_spans(right, visit);
        }
        Metrics::Rank(inner, ..) | Metrics::Filter(inner, ..) => visit_spans(inner, visit),
    }
}

#[cfg(test)]
#[path = "conditions_test.rs"]
mod tests;
