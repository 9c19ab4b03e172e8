//! Imports of faulty files, within limits, and with tokens.

use std::fs::File;

use serde_json::{Value, json};
use spandrel_test_spans::{of_service, text};

use super::spans::{TIMES, plain, rich, span};
use super::{ONLY_ERRORS, Site, totals};
use crate::access::{fails, succeeds};

#[test]
fn faults_are_reported_and_the_rest_is_kept() {
    let site = Site::start(&[("SPANDREL_MAX_REQUEST_SIZE", "2KiB")]);
    site.apply_policy(ONLY_ERRORS);
    let (mut invalid, mut large) = (span(2, 1), span(3, 1));
    invalid.span_id.clear();
    large.attributes.push(text("large", "x".repeat(4_000)));
    // Trace 1 takes several requests, and has a further span in another file.
    let good = of_service("shop", (1..=60).map(|number| span(1, number)));
    site.write("a.json", [good, of_service("shop", [invalid, large])]);
    let jaeger = json!({"data": [{"processes": {"p1": {"serviceName": "old"}}, "spans": [
        {"traceID": "1", "spanID": "ff", "processID": "p1", "startTime": 1_577_923_192_000_000_u64, "duration": "long"},
    ]}]});
    std::fs::write(
        site.path("b.json"),
        format!("{{\"batches\":[{{\"cut\n{jaeger}"),
    )
    .unwrap();

    let mut import = site.command("import a.json - --json");
    let output = import
        .stdin(File::open(site.path("b.json")).unwrap())
        .output()
        .unwrap();
    let told = String::from_utf8(output.stderr).unwrap();
    for part in [
        "span_id is not 8 bytes",
        "a span is left out",
        "standard input, line 1: the text is no valid JSON; reading goes on in line 2",
        "standard input, line 2: 1 value is left out because `duration`",
        "2 spans were left out, and 1 part of the input could not be read",
    ] {
        assert!(told.contains(part), "{told}");
    }
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(
        serde_json::from_slice::<Value>(&output.stdout).unwrap(),
        totals(1, 61)
    );
    assert_eq!(site.export("out", TIMES, 61), totals(1, 61));

    // A fetched trace can be imported, and doing so twice changes nothing.
    let fetched = site.run(&format!("query trace {:032x} --json", 1));
    std::fs::write(site.path("fetched.json"), fetched).unwrap();
    assert_eq!(site.json("import fetched.json"), totals(1, 61));
    assert_eq!(site.export("twice", TIMES, 61), totals(1, 61));

    std::fs::write(site.path("empty.json"), "").unwrap();
    for (file, advice) in [
        ("absent.json", "absent.json"),
        ("empty.json", "has no spans"),
        ("out", "--format otlp"),
        (
            "out/tenant=default/date=2020-01-01/0.parquet",
            "--format otlp",
        ),
    ] {
        let told = fails(&mut site.command(&format!("import {file}")));
        assert!(told.contains(advice), "{told}");
    }
}

#[test]
fn an_import_needs_to_send_and_to_read() {
    let site = Site::start(&[("SPANDREL_ACCESS", "always")]);
    site.run("tenant create shop");
    let token = |role: &str| site.run(&format!("token create --role {role}"));
    let (send, read) = (token("ingest --tenant shop"), token("read --tenant shop"));
    let import = |file: &str, token: &str, send_token: &str| {
        let mut command = site.command(&format!("import {file}"));
        command
            .env("SPANDREL_TOKEN", token)
            .env("SPANDREL_SEND_TOKEN", send_token);
        command
    };
    site.write("refused.json", [plain([1])]);
    assert!(fails(&mut import("refused.json", &send, "")).contains("allowed to read"));
    assert!(fails(&mut import("refused.json", &read, "")).contains("--send-token"));
    let of_other = token("ingest --tenant default");
    assert!(fails(&mut import("refused.json", &read, &of_other)).contains("--send-token"));

    // Nodes know a trace with a short id under the long one.
    let mut short = span(2, 1);
    short.trace_id.drain(..8);
    site.write("sent.json", [of_service("shop", [short])]);
    let (printed, _) = succeeds(&mut import("sent.json", &read, &send));
    assert_eq!(printed, "imported 1 trace with 1 span");
    site.export("out", &format!("--format otlp --token {read} {TIMES}"), 1);
    assert_eq!(site.spans_in("out/tenant=shop").len(), 1);
}

#[test]
fn spans_that_the_cluster_has_are_not_stored_again() {
    let site = Site::start(&[]);
    // The same spans are other bytes once they have been JSON.
    site.send([rich()]);
    site.write("spans.json", [plain(1..=3), rich()]);
    let (_, warnings) = succeeds(&mut site.command("import spans.json"));
    assert!(
        warnings.contains("1 span was in the cluster already"),
        "{warnings}"
    );
    site.export("traces", TIMES, 4);
}

/// A colleague's download of last month was refused, and after an import nothing seemed to have happened.
#[test]
fn the_commands_that_an_import_prints_find_the_traces_of_zipkin() {
    let site = Site::start(&[]);
    site.apply_policy(ONLY_ERRORS);
    site.run("tenant create shop");
    let ids = [1, 2].map(|number| format!("{number:032x}"));
    let micros = [1_600_000_000_900_000_u64, 1_600_500_000_900_000];
    let trace = |at: usize| json!([{"traceId": ids[at], "id": "7", "name": "pay", "timestamp": micros[at]}]);
    std::fs::write(
        site.path("zipkin.json"),
        json!([trace(0), trace(1)]).to_string(),
    )
    .unwrap();
    let (printed, notes) = succeeds(&mut site.command("import zipkin.json --tenant shop"));
    assert_eq!(printed, "imported 2 traces with 2 spans");
    let commands = notes
        .lines()
        .filter_map(|line| Some(line.split_once(": spandrel ")?.1));
    let [search, show] = Vec::from_iter(commands)[..] else {
        panic!("{notes}");
    };
    assert!(show.contains(" --addr 127.0.0.1:"), "{show}");
    assert!(site.run(show).contains("pay"));
    let range = search.strip_prefix("query search ").unwrap();
    assert_eq!(site.export("out", range, 2), totals(2, 2));
    let found = site.run(&format!("{search} --json"));
    assert!(ids.iter().all(|id| found.contains(id)), "{found}");
}
