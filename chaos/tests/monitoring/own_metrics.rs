//! The metrics of decisions, indexes, write errors and attributes, read from a real node through HTTP.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use spandrel_chaos::http::Metrics;
use spandrel_chaos::limits::DECIDED_DEADLINE;
use spandrel_chaos::node_process::{DiskKind, MachineOptions, NodeOptions, NodeProcess, Role};
use spandrel_chaos::observe::wait_until;
use spandrel_test_spans::{encoded, int, of_resource, text};

use super::{export, failed, root, tell, trace_id};

const DELAY: &str = "spandrel_decision_delay_seconds";
const LAG: &str = "spandrel_index_lag_seconds";
const WRITE_ERRORS: &str = "spandrel_storage_write_errors_total";
const SMALL: [&str; 2] = ["--keep-all", "--shards=4"];

async fn metrics(node: &NodeProcess) -> Metrics {
    Metrics::read(node.ports().http).await.unwrap()
}

/// The first metrics that satisfy a condition.
async fn metrics_with(node: &NodeProcess, what: &str, holds: impl Fn(&Metrics) -> bool) -> Metrics {
    let mut last = None;
    let check = async || Ok(holds(last.insert(metrics(node).await)));
    let waited = wait_until(what, DECIDED_DEADLINE, check).await;
    assert!(waited.is_ok(), "{waited:?}: {last:?}");
    last.unwrap()
}

/// Sends kept traces, and waits until their verdicts are durable.
async fn keep(node: &NodeProcess, request: Vec<u8>, traces: f64) {
    let exporter = node.exporter().await.unwrap();
    exporter.export(request.into()).await.unwrap();
    let decided = |metrics: &Metrics| metrics.sum("spandrel_traces_decided_total", "keep");
    metrics_with(node, "the verdicts", |metrics| decided(metrics) >= traces).await;
}

#[tokio::test]
async fn the_delay_of_a_decision_includes_the_time_before_a_restart() {
    let _turn = crate::turn::beside_others().await;
    let policy = "
decision: {idle: 1h, max_age: 1h}
policies: [{name: errors, type: status_code, status_codes: [ERROR]}]";
    let mut node = NodeProcess::start(&["--shards=4"], Some(policy))
        .await
        .unwrap();
    let traces = [1, 2].map(|trace| root(trace, Vec::new()));
    export(&node, traces).await.unwrap();
    let oldest = |metrics: &Metrics| metrics.sum("spandrel_oldest_open_trace_seconds", "");
    let before = metrics_with(&node, "an old trace", |metrics| oldest(metrics) > 2.0).await;
    assert_eq!(
        before.sum("spandrel_decision_wait_seconds", "max_age"),
        3_600.0
    );

    node.kill().unwrap();
    node.restart().await.unwrap();
    let error = Span {
        span_id: vec![2; 8],
        ..failed(root(1, Vec::new()))
    };
    export(&node, [error]).await.unwrap();
    let client = node.client().await.unwrap();
    client.promote(&trace_id(2)).await.unwrap();

    let after = metrics_with(&node, "both verdicts", |metrics| {
        metrics.sum("spandrel_traces_decided_total", "") == 2.0 && oldest(metrics) == 0.0
    });
    let after = after.await;
    assert_eq!(after.sum(&format!("{DELAY}_count"), ""), 1.0);
    assert!(after.sum(&format!("{DELAY}_sum"), "early_keep") > oldest(&before));
    assert_eq!(after.sum(&format!("{DELAY}_bucket"), "le=\"7200\""), 1.0);
}

#[tokio::test]
async fn an_index_that_cannot_be_written_lags_until_it_can() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&SMALL, None).await.unwrap();
    let idle = metrics_with(&node, "the lag", |metrics| metrics.has(LAG)).await;
    assert_eq!((idle.sum(LAG, ""), idle.sum(WRITE_ERRORS, "")), (0.0, 0.0));
    assert!(idle.has(WRITE_ERRORS));
    // A file takes the place of the index's folder.
    let folder = node.data_dir().join("index");
    std::fs::remove_dir(&folder).unwrap();
    std::fs::write(&folder, "").unwrap();
    keep(
        &node,
        encoded([of_resource(Vec::new(), [root(1, Vec::new())])]),
        1.0,
    )
    .await;
    let client = node.client().await.unwrap();
    assert!(client.flush().await.is_err());

    let stuck = metrics_with(&node, "a growing lag", |metrics| {
        metrics.sum(LAG, "search") > 2.0 && metrics.sum(LAG, "values") == 0.0
    });
    let stuck = stuck.await;
    assert!(stuck.sum(WRITE_ERRORS, "store=\"index\"") >= 1.0);
    assert_eq!(stuck.sum(WRITE_ERRORS, "store=\"journal\""), 0.0);

    std::fs::remove_file(&folder).unwrap();
    std::fs::create_dir(&folder).unwrap();
    client.flush().await.unwrap();
    metrics_with(&node, "no lag", |metrics| metrics.sum(LAG, "") == 0.0).await;
}

