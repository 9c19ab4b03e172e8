//! The rule `no_index` and the limit `index_keys` on a real node: what is indexed, and that searches find the same.

use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::Value as Json;
use spandrel_chaos::http::{Metrics, get};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_test_spans::{encoded, of_service, text};
use tokio::process::Command;

const POLICY: &str = "policies: [{name: all, type: always_sample}]";
const RULE: &str = "
- {key: db.query.text, do: no_index}
- {key: db.query.text, do: {truncate: 20}}";
const ALLOWLIST: &str = "
- {key: order.id, do: allow}
- {key: '*', do: no_index, tenants: [default]}";
const KEYS: [&str; 4] = ["order.id", "db.query.text", "cart.id", "http.route"];
const BEYOND: &str = "spandrel_attribute_beyond_index_keys";
/// The node updates its gauges every five seconds.
const DEADLINE: Duration = Duration::from_secs(60);

/// A node, and the number of traces that it got.
struct Tested {
    node: NodeProcess,
    traces: u8,
}

impl Tested {
    /// Runs a command, and returns its output or its error.
    async fn try_run(&self, arguments: &[&str]) -> Result<String, String> {
        let addr = format!("http://{}", self.node.ports().http);
        let mut process = Command::new(self.node.binary());
        process.args(arguments).args(["--addr", &addr]);
        let output = process.stdin(Stdio::null()).output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() {
            Ok(text(output.stdout))
        } else {
            Err(text(output.stderr))
        }
    }

    async fn run(&self, arguments: &[&str]) -> String {
        self.try_run(arguments).await.unwrap()
    }

    async fn rules(&self, verb: &[&str], yaml: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rules.yaml");
        std::fs::write(&path, yaml).unwrap();
        let arguments = [&["rules"], verb, &[path.to_str().unwrap()]].concat();
        self.try_run(&arguments).await
    }

    /// Stores and indexes a trace that has a value of its own under each key. All of its spans have an order id.
    async fn store(&mut self) {
        self.traces += 1;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let now = u64::try_from(now.as_nanos()).unwrap();
        let span = |id: u8, keys: &[&str]| Span {
            trace_id: vec![self.traces; 16],
            span_id: vec![id; 8],
            start_time_unix_nano: now,
            end_time_unix_nano: now + 1,
            attributes: keys
                .iter()
                .map(|key| text(key, value(key, self.traces)))
                .collect(),
            ..Span::default()
        };
        let request = encoded([of_service("cart", [span(1, &KEYS), span(2, &KEYS[..1])])]);
        let exporter = self.node.exporter().await.unwrap();
        exporter.export(request.into()).await.unwrap();
        self.node.client().await.unwrap().flush().await.unwrap();
    }

    /// Stores traces until the keys have these states: the first one may come before the decision, or the end of an hour.
    async fn store_until(&mut self, expected: [&str; 4]) {
        let mut states = Vec::new();
        for _ in 0..50 {
            self.store().await;
            let report = self.run(&["tenant", "keys", "default", "--json"]).await;
            let report: Json = serde_json::from_str(&report).unwrap();
            let rows = report["keys"].as_array().unwrap();
            let state = |key| rows.iter().find(|row| row["key"] == key).unwrap()["index"].clone();
            states = KEYS.map(state).to_vec();
            if states == expected {
                return self.assert_all_found().await;
            }
        }
        panic!("{states:?} instead of {expected:?}");
    }

    async fn assert_all_found(&self) {
        for (trace, key) in (1..=self.traces).flat_map(|trace| KEYS.map(|key| (trace, key))) {
            let value = value(key, trace);
            for query in [format!("tag={key}:{value}"), format!("value={value}")] {
                let path = format!("/v1/traces/search?{query}");
                let answer = get(self.node.ports().http, &path, "application/json").await;
                let answer = answer.unwrap().text();
                let found: Json = serde_json::from_str(&answer).unwrap();
                let id = format!("{trace:02x}").repeat(16);
                assert_eq!(found["traces"][0]["traceId"], id, "{query}: {answer}");
                assert!(found["traces"][1].is_null(), "{query}: {answer}");
            }
        }
    }

