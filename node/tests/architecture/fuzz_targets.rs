//! No check builds the fuzz targets, because each folder of them would build all dependencies again. So a target has no
//! code of its own: it calls one oracle, which the ordinary tests compile. These tests read that call.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{assert_none, files_ending, name_of, packages, root};

/// The call of a target.
struct Call<'a> {
    /// The type of the input, such as `&[u8]`.
    input: &'a str,
    /// The first and the last name in the oracle's path: a crate or an included module, and the function.
    owner: &'a str,
    function: &'a str,
}

/// Reads the call of a target. There is none if the target has more than modules, imports and that line.
fn call_of(target: &str) -> Option<Call<'_>> {
    let is_head = |line: &&str| {
        let starts = ["//!", "#", "mod ", "use "];
        line.is_empty() || starts.iter().any(|start| line.starts_with(start))
    };
    let code: Vec<&str> = target.lines().filter(|line| !is_head(line)).collect();
    let [line] = code[..] else { return None };
    let line = line.strip_prefix("libfuzzer_sys::fuzz_target!(|input: ")?;
    let (input, path) = line.strip_suffix("(input));")?.split_once("| ")?;
    Some(Call {
        input,
        owner: path.split("::").next()?,
        function: path.rsplit("::").next()?,
    })
}

/// The text between each `start` at the beginning of a line and the next `end`.
fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    let rests = text
        .lines()
        .filter_map(move |line| line.strip_prefix(start));
    rests.filter_map(move |rest| rest.split(end).next())
}

/// The sources of the repository, and the folders of its crates by the names under which they are imported.
struct Repository {
    sources: BTreeMap<PathBuf, String>,
    crates: BTreeMap<String, PathBuf>,
}

impl Repository {
    fn read() -> Self {
        let real = |path: &Path| root().join(path).canonicalize().expect("it exists");
        let sources = files_ending("rs").into_iter();
        let crates = packages().into_iter().map(|package| {
            let manifest = Path::new(package["manifest_path"].as_str().expect("a path"));
            let folder = real(&manifest.with_file_name("src"));
            (name_of(&package).replace('-', "_"), folder)
        });
        Self {
            sources: sources.map(|(file, text)| (real(&file), text)).collect(),
            crates: crates.collect(),
        }
    }

    /// The texts of a file, or of all files in a folder.
    fn below<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a String> {
        let sources = self.sources.iter();
        sources.filter_map(move |(file, text)| file.starts_with(path).then_some(text))
    }

    /// The reasons why a target would not compile.
    fn faults(&self, file: &Path, target: &str) -> Vec<String> {
        let Some(call) = call_of(target) else {
            return vec!["it is not one call of an oracle".to_owned()];
        };
        let manifest = std::fs::read_to_string(file.with_file_name("../Cargo.toml"));
        let manifest = manifest.expect("a manifest").replace('-', "_");
        let is_dependency = |name: &str| manifest.contains(&format!("\n{name} = "));
        let mut owner = self
            .crates
            .get(call.owner)
            .filter(|_| is_dependency(call.owner))
            .cloned();
        let mut faults = Vec::new();
        for included in between(target, "#[path = \"", "\"") {
            let Ok(path) = file
                .with_file_name(included.trim_end_matches("mod.rs"))
                .canonicalize()
            else {
                return vec![format!("there is no {included}")];
            };
            let imported: Vec<&str> = between(target, "use ", ";")
                .flat_map(|names| names.split(['{', '}', ',', ' ']))
                .collect();
            for text in self.below(&path) {
                let crates = between(text, "use ", "::")
                    .filter(|name| !["std", "super", "crate"].contains(name));
                let modules =
                    between(text, "use crate::", "::").filter(|name| !imported.contains(name));
                let lacking = crates.filter(|name| !is_dependency(name)).chain(modules);
                faults.extend(lacking.map(|name| format!("it lacks `{name}` for {included}")));
            }
            if path.file_stem().is_some_and(|stem| stem == call.owner) {
                owner = Some(path);
            }
        }
        let (head, tail) = (
            format!(" fn {}(", call.function),
            format!(": {}) {{", call.input),
        );
        let mut lines = owner
            .iter()
            .flat_map(|path| self.below(path))
            .flat_map(|text| text.lines());
        if !lines
            .any(|line| line.starts_with("pub") && line.contains(&head) && line.ends_with(&tail))
        {
            faults.push(format!(
                "`{}` has no `{}({})`",
                call.owner, call.function, call.input
            ));
        }
        faults
    }
}

#[test]
fn each_fuzz_target_calls_an_oracle_that_exists() {
    let repository = Repository::read();
    let mut targets: Vec<_> = repository.sources.iter().collect();
    targets.retain(|(file, _)| file.with_file_name("").ends_with("fuzz_targets"));
    assert!(
        targets.len() > 10,
        "only {} targets were found",
        targets.len()
    );
    let mut broken = Vec::new();
    for (file, target) in &targets {
        let faults = repository.faults(file, target).into_iter();
        broken.extend(faults.map(|fault| format!("{}: {fault}", file.display())));
    }
    assert_none(&broken, "fuzz targets that would not compile");

    // The check notices each kind of decay.
    let is_sample = |(file, _): &&(&PathBuf, &String)| file.ends_with("attribute_rules.rs");
    let (file, target) = targets.iter().find(is_sample).expect("a sample");
    for (right, wrong) in [
        ("check_any", "check_all"),
        ("&[u8]", "&str"),
        ("edits/secrecy", "secrecy"),
        ("ids, ", ""),
        ("(input));", "(&input[1..]));"),
    ] {
        let faults = repository.faults(file, &target.replace(right, wrong));
        assert!(!faults.is_empty(), "{wrong} for {right}");
    }
}
