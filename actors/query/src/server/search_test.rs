//! Tests that a search arrives as it was sent, and that a result always fits a message.

use prost::Message;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{SpanId, TenantId, UnixNanos};
use spandrel_model::query::{Field, Scope, Spansets, Statement, Value};
use spandrel_model::search::{
    FoundSpan, FoundSpanset, SearchFilter, SearchOrder, SearchRequest, ServiceCount, SpanDetails,
};
use spandrel_model::traceql::parse;
use spandrel_runtime::wire::QueryRequest;
use spandrel_runtime::wire::query_request::Question;

use super::message_oracle::check_any;
use crate::kinds::search::details::shorten;
use crate::kinds::search::message::details::{decode_details, encode_details};
use crate::kinds::search::message::{decode_request, encode_question};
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

/// The request that arrives.
fn send(request: &SearchRequest) -> SearchRequest {
    let question = encode_question(request, &NodePart::all(4));
    let message = QueryRequest {
        question: Some(question.clone()),
        ..QueryRequest::default()
    };
    check_any(&message.encode_to_vec());
    let Question::Search(search) = question else {
        panic!("{question:?}")
    };
    decode_request(search, TenantId::default(), 4, 7).unwrap().0
}

#[test]
fn a_search_arrives_as_it_was_sent() {
    for text in [
        "{}",
        r#"{resource.service.name="a" && status=error && any.k="v" && traceDuration>=1s}"#,
        r#"({} && {resource.service.name="a"}) | {status=error}"#,
        "{kind=server && (any.k>=5 || duration>1s)}",
        r#"{contains("v")} | select(.k)"#,
        "{status=error} >> {} | by(name) | count() > 1",
    ] {
        let mut request = request(query(text));
        assert_eq!(send(&request), request, "{text}");
        request.spans_per_set = 3;
        request.filter.overlaps = true;
        request.order = SearchOrder::Slowest;
        assert_eq!(send(&request), request, "{text}");
    }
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
