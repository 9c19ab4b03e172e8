//! The direction of imports inside the crates `api` and `query`. A room is a folder or a file at the top of the sources.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::path::Path;

use super::{assert_none, files_ending};

const SOURCES: &str = "api/src";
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

/// The imports of a file that its room may not have. `library` is the source of `lib.rs`.
fn wrong_imports(file: &Path, source: &str, library: &str) -> Vec<String> {
    let file = file.with_extension("");
    let names = file.iter().map(|name| name.to_str().expect("a name"));
    let module: Vec<&str> = ["crate"]
        .into_iter()
        .chain(names.filter(|name| *name != "mod"))
        .collect();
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
    let sources: BTreeMap<_, _> = files_ending("rs").into_iter().collect();
    let library = &sources[&Path::new(SOURCES).join("lib.rs")];
    let mut broken = Vec::new();
    for (file, source) in &sources {
        if let Ok(inside) = file.strip_prefix(SOURCES) {
            let wrong = wrong_imports(inside, source, library).into_iter();
            broken.extend(wrong.map(|path| format!("{}: {path}", file.display())));
        }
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
    let (mut broken, mut kinds) = (Vec::new(), 0);
    for (file, source) in files_ending("rs") {
        let Ok(inside) = file
            .strip_prefix("actors/query/src")
            .map(|one| one.with_extension(""))
        else {
            continue;
        };
        let names = inside.iter().map(|name| name.to_str().expect("a name"));
        let module = Vec::from_iter(
            ["crate"]
                .into_iter()
                .chain(names.filter(|name| *name != "mod")),
        );
        let rank = |room| QUERY_ROOMS.iter().position(|known| *known == room);
        let (own, is_kind) = (
            rank(module[1]).expect("each room is in the list"),
            module[1] == "kinds",
        );
        let wrong = paths(&module, &source)
            .into_iter()
            .filter(|path| match path[..] {
                ["crate", room, ..] => rank(room).is_none_or(|other| other > own),
                // The sheets of counts are on every node, and in no other tier.
                ["spandrel_storage", part, ..] => is_kind && part != "counts",
                _ => false,
            });
        let words = Vec::from_iter(source.lines().flat_map(tokens));
        let reaching = words
            .windows(2)
            .filter(|pair| is_kind && pair[0] == "." && TIERS.contains(&pair[1]));
        let wrong = wrong
            .map(|path| path.join("::"))
            .chain(reaching.map(<[_]>::concat));
        broken.extend(wrong.map(|what| format!("{}: {what}", file.display())));
        kinds += usize::from(is_kind);
    }
    assert!(kinds > 0, "the kinds have moved");
    assert_none(&broken, "imports against the direction of ARCHITECTURE.md");
}

/// The rooms of `storage/model`. Each imports only earlier ones.
const MODEL_ROOMS: [&str; 6] = ["base", "spans", "language", "sampling", "counts", "control"];

#[test]
fn rooms_of_the_model_import_in_one_direction() {
    let sources = files_ending("rs");
    let modules = sources.iter().filter_map(|(file, source)| {
        let names = file.strip_prefix("storage/model/src").ok()?.iter();
        let names = names.map(|name| name.to_str().expect("a name").trim_end_matches(".rs"));
        let module = Vec::from_iter(
            ["crate"]
                .into_iter()
                .chain(names.filter(|name| *name != "mod")),
        );
        (module[1] != "lib").then_some((file, source, module))
    });
    let modules = Vec::from_iter(modules);
    // The library exports each module of a room under its own name.
    let mut ranks = BTreeMap::new();
    for (file, _, module) in &modules {
        let rank = MODEL_ROOMS.iter().position(|room| *room == module[1]);
        let rank = rank.unwrap_or_else(|| panic!("{} is in no room", file.display()));
        ranks.extend(module[1..].iter().take(2).map(|name| (*name, rank)));
    }
    let mut broken = Vec::new();
    for (file, source, module) in &modules {
        for path in paths(module, source) {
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
