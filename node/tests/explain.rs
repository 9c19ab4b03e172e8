//! `explain` on real nodes: under tail sampling, over two nodes and both tiers, by command and by MCP, and with wrong periods.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use serde_json::{Value, json};
use spandrel_model::splitmix::mix;

use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, succeeds};

const TRACES: u64 = 100;
/// It keeps the slow traces of both tenants, and a twentieth of the others of one.
const POLICY: &str = "
decision: {idle: 100ms}
policies:
  - {name: slow, type: latency, threshold_ms: 80}
  - {name: errors, type: status_code, status_codes: [ERROR]}
  - name: some
    type: and
    and_sub_policy: [{type: tenant, values: [sampled]}, {type: probabilistic, sampling_percentage: 5}]
";

fn request(addr: &str, line: &str, tenant: &str, body: &Value) -> Value {
    let (mut stream, body, mut answer) = (
        TcpStream::connect(addr).unwrap(),
        body.to_string(),
        String::new(),
    );
    let head = format!(
        "host: {addr}\r\nx-scope-orgid: {tenant}\r\ncontent-type: application/json\r\ncontent-length: {}",
        body.len()
    );
    stream
        .write_all(format!("{line} HTTP/1.0\r\n{head}\r\n\r\n{body}").as_bytes())
        .unwrap();
    stream.read_to_string(&mut answer).unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).expect(&answer)
}

/// Some of three periods with a trace of `web` in each second. In the last, every second one has a version that takes 90 ms instead
/// of 10. `cron` runs only in the first two.
fn traffic(begin: u64, periods: Range<u64>) -> Value {
    let trace = |service: &str, number: u64, is_new: bool| {
        let (start, id) = (
            (begin + number) * 1_000,
            mix(number * 8 + service.len() as u64),
        );
        let names = [
            ("service.name", service),
            ("service.version", if is_new { "2" } else { "1" }),
        ];
        json!({
            "resource": {"attributes": names.map(|(key, text)| json!({"key": key, "value": {"stringValue": text}}))},
            "scopeSpans": [{"spans": [{
                "traceId": format!("{id:016x}{:016x}", mix(id)), "spanId": format!("{id:016x}"), "name": "GET /\u{1b}c", "kind": 2,
                "startTimeUnixNano": format!("{start}000000"),
                "endTimeUnixNano": format!("{}000000", start + if is_new { 90 } else { 10 }),
            }]}],
        })
    };
    let numbers = periods.start * TRACES..periods.end * TRACES;
    let web = numbers
        .clone()
        .map(|number| trace("web", number, number >= 2 * TRACES && number % 2 == 0));
    let cron = numbers
        .filter(|number| *number < 2 * TRACES)
        .map(|number| trace("cron", number, false));
    json!({"resourceSpans": Vec::from_iter(web.chain(cron))})
}

/// Checks the explanation of the last period of [`traffic`] against the one before.
#[track_caller]
fn check_last_period(answer: &Value) {
    let causes = answer["causes"].as_array().unwrap().iter();
    let causes =
        causes.map(|one| json!([one["service"], one["kind"], one["before"], one["after"]]));
    assert_eq!(
        Value::from_iter(causes),
        json!([["cron", "silent", 0.0, 1.0], ["web", "slower", 10.0, 50.0]]),
        "{answer}"
    );
    assert_eq!(
        json!([answer["baseline"]["traces"], answer["period"]["traces"]]),
        json!([2 * TRACES, TRACES])
    );
}

#[test]
fn each_node_compares_an_archived_baseline_with_a_new_period() {
    let temporary = tempfile::tempdir().unwrap();
    let (home, store) = (temporary.path(), temporary.path().join("store"));
    std::fs::create_dir(&store).unwrap();
    let first = Node::start_with(home, "first", &FOUNDS, &["--keep-all"]);
    let run = |line: &str| succeeds(&mut first.command(home, line)).0;
    let (token, peers) = (run("token create --join"), format!("http://{}", first.http));
    let joining = [
        ("SPANDREL_PEERS", &*first.link),
        ("SPANDREL_PEERS_HTTP", &peers),
        ("SPANDREL_JOIN_TOKEN", &token),
    ];
    let second = Node::start(home, "second", &joining);
    let begin = spandrel_api::time::now().0 / 1_000_000_000 - 4 * TRACES;
    let send = |node: &Node, periods| {
        let answer = request(
            &node.otlp[1],
            "POST /v1/traces",
            "default",
            &traffic(begin, periods),
        );
        assert_eq!(answer, json!({}));
    };
    run(&format!("cold on file://{}", store.display()));
    send(&first, 1..2);
    assert!((0..MOST_POLLS).any(|_| {
        std::thread::sleep(POLL_INTERVAL);
        run("cold move --now");
        let status: Value = serde_json::from_str(&run("cold status --json")).unwrap();
        status["spans"].as_str().unwrap().parse::<u64>().unwrap() >= 2 * TRACES
    }));
    send(&second, 2..3);

    let from = begin + 2 * TRACES;
    let line = format!("GET /v1/explain?from={from}&to={}", from + TRACES);
    for node in [&first, &second] {
        // A follower counts spans a moment after their acknowledgement. Only backdated ones are that new in a period.
        let counts = line.replace("explain", "traces/distribution");
        assert!((0..MOST_POLLS).any(|_| {
            std::thread::sleep(POLL_INTERVAL);
            request(&node.http, &counts, "default", &Value::Null)["traces"] == TRACES
        }));
        // Answers are incomplete while shards move to the new node.
        let answer = (0..MOST_POLLS).find_map(|_| {
            std::thread::sleep(POLL_INTERVAL);
            Some(request(&node.http, &line, "default", &Value::Null))
                .filter(|answer| answer["receipt"]["complete"] == true)
        });
        check_last_period(&answer.unwrap());
    }
}

