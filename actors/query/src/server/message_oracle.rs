//! Checks messages between nodes, whatever a peer sends: they are refused, or they can be encoded again without a
//! change. The tests and the fuzz target `query_message` use this.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // for tests alone

use prost::Message;
use spandrel_model::evaluate::finish;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::{MAX_MATCHED_SPANS, MAX_SEARCH_LIMIT};
use spandrel_model::query::Statement;
use spandrel_model::search::{
    NamesKind, NamesRequest, Receipt, SearchFilter, SearchOrder, SearchRequest,
};
use spandrel_model::series::{SeriesRequest, Steps};
use spandrel_model::survey::{DroppedTraces, Stratum, SurveyRequest};
use spandrel_model::traceql;
use spandrel_runtime::wire;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{QueryAnswer, QueryRequest};

use crate::kinds::names::message::{
    decode_names, decode_names_request, encode_names, encode_names_request,
};
use crate::kinds::search::message::{
    decode_request, decode_search, encode_question, encode_search,
};
use crate::kinds::series::message::{
    decode_series, decode_series_request, decode_sums, encode_series, encode_series_request,
    encode_sums,
};
use crate::kinds::survey::message::{decode_survey, decode_survey_request};
use crate::kinds::trace::message::{decode_decision, decode_trace, encode_decision, encode_trace};
use crate::limits::{MAX_MISSING_REASON_BYTES, MAX_PEER_MISSING_PARTS, MAX_PEER_NAMES};
use crate::message::{decode_part, decode_refusal, decode_trace_id, encode_part, encode_refusal};
use crate::plan::NodePart;

/// The number of shards in the cluster.
const SHARDS: u16 = 64;
const TIMEOUT_MS: u64 = 7;
/// Smaller responses are not cut when they are encoded again.
const WHOLE_BYTES: usize = 128 << 10;

/// Decodes the bytes of a peer as both sides would.
pub fn check_any(bytes: &[u8]) {
    if let Ok(request) = QueryRequest::decode(bytes)
        && let Some(question) = request.question
    {
        check_question(question);
    }
    if let Ok(answer) = QueryAnswer::decode(bytes)
        && let Some(answer) = answer.answer
        && bytes.len() <= WHOLE_BYTES
    {
        check_answer(answer);
    }
}

fn check_question(question: Question) {
    match question {
        Question::Search(question) => check_search_question(Question::Search(question)),
        Question::Names(question) => check_names_question(question),
        Question::Series(question) => check_series_question(question),
        Question::Survey(question) => {
            if let Ok((_, cells)) = decode_survey_request(&question, TenantId::default(), SHARDS) {
                check_part(&cells.part());
            }
        }
        Question::Open(question) => {
            if let Ok(part) = decode_part(question.part, SHARDS) {
                check_part(&part);
            }
            if let Ok(trace_id) = decode_trace_id(&question.trace_id) {
                assert_eq!(trace_id.0[..], question.trace_id[..]);
            }
        }
        _ => {}
    }
}

fn check_part(part: &NodePart) {
    assert!(!part.is_empty());
    assert!(part.live.without(&part.stored).is_empty());
    assert!(part.stored.iter().all(|shard| shard.0 < SHARDS));
    let again = decode_part(Some(encode_part(part)), SHARDS);
    assert_eq!(again.as_ref(), Ok(part));
}

fn check_search_question(question: Question) {
    let decode = |question| match question {
        Question::Search(search) => decode_request(search, TenantId::default(), SHARDS, TIMEOUT_MS),
        other => panic!("no search: {other:?}"),
    };
    if let Ok((request, part)) = decode(question) {
        check_part(&part);
        assert!((1..=MAX_SEARCH_LIMIT).contains(&request.limit));
        // Sending may change the form of a query once: its text has its own order.
        let send = |request: &SearchRequest| decode(encode_question(request, &part)).unwrap();
        let (again, same_part) = send(&request);
        assert_eq!(
            encode_question(&send(&again).0, &part),
            encode_question(&again, &part)
        );
        let mut expected = request;
        expected.filter.query = again.filter.query.clone();
        assert_eq!((again, same_part), (expected, part));
    }
}

fn check_names_question(question: wire::NamesQuestion) {
    let decode = |question| decode_names_request(question, TenantId::default(), SHARDS);
    if let Ok((request, part)) = decode(question) {
        check_part(&part);
        assert!(request.limit <= MAX_PEER_NAMES);
        let again = decode(encode_names_request(&request, &part));
        assert_eq!(again, Ok((request, part)));
    }
}

fn check_series_question(question: wire::SeriesQuestion) {
    let decode = |question| decode_series_request(question, TenantId::default(), SHARDS);
    if let Ok(asked) = decode(question) {
        check_part(&asked.cells.part());
        assert!(asked.request.steps.is_valid());
        assert_eq!(decode(encode_series_request(&asked)), Ok(asked));
    }
}

