//! Tests which question a search is sent as, and that a result always fits a message.

use prost::Message;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{SpanId, TenantId, UnixNanos};
use spandrel_model::predicate::Test;
use spandrel_model::query::{Field, Scope, Spansets, Statement, Value};
use spandrel_model::search::{
    FoundSpan, FoundSpanset, SearchFilter, SearchOrder, SearchRequest, ServiceCount, SpanDetails,
};
use spandrel_model::traceql::parse;
use spandrel_runtime::wire;
use spandrel_runtime::wire::QueryRequest;
use spandrel_runtime::wire::query_request::Question;

use super::message_oracle::check_any;
use crate::kinds::search::details::shorten;
use crate::kinds::search::message::details::{decode_details, encode_details};
use crate::kinds::search::message::{decode_ask, decode_request, encode_question};
use crate::limits::MAX_TRACE_DETAIL_BYTES;
use crate::plan::NodePart;

fn query(text: &str) -> Spansets {
    match parse(text) {
        Ok(Statement::Search(query)) => query,
        other => panic!("{text}: {other:?}"),
    }
}

fn request(query: Spansets) -> SearchRequest {
    SearchRequest {
        tenant: TenantId::default(),
        filter: SearchFilter::of(query),
        limit: 3,
        order: SearchOrder::Newest,
        cursor: None,
        include_dropped: false,
        spans_per_set: 0,
        timeout_ms: 7,
    }
}

/// The level of the question, 0 for `Search`, and the request that arrives.
fn send(request: &SearchRequest) -> (u32, SearchRequest) {
    let question = encode_question(request, &NodePart::all(4));
    let message = QueryRequest {
        question: Some(question.clone()),
        ..QueryRequest::default()
    };
    check_any(&message.encode_to_vec());
    let (level, decoded) = match question {
        Question::Search(search) => (0, decode_request(search, TenantId::default(), 4, 7)),
        Question::Ask(ask) => (ask.level, decode_ask(ask, TenantId::default(), 4, 7)),
        other => panic!("{other:?}"),
    };
    (level, decoded.unwrap().0)
}

#[test]
fn a_search_is_sent_as_the_oldest_question_that_says_the_same() {
    for (text, level) in [
        ("{}", 0),
        (
            r#"{resource.service.name="a" && status=error && any.k="v" && traceDuration>=1s}"#,
            0,
        ),
        (
            r#"{resource.service.name="a"} && {resource.service.name="b"}"#,
            0,
        ),
        (r#"({} && {resource.service.name="a"}) | {status=error}"#, 0),
        ("{kind=server && (any.k>=5 || duration>1s)}", 1),
        ("{any.k!=5}", 1),
        (r#"{span.k="v"}"#, 2),
        (r#"{contains("v")}"#, 2),
        ("{nestedSetParent<0}", 2),
        ("{status=error} && {kind=server}", 2),
        ("{status=error} >> {} | by(name) | count() > 1", 2),
    ] {
        let mut request = request(query(text));
        assert_eq!(send(&request), (level, request.clone()), "{text}");
        request.spans_per_set = 3;
        request.filter.query = query(&format!("{text} | select(.k)"));
        assert_eq!(
            send(&request),
            (level, request.clone()),
            "{text} with details"
        );
        request.filter.overlaps = true;
        assert_eq!(send(&request), (2, request), "{text} with overlaps");
    }
}

#[test]
fn a_single_service_of_a_released_question_is_that_of_the_span() {
    let of_services = |services: &[&str]| {
        let Question::Search(search) = encode_question(&request(query("{}")), &NodePart::all(4))
        else {
            panic!("no search");
        };
        let search = wire::SearchQuestion {
            services: services.iter().map(|name| (*name).to_owned()).collect(),
            status: Some(StatusCode::Error as u32),
            ..search
        };
        let decoded = decode_request(search, TenantId::default(), 4, 7);
        decoded.unwrap().0.filter.query
    };
    let (service, failed) = (Spansets::from(Test::service("a")), query("{status=error}"));
    assert_eq!(of_services(&["a"]), service.clone().and(failed.clone()));
    assert_eq!(of_services(&["a", "a"]), failed.in_traces_with([service]));
}

#[test]
fn the_largest_details_are_shortened_to_fit_a_message() {
    let long = "x".repeat(1_024);
    let span = FoundSpan {
        span_id: SpanId([1; 8]),
        service: long.clone(),
        name: long.clone(),
        status: StatusCode::Error,
        start: UnixNanos(u64::MAX),
        duration: u64::MAX,
        fields: vec![(
            Field::Attribute(Scope::Span, long.clone()),
            Value::Int(i64::MIN),
        )],
    };
    let set = FoundSpanset {
        spans: vec![span; 10],
        matched: 10,
        attributes: vec![(long.clone(), Value::from(&*long))],
    };
    let count = ServiceCount {
        service: long,
        spans: 1,
        errors: 1,
    };
    let mut details = SpanDetails {
        spansets: vec![set; 100],
        services: vec![count; 2_000],
    };
    shorten(&mut details);
    assert_eq!(
        (details.spansets.len(), details.spansets[0].spans.len()),
        (100, 10)
    );
    let encoded = encode_details(details.clone());
    assert!(encoded.encoded_len() <= MAX_TRACE_DETAIL_BYTES);
    assert_eq!(decode_details(encoded), Ok(details));
}
