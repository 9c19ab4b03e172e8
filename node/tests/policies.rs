//! `spandrel policy` with files from other sources.

use std::process::{Command, Output};

/// Runs a policy command on a file with this text.
fn run(command: &str, text: &str) -> Output {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), text).expect("it can be written");
    Command::new(env!("CARGO_BIN_EXE_spandrel"))
        .args(["policy", command])
        .arg(file.path())
        .output()
        .expect("the program runs")
}

const CONFIG_MAP: &str = "\
apiVersion: v1
kind: ConfigMap
data:
  relay: |
    receivers: {otlp: {protocols: {grpc: {endpoint: \"${env:MY_POD_IP}:4317\"}}}}
    processors:
      tail_sampling:
        policies:
          - name: users
            type: string_attribute
            string_attribute: {key: http.route, values: ['^/users/{id}$$'], enabled_regex_matching: true}
          - name: limited
            type: rate_limiting
            rate_limiting: {spans_per_second: 35}
";

#[test]
fn a_collectors_file_is_imported_and_not_applied() {
    let imported = run("import", CONFIG_MAP);
    let errors = String::from_utf8_lossy(&imported.stderr);
    assert!(imported.status.success(), "{errors}");
    assert_eq!(errors, "", "nothing is lost");
    let policy = String::from_utf8_lossy(&imported.stdout);
    for line in [
        r#"values: ["^/users/\\{id}$"]"#,
        "burst_capacity: 70",
        "idle: 30s",
    ] {
        assert!(policy.contains(line), "{line}: {policy}");
    }
    assert!(run("check", &policy).status.success(), "{policy}");

    let applied = run("apply", CONFIG_MAP);
    assert!(!applied.status.success());
    let errors = String::from_utf8_lossy(&applied.stderr);
    assert!(errors.contains("`spandrel policy import FILE`"), "{errors}");
}

#[test]
fn a_policy_that_keeps_nothing_is_refused() {
    let policy = "policies: [{name: probes, type: drop, drop_sub_policy: [{type: trace_flags}]}]";
    let applied = run("apply", policy);
    assert!(!applied.status.success());
    let errors = String::from_utf8_lossy(&applied.stderr);
    assert!(errors.contains("type: always_sample"), "{errors}");
}

/// Comparing by value lets a policy drop traces that it kept before, so its author is told.
#[test]
fn policies_that_decide_differently_by_value_are_named() {
    let collector = "\
tail_sampling:
  policies:
    - {name: failed, type: numeric_attribute, numeric_attribute: {key: code, min_value: 500, max_value: 599}}
    - {name: slow, type: latency, latency: {threshold_ms: 500}}
    - name: noise
      type: drop
      drop: {drop_sub_policy: [{name: probe, type: boolean_attribute, boolean_attribute: {key: probe, value: true}}]}
";
    let imported = run("import", collector);
    let notes = String::from_utf8_lossy(&imported.stderr);
    assert!(notes.contains("`failed` can keep more"), "{notes}");
    assert!(notes.contains("`noise` can drop more"), "{notes}");
    assert!(!notes.contains("`slow`"), "{notes}");

    let checked = run("check", &String::from_utf8_lossy(&imported.stdout));
    let notes = String::from_utf8_lossy(&checked.stderr);
    assert!(checked.status.success(), "{notes}");
    assert!(notes.contains("`noise` can drop more"), "{notes}");
    assert_eq!(notes.lines().count(), 1, "{notes}");
}
