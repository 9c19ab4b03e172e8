//! The direction of imports inside crates. A room is a folder or a file at the top of the sources.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use super::{assert_none, files_ending};

/// Libraries of HTTP and gRPC. Each name stands for its family too, such as `tonic_types`.
const HTTP: &[&str] = &["axum", "http", "hyper", "tonic", "tower"];
const BELOW_PROTOCOLS: &[&str] = &["server", "analysis", "wire", "dto", "input", "limits"];
const WITH_OPERATIONS: &[&str] = &[
    "operations",
    "server",
    "analysis",
    "wire",
    "dto",
    "input",
    "limits",
];

/// Each room, the rooms that it may import, and the libraries that it must not import. The tests in a room obey its row.
const ROOMS: &[(&str, &[&str], &[&str])] = &[
    ("limits", &[], HTTP),
    ("input", &["limits"], HTTP),
    ("dto", &["input", "limits"], HTTP),
    ("analysis", &["dto", "input", "limits"], HTTP),
    ("wire", &["dto", "input", "limits"], &["axum"]),
    ("files", &["wire", "limits"], HTTP),
    (
        "client",
        &["operations", "wire", "dto", "input", "limits"],
        &["axum"],
    ),
    (
        "server",
        &["analysis", "wire", "dto", "input", "limits"],
        &[],
    ),
    ("operations", BELOW_PROTOCOLS, HTTP),
    ("grpc", WITH_OPERATIONS, &[]),
    ("jaeger", BELOW_PROTOCOLS, &[]),
    ("mcp", WITH_OPERATIONS, &[]),
    ("native", WITH_OPERATIONS, &[]),
    ("otlp", BELOW_PROTOCOLS, &[]),
    ("tempo", BELOW_PROTOCOLS, &[]),
    (
        "serve",
        &[
            "grpc",
            "jaeger",
            "mcp",
            "native",
            "otlp",
            "tempo",
            "server",
            "operations",
            "wire",
            "limits",
        ],
        &[],
    ),
    ("testing", &["input", "otlp", "wire"], &[]),
    ("lib", &[], &[]),
];

/// The words and signs of a line. A comment has none.
fn tokens(line: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest
        .chars()
        .next()
        .filter(|_| !line.trim_start().starts_with("//"))
    {
        let length = match rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_') {
            Some(0) if rest.starts_with("::") => 2,
            Some(0) => first.len_utf8(),
            end => end.unwrap_or(rest.len()),
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// All paths in the source of `module`, with groups expanded. Those into the crate begin with `crate`.
fn paths<'a>(module: &[&'a str], source: &'a str) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    // Inline modules and their indentation. rustfmt indents the closing brace equally.
    let mut inline: Vec<(&str, usize)> = Vec::new();
    let mut lines = source.lines();
    while let Some(line) = lines.next() {
        let indentation = line.len() - line.trim_start().len();
        let mut words = tokens(line);
        match words[..] {
            [.., "mod", name, "{"] => inline.push((name, indentation)),
            ["}"] => drop(inline.pop_if(|(_, opened)| *opened == indentation)),
            [.., "::", "{"] => {
                while words.last() != Some(&";") {
                    words.extend(tokens(lines.next().expect("the import ends")));
                }
            }
            _ => {}
        }
        let here = module
            .iter()
            .copied()
            .chain(inline.iter().map(|(name, _)| *name));
        let here: Vec<&str> = here.collect();
        let mut words = words.into_iter().peekable();
        let mut before = "";
        while let Some(word) = words.next() {
            if before == "use" || words.peek() == Some(&"::") {
                let start = if matches!(word, "self" | "super") {
                    here.clone()
                } else {
                    Vec::new()
                };
                follow(word, &mut words, start, &mut found);
            }
            before = word;
        }
    }
    found
}

