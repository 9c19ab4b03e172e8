//! Rules out most of the candidates that the index has named for a common value, at a fraction of the cost of verifying them.

use std::collections::BTreeSet;

use crate::store::Store;
use crate::store::candidates::planned::PlannedSearch;
use crate::store::candidates::{Candidate, Origin};

/// Removes the stored candidates that have no span which meets the condition. It opens each of their pages once, and reads
/// no summary. Candidates that cannot be read stay, so that their verification reports the damage.
pub(crate) fn sift(store: &Store, request: &PlannedSearch, candidates: &mut Vec<Candidate>) {
    let Some(condition) = request.plan.span() else {
        return;
    };
    let in_block = |one: &Candidate| match &one.origin {
        _ if one.exact => None,
        Origin::Stored { shard, .. } => Some((*shard, one.key.trace_id)),
        Origin::Recent(summary) => Some((summary.shard, summary.trace_id)),
        Origin::Sampled(_) | Origin::Live(_) | Origin::Unverified(_) => None,
    };
    let traces = Vec::from_iter(candidates.iter().filter_map(in_block));
    let fragments = store
        .fragments_of_all(&traces, None)
        .unwrap_or_default()
        .concat();
    let Ok(matched) = store
        .shared
        .storage
        .blocks
        .matching_spans(&fragments, condition, 1)
    else {
        return;
    };
    let mut ruled_out = BTreeSet::from_iter(fragments.iter().map(|one| one.trace_id));
    for (fragment, spans) in fragments.iter().zip(matched) {
        store.note_inspected(fragment.rows.into(), 0);
        if spans.is_none_or(|spans| !spans.is_empty()) {
            ruled_out.remove(&fragment.trace_id);
        }
    }
    candidates.retain(|one| in_block(one).is_none_or(|(_, id)| !ruled_out.contains(&id)));
}
