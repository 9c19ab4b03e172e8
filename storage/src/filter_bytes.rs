//! The memory that the filters of all blocks need.

use spandrel_model::ids::Bucket;

use crate::block::BlockStore;

impl BlockStore {
    /// Bytes that the filters of all readable blocks would take in memory. May wait for a filter that is being loaded.
    #[must_use]
    pub fn all_filter_bytes(&self) -> usize {
        let files = self.newest_first(Bucket(0));
        files.iter().map(|file| file.filter_bytes()).sum()
    }
}
