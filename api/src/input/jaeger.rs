//! The parameters of a search through Jaeger's query API. As in Jaeger, one span must meet all conditions.

use serde_json::{Map, Value as Json};
use spandrel_model::amount::parse_period;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::Field;
use spandrel_model::search::SearchFilter;

use crate::input::conditions::{Bound, Condition, Conditions};
use crate::input::parameters::Parameters;
use crate::input::query::check_text;
use crate::input::tag::property;
use crate::input::time::parse_instant;
use crate::limits::{
    DEFAULT_JAEGER_LOOKBACK_NANOS, DEFAULT_JAEGER_TRACES, MAX_CONDITION_BYTES, MAX_CONDITIONS,
    MAX_JAEGER_TRACES,
};

/// The spellings of a parameter; none if a version lacks it.
pub(crate) type Spellings = &'static [&'static str];

/// The parameters of one version of the API.
pub(crate) struct Version {
    service: Spellings,
    operation: Spellings,
    /// JSON objects.
    tags: Spellings,
    /// Pairs in the form `key:value`.
    tag: Spellings,
    min_duration: Spellings,
    max_duration: Spellings,
    start: Spellings,
    end: Spellings,
    lookback: Spellings,
    limit: Spellings,
    /// Conditions that Jaeger applies and a node does not. To ignore them would find the wrong traces.
    unsupported: Spellings,
    time: TimeForm,
}

/// The parameters of `/api/traces`.
pub(crate) const V1: Version = Version {
    service: &["service"],
    operation: &["operation"],
    tags: &["tags"],
    tag: &["tag"],
    min_duration: &["minDuration"],
    max_duration: &["maxDuration"],
    start: &["start"],
    end: &["end"],
    lookback: &["lookback"],
    limit: &["limit"],
    unsupported: &[],
    time: TimeForm::Micros,
};

/// The parameters of `/api/v3/traces` and `/api/v3/trace-summaries`.
pub(crate) const V3: Version = Version {
    service: &["query.serviceName", "query.service_name"],
    operation: &["query.operationName", "query.operation_name"],
    tags: &["query.attributes"],
    tag: &[],
    min_duration: &["query.durationMin", "query.duration_min"],
    max_duration: &["query.durationMax", "query.duration_max"],
    start: &["query.startTimeMin", "query.start_time_min"],
    end: &["query.startTimeMax", "query.start_time_max"],
    lookback: &[],
    limit: &[
        "query.searchDepth",
        "query.search_depth",
        "query.num_traces",
    ],
    unsupported: &["query.filter"],
    time: TimeForm::Rfc3339,
};

/// The way in which a version writes times.
#[derive(Clone, Copy)]
enum TimeForm {
    Micros,
    Rfc3339,
}

/// The value of a parameter, with the spelling that was used.
pub(crate) struct Given {
    name: &'static str,
    pub(crate) text: String,
}

impl Given {
    /// Takes the first value of a parameter, as Jaeger does. Forms send empty values for the fields that were not filled in.
    pub(crate) fn take(
        parameters: &mut Parameters,
        spellings: Spellings,
    ) -> Result<Option<Self>, PortError> {
        let first = Self::take_all(parameters, spellings).into_iter().next();
        let checked = |given: Self| check_text(given.name, &given.text).map(|()| given);
        first.map(checked).transpose()
    }

    fn take_all(parameters: &mut Parameters, spellings: Spellings) -> Vec<Self> {
        let values = spellings.iter().flat_map(|name| {
            let texts = parameters.many(name).into_iter();
            texts.map(|text| Self { name, text })
        });
        values.filter(|given| !given.text.is_empty()).collect()
    }

    pub(crate) fn wrong(&self, fault: &str) -> PortError {
        PortError::invalid(self.name, format!("`{}` {fault}", self.name))
    }

    fn time(&self, form: TimeForm) -> Result<UnixNanos, PortError> {
        match form {
            TimeForm::Micros => {
                let nanos = self
                    .text
                    .parse::<u64>()
                    .ok()
                    .and_then(|micros| micros.checked_mul(1_000));
                nanos
                    .map(UnixNanos)
                    .ok_or_else(|| self.wrong("must be microseconds since 1970"))
            }
            TimeForm::Rfc3339 => {
                // Grafana does not encode the plus of a time zone, so it arrives as a space.
                let time = parse_instant(&self.text.replace(' ', "+"))
                    .ok()
                    .filter(|_| self.text.contains(':'));
                time.ok_or_else(|| {
                    self.wrong("must be an RFC 3339 time, such as 2026-01-31T12:00:00Z")
                })
            }
        }
    }

    /// A period in nanoseconds.
    fn period(&self) -> Result<u64, PortError> {
        if self.text == "0" {
            return Ok(0);
        }
        let period =
            parse_period(&self.text).map_err(|invalid| self.wrong(&invalid.to_string()))?;
        Ok(u64::try_from(period.as_nanos()).unwrap_or(u64::MAX))
    }
}

