//! Blocks and archives that are not migrated yet do not list the traces that they continue. A node derives these lists
//! once, the newest hour first. Until then a search may judge a trace by one of its parts.

use spandrel_model::ids::Bucket;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The newest hour that may still lack its list.
#[derive(Default)]
pub struct Unexamined(watch::Sender<Option<Bucket>>);

impl Unexamined {
    /// Stands for all hours until they are listed.
    pub const ALL: Option<Bucket> = Some(Bucket(u32::MAX));

    pub fn set(&self, newest: Option<Bucket>) {
        self.0.send_replace(newest);
    }

    /// Waits until the hours from `first` on have their lists. Returns false if they have not by the deadline.
    pub async fn passes(&self, first: Bucket, deadline: Instant) -> bool {
        let mut newest = self.0.subscribe();
        timeout_at(deadline, newest.wait_for(|newest| *newest < Some(first)))
            .await
            .is_ok()
    }
}
