//! Translates questions that a node of version 0.1 does not know into searches for the newest traces.

use std::collections::BTreeMap;

use spandrel_model::ids::{Bucket, NodeId};
use spandrel_model::search::{
    FoundTrace, Receipt, SearchAnswer, SearchOrder, SearchRequest, TraceState,
};
use spandrel_model::survey::{Survey, SurveyRequest, SurveyedTrace};
use tokio::time::{Duration, Instant};

use super::peer::PeerError;
use super::{Coordinator, add_missing_part, answer_ms};
use crate::cells::{Cells, CellsPart};
use crate::found::{Reached, SearchPart, unread_part};
use crate::limits::SLOWEST_STEP_TRACES;
use crate::part::NodePart;
use crate::series::edition;

/// Such a node, with the part of the data that it is asked for.
pub(super) struct ReleasedPeer<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) node: NodeId,
    pub(super) part: &'a NodePart,
    pub(super) deadline: Instant,
}

impl ReleasedPeer<'_> {
    /// Reads page after page, as far as the time allows. `take` gets the traces of each, and may narrow the search.
    /// The response has only their receipt and their damage.
    async fn read_all(
        &self,
        mut step: SearchRequest,
        mut take: impl FnMut(Vec<FoundTrace>, &mut SearchRequest),
    ) -> Result<SearchPart, PeerError> {
        let left = || self.deadline.saturating_duration_since(Instant::now());
        let last_start = Instant::now() + Duration::from_millis(answer_ms(left()));
        let (mut receipt, mut damage) = (Receipt::empty(step.filter.from, step.filter.to), None);
        (step.order, step.cursor) = (SearchOrder::Newest, None);
        loop {
            let page = self
                .coordinator
                .search_peer(self.node, &step, self.part, left())
                .await?;
            receipt.add(page.answer.receipt);
            damage = damage.or(page.damage);
            take(page.answer.traces, &mut step);
            let Reached::Until(reached) = page.reached else {
                break;
            };
            if reached <= step.cursor || Instant::now() >= last_start {
                let reason =
                    "it runs an older version, whose traces were not all read in time: upgrade it";
                add_missing_part(
                    &mut receipt,
                    Some(unread_part(self.node, &step, reached, reason.to_owned())),
                );
                break;
            }
            step.cursor = reached;
        }
        Ok(SearchPart {
            answer: SearchAnswer {
                receipt,
                ..SearchAnswer::default()
            },
            reached: Reached::End,
            damage,
        })
    }

    /// Counts the traces of some cells. Results do not tell their bucket, so that of their start stands for it.
    pub(super) async fn survey(
        &self,
        request: &SurveyRequest,
        cells: &Cells,
    ) -> Result<CellsPart<Survey>, PeerError> {
        let (mut survey, storage) = (
            Survey::new(request),
            &self.coordinator.local().shared.storage,
        );
        let counts = |found: &&FoundTrace| {
            let bucket = Bucket::containing(found.start, storage.bucket_nanos);
            found.state != TraceState::Kept
                || cells.contains(bucket, storage.shard(&request.tenant, found.trace_id))
        };
        let take = |traces: Vec<FoundTrace>, _: &mut SearchRequest| {
            traces
                .iter()
                .filter(counts)
                .for_each(|found| survey.add(&SurveyedTrace::from(found), 1.0))
        };
        let read = self.read_all(request.search(), take).await?;
        Ok(CellsPart {
            sums: survey,
            receipt: read.answer.receipt,
            damage: read.damage,
            // No hour moves while the cluster has such a node.
            edition: edition(&self.coordinator.local().cold_settings()),
        })
    }

    /// Finds the slowest traces. Each step raises the least duration, so few traces are read even of many.
    pub(super) async fn slowest(&self, request: &SearchRequest) -> Result<SearchPart, PeerError> {
        let most = request.cursor.map(|cursor| cursor.rank);
        let within = |least| request.filter.query.clone().within_duration(least, most);
        let mut first = SearchRequest {
            limit: request.limit.max(SLOWEST_STEP_TRACES),
            ..request.clone()
        };
        first.filter.query = within(None);
        let (mut found, mut last) = (BTreeMap::new(), None);
        let take = |traces: Vec<FoundTrace>, step: &mut SearchRequest| {
            let placed = traces
                .into_iter()
                .map(|trace| (request.order.place_of(&trace), trace));
            found.extend(placed.filter(|(place, _)| place.is_after(request.cursor)));
            while found.len() > request.limit {
                found.pop_last();
            }
            last = found
                .keys()
                .next_back()
                .copied()
                .filter(|_| found.len() == request.limit);
            step.filter.query = within(last.map(|last| last.rank));
        };
        let mut part = self.read_all(first, take).await?;
        part.answer.traces = found.into_values().collect();
        part.reached = last.map_or(Reached::End, |last| Reached::Until(Some(last)));
        Ok(part)
    }
}
