//! Which traces `spandrel erase` chooses, and what it says. `actors/tests/erasure.rs` checks that they go.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use spandrel_api::time::now;
use spandrel_test_spans::{of_service, text};

use super::spans::{plain, span};
use super::{ONLY_ERRORS, Site};
use crate::access::{MOST_POLLS, POLL_INTERVAL, fails, succeeds};

const LEAKS: &str = "-q {span.password!=nil} --from 2020-01-01";

fn id(trace: u64) -> String {
    format!("{trace:032x}")
}

/// The ids of the traces that would go.
fn chosen(site: &Site, arguments: &str) -> BTreeSet<String> {
    let mut command = site.command(&format!("erase {arguments} --json"));
    let answer = command.output().unwrap().stdout;
    let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap();
    serde_json::from_value(answer["traceIds"].clone()).unwrap()
}

fn await_drop(site: &Site, trace: u64) {
    let is_dropped = |_| {
        std::thread::sleep(POLL_INTERVAL);
        site.json(&format!("query trace {}", id(trace)))["state"] == "dropped"
    };
    assert!((0..MOST_POLLS).any(is_dropped));
}

#[test]
fn a_query_finds_all_dropped_traces_and_those_of_a_clock_that_is_ahead() {
    let site = Site::start(&[]);
    site.apply_policy(ONLY_ERRORS);
    // A search remembers fewer dropped traces at a time.
    let leaks = BTreeSet::from_iter((1..=20_000).step_by(499).chain([20_000]));
    for first in (1..=20_000).step_by(500) {
        let spans = (first..first + 500).map(|trace| {
            let mut span = span(trace, 1);
            if leaks.contains(&trace) {
                span.attributes.push(text("password", "hush"));
            }
            if trace == 20_000 {
                span.start_time_unix_nano = now().0 + 7_200_000_000_000;
                span.end_time_unix_nano = span.start_time_unix_nano;
            }
            span
        });
        site.send([of_service("shop", spans)]);
    }
    leaks.iter().for_each(|trace| await_drop(&site, *trace));
    assert_eq!(
        chosen(&site, LEAKS),
        leaks.iter().map(|trace| id(*trace)).collect()
    );
    assert!(chosen(&site, &format!("{LEAKS} --skip-dropped")).is_empty());

    let erased = site.json(&format!("erase {LEAKS} --i-accept-loss"));
    assert_eq!(erased["traces"], leaks.len().to_string());
    assert!(chosen(&site, LEAKS).is_empty());
    await_drop(&site, 2);
}

#[test]
fn the_map_forgets_a_peer_that_only_an_erased_trace_has_called() {
    let site = Site::start(&[]);
    site.apply_policy(ONLY_ERRORS);
    let calls = [(1, "broker"), (1, "bank"), (2, "bank")];
    let calls = (1..).zip(calls).map(|(number, (trace, peer))| {
        let mut call = span(trace, number);
        (call.kind, call.parent_span_id) = (SpanKind::Client.into(), Vec::new());
        (call.start_time_unix_nano, call.end_time_unix_nano) = (now().0, now().0 + 1_000);
        call.attributes = vec![text("peer.service", peer)];
        call
    });
    site.send([of_service("shop", calls)]);
    let map = || site.run("query map");
    let is_counted = |_| {
        std::thread::sleep(POLL_INTERVAL);
        site.json("query map")["edges"]
            .as_array()
            .is_some_and(|edges| edges.iter().any(|edge| edge["calls"] == 2) && edges.len() == 2)
    };
    assert!((0..MOST_POLLS).any(is_counted), "{}", map());
    site.run(&format!("erase {} --i-accept-loss", id(1)));
    let map = map();
    assert!(!map.contains("broker") && map.contains("bank"), "{map}");
}

#[test]
fn mistakes_are_named() {
    let site = Site::start(&[]);
    site.send([plain([1])]);
    let mut empty = site.command("erase --since 1h --i-accept-loss -q");
    assert!(fails(empty.arg("")).contains("--query is empty"));

    site.run("tenant create bank");
    let erase = format!("erase {} --i-accept-loss", id(1));
    let (_, told) = succeeds(&mut site.command(&format!("{erase} --tenant bank")));
    assert!(told.contains("tenant `bank` has no trace"), "{told}");
    let parent = format!("erase 00-{}-0000000000000001-01", id(1));
    assert!(
        fails(&mut site.command(&parent)).contains("1 trace of tenant `default` would be erased")
    );

    let (_, told) = succeeds(&mut site.command(&erase));
    assert!(!told.contains("warning"), "{told}");
    assert!(site.run(&parent).contains("erased"));
    let told = fails(&mut site.command(&format!("query trace {}", id(1))));
    assert!(
        told.contains("erased") && !told.contains("check the id"),
        "{told}"
    );
}
