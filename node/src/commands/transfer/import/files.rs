//! Finds the files of an import, and cuts their spans into requests.

use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use bytes::Bytes;
use spandrel_api::files::{self, Found, Loss};
use spandrel_model::otlp::{TracesDataWriter, visit_spans};
use tokio::sync::mpsc;

use crate::commands::transfer::limits::{DIRECTORY_LEVELS, REQUEST_BYTES};

const STANDARD_INPUT: &str = "-";
/// The endings of the files that are taken from a directory, with or without `.gz`.
const ENDINGS: [&str; 3] = [".json", ".jsonl", ".ndjson"];

/// The next result of reading.
pub(super) enum Item {
    Request(Bytes),
    /// A loss in the file with this name.
    Loss(String, Loss),
    /// The reason why the rest of a file is not read.
    Unreadable(String),
    /// The name of a file that has no spans and no faults.
    Empty(String),
}

/// The files that the arguments name. A wrong name is refused before anything is sent.
pub(super) fn list(named: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in named {
        let (before, shown) = (files.len(), || path.display().to_string());
        if path == Path::new(STANDARD_INPUT) || !path.metadata().with_context(shown)?.is_dir() {
            files.push(path.clone());
            continue;
        }
        add_directory(path, DIRECTORY_LEVELS, &mut files)?;
        ensure!(
            files.len() > before,
            "{} has no files that end in {}; an export can be imported if it has `--format otlp`",
            shown(),
            ENDINGS.join(", ")
        );
    }
    Ok(files)
}

/// Hidden entries are left out, and with them unfinished exports.
fn add_directory(directory: &Path, levels: usize, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let shown = || directory.display().to_string();
    ensure!(
        levels > 0,
        "{} lies too deep, or in a loop of links",
        shown()
    );
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = entries.with_context(shown)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().to_ascii_lowercase();
        let (name, path) = (name.strip_suffix(".gz").unwrap_or(&name), entry.path());
        if name.starts_with('.') {
            continue;
        }
        if path.is_dir() {
            add_directory(&path, levels - 1, files)?;
        } else if ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            files.push(path);
        }
    }
    Ok(())
}

/// Reads the files until they end or nobody listens. Blocks.
pub(super) fn read(paths: &[PathBuf], items: &mpsc::Sender<Item>) {
    let mut requests = Requests {
        items,
        request: TracesDataWriter::new(),
    };
    for path in paths.iter().take_while(|_| !items.is_closed()) {
        requests.read_file(path);
    }
    requests.flush();
}

struct Requests<'a> {
    items: &'a mpsc::Sender<Item>,
    request: TracesDataWriter,
}

impl Requests<'_> {
    fn emit(&self, item: Item) {
        // The import has failed if nobody listens, and the reading ends at the next piece.
        let _ = self.items.blocking_send(item);
    }

    fn flush(&mut self) {
        if !self.request.is_empty() {
            let request = std::mem::take(&mut self.request);
            self.emit(Item::Request(request.finish()));
        }
    }

    fn read_file(&mut self, path: &Path) {
        let (name, file): (_, io::Result<Box<dyn Read>>) = if path == Path::new(STANDARD_INPUT) {
            ("standard input".to_owned(), Ok(Box::new(io::stdin())))
        } else {
            let file = File::open(path).map(|file| Box::new(file) as _);
            (path.display().to_string(), file)
        };
        let mut is_empty = true;
        let mut visit = |found| {
            is_empty &= !self.add(&name, found);
            if self.items.is_closed() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        match file.and_then(|file| files::read(file, &mut visit)) {
            Err(error) => self.emit(Item::Unreadable(format!("{name} cannot be read: {error}"))),
            Ok(()) if is_empty => self.emit(Item::Empty(name)),
            Ok(()) => {}
        }
    }

    /// Returns false for a resource without spans.
    fn add(&mut self, name: &str, found: Found) -> bool {
        let spans = match found {
            Found::Spans(spans) => spans,
            Found::Loss(loss) => {
                self.emit(Item::Loss(name.to_owned(), loss));
                return true;
            }
        };
        let mut has_spans = false;
        let visited = visit_spans(&spans, &mut |context, span| {
            has_spans = true;
            self.request.push(context, span);
            if self.request.len() >= REQUEST_BYTES {
                self.flush();
            }
        });
        if let Err(error) = &visited {
            self.emit(Item::Unreadable(format!(
                "{name} has spans that cannot be read: {error}"
            )));
        }
        has_spans || visited.is_err()
    }
}
