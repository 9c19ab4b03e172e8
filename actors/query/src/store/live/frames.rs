//! Finds the traces of journal frames that have a span which meets a condition.
//!
//! A search goes from the newest trace to older ones and reads their frames, until the page is full. For a value that
//! few traces have, that would read every frame. So the journal first names the frames that may contain it, and only
//! the traces found there are candidates.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::evaluate::{Condition, ContextMatch};
use spandrel_model::ids::{Lsn, TraceId};
use spandrel_storage::journal::{FoundFrame, Frame, FrameId, JournalError, LsnRange};
use spandrel_storage::values::{Lookup, ValueHasher};

use crate::limits::MAX_NEEDLE_FRAMES;
use crate::store::Store;
use crate::store::candidates::planned::PlannedSearch;

/// The traces in the journal with a span that meets the conditions: those that are live, or also dropped ones if the
/// search includes them. `None` if the conditions ask for no value that can be looked up, if many frames may have it, or
/// if one of them cannot be read.
pub(crate) fn live_traces(store: &Store, request: &PlannedSearch) -> Option<BTreeSet<TraceId>> {
    let predicate = request.plan.span()?;
    let wanted = Lookup::of(predicate, &ValueHasher::new(&request.tenant));
    let wanted = wanted.into_hashes();
    if wanted.is_empty() {
        return None;
    }
    let condition = Condition::new(predicate);
    let journal = &store.shared.storage.journal;
    let oldest = if request.include_dropped {
        Some(FrameId::OLDEST)
    } else {
        oldest_needed(store).ok()?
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
        match_found(store, &found, &condition, &mut traces).ok()?;
    }
    Some(traces.into_keys().collect())
}

/// Adds the traces of a frame that have a span which meets the condition.
pub(crate) fn match_found(
    store: &Store,
    found: &FoundFrame,
    condition: &Condition,
    traces: &mut TraceMatches,
) -> Result<(), JournalError> {
    let journal = &store.shared.storage.journal;
    let frame = match journal.frame(found.id) {
        // Trimmed meanwhile: its traces are in blocks.
        Err(JournalError::Gone { .. }) => return Ok(()),
        frame => frame?,
    };
    if !found.has_filter {
        journal.add_filter(found.id, &frame);
    }
    match_frame(store, &frame, condition, traces, Among::Any);
    Ok(())
}

/// The oldest frame with records that live traces still need; `None` if there is none.
pub(crate) fn oldest_needed(store: &Store) -> Result<Option<FrameId>, JournalError> {
    let mut oldest: Option<FrameId> = None;
    for shard in store.shards() {
        let first = store.shared.storage.checkpoints.mark(shard).next();
        let last = Lsn(u64::MAX);
        if store
            .shared
            .storage
            .journal
            .has_inherited(&[LsnRange { shard, first, last }])
        {
            return Ok(Some(FrameId::OLDEST));
        }
        if let Some((_, id)) = store.shared.storage.journal.locate_from(shard, first)? {
            oldest = Some(oldest.map_or(id, |oldest| oldest.min(id)));
        }
    }
    Ok(oldest)
}

/// Traces, each with whether a span that meets the condition was found.
pub(crate) type TraceMatches = HashMap<TraceId, bool, FixedState>;

/// Evaluates the condition on the spans of the frame, once for each trace that meets it.
pub(crate) fn match_frame(
    store: &Store,
    frame: &Frame,
    condition: &Condition,
    traces: &mut TraceMatches,
    among: Among,
) {
    let mut contexts: HashMap<u32, ContextMatch<'_>, FixedState> = HashMap::default();
    let (mut spans, mut bytes) = (0, 0);
    for number in 0..frame.records().len() {
        if frame.tenant(number) != Some(&store.tenant) {
            continue;
        }
        for span in frame.spans(number) {
            let known = traces.get(&span.trace_id).copied();
            if known.unwrap_or(among == Among::Known) {
                continue;
            }
            spans += 1;
            bytes += span.bytes.len() as u64;
            let context = contexts
                .entry(span.context_number)
                .or_insert_with(|| condition.match_context(&span.context));
            // Only a condition that needs the whole trace fails, and a single span cannot rule that out.
            if condition.match_span(span.bytes, context).unwrap_or(true) {
                traces.insert(span.trace_id, true);
            }
        }
    }
    store.note_inspected(spans, bytes);
    store.coverage.lock().frame_bytes += frame.raw_bytes() as u64;
}

/// The traces whose spans are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Among {
    /// The ones in the map.
    Known,
    /// All.
    Any,
}
