//! The fuzz targets. `FUZZ_TARGET` names the one to run; without it, the program lists them for `.ci/long fuzz`.
//!
//! Each target is an oracle that the ordinary tests run too, and whose file says what it demands.
#![no_main]
// The included files also have what only their tests use.
#![allow(dead_code, unused_imports)]

#[path = "../../../storage/model/src/control/edits/any_request_test.rs"]
mod any_request_test;
#[path = "../../../storage/tests/support/count_sheet.rs"]
mod count_sheet;
#[path = "../../../storage/model/tests/otlp_support/mod.rs"]
mod otlp_support;
#[path = "../../../storage/model/tests/policy_text.rs"]
mod policy_text;
#[path = "../../../storage/tests/support/sealed_archive.rs"]
mod sealed_archive;
#[path = "../../../storage/tests/support/sealed_frame.rs"]
mod sealed_frame;
#[path = "../../../storage/tests/support/sealed_page.rs"]
mod sealed_page;
#[path = "../../../storage/tests/support/sealed_scan.rs"]
mod sealed_scan;
#[path = "../../../storage/model/src/control/edits/secrecy_test.rs"]
mod secrecy_test;
#[path = "../../../storage/model/tests/series_encoding.rs"]
mod series_encoding;
#[path = "../../../storage/model/tests/series_support.rs"]
mod series_support;
#[path = "../../../storage/model/src/control/edits/test_support.rs"]
mod test_support;
#[path = "../../../storage/model/tests/traceql_text.rs"]
mod traceql_text;

use std::sync::LazyLock;

use Oracle::{Bytes, Text};
use spandrel_api::testing as api;
// The files from within the model's crate name these by `crate::`.
use spandrel_model::{edits, ids, interest, otlp};

#[derive(Clone, Copy)]
enum Oracle {
    Bytes(fn(&[u8])),
    Text(fn(&str)),
}

/// The name of each target, the most bytes of an input, a folder of examples beside `seeds/NAME`, and the oracle.
#[rustfmt::skip]
const TARGETS: &[(&str, usize, &str, Oracle)] = &[
    ("scanner_equals_prost", 4_096, "storage/model/tests/corpus", Bytes(otlp_support::oracle::check)),
    ("attribute_rules", 4_096, "storage/model/tests/corpus", Bytes(any_request_test::check_any)),
    ("policy_file", 8_192, "storage/model/src/sampling/policy", Text(policy_text::check_any)),
    ("traceql", 1_024, "storage/model/tests/queries", Text(traceql_text::check_any)),
    ("series_sums", 4_096, "", Bytes(series_encoding::check_any)),
    ("otlp_json", 4_096, "storage/model/tests/corpus", Bytes(api::check_otlp_json)),
    ("zipkin_json", 4_096, "", Bytes(api::check_zipkin_json)),
    ("decompress", 4_096, "", Bytes(api::check_decompression)),
    ("query_parameters", 4_096, "", Text(api::check_query_parameters)),
    ("journal_frame", 16_384, "", Bytes(sealed_frame::check_any)),
    ("frame_scan", 4_096, "", Bytes(sealed_scan::check_any)),
    ("page", 4_096, "", Bytes(sealed_page::check_any)),
    ("archive", 4_096, "storage/tests/golden/archive-1", Bytes(sealed_archive::check_any)),
    ("count_sheet", 4_096, "", Bytes(count_sheet::check_any)),
    ("raft_message", 4_096, "", Bytes(spandrel_raft::check_any_message)),
    ("snapshot", 4_096, "", Bytes(spandrel_raft::check_any_stored)),
    ("link_frame", 2_048, "", Bytes(spandrel_link::testing::check_any)),
    ("query_message", 4_096, "", Bytes(spandrel_query::check_any)),
    ("membership_message", 4_096, "", Bytes(spandrel_actors::membership::check_any)),
    ("shipment", 4_096, "", Bytes(spandrel_pages::check_any)),
];

static CHOSEN: LazyLock<Oracle> = LazyLock::new(|| {
    let Ok(wanted) = std::env::var("FUZZ_TARGET") else {
        for (name, most_bytes, examples, _) in TARGETS {
            println!("{name} {most_bytes} {examples}");
        }
        std::process::exit(0);
    };
    let Some((.., oracle)) = TARGETS.iter().find(|(name, ..)| *name == wanted) else {
        eprintln!("there is no target `{wanted}`: unset FUZZ_TARGET to list them");
        std::process::exit(2);
    };
    *oracle
});

libfuzzer_sys::fuzz_target!(init: LazyLock::force(&CHOSEN), |input: &[u8]| {
    match *CHOSEN {
        Bytes(check) => check(input),
        Text(check) => check(&String::from_utf8_lossy(input)),
    }
});