/// Fills the disk, sends spans until that stops the node, and starts it again with room.
async fn fail_journal(node: &mut NodeProcess) {
    node.disk().unwrap().fill(0).unwrap();
    let mut trace = 0;
    let has_ended = async || {
        let traces = trace..trace + 2_000;
        trace = traces.end;
        let _ = export(node, traces.map(|trace| root(trace, Vec::new()))).await;
        node.has_ended()
    };
    let ended = wait_until("the end of the node", DECIDED_DEADLINE, has_ended);
    ended.await.unwrap();
    node.disk().unwrap().clear().unwrap();
    node.restart().await.unwrap();
}

/// The tests of `CountedDisk` show the same on a simulated disk, also where no disk may be mounted.
#[tokio::test]
async fn a_write_error_that_stops_the_node_is_counted_after_its_restart() {
    let _turn = crate::turn::beside_others().await;
    let started = NodeProcess::start_as(NodeOptions {
        role: Role::First,
        arguments: &["--shards=4", "--disk-reserve=0B"],
        policy: None,
        proxy: None,
        machine: MachineOptions {
            disk: DiskKind::Small,
            ..MachineOptions::default()
        },
    });
    let mut node = match started.await {
        Err(error) if error.to_string().contains("may not mount") => {
            return tell(&format!("a full disk cannot be tested: {error}\n"));
        }
        started => started.unwrap(),
    };
    let mut errors = 0.0;
    for _ in 0..2 {
        fail_journal(&mut node).await;
        let before = errors;
        errors = metrics(&node).await.sum(WRITE_ERRORS, "journal");
        assert!(errors > before, "{errors} after {before}");
    }
    node.stop().await.unwrap();
    node.restart().await.unwrap();
    assert_eq!(metrics(&node).await.sum(WRITE_ERRORS, "journal"), errors);
}

/// The metrics of a new node that has stored three attributes with 500 values each; `None` if an hour has ended meanwhile,
/// so that it began to count anew.
async fn metrics_of_many_values() -> Option<Metrics> {
    let hour = || spandrel_api::time::now().0 / 3_600_000_000_000;
    let began = hour();
    let node = NodeProcess::start(&SMALL, None).await.unwrap();
    let client = node.client().await.unwrap();
    // Keys that contain an id come first, and are more than are watched.
    let carts = (1..=1_500).map(|trace| root(trace, vec![int(&format!("cart.{trace}"), 1)]));
    keep(&node, encoded([of_resource(Vec::new(), carts)]), 1_500.0).await;
    client.flush().await.unwrap();
    let rule = "- {key: message.id, do: no_index}";
    client.apply_rules(rule.to_owned()).await.unwrap();
    let orders = (2_000..2_500).map(|trace| {
        let event = Event {
            attributes: vec![text("message.id", format!("m{trace}"))],
            ..Event::default()
        };
        let span = Span {
            events: vec![event],
            ..root(trace, vec![int("order.id", trace)])
        };
        of_resource(vec![int("process.pid", trace)], [span])
    });
    keep(&node, encoded(orders), 2_000.0).await;
    client.flush().await.unwrap();

    let metrics = metrics(&node).await;
    (hour() == began).then_some(metrics)
}

#[tokio::test]
async fn the_attributes_with_the_most_values_are_named_wherever_they_are() {
    let _turn = crate::turn::beside_others().await;
    let metrics = loop {
        if let Some(metrics) = metrics_of_many_values().await {
            break metrics;
        }
    };
    let values = |labels: &str| metrics.sum("spandrel_attribute_values", labels);
    for (key, indexed) in [
        ("order.id", true),
        ("message.id", false),
        ("process.pid", true),
    ] {
        let found = values(&format!(
            "tenant=\"default\",key=\"{key}\",indexed=\"{indexed}\""
        ));
        assert!((440.0..560.0).contains(&found), "{key}: {found}");
    }
    assert_eq!(values("cart."), 18.0, "the former 20 have not all stayed");
    assert!(metrics.sum("spandrel_attribute_keys_not_counted", "") > 0.0);
}
