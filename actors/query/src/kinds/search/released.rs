//! Translates questions that a node of version 0.1 does not know into searches for the newest traces.

use std::collections::BTreeMap;

use spandrel_model::search::{FoundTrace, Receipt, SearchOrder, SearchRequest};
use tokio::time::{Duration, Instant};

use super::page::{FoundPage, Reached};
use super::{search_peer, unread_times};
use crate::coordinator::{Peer, PeerError, answer_ms};
use crate::coverage::{Part, missing_part};
use crate::limits::SLOWEST_STEP_TRACES;

/// Reads page after page, as far as the time allows. `take` gets the traces of each, and may narrow the search.
/// The response has only their receipt and their damage.
pub(crate) async fn read_released(
    peer: &Peer<'_>,
    mut step: SearchRequest,
    mut take: impl FnMut(Vec<FoundTrace>, &mut SearchRequest),
) -> Result<Part<()>, PeerError> {
    let last_start = Instant::now() + Duration::from_millis(answer_ms(peer.deadline));
    let (mut receipt, mut damage) = (Receipt::empty(step.filter.from, step.filter.to), None);
    (step.order, step.cursor) = (SearchOrder::Newest, None);
    loop {
        let page = search_peer(peer, &step).await?;
        receipt.add(page.receipt);
        damage = damage.or(page.damage);
        take(page.value.traces, &mut step);
        let Reached::Until(reached) = page.value.reached else {
            break;
        };
        if reached <= step.cursor || Instant::now() >= last_start {
            let reason =
                "it runs an older version, whose traces were not all read in time: upgrade it";
            receipt.missing.push(missing_part(
                peer.node,
                unread_times(&step, reached),
                reason,
            ));
            break;
        }
        step.cursor = reached;
    }
    Ok(Part {
        damage,
        ..Part::of((), receipt)
    })
}

/// Finds the slowest traces. Each step raises the least duration, so few traces are read even of many.
pub(crate) async fn released_slowest(
    peer: &Peer<'_>,
    request: &SearchRequest,
) -> Result<Part<FoundPage>, PeerError> {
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
    let part = read_released(peer, first, take).await?;
    Ok(part.with(FoundPage {
        traces: found.into_values().collect(),
        reached: last.map_or(Reached::End, |last| Reached::Until(Some(last))),
    }))
}
