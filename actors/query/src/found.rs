//! The results of queries on one node.

use spandrel_model::ids::NodeId;
use spandrel_model::search::{Cursor, MissingPart, NamesAnswer, SearchAnswer, SearchRequest};

/// One node's page of a search.
#[derive(Debug)]
pub struct SearchPart {
    pub answer: SearchAnswer,
    pub reached: Reached,
    /// Data that the node holds but cannot read. It is not in the receipt, because other nodes may hold the same.
    pub damage: Option<MissingPart>,
}

/// How far a response is complete: up to there, in the total order, it lacks only what its receipt names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reached {
    /// There are no further results.
    End,
    /// Up to this position. `None`: time or budget ran out before the first candidate.
    Until(Option<Cursor>),
}

/// One node's response to a query for names.
#[derive(Debug)]
pub(crate) struct NamesPart {
    pub(crate) answer: NamesAnswer,
    /// There are names after the last one, although the response has fewer than the limit.
    pub(crate) cut: bool,
    /// As in [`SearchPart`].
    pub(crate) damage: Option<MissingPart>,
}

/// The part of a search's range that comes after `last`. That may be before the range, if traces may overlap it.
pub(crate) fn unread_part(
    node: NodeId,
    request: &SearchRequest,
    last: Option<Cursor>,
    reason: String,
) -> MissingPart {
    let (filter, latest) = (&request.filter, request.order.latest_start(last));
    let to = latest.max(filter.from).plus(1).min(filter.to);
    MissingPart {
        node,
        shards: Vec::new(),
        from: filter.from,
        to,
        reason,
    }
}
