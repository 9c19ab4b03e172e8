//! The counts of a node: the table that its shards count into, the store with the sheets of all nodes, and the totals
//! for Prometheus.

mod backlog;
mod losses;
mod missing;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::credit::{Credit, CreditPool};
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::services::{CountTable, Totals};
use spandrel_storage::counts::CountStore;
use tokio::time::Instant;

use crate::env::Env;
use crate::limits::{COUNTS_CREDIT_SHARE, COUNTS_SILENT_MS, MAX_COUNTS_MEMORY_BYTES};

pub use backlog::{SilentBacklogs, backlog_in};
pub use losses::{Losses, OwnRecord};
pub use missing::first_unsaved;

pub struct Counts {
    /// The seed of tables whose keys clients choose.
    pub seed: u64,
    pub table: Arc<Mutex<CountTable>>,
    pub totals: Mutex<Totals>,
    pub store: CountStore,
    pub losses: Losses,
    pub backlogs: SilentBacklogs,
    /// The last times at which the store had all that a node had saved, while that was recent.
    current_at: Mutex<BTreeMap<NodeId, Instant>>,
    /// The last start of each member, and when the member was first seen.
    boots: Mutex<BTreeMap<NodeId, (u64, UnixNanos)>>,
    /// Pays for table and totals.
    credit: Mutex<Option<Credit>>,
}

impl Counts {
    pub(crate) fn new(env: &Env, node: NodeId, data_dir: &Path, pool: &Arc<CreditPool>) -> Self {
        let bytes = (pool.capacity() / COUNTS_CREDIT_SHARE).min(MAX_COUNTS_MEMORY_BYTES);
        let (seed, half) = (env.random_number(), usize::try_from(bytes / 2).unwrap_or(0));
        Self {
            seed,
            table: Arc::new(Mutex::new(CountTable::new(seed, half))),
            totals: Mutex::new(Totals::new(seed, half)),
            store: CountStore::new(Arc::clone(&env.disk), &data_dir.join("counts"), seed),
            losses: Losses::new(node, Arc::clone(&env.clock)),
            current_at: Mutex::default(),
            boots: Mutex::default(),
            backlogs: SilentBacklogs::default(),
            credit: Mutex::new(pool.try_take(0)),
        }
    }

    /// Notes that the store has had all recent counts of a node at this time.
    pub fn note_current(&self, node: NodeId, at: Instant) {
        self.current_at.lock().insert(node, at);
    }

    /// Forgets which nodes are current, because the store was replaced.
    pub fn forget_current(&self) {
        self.current_at.lock().clear();
    }

    /// Whether the store has all but the last seconds of a node's counts.
    pub fn is_current(&self, node: NodeId) -> bool {
        let at = self.current_at.lock().get(&node).copied();
        at.is_some_and(|at| at.elapsed() <= Duration::from_millis(COUNTS_SILENT_MS))
    }

    /// Adjusts the credit to the memory in use, as far as the pool allows. Counting never waits for credit, because its
    /// memory has a bound of its own.
    pub fn adjust_credit(&self) {
        let table = self.table.lock().memory_bytes();
        let used = (table + self.totals.lock().memory_bytes()) as u64;
        if let Some(credit) = self.credit.lock().as_mut() {
            credit.shrink_to(used);
            if used > credit.bytes() {
                let _ = credit.try_grow(used - credit.bytes());
            }
        }
    }

    /// The credit that it holds, in bytes.
    pub fn credit_bytes(&self) -> u64 {
        self.credit.lock().as_ref().map_or(0, Credit::bytes)
    }
}
