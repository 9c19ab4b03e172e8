//! The findings of this node about the store, which its queries and its work for the cold tier share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use spandrel_model::settings::ColdRevision;
use tokio::sync::watch;
use tokio::time::Instant;

use super::ColdSettings;
use crate::limits::MAX_SUSPECT_OBJECTS;

/// The URL of a store that is ahead of the cluster, and the cluster's revision. Only an adoption or another store lets the
/// cluster record a further one.
type StoreAhead = (Option<String>, Option<ColdRevision>);

/// The findings of this process.
#[derive(Default)]
pub struct Findings {
    /// True once the first look at the store has ended, with or without an answer.
    has_looked: watch::Sender<bool>,
    /// True once a look has shown whether the store is ahead.
    is_checked: AtomicBool,
    /// The finding of the last look.
    ahead: Mutex<Option<StoreAhead>>,
    /// The objects that queries have found missing or damaged.
    suspects: Mutex<BTreeSet<String>>,
}

impl Findings {
    /// Whether the store may have hours and retentions that these settings lack.
    pub fn is_behind(&self, settings: &ColdSettings) -> bool {
        let ahead = self.ahead.lock();
        let found = ahead.as_ref().zip(settings.tier.as_ref());
        settings.is_adopting
            || found
                .is_some_and(|((url, own), tier)| *url == tier.url && *own == settings.revision())
    }

    /// Whether the node may delete by the retentions of these settings. Those of an old copy may be too short.
    pub(super) fn allows_expiry(&self, settings: &ColdSettings) -> bool {
        settings.tier.is_none() || (*self.has_looked.borrow() && !self.is_behind(settings))
    }

    /// Notes whether the store is ahead. Returns whether that is news.
    pub fn note_ahead(&self, ahead: &Option<StoreAhead>) -> bool {
        let before = std::mem::replace(&mut *self.ahead.lock(), ahead.clone());
        self.is_checked.store(true, Ordering::Release);
        before != *ahead
    }

    /// Takes the finding of an earlier process.
    pub fn recall_ahead(&self, ahead: Option<StoreAhead>) {
        *self.ahead.lock() = ahead;
    }

    /// Whether the node cannot know yet if it is an old copy.
    pub fn is_unchecked(&self) -> bool {
        !self.is_checked.load(Ordering::Acquire)
    }

    /// Ends a look at the store.
    pub fn end_look(&self, is_conclusive: bool) {
        self.is_checked.fetch_or(is_conclusive, Ordering::Release);
        self.has_looked.send_replace(true);
    }

    /// Waits for the first look at the store, if there is a store.
    pub async fn await_first_look(&self, settings: &ColdSettings, until: Instant) {
        if settings.tier.is_some() {
            let mut has_looked = self.has_looked.subscribe();
            let _ = tokio::time::timeout_at(until, has_looked.wait_for(|has| *has)).await;
        }
    }

    pub(super) fn suspect(&self, object: &str) {
        let mut suspects = self.suspects.lock();
        if suspects.len() < MAX_SUSPECT_OBJECTS {
            suspects.insert(object.to_owned());
        }
    }

    /// The objects that queries have found missing or damaged since the last call.
    pub fn take_suspects(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.suspects.lock())
    }
}
