//! The metrics of real nodes, and the alert rules and the dashboard of `docs/deploy/monitoring` in a real Prometheus.

mod alert_cases;
mod live;
mod own_metrics;
mod prometheus;
mod service_graph;

use std::io::Write;
use std::path::{Path, PathBuf};

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_test_spans::{encoded, of_service};

const ALERTS: &str = "docs/deploy/monitoring/alerts.yaml";

/// A file of the repository.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap()
}

/// Whether a program of Prometheus is installed. Its absence is a failure where everything must be tested, and is told to
/// the developer elsewhere.
fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|directory| directory.join(program).is_file()) {
        return true;
    }
    let message =
        format!("the alerts cannot be tested:\n  {program} is missing: install prometheus\n");
    assert!(std::env::var_os("CI").is_none(), "{message}");
    tell(&message);
    false
}

/// Unlike `eprintln!`, this is shown for a test that passes.
fn tell(message: &str) {
    let _ = std::io::stderr().write_all(message.as_bytes());
}

/// The only span of a trace; its id begins with the number.
fn root(trace: u64, attributes: Vec<KeyValue>) -> Span {
    Span {
        trace_id: [trace.to_be_bytes(), [1; 8]].concat(),
        span_id: vec![1; 8],
        name: "GET /".to_owned(),
        attributes,
        ..Span::default()
    }
}

fn trace_id(trace: u64) -> String {
    format!("{trace:016x}{}", "01".repeat(8))
}

fn failed(span: Span) -> Span {
    let status = Status {
        code: 2,
        ..Status::default()
    };
    Span {
        status: Some(status),
        ..span
    }
}

async fn export(node: &NodeProcess, spans: impl IntoIterator<Item = Span>) -> anyhow::Result<()> {
    let request = encoded([of_service("shop", spans)]);
    node.exporter().await?.export(request.into()).await?;
    Ok(())
}

/// Runs a command of the program, which must succeed, and returns its output.
async fn run(program: &Path, arguments: &[&str]) -> Vec<u8> {
    let mut command = tokio::process::Command::new(program);
    let output = command.args(arguments).output().await.unwrap();
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {complaint}");
    output.stdout
}
