//! Embeds every file of `web/`, plain and gzipped. Browsers accept no better compression over plain HTTP from another
//! machine.

use std::collections::hash_map::DefaultHasher;
use std::fmt::Write as _;
use std::fs;
use std::hash::{Hash, Hasher};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

include!("src/pages.rs");

type Failure = Box<dyn std::error::Error>;

#[allow(clippy::disallowed_methods)] // cargo passes the output directory in the environment
fn main() -> Result<(), Failure> {
    println!("cargo:rerun-if-changed=web");
    println!("cargo:rerun-if-changed=src/pages.rs");
    let web = Path::new("web");
    let mut files = Vec::new();
    collect(web, &mut files)?;
    files.sort();

    let mut hasher = DefaultHasher::new();
    for file in &files {
        (file, fs::read(file)?).hash(&mut hasher);
    }
    let hash = format!("{:016x}", hasher.finish());

    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut table = format!("const HASH: &str = \"{hash}\";\nconst FILES: &[File] = &[\n");
    for file in &files {
        let path = file.strip_prefix(web)?.to_string_lossy().replace('\\', "/");
        if let Some(kind) = content_type(&path) {
            embed(
                &mut table,
                &out,
                &path,
                kind,
                &served(&path, fs::read(file)?),
            )?;
        }
    }
    let frame = fs::read_to_string("web/frame.html")?;
    for &(name, title, _) in PAGES {
        let part = fs::read_to_string(format!("web/{name}/page.html"))?;
        let page = page_html(&frame, &part, name, title, &hash);
        let kind = "text/html; charset=utf-8";
        embed(
            &mut table,
            &out,
            &format!("{name}.html"),
            kind,
            page.as_bytes(),
        )?;
    }
    let paths = Vec::from_iter(PAGES.iter().map(|(name, _, path)| (name, path)));
    table += &format!("];\nconst PATHS: &[(&str, &str)] = &{paths:?};\n");
    fs::write(out.join("files.rs"), table)?;
    Ok(())
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> Result<(), Failure> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?
        } else {
            files.push(path)
        }
    }
    Ok(())
}

/// Writes both forms of a file and its entry in the table.
fn embed(
    table: &mut String,
    out: &Path,
    path: &str,
    kind: &str,
    bytes: &[u8],
) -> Result<(), Failure> {
    let stem = path.replace('/', "_");
    let (plain, gzipped) = (out.join(&stem), out.join(format!("{stem}.gz")));
    fs::write(&plain, bytes)?;
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(bytes)?;
    fs::write(&gzipped, encoder.finish()?)?;
    writeln!(
        table,
        "File {{ path: {path:?}, content_type: {kind:?}, plain: include_bytes!({plain:?}), gzipped: include_bytes!({gzipped:?}) }},"
    )?;
    Ok(())
}
