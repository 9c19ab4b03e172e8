//! Runs the rendered containers as processes. Only their addresses and paths are replaced: each port of a pod becomes
//! a free one on loopback, and each volume a directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use spandrel_chaos::http;
use spandrel_chaos::limits::SETTLE_DEADLINE;
use spandrel_chaos::node_process::{ClockKind, program};
use spandrel_chaos::observe::wait_until;
use spandrel_chaos::ports::Ports;
use tempfile::TempDir;

use super::chart::{DEPLOY, Objects, items, text};

/// The name of the StatefulSet of the release `traces`.
const NAME: &str = "traces-spandrel";
/// The place of the entry script in the image.
pub(super) const ENTRYPOINT: &str = "/usr/local/bin/spandrel-entrypoint";

/// The pods of a release. Dropping it kills them.
pub(super) struct Pods {
    pub(super) objects: Objects,
    root: TempDir,
    ports: Vec<Ports>,
    /// The containers that run.
    running: Vec<Child>,
}

impl Pods {
    pub(super) fn new(objects: Objects, most_pods: usize) -> Self {
        let root = tempfile::tempdir().unwrap();
        let program = program(ClockKind::System).unwrap().canonicalize().unwrap();
        std::os::unix::fs::symlink(program, root.path().join("spandrel")).unwrap();
        Self {
            objects,
            root,
            ports: (0..most_pods).map(|_| Ports::free().unwrap()).collect(),
            running: Vec::new(),
        }
    }

    pub(super) fn volume(&self, pod: usize, name: &str) -> PathBuf {
        self.root.path().join(format!("{pod}-{name}"))
    }

    /// Writes the files of ConfigMaps and Secrets, as the kubelet does at the start and after a change.
    pub(super) fn write_volumes(&self, pod: usize) {
        for volume in items(&self.objects.pod()["volumes"]) {
            let directory = self.volume(pod, text(&volume["name"]));
            std::fs::create_dir_all(&directory).unwrap();
            let write = |name: &str, content: &str| {
                std::fs::write(directory.join("new"), content).unwrap();
                std::fs::rename(directory.join("new"), directory.join(name)).unwrap();
            };
            if volume["secret"]["secretName"] == format!("{NAME}-join") {
                write("secret", &"5e".repeat(32));
            } else {
                for (name, content) in self.config_map(&volume["configMap"]) {
                    write(&name, &content);
                }
            }
        }
    }

    fn config_map(&self, reference: &Value) -> BTreeMap<String, String> {
        let map = self.objects.named("ConfigMap", &reference["name"]);
        serde_json::from_value(map["data"].clone()).unwrap()
    }

    pub(super) fn start(&mut self, pod: usize) {
        self.write_volumes(pod);
        std::fs::create_dir_all(self.volume(pod, "data")).unwrap();
        for container in items(&self.objects.pod()["containers"]) {
            let log = File::create(self.log_path(pod, text(&container["name"]))).unwrap();
            let words: Vec<_> = items(&container["command"]).iter().map(text).collect();
            let mut command = self.command(pod, container, &words);
            command.stdout(log.try_clone().unwrap()).stderr(log);
            let child = command.process_group(0).spawn().unwrap();
            self.running.push(child);
        }
    }

    /// Kills every container, with the commands that its script runs.
    pub(super) fn kill_all(&mut self) {
        for child in &self.running {
            let group = format!("kill -KILL -{}", child.id());
            let _ = Command::new("sh").args(["-c", &group]).status();
        }
        for mut child in self.running.drain(..) {
            let _ = child.wait();
        }
    }

