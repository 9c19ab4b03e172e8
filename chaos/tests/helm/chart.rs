//! Renders the chart. Helm gets no configuration, so it knows no cluster and no repository.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

pub(super) const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/deploy");

/// Finds a program. Its absence is a failure where everything must be tested, and is told to the developer elsewhere.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut on_path = std::env::split_paths(&path).map(|directory| directory.join(name));
    let variable = name.to_uppercase();
    let named = std::env::var_os(&variable).map(PathBuf::from);
    let found = named.or_else(|| on_path.find(|program| program.is_file()));
    if found.is_none() {
        let message = format!(
            "a test of the chart is skipped:\n  {name} is missing: install it, and put it on the PATH or name it by {variable}\n"
        );
        assert!(std::env::var_os("CI").is_none(), "{message}");
        // Unlike `eprintln!`, this is shown for a test that passes.
        let _ = std::io::stderr().write_all(message.as_bytes());
    }
    found
}

pub(super) struct Helm(PathBuf);

impl Helm {
    pub(super) fn find() -> Option<Self> {
        find("helm").map(Self)
    }

    /// The output of a command with these values, or its complaint.
    pub(super) fn run(&self, arguments: &[&str], values: &Value) -> Result<String, String> {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("values.json");
        std::fs::write(&file, values.to_string()).unwrap();
        let mut command = Command::new(&self.0);
        command.env_clear().env("HOME", home.path());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.args(arguments).args([DEPLOY, "--values"]).arg(file);
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let (printed, told) = (text(output.stdout), text(output.stderr));
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed + &told)
        }
    }

    /// The objects of the release `traces`.
    pub(super) fn render(&self, values: &Value) -> Objects {
        let text = self.run(&["template", "traces"], values).unwrap();
        let documents = text.split("\n---\n");
        let objects = documents.map(|text| serde_saphyr::from_str(text).unwrap());
        Objects(objects.collect())
    }
}

pub(super) struct Objects(pub(super) Vec<Value>);

impl Objects {
    /// The `spec` of the only object of a kind.
    pub(super) fn spec(&self, kind: &str) -> &Value {
        let mut found = self.0.iter().filter(|object| object["kind"] == kind);
        let object = found.next().expect(kind);
        assert!(found.next().is_none(), "{kind}");
        &object["spec"]
    }

    pub(super) fn named(&self, kind: &str, name: &Value) -> &Value {
        let mut objects = self.0.iter();
        let found = objects.find(|one| one["kind"] == kind && one["metadata"]["name"] == *name);
        found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// The `spec` of the pods.
    pub(super) fn pod(&self) -> &Value {
        &self.spec("StatefulSet")["template"]["spec"]
    }
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is no text"))
}
