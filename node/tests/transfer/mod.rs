//! `spandrel export`, `import` and `erase` with the built program.

mod duckdb;
mod erase;
mod import;
mod spans;
mod store;

use std::path::{Path, PathBuf};
use std::process::Command;

use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use serde_json::{Value, json};
use spandrel_api::client::{Client, ClientOptions};
use spandrel_api::files::otlp_line;
use spandrel_test_spans::encoded;
use tempfile::TempDir;

use self::spans::{TIMES, comparable, exported, plain, rich};
use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, fails, succeeds};

/// Decides almost at once, and keeps only errors.
const ONLY_ERRORS: &str = "decision: {idle: 10ms, max_age: 10ms}
policies: [{name: errors, type: status_code, status_codes: [ERROR]}]";

/// A node, and a directory in which commands run.
struct Site {
    node: Node,
    home: TempDir,
}

impl Site {
    fn start(variables: &[(&str, &str)]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let node = Node::start(home.path(), "data", &[&FOUNDS, variables].concat());
        Self { node, home }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.node.command(self.home.path(), line);
        command.current_dir(self.home.path());
        command
    }

    fn run(&self, line: &str) -> String {
        succeeds(&mut self.command(line)).0
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"))).unwrap()
    }

    fn apply_policy(&self, yaml: &str) {
        std::fs::write(self.path("policy.yaml"), yaml).unwrap();
        self.run("policy apply policy.yaml");
    }

    fn write(&self, name: &str, spans: impl IntoIterator<Item = ResourceSpans>) {
        std::fs::write(self.path(name), otlp_line(&encoded(spans))).unwrap();
    }

    /// Sends protobuf, as a program does.
    fn send(&self, spans: impl IntoIterator<Item = ResourceSpans>) {
        let options = ClientOptions {
            addr: self.node.otlp[0].clone(),
            timeout_ms: 60_000,
            tenant: None,
        };
        let reply = tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = Client::connect(options).await.unwrap();
            client.export(encoded(spans).into()).await.unwrap()
        });
        assert_eq!(reply.message, "");
    }

    /// Exports into a directory until that has so many spans: a search shows a trace a moment after it was sent.
    fn export(&self, out: &str, arguments: &str, spans: usize) -> Value {
        for _ in 0..MOST_POLLS / 10 {
            let totals = self.json(&format!("export --out {out} {arguments}"));
            if totals["spans"].as_str() == Some(&spans.to_string()) {
                return totals;
            }
            std::fs::remove_dir_all(self.path(out)).unwrap();
            std::thread::sleep(POLL_INTERVAL);
        }
        panic!("export {arguments} never had {spans} spans");
    }

    fn spans_in(&self, out: &str) -> Vec<String> {
        comparable(exported(&self.path(out)))
    }
}

fn totals(traces: usize, spans: usize) -> Value {
    json!({"traces": traces.to_string(), "spans": spans.to_string()})
}

fn is_empty(directory: &Path) -> bool {
    std::fs::read_dir(directory).unwrap().next().is_none()
}

/// With the usual umask, other users of the machine could read the files of a node and of an export.
#[test]
fn the_files_of_an_export_and_of_a_node_are_private() {
    use std::os::unix::fs::PermissionsExt;

    let site = Site::start(&[]);
    site.apply_policy("policies: [{name: all, type: always_sample}]");
    site.send([plain([1])]);
    site.export("out", TIMES, 1);
    for name in [
        "out",
        "out/tenant=default",
        "data",
        "data/journal",
        "data/counts/counts.redb",
    ] {
        let mode = site.path(name).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{name}");
    }
}

#[test]
fn exporting_and_importing_gives_the_same_spans() {
    let site = Site::start(&[]);
    site.apply_policy("policies: [{name: all, type: always_sample}]");
    // More traces than a page of the search has.
    let sent = [plain(1..=1_010), rich()];
    site.send(sent.clone());
    let otlp = format!("--format otlp {TIMES}");
    assert_eq!(site.export("first", &otlp, 1_011), totals(1_010, 1_011));
    assert!(site.spans_in("first") == comparable(sent.clone()));
    let first_day = comparable([plain(1..=9), rich()]);
    assert_eq!(
        site.spans_in("first/tenant=default/date=2020-01-01"),
        first_day
    );

    let again = fails(&mut site.command(&format!("export --out first {TIMES}")));
    assert!(again.contains("neither replaced nor mixed"), "{again}");
    let failed = format!("{otlp} -q {{status=error}} --service bank");
    site.export("failed", &failed, 2);
    assert_eq!(site.spans_in("failed"), comparable([plain([1]), rich()]));
    let wrong = fails(&mut site.command("export --out wrong -q {service=1}"));
    assert!(
        wrong.contains("^^^") && is_empty(&site.path("wrong")),
        "{wrong}"
    );

    // The policy drops these traces before they are promoted, or afterwards.
    site.apply_policy(ONLY_ERRORS);
    site.run("tenant create ..");
    assert_eq!(site.json("import first --tenant .."), totals(1_010, 1_011));
    site.export("second", &format!("{otlp} --tenant .."), 1_011);
    assert!(site.spans_in("second/tenant=..") == comparable(sent));
}
