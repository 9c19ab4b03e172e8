//! The one judge of divided traces, for searches, series and surveys.
//!
//! A trace is **divided** if no single holder has all its spans: its earlier hours have moved to the cold tier, or stayed on
//! other nodes when its shard moved. A part can match where the trace does not, and has other figures. So:
//!
//! 1. The holder of the later spans names the trace (`store/divided.rs`). The holder of the earlier spans may not know of them.
//! 2. The coordinator fetches each named trace once (`fetch`), and evaluates the query on all its spans.
//! 3. The parts on the holders count for nothing.
//!
//! A shard moves with its last two hours, so few traces are divided. A search gets the names with each page of results.
//! Sums must leave the traces out while they count, so they ask first (`question`). A node that meets a further divided
//! trace while it counts says so, and the coordinator begins again.

mod fetch;
pub(crate) mod question;

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::search::{MissingPart, Receipt, add_missing};
use tokio::time::Instant;

use self::question::DividedQuestion;
use crate::coordinator::{Coordinator, Holders};
use crate::coverage::{Fault, Gap, Times};
use crate::limits::COUNT_ATTEMPTS;
use crate::plan::uneven_shards;
use crate::store::{LatestStarts, Purpose};

pub(crate) use self::fetch::{Fetched, Fetching, NOT_FETCHED};

/// The divided traces of one query.
pub(crate) struct DividedTraces {
    range: Times,
    /// How often the nodes have been asked.
    attempts: u32,
    waiting: LatestStarts,
    /// The traces whose fetch has been tried or ruled out.
    tried: BTreeSet<TraceId>,
    /// The traces that were fetched. The parts that holders have of them do not count.
    pub(crate) judged: BTreeSet<TraceId>,
    /// Says why some traces are unknown or cannot be fetched.
    missing: Vec<MissingPart>,
}

impl DividedTraces {
    pub(crate) fn new(range: Times) -> Self {
        Self {
            range,
            attempts: 0,
            waiting: LatestStarts::new(),
            tried: BTreeSet::new(),
            judged: BTreeSet::new(),
            missing: Vec::new(),
        }
    }

    /// Asks the nodes that will count the cells. The first attempt asks nothing if no hour has moved and no replica lacks an
    /// hour.
    pub(crate) async fn ask(
        &mut self,
        coordinator: &Coordinator,
        question: &DividedQuestion<'_>,
        deadline: Instant,
    ) {
        self.attempts += 1;
        let is_even = coordinator.has_no_peers() || uneven_shards(&coordinator.state()).is_empty();
        if self.attempts == 1 && is_even && !coordinator.local().has_any_moved() {
            return;
        }
        let holders = Holders::new(coordinator, None, self.range);
        let mut receipt = Receipt::empty(self.range.0, self.range.1);
        let asked = async {
            let mut named = coordinator.gather(question, deadline).await?;
            if question.wanted.purpose == Purpose::Series
                && !is_even
                && let Some(mut archived) = holders.ask_archives(question, deadline).await?
            {
                named.sums.append(&mut archived.value);
                named.receipt.add(archived.receipt);
            }
            Ok::<_, PortError>(named)
        };
        match asked.await {
            Ok(named) => {
                self.add(&holders, question.tenant, named.sums);
                receipt = named.receipt;
            }
            Err(_) => coordinator.note_unfetched(&mut receipt),
        }
        self.add_missing(receipt);
    }

    /// Whether a count that began at an instant has met further divided traces, and another attempt can judge them in time.
    pub(crate) fn asks_again(&self, counted: &Receipt, began: Instant, deadline: Instant) -> bool {
        let reason = Gap::Divided.to_string();
        counted.missing.iter().any(|part| part.reason == reason)
            && self.attempts < COUNT_ATTEMPTS
            && self.tried.len() == self.judged.len()
            && Instant::now() + began.elapsed() < deadline
    }

    /// Adds traces to those that wait for their fetch.
    pub(crate) fn add(&mut self, holders: &Holders, tenant: &TenantId, mut named: LatestStarts) {
        named.retain(|id, _| !self.tried.contains(id));
        if named.is_empty() {
            return;
        }
        // A fetch from a shard with an unreachable hour would be incomplete, and each page would try it again.
        let (coordinator, local) = (&holders.coordinator, holders.coordinator.local());
        let unreached = holders.unreached_shards(local.shared.hidden_before(tenant));
        let mut receipt = Receipt::empty(self.range.0, self.range.1);
        for (id, start) in named {
            if unreached.contains(local.shard(tenant, id)) {
                self.tried.insert(id);
                if receipt.is_complete() {
                    coordinator.note_unfetched(&mut receipt);
                }
            } else {
                self.waiting.insert(id, start);
            }
        }
        self.add_missing(receipt);
    }

    fn add_missing(&mut self, receipt: Receipt) {
        let (from, to) = self.range;
        let parts = receipt.missing.into_iter();
        add_missing(
            &mut self.missing,
            parts.map(|part| MissingPart { from, to, ..part }),
        );
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.judged.is_empty()
    }

    /// Fetches the waiting traces that `is_due` selects by their id and their latest start. `evaluate` runs for each on a
    /// thread that may block, and `take` gets its result. The receipt says if some traces cannot be read.
    pub(crate) async fn judge<T: Send + 'static>(
        &mut self,
        fetching: Fetching<'_>,
        is_due: impl Fn(TraceId, UnixNanos) -> bool,
        receipt: &mut Receipt,
        evaluate: impl Fn(TraceId, &Fetched) -> Result<T, Fault> + Send + Sync + 'static,
        mut take: impl FnMut(T),
    ) {
        let due = self.waiting.extract_if(.., |id, start| is_due(*id, *start));
        // Neighbours in time share pages, which the cache then has.
        let by_start = BTreeSet::from_iter(due.map(|(id, start)| (start, id)));
        let ids = Vec::from_iter(by_start.into_iter().rev().map(|(_, id)| id));
        self.tried.extend(&ids);
        let take = |id, result: Option<T>| {
            self.judged.insert(id);
            result.into_iter().for_each(&mut take);
        };
        fetching.all(ids, receipt, evaluate, take).await;
    }

    /// Says that some traces may be missing, unless the query has met the cause too.
    pub(crate) fn conclude(self, receipt: &mut Receipt) {
        if receipt.is_complete() {
            add_missing(&mut receipt.missing, self.missing);
        }
    }
}