    /// Waits for the gauges of the indexed keys and of those beyond the limit.
    async fn metrics_with(&mut self, expected: [f64; 2]) -> Metrics {
        let names = ["indexed_keys", "keys_beyond_limit"];
        let wait = async {
            for attempt in 1.. {
                let metrics = Metrics::read(self.node.ports().http).await.unwrap();
                let gauge = |name| metrics.sum(&format!("spandrel_tenant_{name}"), "default");
                if names.map(gauge) == expected {
                    return metrics;
                }
                // The gauges begin anew with each hour.
                if attempt % 100 == 0 {
                    self.store().await;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            unreachable!()
        };
        tokio::time::timeout(DEADLINE, wait).await.unwrap()
    }
}

fn value(key: &str, trace: u8) -> String {
    format!("{key}-{trace}")
}

#[tokio::test]
async fn keys_that_are_left_out_are_named_and_still_found() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--memory=368MiB"], Some(POLICY)).await;
    let mut tested = Tested {
        node: node.unwrap(),
        traces: 0,
    };
    tested.store_until(["indexed"; 4]).await;

    // A rule, which is tried on the stored spans first.
    let tried = tested.rules(&["check", "--recent", "9", "--json"], RULE);
    let tried: Json = serde_json::from_str(&tried.await.unwrap()).unwrap();
    assert_eq!(tried["rules"][0]["keys"][0], "db.query.text", "{tried}");
    tested.rules(&["apply"], RULE).await.unwrap();
    let expected = ["indexed", "no_index", "indexed", "indexed"];
    tested.store_until(expected).await;

    // A key cannot be both left out and in the search index.
    let refused = tested.try_run(&["index", "add", "db.query.text"]).await;
    assert!(refused.unwrap_err().contains("rule 1 keeps"));
    for verb in ["check", "apply"] {
        let named = "- {key: http.route, do: no_index}";
        let refused = tested.rules(&[verb], named).await.unwrap_err();
        assert!(refused.contains("index remove http.route"), "{refused}");
    }

    // An allowlist, which does not touch the keys of the search index.
    tested.rules(&["apply"], ALLOWLIST).await.unwrap();
    let expected = ["indexed", "no_index", "no_index", "indexed"];
    tested.store_until(expected).await;

    // A limit.
    tested
        .rules(&["apply", "--i-accept-loss"], "[]")
        .await
        .unwrap();
    let set = ["tenant", "set", "default", "index_keys=1"];
    tested.run(&set).await;
    let expected = ["indexed", "beyond_limit", "beyond_limit", "indexed"];
    tested.store_until(expected).await;
    let shown = tested.run(&["tenant", "keys"]).await;
    assert!(shown.contains("slower: cart.id, db.query.text"), "{shown}");
    let metrics = tested.metrics_with([1.0, 2.0]).await;
    assert!(metrics.sum(BEYOND, "cart.id") > 0.0);
    let shown = tested.run(&["tenant", "show", "default"]).await;
    let row = shown.lines().find(|line| line.starts_with("index_keys"));
    let row: Vec<&str> = row.unwrap().split_whitespace().collect();
    assert_eq!(row[1..4], ["1", "tenant", "1"]);

    // Without the limit its series are gone, and the earlier pages are still found.
    let unset = ["tenant", "unset", "default", "index_keys"];
    tested.run(&unset).await;
    tested.store_until(["indexed"; 4]).await;
    let metrics = Metrics::read(tested.node.ports().http).await.unwrap();
    assert!(!metrics.has(BEYOND));
    tested.node.stop().await.unwrap();
    tested.node.restart().await.unwrap();
    tested.assert_all_found().await;
}
