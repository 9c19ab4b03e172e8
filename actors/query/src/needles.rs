//! Finds live traces by a value that few of them have, such as an order id.
//!
//! A search goes from the newest trace to older ones and reads their frames, until the page is full. For a value that
//! few traces have, that would read every frame. So the journal first names the frames that may contain it, and only
//! the traces found there are candidates.

use std::collections::BTreeSet;

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::Shared;
use spandrel_storage::journal::{FoundFrame, FrameId, JournalError};
use spandrel_storage::values::{Lookup, ValueHasher};

use super::frame_spans::{Among, TraceMatches, match_frame};
use super::planned::PlannedSearch;
use super::verify::Inspected;
use crate::limits::MAX_NEEDLE_FRAMES;

/// The traces in the journal with a span that meets the conditions: those that are live, or also dropped ones if the
/// search includes them. `None` if the conditions ask for no value that can be looked up, if many frames may have it, or
/// if one of them cannot be read.
pub(super) fn live_traces(
    shared: &Shared,
    request: &PlannedSearch,
    shards: &ShardSet,
    inspected: &mut Inspected,
) -> Option<BTreeSet<TraceId>> {
    let predicate = request.plan.span()?;
    let wanted = Lookup::of(predicate, &ValueHasher::new(&request.tenant));
    let wanted = wanted.into_hashes();
    if wanted.is_empty() {
        return None;
    }
    let condition = Condition::new(predicate);
    let journal = &shared.storage.journal;
    let oldest = if request.include_dropped {
        Some(FrameId(0))
    } else {
        oldest_needed(shared, shards).ok()?
    };
    let Some(oldest) = oldest else {
        return Some(BTreeSet::new());
    };
    let frames = journal.frames_with(&wanted);
    let frames = frames.take_while(|found| found.id >= oldest);
    let frames: Vec<FoundFrame> = frames.take(MAX_NEEDLE_FRAMES + 1).collect();
    if frames.len() > MAX_NEEDLE_FRAMES {
        return None;
    }
    let mut traces = TraceMatches::default();
    for found in frames {
        match_found(
            shared,
            &found,
            (&request.tenant, &condition),
            &mut traces,
            inspected,
        )
        .ok()?;
    }
    Some(traces.into_keys().collect())
}

/// Adds the traces of a frame that have a span which meets the condition.
pub(super) fn match_found(
    shared: &Shared,
    found: &FoundFrame,
    sought: (&TenantId, &Condition),
    traces: &mut TraceMatches,
    inspected: &mut Inspected,
) -> Result<(), JournalError> {
    let journal = &shared.storage.journal;
    let frame = match journal.frame(found.id) {
        // Trimmed meanwhile: its traces are in blocks.
        Err(JournalError::Gone { .. }) => return Ok(()),
        frame => frame?,
    };
    if !found.has_filter {
        journal.add_filter(found.id, &frame);
    }
    inspected.frame_bytes += frame.raw_bytes() as u64;
    match_frame(&frame, sought, traces, Among::Any, inspected);
    Ok(())
}

/// The oldest frame with records that live traces still need; `None` if there is none.
pub(super) fn oldest_needed(
    shared: &Shared,
    shards: &ShardSet,
) -> Result<Option<FrameId>, JournalError> {
    let mut oldest: Option<FrameId> = None;
    for shard in shards.iter() {
        let first = shared.storage.checkpoints.mark(shard).next();
        if let Some((_, id)) = shared.storage.journal.locate_from(shard, first)? {
            oldest = Some(oldest.map_or(id, |oldest| oldest.min(id)));
        }
    }
    Ok(oldest)
}