/// A checked search.
#[derive(Debug)]
pub(crate) struct JaegerSearch {
    pub(crate) filter: SearchFilter,
    pub(crate) limit: usize,
    /// The request has asked for more than that.
    pub(crate) is_limit_cut: bool,
}

impl JaegerSearch {
    pub(crate) fn from_parameters(
        parameters: &mut Parameters,
        version: &Version,
        now: UnixNanos,
    ) -> Result<Self, PortError> {
        if let Some(given) = Given::take_all(parameters, version.unsupported).first() {
            return Err(given.wrong("is not supported: use the parameters for the service, the operation and attributes"));
        }
        let service = Given::take(parameters, version.service)?;
        let operation = Given::take(parameters, version.operation)?;
        let mut list = Vec::from_iter(service.map(|given| Condition::Service(given.text)));
        list.extend(operation.map(|given| Condition::from(Test::Operation(given.text))));
        list.extend(tags(parameters, version)?);
        list.extend(durations(parameters, version)?);
        let conditions = Conditions {
            list,
            ..Conditions::default()
        };
        let (from, to) = range(parameters, version, now)?;
        let limit = limit(parameters, version)?;
        Ok(Self {
            filter: SearchFilter {
                query: conditions.into_search()?,
                from,
                to,
                // Jaeger compares the starts of spans, which may lie long after that of their trace.
                overlaps: true,
            },
            limit: limit.min(MAX_JAEGER_TRACES),
            is_limit_cut: limit > MAX_JAEGER_TRACES,
        })
    }
}

