//! Checks that this node's shard map is current. A majority of the Raft group must confirm it, because a disconnected
//! node, above all the old leader, would otherwise trust outdated data.

use std::sync::Arc;
use std::time::Duration;

use spandrel_raft::Settings;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::limits::{CONTACT_MS, CONTACT_WAIT_MS};

/// Asks the group at most once per [`CONTACT_MS`]. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Contact {
    settings: Settings,
    /// Start of the newest read that a majority confirmed. Locked while a read is under way, so that concurrent callers
    /// share it.
    confirmed: Arc<Mutex<Option<Instant>>>,
    /// Start of the first check that has failed since the last confirmation.
    failing_since: Arc<parking_lot::Mutex<Option<Instant>>>,
}

impl Contact {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            confirmed: Arc::default(),
            failing_since: Arc::default(),
        }
    }

    /// True if this node knows everything that was in force [`CONTACT_MS`] before the call: no node is marked down in less
    /// time. Takes at most [`CONTACT_WAIT_MS`].
    pub(crate) async fn is_fresh(&self) -> bool {
        self.becomes_fresh(Duration::ZERO).await
    }

    /// As [`Self::is_fresh`], but may take `patience` longer, in which a change of the leader can end. The patience runs
    /// from the first failed check on, so a node that is cut off does not spend it again on each call.
    pub(crate) async fn becomes_fresh(&self, patience: Duration) -> bool {
        if self.settings.state().nodes.len() < 2 {
            return true;
        }
        let called = Instant::now();
        let since = self.failing_since.lock().unwrap_or(called);
        let deadline = called.max(since + patience) + Duration::from_millis(CONTACT_WAIT_MS);
        let confirmed = tokio::time::timeout_at(deadline, self.confirm()).await;
        let is_fresh = confirmed.unwrap_or(false);
        *self.failing_since.lock() = (!is_fresh).then_some(since);
        is_fresh
    }

    async fn confirm(&self) -> bool {
        let (called, limit) = (Instant::now(), Duration::from_millis(CONTACT_MS));
        let mut confirmed = self.confirmed.lock().await;
        if confirmed.is_some_and(|at| called <= at + limit) {
            return true;
        }
        let began = Instant::now();
        let is_confirmed = self.settings.linearizable().await.is_ok();
        if is_confirmed {
            *confirmed = Some(began);
        }
        is_confirmed
    }
}
