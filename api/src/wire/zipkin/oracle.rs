//! Properties of the reader of Zipkin's JSON for any bytes.

// The checks report by panicking, also outside of tests.
#![allow(clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;
use spandrel_model::ids::{SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::{ScanRules, Scanned, scan_request};

use super::json::{Span, object};
use super::transcode_spans;
use crate::wire::otlp_json::{TranscodeError, to_utf8};

/// Checks that only lists are taken, that a list is refused only for v1, that the output has credit, and that the
/// scanner accepts or rejects each element that is no part of another. Joining loses no id.
pub fn check_zipkin_json(input: &[u8]) {
    let body = to_utf8(input.to_vec().into(), &mut |_| true).expect("there is room");
    let mut credit = 0;
    let read = transcode_spans(&body, &mut |more| {
        credit += more;
        true
    });
    match (read, serde_json::from_slice::<Vec<&RawValue>>(&body)) {
        (Ok(read), Ok(list)) => {
            assert!(credit >= read.request.len() as u64);
            let scanned = scan(read.request);
            let spans = scanned.batch.spans.len() as u64 + scanned.rejected.total();
            let is_part = |one: &&RawValue| {
                object::<Span<'_>>(one).is_some_and(|span| span.start().is_none())
            };
            let whole = list.iter().filter(|one| !is_part(one)).map(|one| one.get());
            let least = if list.iter().any(is_part) {
                BTreeSet::from_iter(whole).len().max(1)
            } else {
                list.len()
            };
            assert!((least as u64..=list.len() as u64).contains(&spans));
            let alone = list.iter().flat_map(|one| {
                let read = transcode_spans(format!("[{one}]").as_bytes(), &mut |_| true);
                ids(&scan(read.expect("the whole list was taken").request))
            });
            assert!(
                scanned.rejected.total() > 0
                    || BTreeSet::from_iter(alone).is_subset(&ids(&scanned))
            );
            let without_credit = transcode_spans(&body, &mut |_| false);
            assert!(list.is_empty() || matches!(without_credit, Err(TranscodeError::NoCredit)));
        }
        (Err(error), Ok(_)) => assert!(error.to_string().contains("v1"), "{error}"),
        (Ok(_), Err(error)) => panic!("no list was taken: {error}"),
        (Err(error), Err(_)) => assert!(error.to_string().len() < 300, "{error}"),
    }
}

fn scan(request: Bytes) -> Scanned {
    let now = UnixNanos(1_700_000_000 * UnixNanos::PER_SECOND);
    scan_request(
        request,
        TenantId::default(),
        now,
        &ScanRules::new(Arc::default()),
    )
    .expect("a fault costs one span")
}

fn ids(scanned: &Scanned) -> BTreeSet<(TraceId, SpanId)> {
    scanned
        .batch
        .spans
        .iter()
        .map(|span| (span.trace_id, span.span_id))
        .collect()
}
