//! Unchecked input of searches and name listings, by HTTP or gRPC, and its conversion to requests of the port.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::{MAX_SEARCH_LIMIT, MAX_TIME_AHEAD_NANOS};
use spandrel_model::search::{
    NamesKind, NamesRequest, SearchAnswer, SearchFilter, SearchOrder, SearchRequest,
};

use crate::input::conditions::Conditions;
use crate::input::cursor::PageCursor;
use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::parameters::Parameters;
use crate::input::time::format_instant;
use crate::limits::{
    DEFAULT_LOOKBACK_NANOS, DEFAULT_NAMES_LIMIT, DEFAULT_QUERY_TIMEOUT_MS, DEFAULT_SEARCH_LIMIT,
    DEFAULT_SHOWN_SPANS, MAX_CONDITION_BYTES, MAX_NAMES_LIMIT, MAX_QUERY_TIMEOUT_MS,
    MAX_SHOWN_SPANS,
};

/// Takes the parameter `order`.
fn order(parameters: &mut Parameters, name: &str) -> Result<SearchOrder, PortError> {
    match parameters.one(name)?.as_deref() {
        None | Some("newest") => Ok(SearchOrder::Newest),
        Some("slowest") => Ok(SearchOrder::Slowest),
        Some(_) => Err(PortError::invalid(
            "order",
            "`order` must be newest or slowest",
        )),
    }
}

declare! {
    /// An unchecked range of time.
    pub(crate) struct RangeInput {
        /// The start of the range: RFC 3339, unix time, or such as `2h ago`.
        from: Option<UnixNanos> = "from", Kind::Time;
        /// The end of the range, exclusive; now unless stated otherwise.
        to: Option<UnixNanos> = "to", Kind::Time;
        /// The length of the range without `from`, such as `15m`; an hour unless stated otherwise.
        last: Option<u64> = "last", Kind::Period, Parameters::period;
    }
}

impl Copy for RangeInput {}

impl RangeInput {
    /// From the fields of a public operation. Its own `last` is in nanoseconds.
    pub(crate) fn new(
        last: Option<Duration>,
        (from, to): (Option<UnixNanos>, Option<UnixNanos>),
    ) -> Self {
        let last = last.map(|last| u64::try_from(last.as_nanos()).unwrap_or(u64::MAX));
        Self { last, from, to }
    }

    /// Says that a parameter has no effect.
    pub(crate) fn hint(self) -> Option<String> {
        let has_both = self.last.is_some() && self.from.is_some();
        has_both.then(|| "`last` is ignored, because `from` is given".to_owned())
    }

    /// The start and the exclusive end. Without an end, the range ends now.
    pub(crate) fn until(self, now: UnixNanos) -> Result<(UnixNanos, UnixNanos), PortError> {
        let to = self.to.unwrap_or(now.plus(1));
        let length = self.last.unwrap_or(DEFAULT_LOOKBACK_NANOS);
        let from = self.from.unwrap_or(to.minus(length));
        if from >= to {
            let [from, to] = [from, to].map(format_instant);
            let message = format!("`from` must be before `to`, got {from} and {to}");
            return Err(PortError::invalid("from", message));
        }
        Ok((from, to))
    }

    /// As [`Self::until`], but without an end the range extends into the future, because clients' clocks may be ahead.
    pub(crate) fn with_future(self, now: UnixNanos) -> Result<(UnixNanos, UnixNanos), PortError> {
        let (from, to) = self.until(now)?;
        Ok((from, self.to.unwrap_or(to.plus(MAX_TIME_AHEAD_NANOS))))
    }
}

