//! The Helm chart of `docs/deploy`: its objects, and real nodes with its commands and environment.

mod chart;
mod pods;
mod rollout;

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::{Value, json};
use spandrel_chaos::http;

use self::chart::{DEPLOY, Helm, items, text};
use self::pods::{ENTRYPOINT, Pods};

const STATUS: &str = "spandrel node status";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn read(file: &str) -> String {
    std::fs::read_to_string(format!("{DEPLOY}/{file}")).unwrap()
}

#[test]
fn the_objects_fit_the_image_and_each_other() {
    let Some(helm) = Helm::find() else { return };
    let values = json!({
        "monitoring": {"podMonitor": true, "alerts": true, "dashboard": true},
        "volume": {"size": "1Ti", "storageClass": "fast"},
        "cold": {"credentialsSecretName": "store"},
        "networkPolicy": {"clients": []},
    });
    helm.run(&["lint", "--strict"], &values).unwrap();
    let objects = helm.render(&values);
    // Nothing is random or depends on the revision, so Argo CD and an upgrade render the same.
    let rendered = |flag| helm.run(&["template", "traces", flag], &values).unwrap();
    assert_eq!(rendered("--is-upgrade=false"), rendered("--is-upgrade"));

    let (set, node) = (objects.spec("StatefulSet"), &objects.pod()["containers"][0]);
    // A pod is ready only once a majority runs, so pods that start in order wait for ever after all were gone.
    assert_eq!(set["podManagementPolicy"], "Parallel");
    let names = &objects.named("Service", &set["serviceName"])["spec"];
    assert_eq!(names["publishNotReadyAddresses"], true);
    let labels = &set["template"]["metadata"]["labels"];
    assert_eq!(names["selector"], *labels);
    for kind in ["StatefulSet", "PodDisruptionBudget", "PodMonitor"] {
        assert_eq!(objects.spec(kind)["selector"]["matchLabels"], *labels);
    }
    assert_eq!(objects.spec("PodDisruptionBudget")["maxUnavailable"], 1);
    // A rule without senders would admit everybody.
    assert_eq!(items(&objects.spec("NetworkPolicy")["ingress"]).len(), 2);

    assert_eq!(
        node["image"],
        concat!("spandrel:", env!("CARGO_PKG_VERSION"))
    );
    assert!(read("Dockerfile").contains(&format!("entrypoint.sh {ENTRYPOINT}\n")));
    let variables = items(&node["env"]).iter();
    let listeners = variables.filter(|one| one["value"].to_string().starts_with("\"[::]:"));
    assert_eq!(listeners.count(), 4);
    assert_eq!(node["envFrom"][1]["secretRef"]["name"], "store");
    let claim = &set["volumeClaimTemplates"][0]["spec"];
    assert_eq!(claim["storageClassName"], "fast");
    assert_eq!(claim["resources"]["requests"]["storage"], "1Ti");

    let alerts: Value = serde_saphyr::from_str(&read("monitoring/alerts.yaml")).unwrap();
    assert_eq!(*objects.spec("PrometheusRule"), alerts);
    let dashboard = objects.named("ConfigMap", &json!("traces-spandrel-dashboard"));
    let dashboard = text(&dashboard["data"]["spandrel.json"]);
    assert_eq!(dashboard, read("monitoring/grafana.json"));
}

#[test]
fn misspelt_values_are_refused() {
    let Some(helm) = Helm::find() else { return };
    let defaults: Value = serde_saphyr::from_str(&read("values.yaml")).unwrap();
    // These maps are those of Kubernetes, and take any key.
    let open = [
        "nodeSelector",
        "podAnnotations",
        "podLabels",
        "podSecurityContext",
    ];
    let mut values = json!({"replicaCount": 3});
    let mut expected = vec!["replicaCount".to_owned()];
    for (section, default) in defaults.as_object().unwrap() {
        if default.is_object() && !open.contains(&section.as_str()) {
            let key = format!("misspelt_in_{section}");
            values[section] = json!({&key: "1"});
            expected.push(key);
        }
    }
    values["founding"]["shards"] = json!(100);
    values["cold"]["after"] = json!("3 days");
    expected.extend(["shards", "after"].map(str::to_owned));
    let refused = helm.run(&["template", "traces"], &values).unwrap_err();
    for key in expected {
        assert!(refused.contains(&key), "{key}: {refused}");
    }
}

