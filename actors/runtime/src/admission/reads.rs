//! The share of the memory credit from which all reads pay, so that no reader costs spans.
//!
//! Reads may always have a small part of the credit, which fits between the use at which traces are decided early and the
//! use at which exports wait. They borrow more while the node has room, and return that when spans need it.

use std::sync::Arc;
use std::time::Duration;

use spandrel_model::credit::{Credit, CreditPool, Need, Part, Purpose};
use spandrel_model::ids::TenantId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use crate::limits::{
    BACKLOG_CREDIT_PERCENT, READ_ANYTIME_CREDIT_SHARE, READ_CREDIT_PERCENT, READ_RECALL_PERCENT,
    READ_RETRY_MS, READ_SHORT_PERCENT,
};

/// The memory of fetches, searches, scans and dry runs, for clients and for other nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reads {
    /// A part of `whole`.
    pub pool: Arc<CreditPool>,
    whole: Arc<CreditPool>,
}

impl Reads {
    pub fn new(whole: &Arc<CreditPool>) -> Self {
        let capacity = whole.capacity();
        Self {
            pool: whole.part(Part {
                anytime_bytes: capacity / READ_ANYTIME_CREDIT_SHARE,
                most_bytes: capacity / 100 * READ_CREDIT_PERCENT,
                room_until_bytes: capacity / 100 * BACKLOG_CREDIT_PERCENT,
            }),
            whole: Arc::clone(whole),
        }
    }

    /// Takes the credit with which a read begins. Tenants that wait for it are served in turn. `None` after `until`.
    pub async fn admit(&self, tenant: &TenantId, bytes: u64, until: Instant) -> Option<Credit> {
        let need = Need {
            tenant: tenant.clone(),
            purpose: Purpose::Admit,
            bytes,
            held: 0,
        };
        while bytes <= self.pool.capacity() {
            if let Some(credit) = self.pool.try_take_for(&need) {
                return Some(credit);
            }
            let (sender, granted) = oneshot::channel();
            let grant = |credit| drop(sender.send(credit));
            let _place = self.pool.queue(need.clone(), grant);
            // The queue takes no large need, and gives up on a need for which only spans can make room.
            if let Ok(credit) = timeout_at(until, granted).await.ok()? {
                return Some(credit);
            }
            let pause = sleep(Duration::from_millis(READ_RETRY_MS));
            timeout_at(until, pause).await.ok()?;
        }
        None
    }

    /// The use of the credit by which the node decides traces early and refuses tenants. Reads count only if spans fill all
    /// but the part that reads may always have: exports then wait, and early decisions must make room.
    pub fn pressing_bytes(&self) -> u64 {
        let (used, of_reads) = (self.whole.used(), self.pool.used());
        if of_reads > 0 && !self.has_borrowed() && self.whole.waiting() > 0 {
            return used;
        }
        used.saturating_sub(of_reads)
    }

    /// Whether spans need what reads have borrowed. Running queries then end with what they have found.
    pub fn is_recalled(&self) -> bool {
        self.has_borrowed() && self.whole.used() > self.percent(READ_RECALL_PERCENT)
    }

    /// Whether spans or other reads may soon need what stalled clients hold.
    pub fn is_short(&self) -> bool {
        self.pool.used() > self.percent(READ_SHORT_PERCENT)
            || self.whole.used() > self.percent(BACKLOG_CREDIT_PERCENT)
    }

    fn has_borrowed(&self) -> bool {
        self.pool.used() > self.whole.capacity() / READ_ANYTIME_CREDIT_SHARE
    }

    fn percent(&self, percent: u64) -> u64 {
        self.whole.capacity() / 100 * percent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_press_on_no_trace_and_return_what_spans_need() {
        let whole = CreditPool::new(1_000);
        let reads = Reads::new(&whole);
        let all = reads.pool.try_take(660).unwrap();
        assert!(reads.pool.try_take(1).is_none());
        let _spans = whole.try_take(150).unwrap();
        assert_eq!((reads.pressing_bytes(), reads.is_recalled()), (150, false));

        let _more_spans = whole.try_take(50).unwrap();
        assert_eq!((reads.pressing_bytes(), reads.is_recalled()), (200, true));
        drop(all);

        let _most_spans = whole.try_take(590).unwrap();
        let _anytime = reads.pool.try_take(125).unwrap();
        assert!(reads.pool.try_take(1).is_none());
        assert_eq!((reads.pressing_bytes(), reads.is_recalled()), (790, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_waits_for_other_reads_and_for_spans() {
        let (whole, tenant) = (CreditPool::new(1_000), TenantId::default());
        let reads = Reads::new(&whole);
        let second = Duration::from_secs(1);
        for (pool, bytes) in [(&reads.pool, 50), (&whole, 50), (&reads.pool, 300)] {
            let all = pool.try_take(pool.capacity()).unwrap();
            let admit = || reads.admit(&tenant, bytes, Instant::now() + 2 * second);
            assert!(admit().await.is_none());
            let release = async {
                sleep(second).await;
                drop(all);
            };
            let (credit, ()) = tokio::join!(admit(), release);
            assert_eq!(credit.map(|credit| credit.bytes()), Some(bytes));
        }
    }
}
