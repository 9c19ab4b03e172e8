//! The cold tier on a real S3 server that checks signatures: SeaweedFS, started by `chaos/start-s3`.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;

use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::Value;
use spandrel_api::client::{ClientError, SearchParameters};
use spandrel_chaos::http;
use spandrel_chaos::limits::{DECIDED_DEADLINE, SETTLE_DEADLINE};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_chaos::observe::wait_until;
use spandrel_chaos::ports::Ports;
use spandrel_test_spans::{encoded, of_service, text};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const SECRET: &str = "testtest";
const TRACES: u8 = 50;
const POLICY: &str = "
decision: {idle: 100ms, max_age: 1s}
policies: [{name: all, type: always_sample}]";

/// The program of SeaweedFS. Its absence is a failure where everything must be tested, and is told to the developer
/// elsewhere.
fn weed() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut on_path = std::env::split_paths(&path).map(|directory| directory.join("weed"));
    let named = std::env::var_os("WEED").map(PathBuf::from);
    let found = named.or_else(|| on_path.find(|program| program.is_file()));
    if found.is_none() {
        let message = "the test against an S3 server is skipped:\n  weed is missing: install SeaweedFS, and put it on the PATH or name it by WEED\n";
        assert!(std::env::var_os("CI").is_none(), "{message}");
        // Unlike `eprintln!`, this is shown for a test that passes.
        let _ = std::io::stderr().write_all(message.as_bytes());
    }
    found
}

/// A server with the bucket `cold`. Dropping it kills the process.
struct Server {
    _process: Child,
    _directory: TempDir,
    addr: SocketAddr,
}

impl Server {
    async fn start(weed: PathBuf) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let addrs = [(); 2].map(|()| Ports::free().unwrap());
        let addrs = addrs
            .map(|free| [free.http, free.otlp_grpc, free.otlp_http, free.link])
            .concat();
        let log = directory.path().join("log");
        let process = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/start-s3"))
            .arg(directory.path())
            .args(addrs.iter().map(|addr| addr.port().to_string()))
            .env("WEED", weed)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let (addr, filer) = (addrs[0], addrs[1]);
        let is_ready = async || {
            // Until the server listens, both requests fail.
            let unsigned = http::get(addr, "/cold/ready", "*/*").await;
            let refuses_strangers = unsigned.is_ok_and(|answer| answer.status == 403);
            Ok(refuses_strangers && create_bucket(filer).await.unwrap_or(false))
        };
        let ready = wait_until("the S3 server", SETTLE_DEADLINE, is_ready).await;
        assert!(
            ready.is_ok(),
            "{ready:?}\n{}",
            std::fs::read_to_string(log).unwrap()
        );
        Self {
            _process: process,
            _directory: directory,
            addr,
        }
    }

    fn url(&self, bucket: &str) -> String {
        format!(
            "s3://{bucket}/traces/prod?endpoint=http://{}&region=eu-west-1",
            self.addr
        )
    }
}

/// Writes a file into the bucket's folder, which also shows that the server takes writes.
async fn create_bucket(filer: SocketAddr) -> anyhow::Result<bool> {
    let mut stream = TcpStream::connect(filer).await?;
    let request =
        format!("PUT /buckets/cold/ready HTTP/1.1\r\nhost: {filer}\r\ncontent-length: 1\r\n\r\nx");
    stream.write_all(request.as_bytes()).await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b"201"))
}

/// Starts the node again with keys, so that it never looks for other credentials.
async fn restart_with(node: &mut NodeProcess, secret: &str) {
    node.stop().await.unwrap();
    node.set_environment(&[
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", secret),
    ]);
    node.restart().await.unwrap();
}

/// Runs `spandrel cold`, and returns its JSON or its error.
async fn cold(node: &NodeProcess, arguments: &[&str]) -> Result<Value, String> {
    let addr = format!("--addr=http://{}", node.ports().http);
    let mut command = Command::new(node.binary());
    command
        .arg("cold")
        .args(arguments)
        .args([&addr, "--json", "--timeout=60s"]);
    let output = command.output().await.unwrap();
    let complaint = String::from_utf8(output.stderr).unwrap();
    if !output.status.success() {
        assert_eq!(output.status.code(), Some(1), "{complaint}");
        return Err(complaint);
    }
    assert_eq!(complaint, "", "a pipe gets no progress");
    Ok(serde_json::from_slice(&output.stdout).unwrap())
}

fn trace_id(number: u8) -> String {
    format!("{number:02x}").repeat(16)
}

