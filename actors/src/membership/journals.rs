//! Compares the journal of a starting node with those of the others, before the node leads a shard or answers a query.
//! [`spandrel_cluster::outdated`] decides what follows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_cluster::outdated::{Comparison, LaterRecords};
use spandrel_model::ids::{Lsn, NodeId, ShardId};
use spandrel_raft::ProposeError;
use spandrel_runtime::Shared;
use tokio::time::{Instant, sleep};

use super::Member;
use super::message::{Answer, Request};
use crate::limits::{COMPARE_JOURNALS_MS, COMPARE_RETRY_MS, REJOIN_CALL_MS};
use crate::options::{StartError, start_error};

impl Member {
    /// Gives up the roles for which this node lacks records. From now on it also answers others that start.
    pub(crate) async fn compare_journals(&self, shared: &Arc<Shared>) -> Result<(), StartError> {
        let _ = self.shared.set(Arc::downgrade(shared));
        let shards = (0..shared.storage.router.shards()).map(ShardId);
        let ends = shards.map(|shard| shared.storage.journal.last_valid(shard));
        let request = Request::JournalEnds(ends.collect());
        let mut comparison = Comparison {
            me: self.node(),
            last_writes: &self.last_writes,
            answers: BTreeMap::new(),
        };
        let deadline = Instant::now() + Duration::from_millis(COMPARE_JOURNALS_MS);
        loop {
            self.collect_answers(&request, &mut comparison).await;
            if !comparison.lacks_answers(&self.settings.state()) {
                break;
            }
            if Instant::now() >= deadline {
                tracing::warn!(
                    "starting although some replicas have not said whether this node lacks records"
                );
                break;
            }
            sleep(Duration::from_millis(COMPARE_RETRY_MS)).await;
        }
        if comparison.next_command(&self.settings.state()).is_some() {
            shared.storage.checkpoints.break_terms();
        }
        self.give_up(&comparison).await
    }

    async fn collect_answers(&self, request: &Request, comparison: &mut Comparison<'_>) {
        let mut others: Vec<NodeId> = self.settings.state().nodes.keys().copied().collect();
        others.retain(|node| *node != self.node() && !comparison.answers.contains_key(node));
        let asked = others
            .iter()
            .map(|node| self.ask(*node, request, REJOIN_CALL_MS));
        let answers = join_all(asked).await;
        for (node, answer) in others.into_iter().zip(answers) {
            if let Some(Answer::JournalAhead(shards)) = answer {
                comparison.answers.insert(node, shards);
            }
        }
    }

    /// Like the registration, this waits for a majority without a deadline.
    async fn give_up(&self, comparison: &Comparison<'_>) -> Result<(), StartError> {
        while let Some(command) = comparison.next_command(&self.settings.state()) {
            tracing::warn!(%command, "this node lacks records, as after a crash or a restored snapshot: others answer for them until it has caught up");
            match self.settings.propose(command).await {
                Ok(_) => {}
                Err(error @ ProposeError::Stopped { .. }) => {
                    return Err(start_error("compare the journal")(&error));
                }
                Err(_) => sleep(Duration::from_millis(COMPARE_RETRY_MS)).await,
            }
        }
        Ok(())
    }

    /// The records of this node after `ends`, which has one for each shard. `None` while the journal is not open.
    pub(super) async fn records_after(
        &self,
        ends: Vec<Lsn>,
    ) -> Option<BTreeMap<ShardId, LaterRecords>> {
        let shared = self.shared.get()?.upgrade()?;
        let env = shared.env.clone();
        let read = move || {
            let ends = (0..shared.storage.router.shards()).map(ShardId).zip(ends);
            ends.filter_map(|(shard, end)| Some((shard, later_records(&shared, shard, end)?)))
                .collect()
        };
        Some(env.block(read).await)
    }
}

fn later_records(shared: &Shared, shard: ShardId, end: Lsn) -> Option<LaterRecords> {
    let journal = &shared.storage.journal;
    let last = journal.last_valid(shard);
    (last > end).then(|| {
        let first = journal.locate_from(shard, end.next()).ok().flatten();
        LaterRecords {
            first: first.map_or(last, |(lsn, _)| lsn),
            last,
            has_committed: shared.storage.checkpoints.committed(shard) > end,
        }
    })
}
