//! A Prometheus process that scrapes nodes and evaluates the alert rules.

use std::fs::File;
use std::net::SocketAddr;
use std::process::Stdio;

use anyhow::ensure;
use serde_json::{Value, json};
use spandrel_chaos::http::get;
use spandrel_chaos::limits::READY_DEADLINE;
use spandrel_chaos::observe::wait_until;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{ALERTS, path};

/// Dropping it kills the process.
pub(super) struct Prometheus {
    _process: Child,
    _directory: TempDir,
    addr: SocketAddr,
}

impl Prometheus {
    /// Starts it on a free port, and waits until it is ready. It scrapes `route` of each node.
    pub(super) async fn start(nodes: &[SocketAddr], route: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [path(ALERTS)],
            "scrape_configs": [
                {"job_name": "spandrel", "metrics_path": route, "static_configs": [{"targets": nodes}]},
            ],
        });
        std::fs::write(directory.path().join("config.yaml"), config.to_string()).unwrap();
        let log = directory.path().join("log");
        let process = Command::new("prometheus")
            .args(["--config.file=config.yaml", "--storage.tsdb.path=data"])
            .arg("--web.listen-address=127.0.0.1:0")
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let (mut addr, read_log) = (None, || std::fs::read_to_string(&log).unwrap());
        let is_ready = async || {
            addr = listening_on(&read_log());
            let Some(addr) = addr else { return Ok(false) };
            Ok(get(addr, "/-/ready", "text/plain").await?.status == 200)
        };
        let ready = wait_until("Prometheus is ready", READY_DEADLINE, is_ready).await;
        assert!(ready.is_ok(), "{ready:?}\n{}", read_log());
        Self {
            _process: process,
            _directory: directory,
            addr: addr.unwrap(),
        }
    }

    /// The data of an answer of its API.
    async fn ask(&self, path: &str) -> anyhow::Result<Value> {
        let answer = get(self.addr, &format!("/api/v1/{path}"), "application/json").await?;
        ensure!(answer.status == 200, "{path}: {}", answer.text());
        Ok(serde_json::from_slice::<Value>(&answer.body)?["data"].take())
    }

    /// The rules with the result of their last evaluation.
    pub(super) async fn rules(&self) -> anyhow::Result<Vec<Value>> {
        let rules = self.ask("rules").await?["groups"][0]["rules"].take();
        Ok(serde_json::from_value(rules)?)
    }

    /// The series of an instant query that have a number as their value.
    pub(super) async fn query(&self, query: &str) -> anyhow::Result<Vec<Value>> {
        let escaped: Vec<String> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let mut data = self
            .ask(&format!("query?query={}", escaped.concat()))
            .await?;
        let mut series: Vec<Value> = serde_json::from_value(data["result"].take())?;
        series.retain(|one| one["value"][1] != "NaN");
        Ok(series)
    }
}

/// The address in the line `msg="Listening on" address=127.0.0.1:PORT` of a log.
fn listening_on(log: &str) -> Option<SocketAddr> {
    let (_, rest) = log.split_once("\"Listening on\" address=")?;
    rest.split_once('\n')?.0.trim().parse().ok()
}
