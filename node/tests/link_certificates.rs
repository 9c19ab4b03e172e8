//! A cluster with TLS between its nodes returns after its certificates have expired, and at new addresses.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};

use serde_json::Value;
use spandrel_node::authority::Authority;

use crate::access::{MOST_POLLS, POLL_INTERVAL, ask, free_addr, succeeds};

const YEAR_SECONDS: f64 = 365.25 * 86_400.0;

/// A node whose directory and log are named after it. Dropping it kills it.
struct Member<'a> {
    home: &'a Path,
    name: &'static str,
    link: String,
    http: String,
    grpc: String,
    process: Option<Child>,
}

fn command(home: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_spandrel"));
    command.args(line.split(' ')).current_dir(home);
    command.env("HOME", home).env("SPANDREL_TIMEOUT", "60s");
    command
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let has_held = (0..MOST_POLLS).any(|_| {
        std::thread::sleep(POLL_INTERVAL);
        holds()
    });
    assert!(has_held, "{what}");
}

impl<'a> Member<'a> {
    fn new(home: &'a Path, name: &'static str) -> Self {
        let [link, http, grpc] = [(); 3].map(|()| free_addr());
        Self {
            home,
            name,
            link,
            http,
            grpc,
            process: None,
        }
    }

    /// Runs `node HOW` with the certificates in `tls`, in place of the running process.
    fn restart(&mut self, how: &str, tls: &str) {
        self.kill();
        let (name, link, http, grpc) = (self.name, &self.link, &self.http, &self.grpc);
        let line = format!(
            "node {how} --data-dir {name} --link-tls-dir {tls} --link-addr {link} --http-addr {http} --otlp-grpc-addr {grpc} --otlp-http-addr 127.0.0.1:0 --disk-reserve 0B --shards 4 --keep-all"
        );
        let log = File::create(self.home.join(format!("{name}.log"))).unwrap();
        let mut command = command(self.home, &line);
        command.env("SPANDREL_REPLICATION", "1");
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(command.spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn wait_for_log(&self, text: &str) {
        let log = self.home.join(format!("{}.log", self.name));
        wait_until(text, || {
            std::fs::read_to_string(&log).unwrap().contains(text)
        });
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command(self.home, line);
        command.env("SPANDREL_ADDR", &self.http);
        command
    }

    /// What a command prints, whether it fails or not.
    fn printed(&self, line: &str) -> String {
        String::from_utf8(self.command(line).output().unwrap().stdout).unwrap()
    }

    /// Waits until all shards have three replicas, and a search finds this many spans.
    fn wait_for_spans(&self, sent: u64) {
        wait_until("three replicas", || {
            self.printed("node status").contains("all 4 shards have 3")
        });
        wait_until("all spans", || {
            let found = self.printed("query search --limit 1000 --json");
            let found: Value = serde_json::from_str(&found).unwrap_or_default();
            let traces = found["traces"].as_array().into_iter().flatten();
            traces
                .filter_map(|trace| trace["spanCount"].as_u64())
                .sum::<u64>()
                == sent
        });
    }

    fn years_left(&self, certificate: &str) -> f64 {
        let (_, metrics) = ask(&self.http, "GET /metrics", "user-agent: test");
        let label = format!("certificate=\"{certificate}\"");
        let mut lines = metrics.lines().filter(|line| line.contains(&label));
        let line = lines.find(|line| line.starts_with("spandrel_link_certificate_expiry_seconds"));
        let seconds = line.unwrap().rsplit(' ').next().unwrap();
        seconds.parse::<f64>().unwrap() / YEAR_SECONDS
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The steps of `docs/reference/node.md`. One story, because founding the cluster takes most of its time.
#[test]
fn a_cluster_returns_after_its_certificates_have_expired_and_at_new_addresses() {
    let temporary = tempfile::tempdir().unwrap();
    let home = temporary.path();
    let run = |line: &str| succeeds(&mut command(home, line)).0;
    run("cluster ca init --dir authority");
    run("cluster ca issue --dir authority --host 127.0.0.1 --out first");
    let mut nodes = ["a", "b", "c"].map(|name| Member::new(home, name));
    let mut how = "start".to_owned();
    for node in &mut nodes {
        node.restart(&how, "first");
        node.wait_for_log("first span");
        how = format!("join {}", node.link);
    }
    // The validity begins up to two months before a certificate is issued.
    assert!((4.8..5.0).contains(&nodes[1].years_left("node")));
    assert!((19.8..20.0).contains(&nodes[1].years_left("authority")));
    succeeds(&mut nodes[0].command("replication set 3"));
    assert_eq!(nodes[0].printed("replication show"), "3\n");
    let sent = run(&format!(
        "demo --spans 200 --json --endpoint http://{}",
        nodes[0].grpc
    ));
    let sent = serde_json::from_str::<Value>(&sent).unwrap()["acknowledgedSpans"]
        .as_u64()
        .unwrap();
    nodes[1].wait_for_spans(sent);

    // when all nodes restart with certificates that have expired
    let authority = Authority::open(&home.join("authority")).unwrap();
    let expired = authority.issue(&["127.0.0.1".to_owned()], jiff::civil::date(2015, 1, 1));
    expired.unwrap().write(&home.join("expired")).unwrap();
    nodes.iter_mut().for_each(Member::kill);
    nodes
        .iter_mut()
        .for_each(|node| node.restart("start", "expired"));
    nodes[0].wait_for_log("has expired, so other nodes refuse");
    nodes[0].wait_for_log("waiting for a majority");

    // then new ones bring the cluster back, and the old number of replicas is only noted
    run("cluster ca issue --dir authority --host 127.0.0.1 --out renewed");
    nodes
        .iter_mut()
        .for_each(|node| node.restart("start", "renewed"));
    nodes[2].wait_for_spans(sent);
    nodes[2].wait_for_log("spandrel replication set");

    // and so does a new authority, also if all nodes have moved
    run("cluster ca init --dir second");
    run("cluster ca issue --dir second --host 127.0.0.1 --out replaced");
    drop(nodes);
    let mut nodes = ["a", "b", "c"].map(|name| Member::new(home, name));
    let how = format!(
        "join {}",
        nodes.each_ref().map(|node| &*node.link).join(" ")
    );
    nodes
        .iter_mut()
        .for_each(|node| node.restart(&how, "replaced"));
    nodes[0].wait_for_spans(sent);
}