#[test]
fn a_deploy_is_judged_by_kept_and_dropped_traces() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let run = |line: &str| succeeds(&mut node.command(home.path(), line)).0;
    let begin = spandrel_api::time::now().0 / 1_000_000_000 - 4 * TRACES;
    let explain = |period: u64, flags: &str| {
        let from = begin + period * TRACES;
        let output = node
            .command(
                home.path(),
                &format!("explain --from {from} --to {} {flags}", from + TRACES),
            )
            .output()
            .unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let file = home.path().join("policy.yaml");
    std::fs::write(&file, POLICY).unwrap();
    run("tenant create sampled");
    run(&format!("policy apply {}", file.display()));

    for tenant in ["default", "sampled"] {
        assert_eq!(explain(2, &format!("--tenant {tenant}")).0, 4);
        assert_eq!(
            request(
                &node.otlp[1],
                "POST /v1/traces",
                tenant,
                &traffic(begin, 0..3)
            ),
            json!({})
        );
        assert!((0..MOST_POLLS).any(|_| {
            std::thread::sleep(POLL_INTERVAL);
            let found = request(
                &node.http,
                "GET /v1/traces/search?limit=1000&include=dropped",
                tenant,
                &Value::Null,
            );
            found["traces"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|trace| trace["state"] != "open")
                .count() as u64
                == 5 * TRACES
        }));
        let (code, printed) = explain(2, &format!("--tenant {tenant} --json"));
        let answer: Value = serde_json::from_str(&printed).expect(&printed);
        assert_eq!(code, 3);
        check_last_period(&answer);
        assert_eq!(explain(1, &format!("--tenant {tenant}")).0, 0);
    }

    let (_, printed) = explain(2, "--service web --tree");
    assert!(
        printed.contains("takes 50 ms, was 10 ms, in version 2 (90 ms there)\n")
            && printed.contains("10 → 50"),
        "{printed}"
    );
    assert!(
        !printed.contains('\u{1b}') && !printed.contains("cron"),
        "{printed}"
    );
    // The pages pass on the query of a search for failed or slow traces, which would find nothing to compare.
    for query in ["{status=error}", "{duration>50ms}", "{traceDuration>=50ms}"] {
        let (code, printed) = explain(2, &format!("--service web {query}"));
        assert!(
            code == 3 && printed.contains("failed or slow ones were left out"),
            "{printed}"
        );
    }
    // `cron` stops in the middle of the first of these periods, and all traffic early in the second.
    for (from, service, code, text) in [
        (150, "cron", 3, "no spans in 51 % of the period"),
        (280, "web", 4, "all traces end at"),
    ] {
        let times = format!(
            "--from {} --to {} --baseline-from {}",
            begin + from,
            begin + from + TRACES,
            begin + from - 80
        );
        let output = node
            .command(home.path(), &format!("explain {times} --service {service}"))
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.code() == Some(code) && printed.contains(text),
            "{printed}"
        );
    }
    // The condition leaves `web` out of the earlier time, but it was not silent then.
    assert_eq!(
        explain(
            1,
            &format!(
                "--baseline-from {} {{resource.service.version=`2`}}",
                begin + 2 * TRACES
            )
        )
        .0,
        4
    );

    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "explain", "arguments": {"service": "web"}}});
    let result = request(&node.http, "POST /api/mcp", "default", &call);
    let answer: Value =
        serde_json::from_str(result["result"]["content"][0]["text"].as_str().unwrap()).unwrap();
    assert_eq!(
        answer["untrusted"]["causes"][0]["attributes"],
        json!([{"key": "service.version", "value": "2"}]),
        "{answer}"
    );

    for (period, flags, reason) in [
        (
            1,
            format!("--baseline-to {}", begin + TRACES + 1),
            "the periods overlap",
        ),
        (
            1,
            format!("--baseline-from {begin} --baseline-to {begin}"),
            "must be before",
        ),
        (999, "--json".to_owned(), "lies in the future"),
        (1, "{}|rate()".to_owned(), "computes series"),
    ] {
        let (code, printed) = explain(period, &flags);
        assert!(code == 2 && printed.contains(reason), "{printed}");
    }
}
