//! Properties of query input for any text of a client: it gives a request within the limits, or an error that explains
//! the fault. The tests and the fuzz target `query_parameters` use this module.

// The checks report by panicking, also outside of tests.
#![allow(clippy::unwrap_used)]

use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::limits::{MAX_EXEMPLARS, MAX_SEARCH_LIMIT};
use spandrel_model::query::Statement;
use spandrel_model::search::{
    Cursor, NamesKind, NamesRequest, SearchAnswer, SearchFilter, SearchOrder, SearchRequest,
};
use spandrel_model::series::SeriesRequest;
use spandrel_model::services::StatisticsRequest;
use spandrel_model::services::limits::MAX_STATISTICS_SERIES;
use spandrel_model::traceql;

use crate::input::conditions::Conditions;
use crate::input::cursor::PageCursor;
use crate::input::declared::Declared;
use crate::input::error::InputError;
use crate::input::jaeger::{JaegerSearch, V1, V3};
use crate::input::parameters::Parameters;
use crate::input::query::{NamesInput, SearchInput, next_cursor};
use crate::input::series::{Caching, SeriesInput};
use crate::input::services::StatisticsInput;
use crate::input::time::{format_instant, parse_time};
use crate::input::trace_id::parse_trace_id;
use crate::limits::{
    MAX_CONDITION_BYTES, MAX_NAMES_LIMIT, MAX_QUERY_STRING_BYTES, MAX_QUERY_TIMEOUT_MS,
    MAX_SHOWN_SPANS,
};

const NOW: UnixNanos = UnixNanos(1_700_000_000 * UnixNanos::PER_SECOND);
/// Upper bound of an error message, including the text of the client that it quotes.
const MAX_MESSAGE_BYTES: usize = 1_024;

/// Checks any text as a query string and as the value of a parameter.
pub fn check_query_parameters(text: &str) {
    check_query(text);
    check_value(text);
}

/// Checks a query string as a search, as a query for series, as statistics and as every kind of name listing.
pub(crate) fn check_query(query: &str) {
    if let Some(search) = accepted(search(query)) {
        check_search(&search);
        check_continued(&search);
    }
    for names in [&V1, &V3] {
        let read = |mut given| JaegerSearch::from_parameters(&mut given, names, NOW);
        if let Some(search) = accepted(Parameters::parse(Some(query)).and_then(read)) {
            assert!(search.filter.from < search.filter.to && search.limit > 0);
            check_printed(&Statement::Search(search.filter.query));
        }
    }
    if let Some(series) = accepted(series(query)) {
        assert!(series.steps.is_valid() && series.exemplars <= MAX_EXEMPLARS);
        check_printed(&Statement::Metrics(series.query));
    }
    if let Some(request) = accepted(statistics(query)) {
        assert!(request.step_minutes != Some(0) && request.limit <= MAX_STATISTICS_SERIES);
    }
    let service = query.to_owned();
    let kinds = [
        NamesKind::Services,
        NamesKind::Operations { service },
        NamesKind::Tags,
        NamesKind::TagValues {
            key: query.to_owned(),
        },
    ];
    for kind in kinds {
        if let Some(names) = accepted(names(query, kind)) {
            check_names(&names);
        }
    }
    if let Some(parameters) = accepted(Parameters::parse(Some(query))) {
        accepted(parameters.finish());
    }
}

/// Checks any text as a value: it survives the encoding, and as a condition, a cursor, a time and a trace id it
/// has one meaning.
pub(crate) fn check_value(text: &str) {
    let encoded: String = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let query = format!("a={encoded}");
    if query.len() <= MAX_QUERY_STRING_BYTES {
        let mut parameters = Parameters::parse(Some(&query)).unwrap();
        assert_eq!(parameters.one("a").unwrap().as_deref(), Some(text));
        parameters.finish().unwrap();
    }
    for name in ["tag", "text", "q"] {
        let mut parameters = Parameters::default();
        parameters.add(name, [text]);
        let conditions = Conditions::from_parameters(&mut parameters);
        if let Err(InputError {
            place: Some(place), ..
        }) = &conditions
        {
            assert!(place.start <= place.end && place.end <= text.encode_utf16().count());
        }
        if let Some(query) = accepted(conditions).and_then(|all| accepted(all.into_statement())) {
            check_printed(&query);
        }
    }
    if let Some(cursor) = accepted(PageCursor::decode(text)) {
        assert_eq!(cursor.encode(), text);
    }
    match parse_time(text, NOW) {
        Ok(at) => assert_eq!(parse_time(&format_instant(at), NOW), Ok(at)),
        Err(error) => assert!(error.to_string().len() <= MAX_MESSAGE_BYTES),
    }
    match parse_trace_id(text) {
        Ok(id) => assert_eq!(parse_trace_id(&id.to_string()), Ok(id)),
        Err(error) => assert!(error.to_string().len() <= MAX_MESSAGE_BYTES),
    }
}