/// Continues `path` with `word` and the words that are joined to it.
fn follow<'a>(
    word: &'a str,
    words: &mut Peekable<impl Iterator<Item = &'a str>>,
    mut path: Vec<&'a str>,
    found: &mut Vec<Vec<&'a str>>,
) {
    match word {
        "{" => {
            while let Some(word) = words.next().filter(|word| *word != "}") {
                match word {
                    "," => {}
                    "as" => drop(words.next()),
                    _ => follow(word, words, path.clone(), found),
                }
            }
            return;
        }
        "super" => drop(path.pop()),
        "self" => {}
        name => path.push(name),
    }
    match words.next_if_eq(&"::").and_then(|_| words.next()) {
        Some(word) => follow(word, words, path, found),
        None => found.push(path),
    }
}

/// The source files of a crate, by their paths inside `folder`.
fn sources_in(folder: &str) -> BTreeMap<PathBuf, String> {
    let inside = |(file, text): (PathBuf, _)| Some((file.strip_prefix(folder).ok()?.into(), text));
    let sources = BTreeMap::from_iter(files_ending("rs").into_iter().filter_map(inside));
    assert!(!sources.is_empty(), "{folder} has moved");
    sources
}

fn module_of(file: &Path) -> Vec<&str> {
    let names = file.iter().map(|name| name.to_str().expect("a name"));
    let names = names.map(|name| name.trim_end_matches(".rs"));
    let names = names.filter(|name| *name != "mod");
    ["crate"].into_iter().chain(names).collect()
}

/// The imports of a file that its room may not have. `library` is the source of `lib.rs`.
fn wrong_imports(file: &Path, source: &str, library: &str) -> Vec<String> {
    let module = module_of(file);
    let Some((room, may, never)) = ROOMS.iter().find(|(room, ..)| *room == module[1]) else {
        return vec![format!("{} has no row in this test", module[1])];
    };
    let exports = paths(&["crate"], library).into_iter();
    let room_of: BTreeMap<&str, &str> = exports
        .map(|path| (path[path.len() - 1], path[0]))
        .collect();
    let is_wrong = |path: &Vec<&str>| match path[..] {
        // Under another name the whole crate could be imported unseen.
        [] | ["crate"] => true,
        ["crate", name, ..] => {
            let is_room = ROOMS.iter().any(|(room, ..)| *room == name);
            let target = room_of.get(name).filter(|_| !is_room).unwrap_or(&name);
            target != room && !may.contains(target)
        }
        [name, ..] => never.contains(&name.split('_').next().unwrap_or(name)),
    };
    let wrong = paths(&module, source).into_iter().filter(is_wrong);
    wrong.map(|path| path.join("::")).collect()
}

#[test]
fn rooms_of_api_import_in_one_direction() {
    let sources = sources_in("api/src");
    let mut broken = Vec::new();
    for (file, source) in &sources {
        let wrong = wrong_imports(file, source, &sources[Path::new("lib.rs")]).into_iter();
        broken.extend(wrong.map(|path| format!("{}: {path}", file.display())));
    }
    assert_none(&broken, "imports against the direction of ARCHITECTURE.md");
}

#[test]
fn wrong_imports_are_seen_in_every_spelling() {
    let library = "pub use input::time;\npub use serve::{Listeners, serve};";
    let check = |file: &str, source: &str| wrong_imports(Path::new(file), source, library);
    for (source, wrong) in [
        ("use crate::{dto, native::Native};", "crate::native::Native"),
        (
            "use crate::{\n    dto::{a as b, c},\n    otlp,\n};",
            "crate::otlp",
        ),
        ("use crate::{Listeners, time::now};", "crate::Listeners"),
        ("let x = super::super::server::f();", "crate::server::f"),
        (
            "mod tests {\n    use super::super::grpc;\n}\nuse super::super::grpc;",
            "crate::grpc",
        ),
        ("use super::super::*;", "crate::*"),
        (
            "use tonic_types::pb;\n// axum::Router\nuse a::tonic::b;",
            "tonic_types::pb",
        ),
    ] {
        assert_eq!(check("analysis/hints.rs", source), [wrong], "{source}");
    }
    assert_eq!(check("zipkin/mod.rs", "").len(), 1);
}

