//! Decodes arbitrary content of a scan with a valid seal: it must be refused, or refer only to its own bytes.
#![no_main]

use std::sync::{Arc, LazyLock};

#[path = "../../tests/support/sealed_scan.rs"]
#[allow(dead_code)] // tests use the rest
mod sealed_scan;

use libfuzzer_sys::fuzz_target;
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::{ScanRules, scan_request};
use spandrel_storage::journal::{EncodedFrame, FrameBuilder};

static INTERESTS: LazyLock<Arc<Interests>> =
    LazyLock::new(|| Arc::new(Interests::new(["http.route"], [])));

/// A frame with one span.
static FRAME: LazyLock<EncodedFrame> = LazyLock::new(|| {
    // Each message begins with its tag and its length: request, resource spans, scope spans, then ids and a name.
    let mut request = vec![10, 35, 18, 33, 18, 31, 10, 16];
    request.extend([1; 16]);
    request.extend([18, 8, 1, 1, 1, 1, 1, 1, 1, 1, 42, 1, b'a']);
    let rules = ScanRules::new(Arc::clone(&INTERESTS));
    let scanned = scan_request(request.into(), TenantId::default(), UnixNanos(1), &rules);
    let mut builder = FrameBuilder::new(1).unwrap();
    let batch = scanned.unwrap().batch;
    let pushed = builder.push_spans(ShardId(0), Term(1), Lsn(1), &batch, &[0]);
    pushed.unwrap();
    builder.finish().unwrap()
});

fuzz_target!(|input: &[u8]| {
    let scan = sealed_scan::seal_scan(&FRAME, &INTERESTS, input);
    sealed_scan::read_scan(&FRAME, &INTERESTS, &scan);
});
