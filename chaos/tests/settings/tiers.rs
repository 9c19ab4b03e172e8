//! The manual's recipe for premium tenants on a real node, while tenants join and leave the tier.

use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_api::client::{Client, ClientOptions};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_test_spans::{encoded, without_resource};
use tokio::process::Command;

const MANUAL: &str = include_str!("../../../docs/guides/keep-fewer-traces.md");
/// Spares the test the default wait of ten seconds for each trace.
const QUICKLY: &str = "decision: {idle: 50ms}\n";
/// Longest wait for an answer or a verdict.
const PATIENCE: Duration = Duration::from_secs(60);
const DROPPED: &str = "drop: no policy keeps it";

/// The two files of the recipe: the policy and the tiers.
fn recipe() -> [&'static str; 2] {
    let (_, section) = MANUAL
        .split_once("### More traces of premium tenants")
        .unwrap();
    let mut blocks = section.split("```yaml\n").skip(1);
    [(); 2].map(|()| blocks.next().unwrap().split_once("```").unwrap().0)
}

/// Runs a command, which must succeed, and returns its standard output and standard error.
async fn run(node: &NodeProcess, arguments: &[&str]) -> (String, String) {
    let mut command = Command::new(node.binary());
    command.args(arguments).stdin(Stdio::null());
    command.env("SPANDREL_ADDR", format!("http://{}", node.ports().http));
    let output = command.output().await.unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{arguments:?}: {errors}");
    (String::from_utf8(output.stdout).unwrap(), errors)
}

/// Runs `spandrel SETTING VERB FILE`.
async fn run_on_file(
    node: &NodeProcess,
    [setting, verb]: [&str; 2],
    text: &str,
) -> (String, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    run(node, &[setting, verb, file.path().to_str().unwrap()]).await
}

/// A trace of one span that is not among the sampled 1 %.
fn trace(number: u8, took_ms: u64) -> Span {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let start = (now.as_secs() - 5) * 1_000_000_000;
    Span {
        trace_id: vec![number; 16],
        span_id: vec![1; 8],
        name: "GET /".to_owned(),
        trace_state: "ot=rv:fc000000000000".to_owned(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + took_ms * 1_000_000,
        ..Span::default()
    }
}

/// Sends a trace and returns its decision.
async fn decide(node: &NodeProcess, tenant: &str, span: Span) -> String {
    let number = span.trace_id[0];
    let options = ClientOptions {
        addr: node.ports().otlp_grpc.to_string(),
        tenant: Some(tenant.to_owned()),
        timeout_ms: PATIENCE.as_secs() * 1_000,
    };
    let exporter = Client::connect(options).await.unwrap();
    let request = encoded([without_resource([span])]);
    exporter.export(request.into()).await.unwrap();
    decision(node, tenant, number).await
}

/// Waits until `query trace` shows a decision, and returns its first words, such as `keep by slow`.
async fn decision(node: &NodeProcess, tenant: &str, number: u8) -> String {
    let id = format!("{number:02x}").repeat(16);
    let decided = async {
        loop {
            let (shown, _) = run(node, &["query", "trace", &id, "--tenant", tenant]).await;
            let start = shown.find("keep by ").or_else(|| shown.find("drop: "));
            if let Some(start) = start {
                return shown[start..].split(',').next().unwrap().to_owned();
            }
        }
    };
    tokio::time::timeout(PATIENCE, decided).await.unwrap()
}

/// Checks each rule of the recipe for the premium tenant `shop` and the plain tenant `blog`.
async fn check_rules(node: &NodeProcess) {
    let failed = Span {
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..trace(1, 10)
    };
    let sampled = Span {
        trace_state: "ot=rv:fe000000000000".to_owned(),
        ..trace(2, 10)
    };
    for (span, of_shop, of_blog) in [
        (failed, "keep by errors", "keep by errors"),
        (sampled, "keep by rest", "keep by rest"),
        (trace(3, 1_001), "keep by slow", "keep by slow"),
        (trace(4, 301), "keep by premium", DROPPED),
        (trace(5, 299), DROPPED, DROPPED),
    ] {
        assert_eq!(decide(node, "shop", span.clone()).await, of_shop);
        assert_eq!(decide(node, "blog", span).await, of_blog);
    }
}

#[tokio::test]
async fn the_recipe_for_premium_tenants_follows_their_tier() {
    let _turn = crate::turn::beside_others().await;
    let mut node = NodeProcess::start(&["--memory=368MiB"], None)
        .await
        .unwrap();
    let [policy, tiers] = recipe();
    let (checked, _) = run_on_file(&node, ["policy", "check"], policy).await;
    let described =
        r#"premium: keep when its tenant is of tier "premium", and it took at least 300 ms"#;
    assert!(checked.contains(described), "{checked}");
    let (changes, _) = run_on_file(&node, ["tenant", "apply"], tiers).await;
    assert!(changes.contains("tier premium (new)"), "{changes}");
    run(&node, &["tenant", "create", "blog"]).await;
    let applied = run_on_file(&node, ["policy", "apply"], &format!("{QUICKLY}{policy}")).await;
    assert_eq!(
        applied,
        ("in force as version 2\n".to_owned(), String::new())
    );
    check_rules(&node).await;

    run(&node, &["tenant", "create", "bank"]).await;
    run(&node, &["tenant", "set", "bank", "tier=premium"]).await;
    run(&node, &["tenant", "set", "blog", "tier=premium"]).await;
    run(&node, &["tenant", "unset", "shop", "tier"]).await;
    for number in [6, 7] {
        assert_eq!(
            decide(&node, "bank", trace(number, 301)).await,
            "keep by premium"
        );
        assert_eq!(decide(&node, "shop", trace(number, 301)).await, DROPPED);
        // Neither the change nor the replay after a crash alters an earlier verdict.
        assert_eq!(decision(&node, "shop", 4).await, "keep by premium");
        assert_eq!(decision(&node, "blog", 4).await, DROPPED);
        if number == 6 {
            node.kill().unwrap();
            node.restart().await.unwrap();
        }
    }
    let (shown, _) = run(&node, &["policy", "show"]).await;
    assert!(shown.starts_with("# version 2\n"), "{shown}");
}

#[tokio::test]
async fn a_tier_that_does_not_exist_is_warned_of() {
    let _turn = crate::turn::beside_others().await;
    let [policy, tiers] = recipe();
    let node = NodeProcess::start(&["--memory=368MiB"], Some(policy))
        .await
        .unwrap();
    assert!(node.log().contains("tier `premium`, which does not exist"));

    run_on_file(&node, ["tenant", "apply"], tiers).await;
    let misspelt = policy.replace("[premium]", "[premum]")
        + "priorities: {tiers: {premium: high, default: normal, fre: low}}\n";
    let (_, warnings) = run_on_file(&node, ["policy", "apply"], &misspelt).await;
    assert!(warnings.contains("tier `premum`, which"), "{warnings}");
    assert!(warnings.contains("tier `fre`, which"), "{warnings}");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
}
