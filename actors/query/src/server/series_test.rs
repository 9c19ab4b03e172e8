//! Tests the messages of queries for series. The seeds of the fuzz target are their examples.

use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{QueryAnswer, QueryRequest, SeriesQuestion};

use super::message_oracle::{check_any, series_request};
use crate::kinds::series::message::{
    CellsRequest, decode_series, decode_series_request, decode_sums, encode_series_request,
    encode_sums,
};
use crate::plan::Cells;

const QUESTION: &[u8] = include_bytes!("../../../../chaos/fuzz/seeds/query_message/series");
const ANSWER: &[u8] = include_bytes!("../../../../chaos/fuzz/seeds/query_message/sums");

fn question() -> SeriesQuestion {
    match QueryRequest::decode(QUESTION).unwrap().question {
        Some(Question::Series(question)) => question,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_question_has_its_query_and_cells() {
    let mut cells = Cells::all(2);
    cells.list(Bucket(7), ShardId(1));
    cells.list(Bucket(7), ShardId(5));
    let asked = CellsRequest {
        judged: [].into(),
        request: series_request(),
        cells,
        ticket: TraceId([9; 16]),
        sharers: 0,
        applied_index: 0,
    };
    let decode = |question| decode_series_request(question, TenantId::default(), 8);
    assert_eq!(decode(question()).as_ref(), Ok(&asked));
    let asked = CellsRequest {
        judged: [TraceId([7; 16])].into(),
        sharers: 3,
        applied_index: 8,
        ..asked
    };
    assert_eq!(decode(encode_series_request(&asked)), Ok(asked));
}

#[test]
fn a_question_out_of_range_is_refused() {
    let refused = |change: fn(&mut SeriesQuestion)| {
        let mut question = question();
        change(&mut question);
        let decoded = decode_series_request(question, TenantId::default(), 8);
        decoded.unwrap_err().field
    };
    assert_eq!(refused(|it| it.query = "{}".to_owned()), "query");
    assert_eq!(refused(|it| it.step = 0), "steps");
    assert_eq!(refused(|it| it.count = u64::MAX), "steps");
    assert_eq!(refused(|it| it.exemplars = u64::MAX), "exemplars");
    assert_eq!(refused(|it| it.live.push(8)), "cells");
    assert_eq!(refused(|it| it.listed.extend_from_within(..)), "cells");
    assert_eq!(
        refused(|it| (it.live, it.listed) = (vec![], vec![])),
        "cells"
    );
}

#[test]
fn an_answer_has_the_sums_of_each_aggregation() {
    let Some(Answer::Series(answer)) = QueryAnswer::decode(ANSWER).unwrap().answer else {
        panic!("no sums");
    };
    let request = series_request();
    let opened = decode_series(answer.clone(), &request).unwrap();
    assert!(opened.value.is_weighted && opened.damage.is_some());
    let sums = decode_sums(opened.value.first.bytes.clone(), &request).unwrap();
    let sums: Vec<_> = sums.map(Result::unwrap).collect();
    assert_eq!(
        (sums.len(), encode_sums(sums)),
        (3, opened.value.first.bytes)
    );
    let mut endless = answer;
    endless.bytes = 1 << 40;
    assert_eq!(decode_series(endless, &request).unwrap_err().field, "bytes");
}

proptest! {
    #[test]
    fn damaged_messages_are_decoded_or_refused(damage in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)) {
        for mut bytes in [QUESTION.to_vec(), ANSWER.to_vec()] {
            for (at, byte) in &damage {
                let at = at.index(bytes.len());
                bytes[at] = *byte;
            }
            check_any(&bytes);
        }
    }
}
