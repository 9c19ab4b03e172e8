//! The pages of the web interface, as bytes to serve: every file of `web/`, embedded plain and gzipped by `build.rs`.
//! Debug builds read plain files from disk, so that saving and reloading shows a change.
//!
//! `web/` has a folder for each page and `lib/` for what they share; `counts/` serves the pages of services, the map
//! and the doctor, and `time/` the time axis of traces and flows. All are plain modules without a framework, and there
//! is no build step, except that scripts are served without comments and indentation.
//! Types are JSDoc. After `npm ci` in this crate, `npm run check`, `npm run lint` and `npm test` check the pages.
//!
//! May depend on: nothing. Must never: know of requests, of the API's answers or of spans.

use std::borrow::Cow;

include!(concat!(env!("OUT_DIR"), "/files.rs"));

struct File {
    path: &'static str,
    content_type: &'static str,
    plain: &'static [u8],
    gzipped: &'static [u8],
}

/// A file to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asset {
    /// The value of the header `Content-Type`.
    pub content_type: &'static str,
    /// The content.
    pub plain: Cow<'static, [u8]>,
    /// The content, gzipped; `None` for a page, and if it was read from disk.
    pub gzipped: Option<&'static [u8]>,
}

/// A hash over all files. It is part of their URLs, so that browsers may cache them for ever.
#[must_use]
pub fn hash() -> &'static str {
    HASH
}

/// A script, style sheet or image by its path below `web/`.
#[must_use]
pub fn asset(path: &str) -> Option<Asset> {
    let is_named = |file: &&File| file.path == path && !file.content_type.starts_with("text/html");
    disk::asset(path).or_else(|| FILES.iter().find(is_named).map(embedded))
}

/// The name of each page, and the path at which it is served. The page `unknown` has no path.
pub fn paths() -> impl Iterator<Item = (&'static str, &'static str)> {
    PATHS.iter().copied().filter(|(_, path)| !path.is_empty())
}

/// A page by its name. Its addresses begin with `root`, such as `/traces` or `..`, which must contain no character that
/// has a meaning in HTML.
#[must_use]
pub fn page(name: &str, root: &str) -> Option<Asset> {
    let path = format!("{name}.html");
    let file = FILES.iter().find(|file| file.path == path)?;
    let page = disk::page(name).unwrap_or_else(|| embedded(file));
    let html = String::from_utf8_lossy(&page.plain).replace("{{root}}", root);
    Some(Asset {
        content_type: page.content_type,
        plain: Cow::Owned(html.into_bytes()),
        gzipped: None,
    })
}

fn embedded(file: &File) -> Asset {
    Asset {
        content_type: file.content_type,
        plain: Cow::Borrowed(file.plain),
        gzipped: Some(file.gzipped),
    }
}

#[cfg(not(debug_assertions))]
mod disk {
    use super::Asset;

    pub(super) fn asset(_: &str) -> Option<Asset> {
        None
    }

    pub(super) fn page(_: &str) -> Option<Asset> {
        None
    }
}

/// Reads files from the checkout that this was built from. If it no longer exists, the embedded files are served.
#[cfg(debug_assertions)]
mod disk {
    use std::borrow::Cow;
    use std::path::{Component, Path};

    use super::Asset;

    include!("pages.rs");

    fn read(path: &str) -> Option<Vec<u8>> {
        let web = Path::new(env!("CARGO_MANIFEST_DIR")).join("web");
        std::fs::read(web.join(path)).ok()
    }

    /// It also finds the files that are newer than the build, but none outside of the directory.
    pub(super) fn asset(path: &str) -> Option<Asset> {
        let mut parts = Path::new(path).components();
        let is_inside = parts.all(|part| matches!(part, Component::Normal(_)));
        Some(Asset {
            content_type: content_type(path).filter(|_| is_inside)?,
            plain: Cow::Owned(served(path, read(path)?)),
            gzipped: None,
        })
    }

    pub(super) fn page(name: &str) -> Option<Asset> {
        let (_, title, _) = PAGES.iter().find(|(page, ..)| *page == name)?;
        let frame = String::from_utf8(read("frame.html")?).ok()?;
        let part = String::from_utf8(read(&format!("{name}/page.html"))?).ok()?;
        // Not a hash, so the browser requests the files every time.
        let page = page_html(&frame, &part, name, title, "now");
        Some(Asset {
            content_type: "text/html; charset=utf-8",
            plain: Cow::Owned(page.into_bytes()),
            gzipped: None,
        })
    }

    #[test]
    fn scripts_lose_only_comments_and_indentation() {
        let code = "(a).b();\nc(\"//\");\nd(`\n  // text\n`);\n";
        let source = format!("// A `.\n/**\n * B.\n */\n  /** C. */\n  /** @type {{A}} */ {code}")
            .into_bytes();
        assert_eq!(served("a.svg", source.clone()), source);
        assert_eq!(
            served("a.js", source),
            format!("\n\n\n\n\n{code}").as_bytes()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_finds_its_own_files() {
        let pages = FILES.iter().filter(|file| file.path.ends_with(".html"));
        let mut count = 0;
        for file in pages {
            let text = std::str::from_utf8(file.plain).unwrap();
            let text = text.replace("{{root}}", "");
            assert!(!text.contains("{{"), "{} is not filled in", file.path);
            let root = format!("/ui/{HASH}/");
            let references: Vec<&str> = text.split(&root).skip(1).collect();
            assert!(references.len() >= 3, "{}", file.path);
            for reference in references {
                let path = reference.split('"').next().unwrap();
                assert!(asset(path).is_some(), "{} names {path}", file.path);
            }
            count += 1;
        }
        assert_eq!(count, 16);
    }

    #[test]
    fn unknown_files_are_absent() {
        for path in [
            "",
            "frame.html",
            "search.html",
            "../Cargo.toml",
            "../tests/measure.js",
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/measure.js"),
            "lib/none.js",
        ] {
            assert_eq!(asset(path), None, "{path}");
        }
        assert_eq!(page("frame", ""), None);
    }
}
