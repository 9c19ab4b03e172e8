//! Replays the spans of real programs, and compares a node's answers with what really happened.
//! docs/internals/testing.md describes the recordings and their notes.

mod exports;
mod notes;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use spandrel_chaos::http::Metrics;
use spandrel_chaos::node_process::NodeProcess;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const POLICY: &str = "decision: {idle: 1s, max_age: 3s}
policies: [{name: all, type: always_sample}]";
const DEADLINE: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The body of the answer to a request, which must succeed.
async fn request(addr: SocketAddr, tenant: &str, line: &str, body: &str) -> String {
    let request = format!(
        "{line} HTTP/1.0\r\nHost: {addr}\r\nX-Scope-OrgID: {tenant}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(
        answer.starts_with("HTTP/1.0 2"),
        "{tenant}: {line}: {answer}"
    );
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

async fn send(node: &NodeProcess, tenant: &str, export: &Value) {
    let line = match export {
        Value::Array(_) => "POST /api/v2/spans",
        _ => "POST /v1/traces",
    };
    request(node.ports().otlp_http, tenant, line, &export.to_string()).await;
}

fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

async fn differences(node: &NodeProcess, tenant: &str, noted: &Value) -> Vec<String> {
    let ask = async |path: &str, field: &str| {
        let answer = request(node.ports().http, tenant, &format!("GET /v1/{path}"), "").await;
        list(&serde_json::from_str::<Value>(&answer).unwrap()[field])
    };
    let series = ask("services/statistics?kind=entry&by=operation", "series").await;
    let edges = ask("services/map", "edges").await;
    let groups = ask("traces/differences?selected=failed", "failures").await;
    let findings = ask("doctor?settled=true", "findings").await;
    let mut of_queries = Vec::new();
    for group in &groups {
        let query = group["query"].as_str().unwrap();
        let escaped = Vec::from_iter(query.bytes().map(|byte| format!("%{byte:02x}"))).concat();
        let found = ask(&format!("traces/search?limit=100&q={escaped}"), "traces")
            .await
            .len();
        of_queries.extend((group["traces"] != found).then(|| {
            format!(
                "{query} finds {found} traces instead of {}",
                group["traces"]
            )
        }));
    }
    let found = [
        of_queries,
        notes::requests(noted, series),
        notes::map(noted, edges),
        notes::failures(noted, groups),
        notes::findings(noted, findings),
    ];
    let found = found.iter().flatten();
    found.map(|line| format!("{tenant}: {line}")).collect()
}

#[tokio::test]
async fn answers_agree_with_what_the_recorded_programs_did() {
    let _turn = crate::turn::beside_others().await;
    let committed = concat!(env!("CARGO_MANIFEST_DIR"), "/recordings");
    let folder = PathBuf::from(std::env::var_os("SPANDREL_RECORDINGS").unwrap_or(committed.into()));
    let files = folder.read_dir().unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "jsonl"));
    files.sort();
    assert!(!files.is_empty(), "{} has no recording", folder.display());

    let node = NodeProcess::start(&["--memory=1GiB"], Some(POLICY));
    let node = node.await.unwrap();
    let client = node.client().await.unwrap();
    let mut tenants = Vec::new();
    for file in files {
        let noted = std::fs::read(file.with_extension("notes.json")).unwrap();
        let noted: Value = serde_json::from_slice(&noted).unwrap();
        let ordered = exports::ending_now(&std::fs::read_to_string(&file).unwrap());
        let shuffled = exports::shuffled(&ordered);
        for (order, exports) in [("ordered", ordered), ("shuffled", shuffled)] {
            let tenant = format!("{}-{order}", file.file_stem().unwrap().display());
            client.create_tenant(&tenant).await.unwrap();
            for export in &exports {
                send(&node, &tenant, export).await;
            }
            tenants.push((tenant, noted.clone()));
        }
    }

    // The programs have no credentials, so the built-in rules must leave their spans alone.
    let metrics = Metrics::read(node.ports().http).await.unwrap();
    assert_eq!(metrics.sum("spandrel_spans_changed_total", "secret_"), 0.0);

    // Half of a wrong count may look right. So each round begins with a trace that was sent after all others.
    let last = json!([{
        "traceId": "1".repeat(32), "id": "1".repeat(16), "kind": "SERVER", "timestamp": 1, "duration": 1,
        "localEndpoint": {"serviceName": "last"},
    }]);
    send(&node, "default", &exports::ending_now(&last.to_string())[0]).await;
    let once = json!({"calls": 1});
    let noted = json!({"requests": {"last": once}, "edges": {"user -> service:last": once}});
    let began = Instant::now();
    loop {
        let mut found = differences(&node, "default", &noted).await;
        if found.is_empty() {
            for (tenant, noted) in &tenants {
                found.extend(differences(&node, tenant, noted).await);
            }
        }
        if found.is_empty() {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{}", found.join("\n"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