fn tags(parameters: &mut Parameters, version: &Version) -> Result<Vec<Condition>, PortError> {
    let (mut conditions, mut bytes) = (Vec::new(), 0);
    let mut add = |given: &Given, key: &str, value: &str| {
        bytes += key.len() + value.len();
        if conditions.len() == MAX_CONDITIONS || bytes > MAX_CONDITION_BYTES {
            return Err(given.wrong(&format!(
                "may have {MAX_CONDITIONS} tags and {MAX_CONDITION_BYTES} bytes"
            )));
        }
        if key.is_empty() {
            return Err(given.wrong("has a tag without a key"));
        }
        conditions.push(Condition::Span(has_tag(key, value)));
        Ok(())
    };
    for given in Given::take_all(parameters, version.tag) {
        let pair = given.text.split_once(':');
        let (key, value) = pair.ok_or_else(|| given.wrong("must be key:value"))?;
        add(&given, key, value)?;
    }
    for given in Given::take_all(parameters, version.tags) {
        let wrong = || given.wrong(r#"must be a JSON object of texts, such as {"error":"true"}"#);
        let object: Map<String, Json> = serde_json::from_str(&given.text).map_err(|_| wrong())?;
        for (key, value) in object {
            match value {
                Json::String(text) => add(&given, &key, &text)?,
                Json::Bool(_) | Json::Number(_) => add(&given, &key, &value.to_string())?,
                _ => return Err(wrong()),
            }
        }
    }
    Ok(conditions)
}

/// The span has this attribute, or a property that Jaeger's form shows as this tag.
fn has_tag(key: &str, value: &str) -> Predicate {
    let field = match key {
        "event" => Some(Field::EventName),
        "otel.scope.name" | "otel.library.name" => Some(Field::InstrumentationName),
        "otel.scope.version" | "otel.library.version" => Some(Field::InstrumentationVersion),
        "otel.status_description" => Some(Field::StatusMessage),
        _ => None,
    };
    let equals = |field| Test::Field(field, Check::Compare(Comparison::Equal, value.into())).into();
    let attribute = Test::tag(key, value).into();
    match field.map(equals).or_else(|| property(key, value, None)) {
        Some(property) => Predicate::Any(vec![attribute, property]),
        None => attribute,
    }
}

/// The bounds of the span's duration. A bound of 0 is none.
fn durations(parameters: &mut Parameters, version: &Version) -> Result<Vec<Condition>, PortError> {
    let (min, max) = (
        Given::take(parameters, version.min_duration)?,
        Given::take(parameters, version.max_duration)?,
    );
    let nanos = |given: &Option<Given>| given.as_ref().map_or(Ok(0), Given::period);
    let (least, most) = (nanos(&min)?, nanos(&max)?);
    if let Some(min) = min.filter(|_| most > 0 && least > most) {
        return Err(min.wrong("is greater than the greatest duration"));
    }
    let bounds = [(Bound::SpanMin, least), (Bound::SpanMax, most)].into_iter();
    let bounds = bounds.filter(|(_, nanos)| *nanos > 0);
    Ok(bounds
        .map(|(bound, nanos)| Condition::Duration(bound, nanos))
        .collect())
}

/// The start and the exclusive end. Without a given end that lies in the future, because senders' clocks may be ahead.
fn range(
    parameters: &mut Parameters,
    version: &Version,
    now: UnixNanos,
) -> Result<(UnixNanos, UnixNanos), PortError> {
    let (start, end) = (
        Given::take(parameters, version.start)?,
        Given::take(parameters, version.end)?,
    );
    let lookback = Given::take_all(parameters, version.lookback)
        .into_iter()
        .next();
    let end = end.map(|end| end.time(version.time)).transpose()?;
    let to = end.map_or(now.plus(MAX_TIME_AHEAD_NANOS), |end| end.plus(1));
    let Some(start) = start else {
        // Jaeger ignores `lookback`, so its clients also send values that are no period.
        let length = lookback.and_then(|given| given.period().ok());
        let length = length.unwrap_or(DEFAULT_JAEGER_LOOKBACK_NANOS);
        return Ok((end.unwrap_or(now).minus(length).min(to.minus(1)), to));
    };
    // Beside a start, `lookback` is the choice in the form of Jaeger UI that led to it, such as `custom`.
    match start.time(version.time)? {
        from if from < to => Ok((from, to)),
        _ => Err(start.wrong("is after the end of the range")),
    }
}

/// The number of traces. A limit of 0 is none.
fn limit(parameters: &mut Parameters, version: &Version) -> Result<usize, PortError> {
    let Some(given) = Given::take(parameters, version.limit)?.filter(|given| given.text != "0")
    else {
        return Ok(DEFAULT_JAEGER_TRACES);
    };
    let limit = given.text.parse().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| given.wrong("is no count"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixNanos = UnixNanos(1_700_000_000 * UnixNanos::PER_SECOND);

    fn read(query: &str, version: &Version) -> Result<JaegerSearch, PortError> {
        let mut parameters = Parameters::parse(Some(query))?;
        JaegerSearch::from_parameters(&mut parameters, version, NOW)
    }

    #[test]
    fn all_spellings_give_the_same_search() {
        let v1 = "service=a&operation=b&tag=k:v:w&minDuration=1ms&maxDuration=1.5s&start=1000000&end=2000000&limit=7&lookback=custom";
        let v1 = read(v1, &V1).unwrap();
        let expected = (UnixNanos(1_000_000_000), UnixNanos(2_000_000_001), 7);
        assert_eq!((v1.filter.from, v1.filter.to, v1.limit), expected);
        for v3 in [
            "serviceName=a&operationName=b&durationMin=1ms&durationMax=1500ms&searchDepth=7\
             &startTimeMin=1970-01-01T00:00:01.000Z&startTimeMax=1970-01-01T00:00:02Z",
            "service_name=a&operation_name=b&duration_min=1000us&duration_max=1.5s&num_traces=7\
             &start_time_min=1970-01-01T02:00:01+02:00&start_time_max=1970-01-01T00:00:02Z",
        ] {
            let query = format!(r#"query.attributes={{"k":"v:w"}}&{v3}"#).replace('&', "&query.");
            let v3 = read(&query, &V3).unwrap();
            assert_eq!((&v3.filter, v3.limit), (&v1.filter, 7), "{query}");
        }
    }

    #[test]
    fn empty_and_zero_values_are_not_given() {
        let search = read("service=&maxDuration&minDuration=0s&limit=0&tags={}", &V1).unwrap();
        assert_eq!(search.filter, read("", &V1).unwrap().filter);
        assert_eq!(
            (search.filter.from, search.limit),
            (NOW.minus(DEFAULT_JAEGER_LOOKBACK_NANOS), 100)
        );
        assert_eq!(
            read("lookback=1s", &V1).unwrap().filter.from,
            NOW.minus(UnixNanos::PER_SECOND)
        );
    }

    #[test]
    fn values_that_jaeger_ignores_change_nothing() {
        let plain = read("service=a", &V1).unwrap().filter;
        for more in [
            "uiEmbed=v0",
            "lookback=custom",
            "lookback=3600",
            "service=b",
        ] {
            let search = read(&format!("service=a&{more}"), &V1).unwrap();
            assert_eq!(search.filter, plain, "{more}");
        }
    }

    #[test]
    fn a_refusal_names_its_parameter() {
        let many = "tag=a:b&".repeat(MAX_CONDITIONS + 1);
        for (query, version, field) in [
            ("minDuration=5", &V1, "minDuration"),
            ("minDuration=2s&maxDuration=1s", &V1, "minDuration"),
            ("start=2&end=1", &V1, "start"),
            ("end=1700000000000000000", &V1, "end"),
            ("limit=all", &V1, "limit"),
            ("tag=error", &V1, "tag"),
            (&many, &V1, "tag"),
            (r#"tags={"a":[]}"#, &V1, "tags"),
            ("query.startTimeMin=1700000000", &V3, "query.startTimeMin"),
            ("query.filter={}", &V3, "query.filter"),
        ] {
            assert_eq!(
                read(query, version).unwrap_err().field.as_deref(),
                Some(field),
                "{query}"
            );
        }
    }
}