/// Checks that each room imports only rooms of earlier rows. Only the last row may use the items of `lib.rs`.
fn assert_order(folder: &str, rows: &[&str]) {
    let has = |row: &str, room: &str| row.split(' ').any(|name| name == room);
    let rank = |room: &str| rows.iter().position(|row| has(row, room));
    let mut broken = Vec::new();
    for (file, source) in sources_in(folder) {
        let module = module_of(&file);
        let own = rank(module[1]).expect("each room is in the list");
        for path in paths(&module, &source) {
            if let ["crate", name, ..] = path[..]
                && name != module[1]
                && rank(name).map_or(own + 1 < rows.len(), |other| other >= own)
            {
                broken.push(format!("{}: {}", file.display(), path.join("::")));
            }
        }
    }
    assert_none(&broken, "imports against the direction of ARCHITECTURE.md");
}

/// The rooms of `actors/query`. Each imports only earlier ones.
const QUERY_ROOMS: [&str; 11] = [
    "limits",
    "paid",
    "coverage",
    "plan",
    "store",
    "message",
    "coordinator",
    "kinds",
    "server",
    "port",
    "lib",
];

/// Words by which code reaches the journal, the blocks or the archives without the store.
const TIERS: [&str; 8] = [
    "storage",
    "journal",
    "blocks",
    "catalogue",
    "archives",
    "open_archives",
    "cold_settings",
    "snapshot",
];

#[test]
fn rooms_of_query_import_in_one_direction_and_kinds_know_no_tier() {
    assert_order("actors/query/src", &QUERY_ROOMS);
    let mut broken = Vec::new();
    for (file, source) in sources_in("actors/query/src/kinds") {
        let mut wrong = paths(&[], &source);
        // The sheets of counts are on every node, and in no other tier.
        wrong.retain(|path| matches!(path[..], ["spandrel_storage", part, ..] if part != "counts"));
        let words = Vec::from_iter(source.lines().flat_map(tokens));
        let reaching = words
            .windows(2)
            .filter(|pair| pair[0] == "." && TIERS.contains(&pair[1]));
        let wrong = wrong.iter().map(|path| path.join("::"));
        let wrong = wrong.chain(reaching.map(<[_]>::concat));
        broken.extend(wrong.map(|what| format!("{}: {what}", file.display())));
    }
    assert_none(&broken, "imports against the direction of ARCHITECTURE.md");
}

/// The rooms of `actors`, in rows. Each imports only those of earlier rows.
const ACTORS_ROOMS: [&str; 11] = [
    "limits",
    "options",
    "directory archive_scan",
    "membership",
    "clock controller counts dry_run linker",
    "cold",
    "erasure",
    "tenants",
    "housekeeping",
    "node",
    "lib query_test",
];

#[test]
fn rooms_of_actors_import_in_one_direction() {
    assert_order("actors/src", &ACTORS_ROOMS);
}

/// The rooms of `storage/model`. Each imports only earlier ones.
const MODEL_ROOMS: [&str; 6] = ["base", "spans", "language", "sampling", "counts", "control"];

#[test]
fn rooms_of_the_model_import_in_one_direction() {
    let mut sources = sources_in("storage/model/src");
    sources.remove(Path::new("lib.rs"));
    // The library exports each module of a room under its own name.
    let mut ranks = BTreeMap::new();
    for file in sources.keys() {
        let module = module_of(file);
        let rank = MODEL_ROOMS.iter().position(|room| *room == module[1]);
        let rank = rank.unwrap_or_else(|| panic!("{} is in no room", file.display()));
        ranks.extend(module[1..].iter().take(2).map(|name| (*name, rank)));
    }
    let mut broken = Vec::new();
    for (file, source) in &sources {
        let module = module_of(file);
        for path in paths(&module, source) {
            if let ["crate", name, ..] = path[..]
                && ranks.get(name).is_none_or(|rank| *rank > ranks[module[1]])
            {
                broken.push(format!("{}: {}", file.display(), path.join("::")));
            }
        }
    }
    assert!(ranks.len() > MODEL_ROOMS.len(), "the rooms have moved");
    assert_none(&broken, "imports against the direction of ARCHITECTURE.md");
}