declare! {
    /// The unchecked input of a search.
    pub(crate) struct SearchInput {
        conditions: Conditions;
        range: RangeInput;
        /// The most traces of a page.
        limit: Option<u64> = "limit", Kind::rows(1, MAX_SEARCH_LIMIT, DEFAULT_SEARCH_LIMIT);
        /// `nextCursor` of the page before, with the same conditions and `order`.
        cursor: Option<String> = "cursor", Kind::Text;
        /// By default `newest`.
        order: SearchOrder = "order", Kind::Choice(&["newest", "slowest"]), order;
        /// Adds the dropped traces that the journal has. The receipt names a part of the range whose dropped
        /// traces have expired.
        include_dropped: bool = "include", Kind::Choice(&["dropped"]), includes_dropped;
        /// The spans that `spanSets` shows of each set; by default 3 with `q` or `text`, and otherwise none.
        spans_per_set: Option<u64> = "spss", Kind::Integer(0, MAX_SHOWN_SPANS as u64, None);
        /// `false` spares the further searches that explain a small result.
        hints: Option<bool> = "hints", Kind::Flag;
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl SearchInput {
    /// The range, which a later page has from its cursor.
    pub(crate) fn paged_range(&self) -> Result<RangeInput, PortError> {
        let cursor = self.page_cursor()?;
        Ok(RangeInput {
            last: self.range.last,
            from: self.range.from.or(cursor.map(|cursor| cursor.from)),
            to: self.range.to.or(cursor.map(|cursor| cursor.to)),
        })
    }

    pub(crate) fn page_cursor(&self) -> Result<Option<PageCursor>, PortError> {
        let cursor = self.cursor.as_deref().map(PageCursor::decode).transpose()?;
        if cursor.is_some_and(|cursor| cursor.order != self.order) {
            let message = "the cursor is of a search with another `order`";
            return Err(PortError::invalid("cursor", message));
        }
        Ok(cursor)
    }

    /// Checks the input of a search for the newest traces, whose range may extend into the future.
    pub(crate) fn into_newest_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<SearchRequest, PortError> {
        let (_, to) = self.paged_range()?.with_future(now)?;
        let mut request = self.into_request(tenant, now)?;
        request.filter.to = to;
        Ok(request)
    }

    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<SearchRequest, PortError> {
        let (cursor, (from, to)) = (self.page_cursor()?, self.paged_range()?.until(now)?);
        let spans_per_set = match self.spans_per_set {
            Some(given) => at_most("spss", given, MAX_SHOWN_SPANS)?,
            None if self.conditions.has_query => DEFAULT_SHOWN_SPANS,
            None => 0,
        };
        Ok(SearchRequest {
            tenant,
            filter: SearchFilter {
                query: self.conditions.into_search()?,
                from,
                to,
                overlaps: false,
            },
            limit: limit(self.limit, DEFAULT_SEARCH_LIMIT, MAX_SEARCH_LIMIT)?,
            order: self.order,
            cursor: cursor.map(|cursor| cursor.after),
            include_dropped: self.include_dropped,
            spans_per_set,
            timeout_ms: timeout_ms(self.timeout_ms)?,
        })
    }
}

/// Takes the parameter `include`.
pub(crate) fn includes_dropped(parameters: &mut Parameters, name: &str) -> Result<bool, PortError> {
    match parameters.one(name)?.as_deref() {
        None => Ok(false),
        Some("dropped") => Ok(true),
        Some(_) => Err(PortError::invalid(
            "include",
            "`include` can only be dropped",
        )),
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

declare! {
    /// The unchecked input of a name listing.
    pub(crate) struct NamesInput {
        range: RangeInput;
        /// The most names.
        limit: Option<u64> = "limit", Kind::rows(1, MAX_NAMES_LIMIT, DEFAULT_NAMES_LIMIT);
        /// Only names that begin with this.
        prefix: String = "prefix", Kind::Text;
    }
}

impl NamesInput {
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
        let (from, to) = self.range.with_future(now)?;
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

pub(crate) fn limit(given: Option<u64>, default: usize, most: usize) -> Result<usize, PortError> {
    let limit = in_range("limit", given.unwrap_or(default as u64), most as u64)?;
    Ok(usize::try_from(limit).unwrap_or(most))
}

pub(crate) fn in_range(field: &str, value: u64, most: u64) -> Result<u64, PortError> {
    if (1..=most).contains(&value) {
        return Ok(value);
    }
    let message = format!("`{field}` must be 1 to {most}, got {value}");
    Err(PortError::invalid(field, message).with_limit(most.to_string()))
}

/// Checks a count that may be 0.
pub(crate) fn at_most(field: &str, value: u64, most: usize) -> Result<usize, PortError> {
    let wrong = || {
        let message = format!("`{field}` must be 0 to {most}, got {value}");
        PortError::invalid(field, message).with_limit(most.to_string())
    };
    let value = usize::try_from(value).ok();
    value.filter(|value| *value <= most).ok_or_else(wrong)
}

pub(crate) fn timeout_ms(given: Option<u64>) -> Result<u64, PortError> {
    let timeout_ms = given.unwrap_or(DEFAULT_QUERY_TIMEOUT_MS);
    in_range("timeoutMs", timeout_ms, MAX_QUERY_TIMEOUT_MS)
}

pub(crate) fn check_text(field: &str, text: &str) -> Result<(), PortError> {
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
            "contains",
            "linkedTo",
            "q",
            "text",
            "spss",
            "step",
            "by",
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
                "entry",
                "version",
                "a!%3D*b",
                "a%3D~(",
                "error%3Dtrue",
                "a+%3D+'b'+or+duration>1s",
                "{.a%3D1}>>{}",
                "{}|rate()",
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