/// The value of a success. An error must name its field and have a short message.
fn accepted<T>(result: Result<T, impl Into<InputError>>) -> Option<T> {
    match result.map_err(|error| error.into().error) {
        Ok(value) => Some(value),
        Err(error) => {
            assert_eq!(error.class, ErrorClass::Invalid, "{error:?}");
            assert!(error.field.is_some(), "{error:?}");
            let message = &error.message;
            assert!(
                (1..=MAX_MESSAGE_BYTES).contains(&message.len()),
                "{error:?}"
            );
            None
        }
    }
}

/// Unknown parameters are ignored here, so that the others are checked all the same.
fn search(query: &str) -> Result<SearchRequest, InputError> {
    let mut parameters = Parameters::parse(Some(query))?;
    let input = SearchInput::from_parameters(&mut parameters)?;
    Ok(input.into_request(TenantId::default(), NOW)?)
}

fn statistics(query: &str) -> Result<StatisticsRequest, InputError> {
    let input = StatisticsInput::from_parameters(&mut Parameters::parse(Some(query))?)?;
    Ok(input.into_request(TenantId::default(), NOW)?)
}

fn series(query: &str) -> Result<SeriesRequest, InputError> {
    let mut parameters = Parameters::parse(Some(query))?;
    let input = SeriesInput::from_parameters(&mut parameters)?;
    Ok(input.into_request(TenantId::default(), NOW, Caching::Allowed)?)
}

fn names(query: &str, kind: NamesKind) -> Result<NamesRequest, InputError> {
    let mut parameters = Parameters::parse(Some(query))?;
    let input = NamesInput::from_parameters(&mut parameters)?;
    Ok(input.into_request(TenantId::default(), kind, NOW)?)
}

fn check_search(request: &SearchRequest) {
    assert!((1..=MAX_SEARCH_LIMIT).contains(&request.limit));
    assert!((1..=MAX_QUERY_TIMEOUT_MS).contains(&request.timeout_ms));
    let filter = &request.filter;
    assert!(filter.from < filter.to);
    assert!(request.spans_per_set <= MAX_SHOWN_SPANS);
    check_printed(&Statement::Search(filter.query.clone()));
}

/// Other nodes get a query as its text, so each one must parse, and mean the same.
fn check_printed(query: &Statement) {
    let text = query.to_string();
    let parsed = traceql::parse_from_peer(&text).map(|parsed| parsed.to_string());
    assert_eq!(parsed, Ok(text));
}

/// The next page has the same range and continues after this one.
fn check_continued(request: &SearchRequest) {
    let SearchFilter { from, to, .. } = request.filter;
    let after = request.cursor.unwrap_or(Cursor {
        rank: from.0,
        trace_id: TraceId([7; 16]),
    });
    let answer = SearchAnswer {
        next: Some(after),
        ..SearchAnswer::default()
    };
    let cursor = next_cursor(&request.filter, &answer, SearchOrder::Newest).unwrap();
    let next = search(&format!("cursor={cursor}")).unwrap();
    assert_eq!((next.filter.from, next.filter.to), (from, to));
    assert_eq!(next.cursor, Some(after));
}

fn check_names(request: &NamesRequest) {
    assert!((1..=MAX_NAMES_LIMIT).contains(&request.limit));
    assert!(request.from < request.to);
    assert!(request.prefix.len() <= MAX_CONDITION_BYTES);
    match &request.kind {
        NamesKind::Operations { service: text }
        | NamesKind::TagValues { key: text }
        | NamesKind::ScopedValues { key: text, .. } => {
            check_text(text);
        }
        NamesKind::Services | NamesKind::Tags | NamesKind::ScopedTags { .. } => {}
    }
}

fn check_text(text: &str) {
    assert!((1..=MAX_CONDITION_BYTES).contains(&text.len()));
}