    fn command(&self, pod: usize, container: &Value, words: &[&str]) -> Command {
        let words = words.iter().flat_map(|word| match *word {
            ENTRYPOINT => vec!["sh".to_owned(), format!("{DEPLOY}/entrypoint.sh")],
            word => vec![self.local_path(pod, container, word)],
        });
        let words: Vec<_> = words.collect();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::null()).env_clear();
        let path = std::env::var("PATH").unwrap();
        command.env("PATH", format!("{}:{path}", self.root.path().display()));
        for (name, value) in self.variables(pod, container) {
            let value = self.local_addresses(pod, &value);
            command.env(name, self.local_path(pod, container, &value));
        }
        command
    }

    fn variables(&self, pod: usize, container: &Value) -> BTreeMap<String, String> {
        let sources = items(&container["envFrom"]).iter();
        let maps = sources.flat_map(|source| self.config_map(&source["configMapRef"]));
        let mut variables: BTreeMap<_, _> = maps.collect();
        for variable in items(&container["env"]) {
            let mut value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => format!("{NAME}-{pod}"),
                _ if variable["valueFrom"]["resourceFieldRef"]["resource"] == "requests.cpu" => {
                    text(&container["resources"]["requests"]["cpu"]).to_owned()
                }
                _ => text(&variable["value"]).to_owned(),
            };
            for (earlier, known) in &variables {
                value = value.replace(&format!("$({earlier})"), known);
            }
            variables.insert(text(&variable["name"]).to_owned(), value);
        }
        variables
    }

    fn local_path(&self, pod: usize, container: &Value, path: &str) -> String {
        let mut mounts = items(&container["volumeMounts"]).iter();
        let local = mounts.find_map(|mount| {
            let below = path.strip_prefix(text(&mount["mountPath"]))?;
            let volume = self.volume(pod, text(&mount["name"]));
            Some(format!("{}{below}", volume.display()))
        });
        local.unwrap_or_else(|| path.to_owned())
    }

    fn local_addresses(&self, pod: usize, value: &str) -> String {
        let service = text(&self.objects.spec("StatefulSet")["serviceName"]);
        let local = |word: &str| {
            let (host, port) = word.trim_start_matches("http://").rsplit_once(':')?;
            let owner = match host {
                "file" => return None,
                "[::]" | "127.0.0.1" => pod,
                // Any other name fails here, so that no process looks it up.
                _ => (0..self.ports.len())
                    .find(|other| host == format!("{NAME}-{other}.{service}"))
                    .expect(word),
            };
            let address = self.address(owner, port.parse().unwrap());
            Some(word.replace(&format!("{host}:{port}"), &address.to_string()))
        };
        let words = value.split(' ');
        let words = words.map(|word| local(word).unwrap_or_else(|| word.to_owned()));
        words.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn address(&self, pod: usize, port: u64) -> SocketAddr {
        let ports = self.ports[pod];
        match port {
            3200 => ports.http,
            4317 => ports.otlp_grpc,
            4318 => ports.otlp_http,
            7200 => ports.link,
            _ => panic!("no pod listens on {port}"),
        }
    }

    fn node(&self) -> &Value {
        &self.objects.pod()["containers"][0]
    }

    /// As `kubectl exec`: the output of a command, if it succeeds. The log has the last failure.
    pub(super) fn exec(&self, pod: usize, line: &str) -> Option<String> {
        let words: Vec<_> = line.split(' ').collect();
        let output = self.command(pod, self.node(), &words).output().unwrap();
        if !output.status.success() {
            let all = [line.as_bytes(), b"\n", &output.stdout, &output.stderr].concat();
            std::fs::write(self.log_path(pod, "exec"), all).unwrap();
            return None;
        }
        Some(String::from_utf8(output.stdout).unwrap())
    }

    /// Repeats a command until it succeeds and prints this text, and returns its output.
    pub(super) async fn until_printed(&self, pod: usize, line: &str, wanted: &str) -> String {
        let mut output = None;
        let has_printed = async || {
            output = self.exec(pod, line);
            output.as_ref().is_some_and(|text| text.contains(wanted))
        };
        self.until(&format!("`{line}` prints `{wanted}`"), has_printed)
            .await;
        output.unwrap()
    }

    /// Waits until a pod has passed both its probes.
    pub(super) async fn until_ready(&self, pod: usize) {
        let probe = &self.node()["readinessProbe"]["httpGet"];
        let mut ports = items(&self.node()["ports"]).iter();
        let port = ports.find(|port| port["name"] == probe["port"]).unwrap();
        let address = self.address(pod, port["containerPort"].as_u64().unwrap());
        let is_ready = async || {
            let answer = http::get(address, text(&probe["path"]), "*/*").await;
            answer.is_ok_and(|answer| answer.status == 200)
        };
        self.until(&format!("pod {pod} is ready"), is_ready).await;
        self.until_printed(pod, &self.startup_probe(), "").await;
    }

    pub(super) fn startup_probe(&self) -> String {
        let words = items(&self.node()["startupProbe"]["exec"]["command"]);
        words.iter().map(text).collect::<Vec<_>>().join(" ")
    }

    pub(super) async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let waited = wait_until(what, SETTLE_DEADLINE, async || Ok(holds().await)).await;
        if let Err(error) = waited {
            for pod in 0..self.ports.len() {
                for name in ["spandrel", "settings", "exec"] {
                    eprintln!("== {name} of pod {pod}\n{}", self.log(pod, name));
                }
            }
            panic!("{error}");
        }
    }

    fn log_path(&self, pod: usize, container: &str) -> PathBuf {
        self.root.path().join(format!("{pod}-{container}.log"))
    }

    /// The output of a container since its last start.
    pub(super) fn log(&self, pod: usize, container: &str) -> String {
        std::fs::read_to_string(self.log_path(pod, container)).unwrap_or_default()
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        self.kill_all();
    }
}
