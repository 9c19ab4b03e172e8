//! Links between documents lead somewhere, and so do the pages that any other file names.

use std::path::{Path, PathBuf};

use crate::architecture::{assert_none, files_ending, root, texts};

/// The folder of the manual, in the repository and where packages install it.
const MANUAL_FOLDERS: [&str; 2] = ["docs/", "share/doc/spandrel/"];

/// The targets of the links in a document, without those on the web.
pub(super) fn links(text: &str) -> impl Iterator<Item = &str> {
    let links = text.split("](").skip(1);
    let links = links.filter_map(|after| after.split([')', ' ']).next());
    links.filter(|link| !link.contains("://"))
}

/// The file to which a link of this document leads, if that exists and has the link's heading.
fn follow(document: &Path, link: &str) -> Option<PathBuf> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut target = root().join(document);
    if !path.is_empty() {
        target.set_file_name(path);
    }
    let has_anchor = |text: String| anchors(&text).iter().any(|one| one == anchor);
    let is_valid = anchor.is_empty() || std::fs::read_to_string(&target).is_ok_and(has_anchor);
    target.canonicalize().ok().filter(|_| is_valid)
}

/// The site and the packages have nothing but the manual, so its links must stay within it.
#[test]
fn links_between_documents_are_valid() {
    let manual = root().join("docs").canonicalize().unwrap();
    let mut broken = Vec::new();
    for (file, text) in files_ending("md") {
        let is_shipped = |target: PathBuf| !file.starts_with("docs") || target.starts_with(&manual);
        let wrong = links(&text).filter(|link| !follow(&file, link).is_some_and(is_shipped));
        broken.extend(wrong.map(|link| format!("{} links to {link}", file.display())));
    }
    assert_none(&broken, "links to nothing, or out of the manual");
}

/// The pages of the manual that a text names by their path, with their anchors.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let rests = MANUAL_FOLDERS
        .into_iter()
        .flat_map(|folder| text.split(folder).skip(1));
    let ends_a_path = |c: char| !c.is_alphanumeric() && !"/.#-_".contains(c);
    let paths = rests.filter_map(move |rest| rest.split(ends_a_path).next());
    paths
        .map(|path| path.trim_end_matches('.'))
        .filter(|path| path.contains(".md"))
}

/// Covers messages, help texts, alerts, web pages, comments and the files for deployment alike.
#[test]
fn pages_that_any_file_names_exist() {
    let mut broken = Vec::new();
    for (file, text) in texts() {
        let wrong =
            named_pages(&text).filter(|page| follow(Path::new("docs/README.md"), page).is_none());
        broken.extend(wrong.map(|page| format!("{} names {page}", file.display())));
    }
    assert_none(&broken, "pages or headings that the manual lacks");
}

#[test]
fn a_wrong_page_or_heading_in_a_message_is_noticed() {
    for folder in MANUAL_FOLDERS {
        let message =
            format!("see {folder}README.md#start. Or `{folder}README.md#none`, ({folder}none.md)");
        let found =
            named_pages(&message).map(|page| follow(Path::new("docs/README.md"), page).is_some());
        assert_eq!(Vec::from_iter(found), [true, false, false]);
    }
}

/// The anchors that GitHub and mdBook give to the headings of a document.
fn anchors(text: &str) -> Vec<String> {
    let outside_code = text.split("\n```").step_by(2).flat_map(str::lines);
    let headings = outside_code.filter(|line| line.starts_with('#'));
    headings.map(anchor).collect()
}

pub(super) fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase();
    anchor.retain(|c| c.is_alphanumeric() || " -_".contains(c));
    anchor.trim().replace(' ', "-")
}

#[test]
fn comments_in_code_blocks_are_no_headings() {
    let text = "# P1: it's `kept`\n```sh\n# a comment\n```\n## What `--tenant` does\n";
    assert_eq!(anchors(text), ["p1-its-kept", "what---tenant-does"]);
}
