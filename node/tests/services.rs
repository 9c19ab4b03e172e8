//! `spandrel query statistics` and `spandrel query map` on the demo's traffic.

use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::Value;
use spandrel_api::client::{Client, ClientOptions};
use spandrel_test_spans::{encoded, of_service};

use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, fails, succeeds};

#[tokio::test]
async fn the_commands_show_the_counts_of_the_demo() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let run = |line: &str| succeeds(&mut node.command(home.path(), line)).0;
    assert!(run("query statistics").starts_with("no spans were counted"));
    let traffic = "--spans 500 --rate 0 --seed 1 --grouping trace";
    run(&format!(
        "demo --endpoint http://{} {traffic}",
        node.otlp[0]
    ));

    let options = ClientOptions {
        addr: node.http.clone(),
        timeout_ms: 60_000,
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    client.flush().await.unwrap();

    // An edge to a database is counted with its span, so it does not wait for the end of its trace.
    let has_arrived = (0..MOST_POLLS).any(|poll| {
        std::thread::sleep(POLL_INTERVAL * u32::from(poll > 0));
        run("query map --service auth-service").contains("database:redis/sessions")
    });
    assert!(has_arrived);
    let map: Value = serde_json::from_str(&run("query map --last 15m --json")).unwrap();
    assert!(map["nodes"][0]["column"] == 0 && map["edges"][0]["calls"].as_u64() > Some(0));

    let table = run("query statistics --service api-gateway --kind entry --by kind,version");
    let words = |line: usize| Vec::from_iter(table.lines().nth(line).unwrap().split_whitespace());
    assert_eq!(words(0)[..4], ["SERVICE", "KIND", "VERSION", "CALLS"]);
    assert_eq!(words(1)[..2], ["api-gateway", "server"]);
    assert!(table.contains("\ncomplete from "), "{table}");
    assert!(run("query statistics --limit 1").contains("raise --limit"));
    let refused = fails(&mut node.command(home.path(), "query statistics --by colour"));
    assert!(refused.contains("operation, kind, version"), "{refused}");
}

/// The demo mixed its made-up shop into the traces and statistics of a real cluster.
#[tokio::test]
async fn the_demo_refuses_a_tenant_with_real_spans() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let demo = |flags: &str| {
        let endpoint = &node.otlp[0];
        let line = format!("demo --endpoint http://{endpoint} --spans 10 --rate 0{flags}");
        node.command(home.path(), &line)
    };
    for _ in 0..2 {
        let (_, warnings) = succeeds(&mut demo(""));
        assert!(!warnings.contains("real spans"), "{warnings}");
    }

    let options = ClientOptions {
        addr: node.otlp[0].clone(),
        timeout_ms: 60_000,
        ..ClientOptions::default()
    };
    let now = spandrel_api::time::now().0;
    let span = Span {
        trace_id: vec![1; 16],
        span_id: vec![1; 8],
        name: "GET /".to_owned(),
        start_time_unix_nano: now - 1_000,
        end_time_unix_nano: now,
        ..Span::default()
    };
    let request = encoded([of_service("billing", [span])]);
    let exporter = Client::connect(options).await.unwrap();
    exporter.export(request.into()).await.unwrap();

    assert!(fails(&mut demo("")).contains("--beside-real-spans"));
    succeeds(&mut demo(" --beside-real-spans"));
    succeeds(&mut node.command(home.path(), "tenant create trial"));
    succeeds(&mut demo(" --tenant trial"));
}
