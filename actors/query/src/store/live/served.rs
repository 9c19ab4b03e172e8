//! A term without records leaves no sign in any journal. Only a node that has seen itself as its replica knows that it lacks
//! nothing of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::ids::Term;
use spandrel_raft::ClusterState;
use spandrel_raft::state::HolderKey;
use spandrel_runtime::Shared;
use tokio::sync::watch;

use crate::limits::SERVED_TERMS;

/// For each shard, the latest terms in which this node was in sync and has stayed so, since it has started.
#[derive(Clone, Default)]
pub struct ServedTerms(Arc<Mutex<Vec<BTreeSet<Term>>>>);

impl ServedTerms {
    /// Follows the shard map until the node stops.
    #[must_use]
    pub fn follow(shared: &Shared, mut cluster: watch::Receiver<Arc<ClusterState>>) -> Self {
        let (served, node) = (Self::default(), shared.node);
        let noted = served.clone();
        cluster.mark_changed();
        shared.spawn_job("served terms", async move {
            while cluster.changed().await.is_ok() {
                let state = Arc::clone(&cluster.borrow_and_update());
                let mut shards = noted.0.lock();
                shards.resize(state.shard_map.len(), BTreeSet::new());
                for (terms, shard) in shards.iter_mut().zip(&state.shard_map) {
                    if !shard.isr.contains(&node) {
                        terms.remove(&shard.term);
                    } else if terms.insert(shard.term) && terms.len() > SERVED_TERMS {
                        terms.pop_first();
                    }
                }
            }
        });
        served
    }

    pub(super) fn contains(&self, key: HolderKey) -> bool {
        let shards = self.0.lock();
        shards
            .get(usize::from(key.shard.0))
            .is_some_and(|terms| terms.contains(&key.term))
    }
}