#[test]
fn values_reach_the_pods() {
    let Some(helm) = Helm::find() else { return };
    let objects = helm.render(&json!({
        "enabled": true,
        "image": {"tag": 1_234_567},
        "zones": true,
        "serviceAccount": {"annotations": {"azure.workload.identity/client-id": "1"}},
    }));
    let (set, pod) = (objects.spec("StatefulSet"), objects.pod());
    let (node, settings) = (&pod["containers"][0], &pod["containers"][1]);
    assert_eq!(node["image"], "spandrel:1234567");
    let labels = &set["template"]["metadata"]["labels"];
    assert_eq!(labels["azure.workload.identity/use"], "true");
    let mut variables = items(&node["env"]).iter();
    let zone = variables.find(|one| one["name"] == "SPANDREL_ZONE");
    let key = text(&pod["topologySpreadConstraints"][0]["topologyKey"]);
    let source = &zone.unwrap()["valueFrom"]["fieldRef"]["fieldPath"];
    assert_eq!(*source, format!("metadata.labels['{key}']"));
    // A quota on the limits refuses a pod if one of its containers has none.
    assert!(settings["resources"]["limits"]["cpu"].is_string());
    let claim = &set["volumeClaimTemplates"][0];
    assert_eq!(claim["apiVersion"], "v1");
    assert_eq!(claim["kind"], "PersistentVolumeClaim");

    let mut variables = items(&node["env"]).iter();
    let cores = variables.find(|one| one["name"] == "SPANDREL_CORES");
    assert_eq!(
        cores.unwrap()["valueFrom"]["resourceFieldRef"]["resource"],
        "requests.cpu"
    );
    let unbounded = helm.render(&json!({"resources": null}));
    assert!(!unbounded.pod().to_string().contains("SPANDREL_CORES"));

    let without_store = json!({"founding": {"fromCold": true}});
    let refused = helm.run(&["template", "traces"], &without_store);
    assert!(refused.unwrap_err().contains("needs the store in cold.url"));
}

#[test]
fn a_certificate_for_clients_reaches_the_nodes_the_probe_and_prometheus() {
    let Some(helm) = Helm::find() else { return };
    let values = json!({"tls": {"secretName": "traces-tls"}, "monitoring": {"podMonitor": true}});
    let objects = helm.render(&values);
    let (pod, node) = (objects.pod(), &objects.pod()["containers"][0]);
    let named = |list: &Value, name: &str| {
        items(list)
            .iter()
            .find(|one| one["name"] == name)
            .unwrap()
            .clone()
    };
    assert_eq!(
        named(&pod["volumes"], "client-tls")["secret"]["secretName"],
        "traces-tls"
    );
    let mount = named(&node["volumeMounts"], "client-tls");
    for (variable, file) in [
        ("SPANDREL_TLS_CERT", "tls.crt"),
        ("SPANDREL_TLS_KEY", "tls.key"),
    ] {
        let path = format!("{}/{file}", text(&mount["mountPath"]));
        assert_eq!(named(&node["env"], variable)["value"], path);
    }
    assert_eq!(node["readinessProbe"]["httpGet"]["scheme"], "HTTPS");
    let endpoint = &objects.spec("PodMonitor")["podMetricsEndpoints"][0];
    assert_eq!(endpoint["scheme"], "https");
    assert_eq!(
        endpoint["tlsConfig"]["serverName"],
        "traces-spandrel.default.svc"
    );

    for (values, is_clear) in [(values, false), (json!({"tls": null}), true)] {
        let notes = helm
            .run(&["install", "traces", "--dry-run=client"], &values)
            .unwrap();
        assert_eq!(notes.contains("network in the clear"), is_clear);
    }
}

