//! Carries new links and seeds from the assemblers to the linker, which empties it several times a second.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::counter;
use parking_lot::Mutex;
use spandrel_assembler::{FlowNews, Link, Seed};
use spandrel_model::ids::TenantId;

use crate::limits::{FLOW_INBOX_SHARE, MAX_FLOW_INBOX};

pub struct FlowInbox {
    news: Mutex<(Waiting<Link>, Waiting<Seed>)>,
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

    /// Adds links and seeds. If there is no room, the tenants with the most lose their newest.
    pub fn add(&self, new: FlowNews) {
        let (links, seeds) = &mut *self.news.lock();
        links.extend(new.links, |link| &link.tenant);
        seeds.extend(new.seeds, |seed| &seed.tenant);
        if links.len > self.most {
            counter!("spandrel_linker_links_shed_total").increment(links.shed_to(self.most));
        }
        if seeds.len > self.most {
            counter!("spandrel_linker_jobs_shed_total").increment(seeds.shed_to(self.most));
        }
    }

    pub fn take(&self) -> FlowNews {
        let (links, seeds) = std::mem::take(&mut *self.news.lock());
        FlowNews {
            links: links.into_list(),
            seeds: seeds.into_list(),
        }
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

/// Links or seeds, by tenant.
///
/// Invariant: `len` is the sum of the lists' lengths.
struct Waiting<T> {
    lists: BTreeMap<TenantId, Vec<T>>,
    len: usize,
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Self {
            lists: BTreeMap::new(),
            len: 0,
        }
    }
}

impl<T> Waiting<T> {
    fn extend(&mut self, new: Vec<T>, tenant: impl Fn(&T) -> &TenantId) {
        self.len += new.len();
        for one in new {
            self.lists
                .entry(tenant(&one).clone())
                .or_default()
                .push(one);
        }
    }

    /// Shortens the longest lists until `most` items are left, and returns the number of the others.
    fn shed_to(&mut self, most: usize) -> u64 {
        let before = self.len;
        while self.len > most
            && let Some(longest) = self.lists.values_mut().max_by_key(|list| list.len())
        {
            // Once it has lost an eighth, another list may be the longest.
            let shed = (self.len - most).min(longest.len().div_ceil(8));
            longest.truncate(longest.len() - shed);
            self.len -= shed;
        }
        (before - self.len) as u64
    }

    fn into_list(self) -> Vec<T> {
        self.lists.into_values().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tenant that had filled the inbox made all others lose their links.
    #[test]
    fn a_flood_sheds_only_its_own_items() {
        let [flood, quiet] = ["flood", "quiet"].map(|name| name.parse::<TenantId>().unwrap());
        let mut waiting = Waiting::default();
        waiting.extend(vec![flood.clone(); 150], |tenant| tenant);
        assert_eq!(waiting.shed_to(100), 50);
        waiting.extend(vec![quiet.clone(); 30], |tenant| tenant);
        assert_eq!(waiting.shed_to(100), 30);
        assert_eq!(
            waiting.into_list(),
            [vec![flood; 70], vec![quiet; 30]].concat()
        );
    }
}
