//! The manual: it stays short, and its contents list every page.

mod commands;
mod links;
mod routes;

use crate::architecture::{assert_none, files_ending, root};

/// Most words of the parts that people read rather than look things up in.
const MAX_WORDS: usize = 26_000;
/// Most words of a guide. Details belong to the reference.
const MAX_GUIDE_WORDS: usize = 1_000;
const UPDATE: &str = "SPANDREL_UPDATE_GOLDEN=1 cargo test -p spandrel --test all documents";

/// Compares a generated file with what the program says now.
fn assert_current(file: &str, text: &str) {
    #[allow(clippy::disallowed_methods)] // a developer asks for the update
    if std::env::var_os("SPANDREL_UPDATE_GOLDEN").is_some() {
        std::fs::write(root().join(file), text).unwrap();
    }
    let is_current = std::fs::read_to_string(root().join(file)).unwrap() == text;
    assert!(is_current, "{file} is outdated; run `{UPDATE}`");
}

/// The pages in the folders of the manual, with their numbers of words.
fn pages() -> Vec<(String, usize)> {
    let pages = files_ending("md").into_iter().filter_map(|(file, text)| {
        let page = file.strip_prefix("docs").ok()?.to_str()?.to_owned();
        Some((page, text.split_whitespace().count()))
    });
    pages.filter(|(page, _)| page.contains('/')).collect()
}

#[test]
fn the_contents_and_the_menu_of_the_site_list_every_page() {
    for list in ["docs/README.md", "docs/SUMMARY.md"] {
        let text = std::fs::read_to_string(root().join(list)).unwrap();
        let mut absent = Vec::from_iter(pages().into_iter().map(|(page, _)| page));
        absent.retain(|page| links::links(&text).all(|link| link != page));
        assert_none(&absent, &format!("pages that {list} lacks"));
    }
}

#[test]
fn the_manual_stays_short() {
    let mut read = pages();
    read.retain(|(page, _)| !page.starts_with("reference/") && !page.starts_with("internals/"));
    let words: usize = read.iter().map(|(_, words)| words).sum();
    assert!(
        words <= MAX_WORDS,
        "{words} words: move details to the reference"
    );
    read.retain(|(page, words)| page.starts_with("guides/") && *words > MAX_GUIDE_WORDS);
    assert!(read.is_empty(), "guides with too many words: {read:?}");
}
