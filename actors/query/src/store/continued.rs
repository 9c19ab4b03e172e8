//! The traces whose parts no single summary or mark describes, by the lists of blocks and archives.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_storage::block::{BlockInfo, ContinuedTrace};
use tokio::time::Instant;

use super::Store;
use crate::coverage::Gap;
use crate::limits::COLD_CATCH_UP_MS;

impl Store {
    /// The wanted traces that some blocks continue, in the shards of this store, each with the hour of its block. It reads the
    /// blocks that may have spans which start at `from` or later.
    pub(crate) fn continued_in_blocks(
        &self,
        from: UnixNanos,
        is_read: impl Fn(&BlockInfo) -> bool,
        is_wanted: impl Fn(Bucket, &ContinuedTrace) -> bool,
    ) -> Result<Vec<(Bucket, ContinuedTrace)>, PortError> {
        let mut traces = Vec::new();
        for block in self
            .blocks(from)?
            .iter()
            .filter(|block| block.bucket >= self.first_bucket(from) && is_read(block))
        {
            let is_wanted = |trace: &ContinuedTrace| {
                self.share.part.stored.contains(trace.shard) && is_wanted(block.bucket, trace)
            };
            let listed =
                self.shared
                    .storage
                    .blocks
                    .continued(block.bucket, &self.tenant, &is_wanted);
            let listed = self.unless_damaged(listed, block).into_iter().flatten();
            traces.extend(listed.map(|trace| (block.bucket, trace)));
        }
        Ok(traces)
    }

    /// The traces that the archives continue, if these are open: the divided ones, and those that start before a time.
    pub(crate) fn continued_in_archives(
        &self,
        before: UnixNanos,
    ) -> Result<Vec<ContinuedTrace>, Gap> {
        if self.archives.get().is_none() || self.shared.cold.catalogue.hours().is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.shared.cold.catalogue.continued(
            &self.tenant,
            self.first_bucket(*self.starts.start()),
            before,
        )?)
    }

    /// Waits a moment for the lists that migrations derive, and notes if they are not ready.
    pub(crate) async fn await_lists(&self) {
        let (storage, cold) = (&self.shared.storage, &self.shared.cold);
        let unexamined = if self.is_local() {
            &storage.unexamined
        } else {
            &cold.unexamined
        };
        let until = self
            .after_percent(25)
            .min(Instant::now() + Duration::from_millis(COLD_CATCH_UP_MS));
        if !unexamined
            .passes(self.first_bucket(*self.starts.start()), until)
            .await
        {
            self.note(Gap::Unexamined);
        }
    }
}