#[tokio::test]
async fn older_values_shorten_no_retention_and_the_log_tells_the_job() {
    let Some(helm) = Helm::find() else { return };
    let render = |retention: &str| {
        helm.render(&json!({
            "replicas": 1,
            "founding": {"shards": 4},
            "node": {"diskReserve": "0B"},
            "settings": {"retention": retention, "tenants": format!("tenants: {{shop: {{retention: {retention}}}}}")},
        }))
    };
    let verdict = async |pods: &Pods, outcome: &str| {
        let files = pods
            .objects
            .named("ConfigMap", &json!("traces-spandrel-files"));
        let line = format!("settings {} are {outcome}", text(&files["data"]["version"]));
        pods.until(&line, async || pods.log(0, "settings").contains(&line))
            .await;
    };
    let mut pods = Pods::new(render("9d"), 1);
    pods.start(0);
    verdict(&pods, "applied").await;
    pods.objects = render("8d");
    pods.write_volumes(0);
    verdict(&pods, "refused").await;
    for line in ["spandrel retention show", "spandrel tenant export"] {
        pods.until_printed(0, line, "9d").await;
    }
}

/// Real nodes catch up too fast to be seen, so a script prints the status in their place.
#[test]
fn the_startup_probe_waits_for_a_node_that_catches_up() {
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("spandrel");
    // Written by another process: a thread of this one that forks meanwhile would keep the file busy.
    let write = "printf '#!/bin/sh\\necho \"$STATUS\"\\n' >\"$0\"";
    let written = Command::new("sh")
        .args(["-c", write])
        .arg(&program)
        .status();
    assert!(written.unwrap().success());
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    let token = std::fs::File::create(directory.path().join("local.token")).unwrap();
    let passes = |other: &str, joining: u8, replicas: &str| {
        let status = format!(
            "1  up  leader  a:7200  0.2.0  2  here  0  9  {joining}\n2  {other}  voter  b:7200  0.2.0  1  5 ms ago  9  9  0\n{replicas}"
        );
        let path = std::env::var("PATH").unwrap();
        let mut probe = Command::new("sh");
        probe.arg(format!("{DEPLOY}/pod/caught-up.sh"));
        probe.env("PATH", format!("{}:{path}", directory.path().display()));
        probe.env("SPANDREL_DATA_DIR", directory.path());
        let output = probe.env("STATUS", status).output();
        output.unwrap().status.success()
    };
    let lacking = "UNDER-REPLICATED";
    assert!(passes("up", 0, "replicas    all 64 shards have 2"));
    assert!(!passes("up", 5, lacking) && !passes("up", 0, lacking));
    assert!(!passes("down", 5, lacking) && passes("down", 0, lacking));
    token.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(passes("up", 5, lacking));
}

#[tokio::test]
async fn pods_found_one_cluster_come_back_and_grow() {
    let Some(helm) = Helm::find() else { return };
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let mut values = json!({
        "founding": {"shards": 4},
        "node": {"diskReserve": "0B"},
        "cold": {"url": url},
        "settings": {
            "retention": "3d",
            "policy": "policies: [{name: from-values, type: always_sample}]",
            "rules": "- {key: user.email, do: drop}",
            "tenants": "tenants:\n  shop: {queries: 32}\n",
        },
    });
    let mut pods = Pods::new(helm.render(&values), 4);
    let cluster = from_nothing(&mut pods).await;
    for (line, wanted) in [
        ("spandrel cold status", url.as_str()),
        ("spandrel retention show", "3d"),
        ("spandrel tenant list", "shop"),
        ("spandrel rules show", "user.email"),
        ("spandrel policy show", "from-values"),
    ] {
        pods.until_printed(1, line, wanted).await;
    }
    send_a_trace(&pods, 1).await;

    // After all were gone.
    pods.kill_all();
    (0..3).for_each(|pod| pods.start(pod));
    all_serve(&pods, 3, &cluster).await;
    let fetch = format!("spandrel query trace {TRACE}");
    pods.until_printed(2, &fetch, "first span").await;

    // With one more, and another setting. The other pods go on running.
    values["replicas"] = json!(4);
    values["settings"]["retention"] = json!("9d");
    let upgraded = helm.render(&values);
    let template = |objects: &chart::Objects| objects.spec("StatefulSet")["template"].clone();
    assert_eq!(template(&upgraded), template(&pods.objects));
    pods.objects = upgraded;
    pods.write_volumes(0);
    pods.start(3);
    all_serve(&pods, 4, &cluster).await;
    pods.until_printed(3, &fetch, "first span").await;
    pods.until_printed(3, "spandrel retention show", "9d").await;

    after_pod_0_has_lost_its_volume(&mut pods, &cluster).await;
}

