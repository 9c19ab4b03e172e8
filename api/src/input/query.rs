//! Unchecked input of searches and name listings, by HTTP or gRPC, and its conversion to requests of the port.

use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::{MAX_SEARCH_LIMIT, MAX_TIME_AHEAD_NANOS};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Spansets;
use spandrel_model::search::{NamesKind, NamesRequest, SearchAnswer, SearchFilter, SearchRequest};

use crate::input::cursor::PageCursor;
use crate::input::parameters::Parameters;
use crate::input::span::SpanInput;
use crate::input::time::{format_instant, ms_to_nanos};
use crate::limits::{
    DEFAULT_LOOKBACK_NANOS, DEFAULT_NAMES_LIMIT, DEFAULT_QUERY_TIMEOUT_MS, DEFAULT_SEARCH_LIMIT,
    MAX_CONDITION_BYTES, MAX_CONDITIONS, MAX_NAMES_LIMIT, MAX_QUERY_TIMEOUT_MS,
};

/// The order of results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum SearchOrder {
    /// Newest start first.
    #[default]
    Newest,
    /// Longest duration first.
    Slowest,
}

impl SearchOrder {
    /// From the parameter `order`.
    pub(crate) fn from_parameters(parameters: &mut Parameters) -> Result<Self, PortError> {
        match parameters.one("order")?.as_deref() {
            None | Some("newest") => Ok(Self::Newest),
            Some("slowest") => Ok(Self::Slowest),
            Some(_) => {
                let message = "`order` must be newest or slowest";
                Err(PortError::invalid("order", message))
            }
        }
    }
}

/// The unchecked input of a search.
#[derive(Debug, Default)]
pub(crate) struct SearchInput {
    pub(crate) services: Vec<String>,
    pub(crate) operation: Option<String>,
    pub(crate) status: Option<StatusCode>,
    pub(crate) span: SpanInput,
    pub(crate) min_duration_ms: Option<f64>,
    pub(crate) max_duration_ms: Option<f64>,
    /// Length of the range in nanoseconds, used when `from` is absent.
    pub(crate) last: Option<u64>,
    pub(crate) from: Option<UnixNanos>,
    pub(crate) to: Option<UnixNanos>,
    pub(crate) limit: Option<u64>,
    pub(crate) cursor: Option<String>,
    pub(crate) order: SearchOrder,
    pub(crate) include_dropped: bool,
    pub(crate) timeout_ms: Option<u64>,
}

impl SearchInput {
    /// From the parameters of `GET /v1/traces/search`.
    pub(crate) fn from_parameters(parameters: &mut Parameters) -> Result<Self, PortError> {
        let status = match parameters.one("status")?.as_deref() {
            None => None,
            Some("error") => Some(StatusCode::Error),
            Some("ok") => Some(StatusCode::Ok),
            Some("unset") => Some(StatusCode::Unset),
            Some(_) => {
                let message = "`status` must be one of error, ok and unset";
                return Err(PortError::invalid("status", message));
            }
        };
        let include_dropped = match parameters.one("include")?.as_deref() {
            None => false,
            Some("dropped") => true,
            Some(_) => {
                return Err(PortError::invalid(
                    "include",
                    "`include` can only be dropped",
                ));
            }
        };
        Ok(Self {
            services: parameters.many("service"),
            operation: parameters.one("operation")?,
            status,
            span: SpanInput::from_parameters(parameters)?,
            min_duration_ms: parameters.number("minDurationMs")?,
            max_duration_ms: parameters.number("maxDurationMs")?,
            last: parameters.period("last")?,
            from: parameters.instant("from")?,
            to: parameters.instant("to")?,
            limit: parameters.number("limit")?,
            cursor: parameters.one("cursor")?,
            order: SearchOrder::from_parameters(parameters)?,
            include_dropped,
            timeout_ms: parameters.number("timeoutMs")?,
        })
    }

