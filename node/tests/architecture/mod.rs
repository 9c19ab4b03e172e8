//! Rules of the repository that no compiler checks: the direction of imports, and the size of files and folders.

mod protocol;
mod rooms;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Most lines of a source file. Longer ones should be split.
const MAX_LINES: usize = 600;
/// Most source files of a folder. More should be sorted into folders below it.
const MAX_FILES: usize = 25;

/// The permitted dependencies of a crate, without those of tests and benches.
struct Rule {
    name: &'static str,
    /// Crates of the workspace that it may import.
    may: &'static [&'static str],
    /// Third-party crates that only another crate of the workspace may import.
    never: &'static [&'static str],
}

const RULES: [Rule; 19] = [
    Rule {
        name: "spandrel-model",
        may: &[],
        never: &[
            "axum", "openraft", "ractor", "rand", "redb", "tantivy", "tokio", "tonic",
        ],
    },
    Rule {
        name: "spandrel-storage",
        may: &["spandrel-model"],
        never: &["axum", "openraft", "ractor", "rand", "tokio", "tonic"],
    },
    Rule {
        name: "spandrel-raft",
        may: &["spandrel-model", "spandrel-storage"],
        never: &["axum", "ractor", "tantivy", "tonic", "zstd"],
    },
    Rule {
        name: "spandrel-link",
        may: &["spandrel-model"],
        never: &["axum", "hyper", "openraft", "redb", "tantivy", "tonic"],
    },
    // Pure: time and messages in, effects out.
    Rule {
        name: "spandrel-assembler",
        may: &["spandrel-model"],
        never: &[
            "axum", "hyper", "openraft", "redb", "tantivy", "tonic", "ractor", "rand", "tokio",
        ],
    },
    Rule {
        name: "spandrel-cluster",
        may: &["spandrel-model", "spandrel-raft"],
        never: &[
            "axum", "hyper", "openraft", "redb", "tantivy", "tonic", "ractor", "rand", "tokio",
        ],
    },
    Rule {
        name: "spandrel-runtime",
        may: &[
            "spandrel-model",
            "spandrel-storage",
            "spandrel-raft",
            "spandrel-assembler",
            "spandrel-link",
        ],
        never: &["axum", "hyper", "openraft", "redb", "tantivy", "tonic"],
    },
    // These three do not know each other: a change of one compiles neither of the others.
    Rule {
        name: "spandrel-shards",
        may: &[
            "spandrel-model",
            "spandrel-storage",
            "spandrel-raft",
            "spandrel-assembler",
            "spandrel-cluster",
            "spandrel-link",
            "spandrel-runtime",
        ],
        never: &["axum", "hyper", "openraft", "redb", "tantivy", "tonic"],
    },
    Rule {
        name: "spandrel-pages",
        may: &[
            "spandrel-model",
            "spandrel-storage",
            "spandrel-raft",
            "spandrel-assembler",
            "spandrel-cluster",
            "spandrel-link",
            "spandrel-runtime",
        ],
        never: &["axum", "hyper", "openraft", "redb", "tantivy", "tonic"],
    },
    Rule {
        name: "spandrel-query",
        may: &[
            "spandrel-model",
            "spandrel-storage",
            "spandrel-raft",
            "spandrel-assembler",
            "spandrel-cluster",
            "spandrel-link",
            "spandrel-runtime",
        ],
        never: &["axum", "hyper", "openraft", "redb", "tantivy", "tonic"],
    },
    Rule {
        name: "spandrel-actors",
        may: &[
            "spandrel-model",
            "spandrel-storage",
            "spandrel-raft",
            "spandrel-assembler",
            "spandrel-cluster",
            "spandrel-link",
            "spandrel-runtime",
            "spandrel-shards",
            "spandrel-pages",
            "spandrel-query",
        ],
        never: &["axum", "hyper", "openraft", "redb", "tantivy", "tonic"],
    },
    Rule {
        name: "spandrel-ui",
        may: &[],
        never: &["axum", "serde", "tokio"],
    },
    Rule {
        name: "spandrel-api",
        may: &["spandrel-model", "spandrel-ui"],
        never: &["openraft", "ractor", "redb", "tantivy"],
    },
    Rule {
        name: "spandrel",
        may: &[
            "spandrel-model",
            "spandrel-storage",
            "spandrel-raft",
            "spandrel-link",
            "spandrel-runtime",
            "spandrel-actors",
            "spandrel-api",
        ],
        never: &["axum", "openraft", "ractor", "redb", "tantivy"],
    },
    Rule {
        name: "spandrel-simulation",
        may: &[
            "spandrel",
            "spandrel-actors",
            "spandrel-assembler",
            "spandrel-cluster",
            "spandrel-link",
            "spandrel-runtime",
            "spandrel-api",
            "spandrel-chaos",
            "spandrel-model",
            "spandrel-raft",
            "spandrel-storage",
            "spandrel-test-spans",
        ],
        never: &[],
    },
    Rule {
        name: "spandrel-features",
        may: &[],
        never: &[],
    },
    Rule {
        name: "spandrel-test-spans",
        may: &[],
        never: &[],
    },
    Rule {
        name: "spandrel-fuzz",
        may: &[
            "spandrel-actors",
            "spandrel-api",
            "spandrel-link",
            "spandrel-model",
            "spandrel-pages",
            "spandrel-query",
            "spandrel-raft",
            "spandrel-storage",
            "spandrel-test-spans",
        ],
        never: &[],
    },
    Rule {
        name: "spandrel-chaos",
        may: &["spandrel-model", "spandrel-api", "spandrel-test-spans"],
        never: &["openraft", "ractor", "redb", "tantivy"],
    },
];