async fn send_orders(node: &NodeProcess) {
    let now = spandrel_api::time::now().0;
    let spans = (1..=TRACES).map(|number| Span {
        trace_id: vec![number; 16],
        span_id: vec![1; 8],
        name: "POST /orders".to_owned(),
        start_time_unix_nano: now,
        end_time_unix_nano: now + 1,
        attributes: vec![text("order.id", format!("order-{number}"))],
        ..Span::default()
    });
    let request = encoded([of_service("shop", spans)]);
    node.exporter()
        .await
        .unwrap()
        .export(request.into())
        .await
        .unwrap();
    let are_kept = async || {
        let metrics = http::Metrics::read(node.ports().http).await?;
        Ok(metrics.sum("spandrel_traces_decided_total", "keep") >= f64::from(TRACES))
    };
    wait_until("the verdicts", DECIDED_DEADLINE, are_kept)
        .await
        .unwrap();
}

async fn check_archives_are_read(node: &NodeProcess) {
    let client = node.client().await.unwrap();
    let by_order = SearchParameters {
        tags: vec!["order.id=order-7".to_owned()],
        ..SearchParameters::default()
    };
    let found = client.search(&by_order).await.unwrap();
    let ids: Vec<_> = found
        .traces
        .iter()
        .map(|trace| trace.trace_id.clone())
        .collect();
    assert_eq!(ids, [trace_id(7)], "{found:?}");
    assert!(
        found.receipt.complete && found.receipt.cold.unwrap().requests > 0,
        "{found:?}"
    );
    let all = SearchParameters {
        limit: Some(100),
        ..SearchParameters::default()
    };
    assert_eq!(
        client.search(&all).await.unwrap().traces.len(),
        usize::from(TRACES)
    );
    let trace = client.trace(&trace_id(9)).await.unwrap();
    assert!(
        trace.head.cold && trace.head.complete && trace.json().contains("order-9"),
        "{}",
        trace.json()
    );
}

async fn check_a_wrong_secret_is_named(node: &NodeProcess, url: &str) {
    let status = cold(node, &["status"]).await.unwrap();
    assert_eq!(status["reachable"], false);
    for error in [
        status["error"].to_string(),
        cold(node, &["on", url]).await.unwrap_err(),
        cold(node, &["move", "--now"]).await.unwrap_err(),
    ] {
        let is_clear = error.contains("refuses the credentials (HTTP 403 SignatureDoesNotMatch)");
        assert!(
            is_clear && !error.contains('<') && !error.contains("hush"),
            "{error}"
        );
    }
    let fetched = node.client().await.unwrap().trace(&trace_id(9)).await;
    let is_honest =
        matches!(&fetched, Err(ClientError::Refused(detail)) if detail.code == "cold_unreachable");
    assert!(is_honest, "{fetched:?}");
    let path = format!("/v1/traces/{}", trace_id(9));
    let answer = http::get(node.ports().http, &path, "application/json").await;
    assert_eq!(answer.unwrap().status, 503);
}

#[tokio::test]
async fn traces_move_to_s3_and_a_new_cluster_finds_them() {
    let Some(weed) = weed() else { return };
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--shards=4"], Some(POLICY));
    let (server, node) = tokio::join!(Server::start(weed), node);
    let (url, mut node) = (server.url("cold"), node.unwrap());
    restart_with(&mut node, SECRET).await;
    let refused = cold(&node, &["on", &server.url("other")])
        .await
        .unwrap_err();
    assert!(refused.contains("no such bucket"), "{refused}");

    cold(&node, &["on", &url]).await.unwrap();
    send_orders(&node).await;
    let moved = cold(&node, &["move", "--now"]).await.unwrap();
    assert_eq!(moved["spans"], TRACES.to_string(), "{moved}");
    let files = std::fs::read_dir(node.data_dir().join("blocks")).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert!(!names.any(|name| name.ends_with(".block")));
    check_archives_are_read(&node).await;

    restart_with(&mut node, "hush").await;
    check_a_wrong_secret_is_named(&node, &url).await;

    drop(node);
    let mut node = NodeProcess::start(&[], None).await.unwrap();
    node.stop().await.unwrap();
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    node.add_argument(&format!("--from-cold={url}"));
    node.add_argument("--take-over");
    node.set_environment(&[
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
    ]);
    node.restart().await.unwrap();
    check_archives_are_read(&node).await;
    assert_eq!(
        cold(&node, &["status"]).await.unwrap()["error"],
        Value::Null
    );
}
