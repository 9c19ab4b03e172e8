//! Finds the traces of a journal frame that have a span that meets a condition.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::evaluate::{Condition, ContextMatch};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_storage::journal::Frame;

use super::verify::Inspected;

/// Traces, each with whether a span that meets the condition was found.
pub(super) type TraceMatches = HashMap<TraceId, bool, FixedState>;

/// Evaluates the condition on the spans of the frame, once for each trace that meets it.
pub(super) fn match_frame(
    frame: &Frame,
    (tenant, condition): (&TenantId, &Condition),
    traces: &mut TraceMatches,
    among: Among,
    inspected: &mut Inspected,
) {
    let mut contexts: HashMap<u32, ContextMatch<'_>, FixedState> = HashMap::default();
    for number in 0..frame.records().len() {
        if frame.tenant(number) != Some(tenant) {
            continue;
        }
        for span in frame.spans(number) {
            let known = traces.get(&span.trace_id).copied();
            if known.unwrap_or(among == Among::Known) {
                continue;
            }
            inspected.spans += 1;
            inspected.bytes += span.bytes.len() as u64;
            let context = contexts
                .entry(span.context_number)
                .or_insert_with(|| condition.match_context(&span.context));
            // Only a condition that needs the whole trace fails, and a single span cannot rule that out.
            if condition.match_span(span.bytes, context).unwrap_or(true) {
                traces.insert(span.trace_id, true);
            }
        }
    }
}

/// The traces whose spans are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Among {
    /// The ones in the map.
    Known,
    /// All.
    Any,
}