/// The request whose responses are checked. It has sums, extremes, histograms and exemplars.
pub(crate) fn series_request() -> SeriesRequest {
    let text = "({} | rate() by (name)) + ({} | max_over_time(duration) by (name)) \
        + ({} | quantile_over_time(duration, 0.5) by (name))";
    let Ok(Statement::Metrics(query)) = traceql::parse(text) else {
        panic!("no query for series");
    };
    SeriesRequest {
        tenant: TenantId::default(),
        query,
        steps: Steps::instant(UnixNanos(0), UnixNanos(1)),
        exemplars: 2,
        timeout_ms: 0,
        options: Default::default(),
    }
}

fn check_series(answer: wire::SeriesAnswer) {
    let request = series_request();
    let Ok(opened) = decode_series(answer, &request) else {
        return;
    };
    check_receipt(&opened.receipt);
    let again = decode_series(encode_series(opened.clone()), &request);
    assert_eq!(again.as_ref(), Ok(&opened));
    let decode = |bytes| decode_sums(bytes, &request)?.collect::<Result<Vec<_>, _>>();
    if let Ok(sums) = decode(opened.value.first.bytes) {
        let encoded = encode_sums(sums.clone());
        assert_eq!(decode(encoded.clone()).map(encode_sums), Ok(encoded));
        // It may refuse them, but must not panic.
        let _ = finish(&request.query, sums);
    }
}

fn check_survey(answer: wire::SurveyAnswer) {
    let request = SurveyRequest {
        tenant: TenantId::default(),
        filter: SearchFilter::default(),
        dropped: DroppedTraces::LeftOut,
        columns: 3,
        examined: None,
        sample: None,
        timeout_ms: 0,
    };
    if let Ok(part) = decode_survey(answer, &request) {
        check_receipt(&part.receipt);
        let roots = part.value.sample.into_roots();
        let mut sample = roots
            .iter()
            .flat_map(|root| &root.strata)
            .flat_map(Stratum::weighted);
        assert!(sample.all(|one| one.sent.is_finite() && one.stored.is_finite()));
    }
}

fn check_answer(answer: Answer) {
    match answer {
        Answer::Refused(refusal) => {
            let error = decode_refusal(&refusal);
            assert!(error.message.len() <= MAX_MISSING_REASON_BYTES);
            assert_eq!(decode_refusal(&encode_refusal(&error)), error);
        }
        Answer::Search(answer) => check_search(answer),
        Answer::Names(answer) => check_names(answer),
        Answer::Series(answer) => check_series(answer),
        Answer::Survey(answer) => check_survey(answer),
        Answer::Trace(answer) => {
            if let Ok(trace) = decode_trace(answer) {
                let encoded = encode_trace(trace);
                let again = decode_trace(encoded.clone()).map(encode_trace);
                assert_eq!(again, Ok(encoded));
            }
        }
        Answer::Decision(decision) => {
            if let Ok(decision) = decode_decision(&decision) {
                assert!((0.0..=1.0).contains(&decision.probability));
                let again = decode_decision(&encode_decision(&decision));
                assert_eq!(again, Ok(decision));
            }
        }
        _ => {}
    }
}

fn check_search(answer: wire::SearchAnswer) {
    let filter = SearchFilter {
        from: UnixNanos(1),
        to: UnixNanos(2),
        ..SearchFilter::default()
    };
    if let Ok(part) = decode_search(answer, &filter) {
        check_receipt(&part.receipt);
        for found in &part.value.traces {
            assert!(found.matched_spans.len() <= MAX_MATCHED_SPANS);
        }
        let again =
            decode_search(encode_search(part.clone(), SearchOrder::Newest), &filter).unwrap();
        assert_eq!(again, part);
    }
}

fn check_names(answer: wire::NamesAnswer) {
    let request = NamesRequest {
        tenant: TenantId::default(),
        kind: NamesKind::Tags,
        from: UnixNanos(1),
        to: UnixNanos(2),
        limit: 1,
        prefix: String::new(),
    };
    if let Ok(part) = decode_names(answer, &request) {
        check_receipt(&part.receipt);
        let again = decode_names(encode_names(part.clone()), &request).unwrap();
        assert_eq!(
            (again.value.0, again.receipt, again.damage),
            (part.value.0, part.receipt, part.damage)
        );
    }
}

fn check_receipt(receipt: &Receipt) {
    assert_eq!((receipt.from, receipt.to), (UnixNanos(1), UnixNanos(2)));

    assert!(receipt.missing.len() <= MAX_PEER_MISSING_PARTS);
    for missing in &receipt.missing {
        assert!(missing.reason.len() <= MAX_MISSING_REASON_BYTES);
    }
}
