//! A search in one store: verifies candidates until the page is full, none is left or the time is over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder};

use super::details::DetailBudget;
use super::verify::{Results, verify};
use super::{SearchRound, unread_times};
use crate::coverage::{Fault, Gap};
use crate::store::{Candidates, LatestStarts, PlannedSearch, Store, Task};

/// A page of results, and how far it is complete.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FoundPage {
    /// In the total order.
    pub(crate) traces: Vec<FoundTrace>,
    pub(crate) reached: Reached,
    /// The divided traces that the holder names, on this page or any other.
    pub(crate) divided: LatestStarts,
}

impl FoundPage {
    pub(crate) fn new(traces: Vec<FoundTrace>, reached: Reached) -> Self {
        Self {
            traces,
            reached,
            divided: LatestStarts::new(),
        }
    }
}

/// How far a response is complete: up to there, in the total order, it lacks only what its receipt names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reached {
    /// There are no further results.
    End,
    /// Up to this position. `None`: time or budget ran out before the first candidate.
    Until(Option<Cursor>),
}

impl Reached {
    pub(crate) fn covers(self, place: Cursor) -> bool {
        match self {
            Self::End => true,
            Self::Until(end) => Some(place) <= end,
        }
    }
}

/// A page that is being filled.
struct Page {
    request: Arc<PlannedSearch>,
    /// The results at their true places, which may lie beyond `passed`.
    found: BTreeMap<Cursor, FoundTrace>,
    /// The first places of these and of the results of other holders, as many as the limit.
    places: BTreeSet<Cursor>,
    /// Later results wait for the next page, because another holder has got no further.
    others_end: Option<Cursor>,
    /// The place before the first result that was discarded, because it or its details did not fit.
    cut: Option<Cursor>,
    /// All candidates up to here are verified.
    passed: Option<Cursor>,
    /// The bound of the batch that is being verified. A candidate beyond it says nothing about the places between.
    bound: Option<Cursor>,
    verified: usize,
    details: DetailBudget,
    divided: LatestStarts,
}

pub(crate) async fn fill_page(
    store: &Arc<Store>,
    round: &SearchRound,
) -> Result<FoundPage, PortError> {
    let request = Arc::new(PlannedSearch::new(round.request.clone()));
    let task = Task::new(
        store,
        Page {
            request: Arc::clone(&request),
            found: BTreeMap::new(),
            places: round.ahead.0.iter().copied().take(request.limit).collect(),
            others_end: match round.ahead.1 {
                Reached::End => None,
                Reached::Until(place) => place.or(Some(Cursor::FIRST)),
            },
            cut: None,
            passed: request.cursor,
            bound: None,
            verified: 0,
            details: DetailBudget::new(&store.shared, round.detail_bytes),
            divided: LatestStarts::new(),
        },
    );
    let filled = verify_in_order(&task, &request).await;
    let page = task.into_state()?;
    if let (Some(end), SearchOrder::Newest) = (page.end(), request.order) {
        store.narrow(UnixNanos(end.rank));
    }
    let passed = page
        .passed
        .or(Some(Cursor::FIRST))
        .filter(|_| !matches!(filled, Ok(true)));
    let surplus = page
        .found
        .keys()
        .nth(request.limit)
        .map(|next| next.previous());
    let end = [passed, surplus, page.cut].into_iter().flatten().min();
    // Candidates whose places are not known come before the range.
    let advanced = end.filter(|end| {
        end.rank < request.order.before(request.filter.to).rank && end.is_after(request.cursor)
    });
    let last = advanced.or(request.cursor);
    // The details of later results may have used up the memory, and another round would end at the same place.
    let is_stuck = page.cut.is_some() && end == page.cut && advanced.is_none();
    let (from, to) = unread_times(&request, last);
    let stop = match filled {
        Ok(_) => is_stuck.then_some(Gap::Details),
        Err(Fault::Gap(gap)) => Some(gap.of_stop(request.order, advanced.is_some())),
        Err(Fault::Fatal(error)) => return Err(error),
    };
    if let Some(gap) = stop {
        store.note_in(gap, &(from..=to.minus(1)), None);
    }
    let traces = page
        .found
        .into_iter()
        .take_while(|(place, _)| end.is_none_or(|end| *place <= end));
    let reached = end.map_or(Reached::End, |_| Reached::Until(last));
    Ok(FoundPage {
        traces: traces.map(|(_, found)| found).collect(),
        reached,
        divided: page.divided,
    })
}

/// Returns true if no candidate is left.
async fn verify_in_order(task: &Task<Page>, request: &Arc<PlannedSearch>) -> Result<bool, Fault> {
    let mut candidates = Candidates::new(&task.store, request).await?;
    loop {
        let (room, end) = {
            let page = task.state();
            (page.room(), page.end())
        };
        let batch = candidates.next(room, end).await?;
        task.state().bound = batch.bound;
        if !verify(task, request, batch.candidates).await? {
            return Ok(false);
        }
        let Some(bound) = batch.bound else {
            return Ok(true);
        };
        if !task.state().pass(bound) {
            return Ok(false);
        }
        task.store.check_time()?;
    }
}

impl Page {
    /// The last place that can be on the page; `None` while it has room.
    fn end(&self) -> Option<Cursor> {
        let last = self
            .places
            .last()
            .copied()
            .filter(|_| self.places.len() >= self.request.limit);
        [last, self.others_end, self.cut]
            .into_iter()
            .flatten()
            .min()
    }

    /// The candidates that will probably fill the page. With few matches among them, groups that only fill it would decode
    /// the same pages again and again.
    fn room(&self) -> usize {
        let per_result = (self.verified + 1).div_ceil(self.found.len() + 1);
        self.request.limit.saturating_sub(self.found.len()).max(1) * per_result
    }

    /// Returns whether later candidates can be on the page.
    fn pass(&mut self, place: Cursor) -> bool {
        self.passed = self.passed.max(Some(place));
        self.end().is_none_or(|end| place < end)
    }
}

impl Results for Page {
    fn add(&mut self, candidate: Cursor, found: Option<FoundTrace>) -> bool {
        self.verified += 1;
        if let Some(found) = found {
            let place = self.request.order.place_of(&found);
            if self.end().is_none_or(|end| place <= end) && self.details.admits(&found) {
                self.found.insert(place, found);
                self.places.insert(place);
                if self.places.len() > self.request.limit {
                    self.places.pop_last();
                }
            } else {
                self.cut = self.cut.into_iter().chain([place.previous()]).min();
            }
        }
        self.pass(self.bound.map_or(candidate, |bound| bound.min(candidate)))
    }

    fn note_divided(&mut self, found: &FoundTrace) {
        self.divided.insert(found.trace_id, found.start);
    }
}
