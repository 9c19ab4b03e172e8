//! Carries new links and seeds from the assemblers to the linker, which empties it several times a second.

use std::sync::atomic::{AtomicU64, Ordering};

use metrics::counter;
use parking_lot::Mutex;
use spandrel_assembler::{FlowNews, Link};

use crate::limits::{FLOW_INBOX_SHARE, MAX_FLOW_INBOX};

pub struct FlowInbox {
    news: Mutex<FlowNews>,
    /// The most links, and the most seeds.
    most: usize,
    credit_bytes: AtomicU64,
    steps: AtomicU64,
}

impl FlowInbox {
    pub(crate) fn new(pool_bytes: u64) -> Self {
        let most = pool_bytes / FLOW_INBOX_SHARE / size_of::<Link>() as u64;
        Self {
            news: Mutex::default(),
            most: usize::try_from(most).map_or(MAX_FLOW_INBOX, |most| most.min(MAX_FLOW_INBOX)),
            credit_bytes: AtomicU64::new(0),
            steps: AtomicU64::new(0),
        }
    }

    /// Adds as much as there is room for.
    pub fn add(&self, new: FlowNews) {
        let mut news = self.news.lock();
        let rooms = (self.most - news.links.len(), self.most - news.seeds.len());
        if new.seeds.len() > rooms.1 {
            counter!("spandrel_linker_jobs_shed_total")
                .increment((new.seeds.len() - rooms.1) as u64);
        }
        news.links.extend(new.links.into_iter().take(rooms.0));
        news.seeds.extend(new.seeds.into_iter().take(rooms.1));
    }

    pub fn take(&self) -> FlowNews {
        std::mem::take(&mut self.news.lock())
    }

    /// Publishes the credit that the linker holds, in bytes.
    pub fn show_credit(&self, bytes: u64) {
        self.credit_bytes.store(bytes, Ordering::Relaxed);
    }

    pub fn credit_bytes(&self) -> u64 {
        self.credit_bytes.load(Ordering::Relaxed)
    }

    /// Counts a step of the linker after which a task waits or runs.
    pub fn count_step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }
}