pub(crate) fn root() -> PathBuf {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = node.parent().expect("node lies in the workspace");
    root.to_owned()
}

/// The metadata of the workspace's crates.
fn packages() -> Vec<Value> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline"])
        .args(["--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo metadata: {complaint}");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("metadata is json");
    metadata["packages"].as_array().expect("packages").clone()
}

fn dependencies(package: &Value) -> &[Value] {
    package["dependencies"].as_array().expect("dependencies")
}

fn name_of(value: &Value) -> String {
    value["name"].as_str().expect("a name").to_owned()
}

/// The names of the dependencies of each crate in the workspace.
fn imports() -> BTreeMap<String, Vec<String>> {
    let packages = packages();
    let imports = packages.iter().map(|package| {
        let shipped = dependencies(package).iter();
        let shipped = shipped.filter(|one| one["kind"] != "dev");
        (name_of(package), shipped.map(name_of).collect())
    });
    imports.collect()
}

/// Every file of the repository, relative to its root: files that git tracks or would track, or all files if there is
/// no git.
fn files() -> Vec<PathBuf> {
    let listed = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others"])
        .arg("--exclude-standard")
        .current_dir(root())
        .output();
    let mut files = match listed {
        Ok(output) if output.status.success() => {
            let names = String::from_utf8(output.stdout).expect("names are text");
            let names = names.split('\0').filter(|name| !name.is_empty());
            names.map(PathBuf::from).collect()
        }
        _ => walk(Path::new("")),
    };
    // Skip files whose removal is not yet committed.
    files.retain(|file| root().join(file).is_file());
    assert!(files.len() > 100, "only {} files were found", files.len());
    files
}

fn walk(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(root().join(dir)).expect("a directory") {
        let entry = entry.expect("an entry");
        let path = dir.join(entry.file_name());
        let made = [".git", "spandrel-data"].map(Path::new);
        let is_made = ["target", "node_modules"]
            .iter()
            .any(|end| path.ends_with(end));
        if made.contains(&path.as_path()) || is_made {
            continue;
        }
        if entry.file_type().expect("a type").is_dir() {
            files.extend(walk(&path));
        } else {
            files.push(path);
        }
    }
    files
}

pub(crate) fn files_ending(end: &str) -> Vec<(PathBuf, String)> {
    let mut files = files();
    files.retain(|file| file.extension().is_some_and(|extension| extension == end));
    let read = |file: PathBuf| {
        let text = std::fs::read_to_string(root().join(&file)).expect("it is text");
        (file, text)
    };
    files.into_iter().map(read).collect()
}

/// Every file that is text.
pub(crate) fn texts() -> impl Iterator<Item = (PathBuf, String)> {
    files().into_iter().filter_map(|file| {
        let bytes = std::fs::read(root().join(&file)).expect("it can be read");
        Some((file, String::from_utf8(bytes).ok()?))
    })
}

pub(crate) fn assert_none(broken: &[String], rule: &str) {
    assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
}

/// The descriptions are the only explanation in the output of `/metrics`.
#[test]
fn every_metric_is_described() {
    let sources = files_ending("rs");
    let (mut used, mut described) = (BTreeSet::new(), BTreeSet::new());
    for (_, text) in &sources {
        for (at, _) in text.match_indices("\"spandrel_") {
            let name = text[at + 1..].split('"').next().expect("a first part");
            let before = text[..at].trim_end();
            let macros = ["counter!(", "gauge!(", "histogram!("];
            let call = macros.iter().find_map(|call| before.strip_suffix(call));
            match call {
                Some(before) if !before.ends_with("describe_") => used.insert(name),
                // In tables of descriptions, names also follow a parenthesis.
                _ if before.ends_with('(') => described.insert(name),
                _ => false,
            };
        }
    }
    assert!(used.len() > 40, "{used:?}");
    let undescribed = used.difference(&described).map(ToString::to_string);
    assert_none(
        &undescribed.collect::<Vec<_>>(),
        "metrics without a description",
    );
}

