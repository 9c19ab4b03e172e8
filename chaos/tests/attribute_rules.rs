//! Attribute rules on a real node: what the commands warn of, and what is stored.

use std::process::{Output, Stdio};

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use spandrel_chaos::http::{Metrics, get};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_test_spans::{encoded, text};
use tokio::process::Command;

const POLICY: &str = "policies:
  - {name: watched, type: string_attribute, key: user.email, values: [ann@example.com]}";
const RULES: &str = "
- {key: user.email, do: keyed_hash}
- {key: http.url, do: {rename: url.full}}
- {key: url.full, do: {mask: 'ticket=[^&]+'}}
- {key: 'exception.*', do: drop, tenants: [shpo]}
- {key: otel.status_description, do: {mask: '\\S+@\\S+'}}";

/// Runs a command, with a file of this text as its last argument.
async fn run(node: &NodeProcess, command: &[&str], file: Option<&str>) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file.yaml");
    std::fs::write(&path, file.unwrap_or_default()).unwrap();
    let addr = format!("http://{}", node.ports().http);
    let mut process = Command::new(node.binary());
    process
        .args(command)
        .args(["--addr", &addr])
        .args(file.map(|_| &path));
    process.stdin(Stdio::null()).output().await.unwrap()
}

/// Runs `spandrel SETTING VERB FILE`, which must succeed, and returns its standard error.
async fn warnings(node: &NodeProcess, command: [&str; 2], file: &str) -> String {
    let output = run(node, &command, Some(file)).await;
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{command:?}: {warnings}");
    warnings
}

fn trace() -> Vec<u8> {
    let span = Span {
        trace_id: vec![0xab; 16],
        span_id: vec![1; 8],
        attributes: vec![
            text("user.email", "ann@example.com"),
            text("http.url", "/orders?ticket=hush&page=3&sig=hush"),
        ],
        status: Some(Status {
            code: 2,
            message: "no member ann@example.com".to_owned(),
        }),
        ..Span::default()
    };
    let resource_spans = ResourceSpans {
        scope_spans: vec![ScopeSpans {
            scope: Some(InstrumentationScope {
                attributes: vec![text("user.email", "cy@example.com")],
                ..InstrumentationScope::default()
            }),
            spans: vec![span],
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    };
    encoded([resource_spans])
}

#[tokio::test]
async fn rules_warn_of_mistakes_and_keep_secrets_out() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--memory=368MiB"], Some(POLICY));
    let node = node.await.unwrap();
    for verb in ["check", "apply"] {
        let said = warnings(&node, ["rules", verb], RULES).await;
        assert!(said.contains("rule 4 is for tenant `shpo`"), "{said}");
        assert!(said.contains("policy reads `user.email`"), "{said}");
        assert_eq!(said.lines().count(), 2, "{said}");
    }
    let said = warnings(&node, ["policy", "apply"], POLICY).await;
    assert!(
        said.contains("`user.email`, which attribute rule 1"),
        "{said}"
    );

    node.exporter()
        .await
        .unwrap()
        .export(trace().into())
        .await
        .unwrap();
    let (id, http) = ("ab".repeat(16), node.ports().http);
    let stored = node
        .client()
        .await
        .unwrap()
        .trace(&id)
        .await
        .unwrap()
        .json();
    assert!(
        !stored.contains("ann@") && !stored.contains("hush"),
        "{stored}"
    );
    assert!(
        stored.contains("/orders?***&page=3&sig=***") && stored.contains("no member ***"),
        "{stored}"
    );
    let metrics = Metrics::read(http).await.unwrap();
    assert_eq!(
        metrics.sum("spandrel_spans_changed_total", "policy_masked"),
        2.0
    );
    for (text, is_found) in [
        ("ann@example.com", true),
        ("user.email%3Dann@example.com", true),
        ("url.full%3Dann@example.com", false),
        ("cy@example.com", true),
        ("bob@example.com", false),
    ] {
        let path = format!("/v1/traces/{id}/find?text={text}");
        let found = get(http, &path, "application/json").await.unwrap().text();
        assert_eq!(
            found.contains("0101010101010101"),
            is_found,
            "{text}: {found}"
        );
    }

    assert_eq!(
        metrics.sum("spandrel_spans_changed_total", "secret_parameter"),
        1.0
    );

    // The output of `rules show` is a file of rules.
    let shown = run(&node, &["rules", "show"], None).await;
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("#   secret_sql: "), "{shown}");
    let tried = run(&node, &["rules", "check", "--recent=9"], Some(&shown)).await;
    let tried = String::from_utf8(tried.stdout).unwrap();
    let is_built_in =
        |row: &str| row.starts_with("built-in secret_parameter") && row.ends_with("url.full");
    assert!(tried.lines().any(is_built_in), "{tried}");

    // A script that had failed left an empty file, and that file removed all rules.
    let refused = run(&node, &["rules", "apply"], Some("# nothing\n")).await;
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(
        !refused.status.success() && said.contains("--i-accept-loss"),
        "{said}"
    );
    let client = node.client().await.unwrap();
    assert!(client.rules().await.unwrap().yaml.contains("user.email"));
    let confirmed = run(&node, &["rules", "apply", "--i-accept-loss"], Some("")).await;
    assert!(confirmed.status.success());
    assert_eq!(warnings(&node, ["rules", "apply"], "").await, "");
}
