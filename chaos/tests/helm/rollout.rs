//! The job that replaces the pods: when the chart has it, and which step it chooses. `.ci/long kubernetes` runs it
//! against an API server.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::chart::{DEPLOY, Helm, find, items, text};

#[test]
fn the_job_replaces_the_pods_unless_the_values_forbid_it() {
    let Some(helm) = Helm::find() else { return };
    for (values, strategy, has_job) in [
        (json!({}), "OnDelete", true),
        // `--reuse-values` passes those of an earlier chart, which may lack these.
        (
            json!({"rollout": null, "helperResources": null, "rolloutSeconds": null, "tls": null}),
            "OnDelete",
            true,
        ),
        (json!({"maintenance": true}), "OnDelete", false),
        (json!({"rollout": "manual"}), "OnDelete", false),
        (json!({"rollout": "kubernetes"}), "RollingUpdate", false),
    ] {
        let objects = helm.render(&values);
        let found = &objects.spec("StatefulSet")["updateStrategy"]["type"];
        assert_eq!(found, strategy, "{values}");
        for kind in ["Job", "Role"] {
            let has_one = objects.0.iter().any(|object| object["kind"] == kind);
            assert_eq!(has_one, has_job, "{values}");
        }
    }

    let objects = helm.render(&json!({"podLabels": {"app.kubernetes.io/name": "spandrel"}}));
    let job = &objects.spec("Job")["template"];
    // It would else count as a node, and get spans.
    let name = &job["metadata"]["labels"]["app.kubernetes.io/name"];
    assert_eq!(name, "spandrel-rollout");
    let files = &job["spec"]["volumes"][0]["configMap"]["name"];
    let files = &objects.named("ConfigMap", files)["data"];
    let script = text(&items(&job["spec"]["containers"][0]["command"])[1]);
    let script = text(&files[script.rsplit('/').next().unwrap()]);
    assert!(script.contains("/next-step.jq") && files["next-step.jq"].is_string());
}

/// With `helm template | kubectl apply` the job had one name, and so ran only once. Under Argo CD it waited without end.
#[test]
fn the_job_has_a_deadline_and_a_name_for_each_change() {
    let Some(helm) = Helm::find() else { return };
    let changes = [
        json!({}),
        json!({"image": {"tag": "new"}}),
        json!({"settings": {"retention": "9d"}}),
        json!({"rolloutSeconds": 60}),
    ];
    let jobs = changes.map(|values| {
        let mut objects = helm.render(&values).0.into_iter();
        objects.find(|object| object["kind"] == "Job").unwrap()
    });
    let names = jobs.iter().map(|job| text(&job["metadata"]["name"]));
    assert_eq!(BTreeSet::from_iter(names).len(), jobs.len());
    let deadlines = jobs
        .each_ref()
        .map(|job| job["spec"]["activeDeadlineSeconds"].as_u64().unwrap());
    assert_eq!(deadlines, [2_700, 2_700, 2_700, 60]);
    // An installation without settings does not wait for its pods, which may wait for their Secret.
    let hooks = jobs
        .each_ref()
        .map(|job| text(&job["metadata"]["annotations"]["helm.sh/hook"]).contains("post-install"));
    assert_eq!(hooks, [false, false, true, false]);
}

#[test]
fn no_step_stops_a_second_pod() {
    let Some(jq) = find("jq") else { return };
    for (before, pods, expected) in [
        ("down", "old old old", "up evict s-2"),
        ("up", "old old new", "up evict s-1"),
        ("up", "new new new", "up done"),
        ("up", "new new new:starting", "up settle for s-2"),
        ("up", "old old new:fresh", "up wait until all pods"),
        ("up", "old old new:starting", "up wait for s-2"),
        ("up", "old old old:stopping", "up wait for s-2"),
        ("down", "absent old old", "up wait for s-0"),
        // The rolling update of Kubernetes stopped pod 2 in these three cases.
        ("down", "new:broken old old", "up wait for s-0"),
        ("down", "old:broken old old", "up delete s-0"),
        ("down", "new old:starting old", "up delete s-1"),
        // Pod 0 may come back by itself, and the new template has not yet shown that it works.
        ("up", "old:broken old new:starting", "up wait for s-0, s-2"),
        (
            "up",
            "old:starting old:starting old",
            "up wait for s-0, s-1",
        ),
        ("up", "old:broken old:starting old", "up delete s-0"),
        // Without a majority the first new pod would never get ready.
        (
            "down",
            "old:starting old:broken new:starting",
            "down delete s-1",
        ),
        ("down", "new:broken old old:broken", "down delete s-2"),
        (
            "down",
            "new:broken old new:starting",
            "down wait for s-0, s-2",
        ),
    ] {
        let step = next_step(&jq, before, pods, false);
        assert!(step.starts_with(expected), "{before}, {pods}: {step}");
    }
}

#[test]
fn all_pods_are_replaced_once_a_new_one_speaks_another_protocol() {
    let Some(jq) = find("jq") else { return };
    for (pods, expected) in [
        ("old old new:starting", "up delete s-1"),
        ("old old:stopping new:starting", "up delete s-0"),
        ("old:stopping absent new:starting", "up wait for s-0"),
    ] {
        let step = next_step(&jq, "up", pods, true);
        assert!(step.starts_with(expected), "{pods}: {step}");
    }
}

/// Each word is a pod: its template, and its state unless it has been ready for long.
fn next_step(jq: &Path, before: &str, pods: &str, is_held: bool) -> String {
    let words: Vec<_> = pods.split(' ').collect();
    let is_available = |word: &&&str| ["old", "new"].contains(word);
    let set = json!({
        "metadata": {"name": "s", "generation": 2},
        "spec": {"replicas": words.len()},
        "status": {"observedGeneration": 2, "updateRevision": "new", "availableReplicas": words.iter().filter(is_available).count()},
    });
    let present = words
        .iter()
        .enumerate()
        .filter(|(_, word)| **word != "absent");
    let list = json!({"items": Vec::from_iter(present.map(|(ordinal, word)| pod(ordinal, word)))});
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input, format!("{set}\n{list}\n")).unwrap();
    let mut command = Command::new(jq);
    command.args(["--argjson", "held", &is_held.to_string()]);
    command.args(["--raw-output", "--arg", "before", before, "--from-file"]);
    command.arg(format!("{DEPLOY}/pod/next-step.jq"));
    let output = command.arg(input.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn pod(ordinal: usize, word: &str) -> Value {
    let (revision, state) = word.split_once(':').unwrap_or((word, "ready"));
    let is_ready = !["starting", "broken"].contains(&state);
    let container = if state == "broken" {
        "waiting"
    } else {
        "running"
    };
    json!({
        "metadata": {
            "name": format!("s-{ordinal}"), "uid": "1", "labels": {"controller-revision-hash": revision},
            "deletionTimestamp": (state == "stopping").then_some("2020-01-01T00:00:00Z"),
        },
        "status": {
            "conditions": [{"type": "Ready", "status": if is_ready { "True" } else { "False" }}],
            "containerStatuses": [{"name": "spandrel", "state": {container: {}}}],
        },
    })
}