    /// Checks the input of a search for the newest traces. Without an end, the range extends into the future, because
    /// clients' clocks may be ahead.
    pub(crate) fn into_newest_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<SearchRequest, PortError> {
        let has_end = self.to.is_some() || self.cursor.is_some();
        let mut request = self.into_request(tenant, now)?;
        if !has_end {
            request.filter.to = request.filter.to.plus(MAX_TIME_AHEAD_NANOS);
        }
        Ok(request)
    }

    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<SearchRequest, PortError> {
        check_texts("service", &self.services)?;
        self.operation
            .iter()
            .try_for_each(|text| check_text("operation", text))?;
        let cursor = self.cursor.as_deref().map(PageCursor::decode).transpose()?;
        if cursor.is_some_and(|cursor| cursor.order != self.order) {
            let message = "the cursor is of a search with another `order`";
            return Err(PortError::invalid("cursor", message));
        }
        let (from, to) = range(
            self.from.or(cursor.map(|cursor| cursor.from)),
            self.to.or(cursor.map(|cursor| cursor.to)),
            self.last,
            now,
        )?;
        let min_duration = duration("minDurationMs", self.min_duration_ms)?;
        let max_duration = duration("maxDurationMs", self.max_duration_ms)?;
        if let (Some(min), Some(max)) = (min_duration, max_duration)
            && min > max
        {
            let message = "`minDurationMs` is greater than `maxDurationMs`";
            return Err(PortError::invalid("minDurationMs", message));
        }
        let tests = self.operation.map(Test::Operation).into_iter();
        let tests = tests.chain(self.status.map(Test::Status));
        let span: Predicate = tests.chain(self.span.into_conditions()?).collect();
        let query = Spansets::from(Predicate::all_of([&span])).with_services(&self.services);
        Ok(SearchRequest {
            tenant,
            filter: SearchFilter {
                query: query.within_duration(min_duration, max_duration),
                overlaps: false,
                from,
                to,
            },
            limit: limit(self.limit, DEFAULT_SEARCH_LIMIT, MAX_SEARCH_LIMIT)?,
            cursor: cursor.map(|cursor| cursor.after),
            include_dropped: self.include_dropped,
            spans_per_set: 0,
            timeout_ms: in_range(
                "timeoutMs",
                self.timeout_ms.unwrap_or(DEFAULT_QUERY_TIMEOUT_MS),
                MAX_QUERY_TIMEOUT_MS,
            )?,
        })
    }
}

/// The cursor of the page after `answer`.
pub(crate) fn next_cursor(
    filter: &SearchFilter,
    answer: &SearchAnswer,
    order: SearchOrder,
) -> Option<String> {
    answer.next.map(|after| {
        PageCursor {
            from: filter.from,
            to: filter.to,
            after,
            order,
            min_duration: None,
        }
        .encode()
    })
}

/// The unchecked input of a name listing.
#[derive(Debug, Default)]
pub(crate) struct NamesInput {
    pub(crate) last: Option<u64>,
    pub(crate) from: Option<UnixNanos>,
    pub(crate) to: Option<UnixNanos>,
    pub(crate) limit: Option<u64>,
    pub(crate) prefix: String,
}

impl NamesInput {
    /// From the parameters that all name listings share.
    pub(crate) fn from_parameters(parameters: &mut Parameters) -> Result<Self, PortError> {
        Ok(Self {
            last: parameters.period("last")?,
            from: parameters.instant("from")?,
            to: parameters.instant("to")?,
            limit: parameters.number("limit")?,
            prefix: parameters.one("prefix")?.unwrap_or_default(),
        })
    }

    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        kind: NamesKind,
        now: UnixNanos,
    ) -> Result<NamesRequest, PortError> {
        match &kind {
            NamesKind::Operations { service } => check_text("service", service)?,
            NamesKind::TagValues { key } | NamesKind::ScopedValues { key, .. } => {
                check_text("key", key)?
            }
            NamesKind::Services | NamesKind::Tags | NamesKind::ScopedTags { .. } => {}
        }
        if self.prefix.len() > MAX_CONDITION_BYTES {
            return Err(too_long("prefix"));
        }
        let (from, mut to) = range(self.from, self.to, self.last, now)?;
        if self.to.is_none() {
            // Clients' clocks may be ahead.
            to = to.plus(MAX_TIME_AHEAD_NANOS);
        }
        Ok(NamesRequest {
            tenant,
            kind,
            from,
            to,
            limit: limit(self.limit, DEFAULT_NAMES_LIMIT, MAX_NAMES_LIMIT)?,
            prefix: self.prefix,
        })
    }
}