/// A crate that is renamed would silently leave its lane, or lose its exception.
#[test]
fn the_scripts_of_the_checks_name_existing_crates() {
    let crates: Vec<String> = packages().iter().map(name_of).collect();
    // rustc knows a crate by a name with underscores.
    for (script, joint) in [(".ci/lane", "-"), (".cargo/rustc", "_")] {
        let text = std::fs::read_to_string(root().join(script)).expect("a script");
        let words = text.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter));
        let mut named: Vec<String> = words
            .filter(|word| word.starts_with("spandrel"))
            .map(str::to_owned)
            .collect();
        assert!(!named.is_empty(), "{script} names no crate");
        named.retain(|name| !crates.iter().any(|one| one.replace('-', joint) == *name));
        assert_none(&named, &format!("names in {script} that no crate has"));
    }
}

/// Without an entry there, the tests of one crate would build that dependency again with other features.
#[test]
fn the_crate_of_features_names_every_third_party_dependency() {
    let (mut listed, mut used) = (BTreeSet::new(), BTreeSet::new());
    for package in packages() {
        let all = dependencies(&package).iter();
        // Only the fuzz targets use libFuzzer, and they have no tests.
        let foreign = all.filter(|one| one["path"].is_null() && one["name"] != "libfuzzer-sys");
        let names = foreign.map(|one| (name_of(one), one["kind"] == "build"));
        if name_of(&package) == "spandrel-features" {
            listed.extend(names);
        } else {
            used.extend(names);
        }
    }
    let differences = Vec::from_iter(listed.symmetric_difference(&used));
    assert!(
        differences.is_empty(),
        "node/features/Cargo.toml differs from the other crates in {differences:?} (name, is for a build script)"
    );
}

#[test]
fn crates_import_in_one_direction() {
    let imports = imports();
    let mut broken = Vec::new();
    for name in imports.keys() {
        if !RULES.iter().any(|rule| rule.name == name) {
            broken.push(format!("{name} has no rule in this test"));
        }
    }
    for rule in &RULES {
        for import in imports.get(rule.name).expect("a crate for each rule") {
            let of_ours = imports.contains_key(import);
            let allowed = !of_ours || rule.may.contains(&import.as_str());
            if !allowed || rule.never.contains(&import.as_str()) {
                broken.push(format!("{} imports {import}", rule.name));
            }
        }
    }
    assert_none(&broken, "imports against the direction of ARCHITECTURE.md");
}

#[test]
fn no_source_file_is_too_long() {
    let mut broken = Vec::new();
    for (file, text) in files_ending("rs") {
        let lines = text.lines().count();
        if lines > MAX_LINES {
            broken.push(format!("{}: {lines} lines", file.display()));
        }
    }
    assert_none(&broken, &format!("files of more than {MAX_LINES} lines"));
}

#[test]
fn no_folder_is_crowded() {
    let mut counts: BTreeMap<PathBuf, usize> = BTreeMap::new();
    for file in files() {
        if file
            .extension()
            .is_some_and(|end| end == "rs" || end == "js" || end == "py")
        {
            *counts.entry(file.with_file_name("")).or_default() += 1;
        }
    }
    let crowded = counts.iter().filter(|(_, count)| **count > MAX_FILES);
    let broken: Vec<String> = crowded
        .map(|(folder, count)| format!("{}: {count} files", folder.display()))
        .collect();
    assert_none(
        &broken,
        &format!("folders of more than {MAX_FILES} source files"),
    );
}

#[test]
fn no_file_contains_paths_of_a_developer_machine() {
    // Built from parts, so that this file does not contain them itself.
    let places = ["home", "Users", "root", "work"].map(|dir| format!("/{dir}/"));
    let begins_a_path = |text: &str, at: usize| {
        let before = text.get(..at).and_then(|before| before.chars().next_back());
        before.is_none_or(|c| c.is_whitespace() || "\"'`(=:<,[".contains(c))
    };
    let mut broken = Vec::new();
    for (file, text) in texts() {
        for place in &places {
            let found = text.match_indices(place.as_str());
            if let Some((at, _)) = found.into_iter().find(|(at, _)| begins_a_path(&text, *at)) {
                let line = text
                    .get(..at)
                    .map_or(0, |before| before.matches('\n').count())
                    + 1;
                broken.push(format!("{}:{line}: {place}", file.display()));
            }
        }
    }
    assert_none(&broken, "absolute paths of a home or work directory");
}