#[tokio::test]
async fn pods_found_a_cluster_from_its_store() {
    let Some(helm) = Helm::find() else { return };
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let mut values = json!({
        "replicas": 1,
        "founding": {"shards": 4},
        "node": {"diskReserve": "0B"},
        "cold": {"url": url},
        "settings": {"policy": "policies: [{name: all, type: always_sample}]"},
    });
    let mut old = Pods::new(helm.render(&values), 1);
    old.start(0);
    old.until_printed(0, "spandrel policy show", "always_sample")
        .await;
    send_a_trace(&old, 0).await;
    let fetch = format!("spandrel query trace {TRACE} --json");
    let has_moved = async || {
        old.exec(0, "spandrel cold move --now");
        let trace = serde_json::from_str::<Value>(&old.exec(0, &fetch).unwrap_or_default());
        trace.is_ok_and(|trace| trace["cold"] == true)
    };
    old.until("the trace has moved", has_moved).await;
    drop(old);

    values["replicas"] = json!(2);
    values["founding"] = json!({"fromCold": true});
    let mut pods = Pods::new(helm.render(&values), 2);
    // The value may stay: the program would refuse the flags of the store when the second pod restarts.
    for _start in 0..2 {
        (0..2).for_each(|pod| pods.start(pod));
        for pod in 0..2 {
            pods.until_ready(pod).await;
            pods.until_printed(pod, &fetch, "first span").await;
        }
        pods.kill_all();
    }
}

/// Starts three pods, and returns the words of `node status` that name their cluster.
async fn from_nothing(pods: &mut Pods) -> String {
    (0..2).for_each(|pod| pods.start(pod));
    // One empty peer is not enough.
    pod_0_waits_for(pods, 2).await;
    assert!(pods.exec(1, &pods.startup_probe()).is_none());
    pods.start(2);
    let status = pods.until_printed(0, STATUS, " of cluster ").await;
    let named = &status[status.find(" of cluster ").unwrap()..];
    let cluster = named.split(',').next().unwrap().to_owned();
    all_serve(pods, 3, &cluster).await;
    let needs_token = async || {
        let answer = http::get(pods.address(2, 3200), "/metrics", "*/*").await;
        answer.is_ok_and(|answer| answer.status == 401)
    };
    pods.until("a token is needed", needs_token).await;
    cluster
}

/// The worst moment: no other pod runs that could tell pod 0 of the cluster.
async fn after_pod_0_has_lost_its_volume(pods: &mut Pods, cluster: &str) {
    pods.kill_all();
    std::fs::remove_dir_all(pods.volume(0, "data")).unwrap();
    pods.start(0);
    pod_0_waits_for(pods, 3).await;
    (1..4).for_each(|pod| pods.start(pod));
    pods.until_ready(0).await;
    let as_a_new_node = format!("node        5{cluster}");
    pods.until_printed(0, STATUS, &as_a_new_node).await;
}

async fn pod_0_waits_for(pods: &Pods, silent: usize) {
    let waits = format!("all are empty; http://{}", pods.address(silent, 3200));
    let has_said = async || pods.log(0, "spandrel").contains(&waits);
    pods.until(&waits, has_said).await;
    assert!(!pods.volume(0, "data").join("node/raft").exists());
}

/// Waits until the pods are ready and are all the members of the cluster, which can then lose one.
async fn all_serve(pods: &Pods, count: usize, cluster: &str) {
    for pod in 0..count {
        pods.until_ready(pod).await;
        pods.until_printed(pod, STATUS, cluster).await;
    }
    let is_whole = async || {
        let status = pods.exec(0, STATUS).unwrap_or_default();
        let rows = |word| status.matches(word).count();
        (rows("  127.0.0.1:"), rows("  voter ")) == (count, 2)
            && status.contains("replicas    all 4 shards have 3")
    };
    pods.until("the cluster is whole", is_whole).await;
}

async fn send_a_trace(pods: &Pods, pod: usize) {
    let span = json!({
        "traceId": TRACE, "spanId": "00f067aa0ba902b7", "name": "first span",
        "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000001000000000",
    });
    let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    std::fs::write(
        pods.volume(pod, "data").join("trace.json"),
        request.to_string(),
    )
    .unwrap();
    pods.until_printed(pod, "spandrel import /data/trace.json", "")
        .await;
}
