//! Opens what the released programs have written.

mod directories;
mod misfiled;

use std::path::Path;

use spandrel_runtime::MemoryStore;

/// Puts the files below a folder into a store, if the folder exists.
fn fill_store(store: &MemoryStore, root: &Path) {
    let mut paths = vec![root.to_owned()];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = std::fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        } else if let Ok(bytes) = std::fs::read(&path) {
            let name = path.strip_prefix(root).unwrap().to_str().unwrap();
            store.objects.lock().insert(name.to_owned(), bytes.into());
        }
    }
}
