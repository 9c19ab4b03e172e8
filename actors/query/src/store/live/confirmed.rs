//! A replica has every acknowledged record in its journal, but applies a record only when it knows that the record is committed.
//! A follower learns that some hundred milliseconds after the client, and a new primary when it takes over.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_runtime::AssemblerMessage;
use tokio::time::{Instant, sleep, timeout_at};

use crate::coverage::Gap;
use crate::limits::{CONFIRM_LOOK_MS, CONFIRM_WAIT_MS};
use crate::store::Store;

impl Store {
    /// Waits until the live shards have applied all records that may have been acknowledged, and notes the shards that have not.
    pub(crate) async fn await_confirmed(&self) -> Result<(), PortError> {
        let shards = self.share.part.live.iter();
        let mut behind =
            Vec::from_iter(shards.filter_map(|shard| Some((shard, self.last_unsure(shard)?))));
        let wait = Duration::from_millis(CONFIRM_WAIT_MS);
        let until = self.after_percent(25).min(Instant::now() + wait);
        while let Some(&(shard, last)) = behind.last() {
            let applied = self.port.ask(shard, AssemblerMessage::Applied);
            let Ok(applied) = timeout_at(self.deadline, applied).await else {
                self.note(Gap::Time);
                break;
            };
            let journal = &self.shared.storage.journal;
            let next = journal.locate_from(shard, applied?.next());
            if next.map_or(true, |next| next.is_some_and(|(next, _)| next <= last)) {
                if Instant::now() < until {
                    sleep(Duration::from_millis(CONFIRM_LOOK_MS)).await;
                    continue;
                }
                self.note_in(Gap::Unconfirmed, &self.starts, Some(shard));
            }
            behind.pop();
        }
        Ok(())
    }

    /// The last record that another node may have acknowledged, unless this node has certainly applied it.
    fn last_unsure(&self, shard: ShardId) -> Option<Lsn> {
        let (primary, term) = {
            let state = self.port.cluster.borrow();
            let record = state.shard(shard).filter(|_| state.nodes.len() > 1)?;
            (record.primary, record.term)
        };
        let storage = &self.shared.storage;
        let is_leading =
            primary == self.shared.node && storage.checkpoints.committed(shard).term() >= term;
        (!is_leading).then(|| storage.journal.last_valid(shard))
    }
}