fn range(
    from: Option<UnixNanos>,
    to: Option<UnixNanos>,
    last: Option<u64>,
    now: UnixNanos,
) -> Result<(UnixNanos, UnixNanos), PortError> {
    // One nanosecond more than now, because the end is exclusive.
    let to = to.unwrap_or(now.plus(1));
    let from = from.unwrap_or(to.minus(last.unwrap_or(DEFAULT_LOOKBACK_NANOS)));
    if from >= to {
        let [from, to] = [from, to].map(format_instant);
        let message = format!("`from` must be before `to`, got {from} and {to}");
        return Err(PortError::invalid("from", message));
    }
    Ok((from, to))
}

fn limit(given: Option<u64>, default: usize, most: usize) -> Result<usize, PortError> {
    let limit = in_range("limit", given.unwrap_or(default as u64), most as u64)?;
    Ok(usize::try_from(limit).unwrap_or(most))
}

fn in_range(field: &str, value: u64, most: u64) -> Result<u64, PortError> {
    if (1..=most).contains(&value) {
        return Ok(value);
    }
    let message = format!("`{field}` must be 1 to {most}, got {value}");
    Err(PortError::invalid(field, message).with_limit(most.to_string()))
}

pub(crate) fn duration(field: &str, ms: Option<f64>) -> Result<Option<u64>, PortError> {
    let wrong = || PortError::invalid(field, format!("`{field}` must be milliseconds from 0 on"));
    ms.map(|ms| ms_to_nanos(ms).ok_or_else(wrong)).transpose()
}

/// Checks the texts of a condition that may be repeated.
pub(crate) fn check_texts(field: &str, texts: &[String]) -> Result<(), PortError> {
    if texts.len() > MAX_CONDITIONS {
        let message = format!("at most {MAX_CONDITIONS} of `{field}` are taken");
        return Err(PortError::invalid(field, message));
    }
    texts.iter().try_for_each(|text| check_text(field, text))
}

fn check_text(field: &str, text: &str) -> Result<(), PortError> {
    match text.len() {
        0 => Err(PortError::invalid(
            field,
            format!("`{field}` must not be empty"),
        )),
        length if length > MAX_CONDITION_BYTES => Err(too_long(field)),
        _ => Ok(()),
    }
}

fn too_long(field: &str) -> PortError {
    let message = format!("`{field}` is longer than {MAX_CONDITION_BYTES} bytes");
    PortError::invalid(field, message)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::input::oracle::check_query;

    /// Query strings of known parameters, with values that are valid for some of them.
    fn query_string() -> impl Strategy<Value = String> {
        let name = prop::sample::select(vec![
            "service",
            "operation",
            "status",
            "include",
            "tag",
            "value",
            "exists",
            "kind",
            "order",
            "minSpanDurationMs",
            "maxSpanDurationMs",
            "minDurationMs",
            "maxDurationMs",
            "from",
            "to",
            "last",
            "limit",
            "cursor",
            "timeoutMs",
            "prefix",
            "other",
        ]);
        let value = prop_oneof![
            prop::sample::select(vec![
                "error",
                "ok",
                "dropped",
                "a=b",
                "a%3E%3D5",
                "server",
                "slowest",
                "a",
                "%3D",
                "0",
                "1",
                "50",
                "-1",
                "1e300",
                "NaN",
                "inf",
                "15m",
                "9999999999999d",
                "99999999999999999999",
                "2024-01-01T00:00:00Z",
                "1700000000000000000",
            ])
            .prop_map(str::to_owned),
            "[0-9A-Za-z:.+%_=-]{0,40}",
            "\\PC{0,20}",
        ];
        let pair = (name, value).prop_map(|(name, value)| format!("{name}={value}"));
        prop::collection::vec(pair, 0..6).prop_map(|pairs| pairs.join("&"))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        /// See the oracle for the properties.
        #[test]
        fn query_strings_give_requests_within_limits_or_errors(query in query_string()) {
            check_query(&query);
        }
    }
}
