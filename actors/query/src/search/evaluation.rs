//! Evaluates the query on all spans of a candidate.

use spandrel_assembler::Sampling;
use spandrel_model::evaluate::{Column, MessageRows, RowsError, SpanRows, Spanset};
use spandrel_model::ids::{SpanId, UnixNanos};
use spandrel_model::limits::MAX_MATCHED_SPANS;
use spandrel_model::policy::fraction;
use spandrel_model::query::{Field, Value};
use spandrel_model::search::{FoundTrace, SpanDetails, TraceState};
use spandrel_runtime::{Shared, TraceSpans, describe};

use super::details::shorten;
use crate::planned::PlannedSearch;
use crate::reader::TraceParts;
use crate::verify::Inspected;
use crate::whole::WholeTrace;

/// The fields that a result shows. Their values come from there and not from the spans, because summaries and the index
/// rule traces out by them: they are derived from corrected times, and from one choice among several roots.
const RESULT_FIELDS: [Field; 3] = [Field::TraceDuration, Field::RootName, Field::RootService];

/// A candidate whose spans must be read.
pub(crate) struct Pending {
    pub(crate) parts: TraceParts,
    pub(crate) facts: Facts,
}

/// The facts about a candidate before its spans are read.
pub(crate) enum Facts {
    /// It matches, and lacks only its details.
    Matching(FoundTrace),
    /// It is this result if it matches.
    Known(FoundTrace),
    /// Only its place in the order and its decision are known.
    Unknown(UnixNanos, TraceState, Sampling),
}

/// The spans that a query has left of a trace.
struct Left {
    matched: Vec<SpanId>,
    details: Option<SpanDetails>,
}

impl Pending {
    /// The result, or `None` if the trace does not match or that cannot be told. `read` is `None` if there was no memory
    /// for its spans.
    pub(crate) fn evaluate(
        self,
        shared: &Shared,
        request: &PlannedSearch,
        read: Option<WholeTrace>,
        inspected: &mut Inspected,
    ) -> Option<FoundTrace> {
        let Self { parts, mut facts } = self;
        let Some(WholeTrace {
            spans, unreadable, ..
        }) = read
        else {
            inspected.too_large.push(parts.trace_id);
            return facts.certain();
        };
        inspected.spans += spans.len() as u64;
        inspected.bytes += spans.bytes() as u64;
        inspected.unreadable.add_in_shard(parts.shard, unreadable);
        // Structure and counts can hold on a part of a trace and not on all of it.
        if spans.is_empty() || (unreadable > 0 && !request.plan.is_whole) {
            return facts.certain();
        }
        let fields = request.query().fields();
        if matches!(facts, Facts::Unknown(..))
            && RESULT_FIELDS.iter().any(|one| fields.contains(one))
        {
            facts = Facts::Known(facts.complete(shared, request, spans.clone())?);
        }
        let left = left_of(request, &spans, &facts).unwrap_or_else(|error| {
            tracing::warn!(%error, trace = %parts.trace_id, "trace left out of a search");
            inspected.unreadable.add_in_shard(parts.shard, 1);
            None
        });
        let Some(left) = left else {
            return facts.certain();
        };
        Some(FoundTrace {
            matched_spans: left.matched,
            details: left.details,
            ..facts.complete(shared, request, spans)?
        })
    }
}

impl Facts {
    /// The result, if the trace is known to match.
    fn certain(self) -> Option<FoundTrace> {
        match self {
            Self::Matching(found) => Some(found),
            Self::Known(_) | Self::Unknown(..) => None,
        }
    }

    /// The result for a trace whose spans match; `None` if they show that it is out of the range.
    fn complete(
        self,
        shared: &Shared,
        request: &PlannedSearch,
        spans: TraceSpans,
    ) -> Option<FoundTrace> {
        let (start, state, sampling) = match self {
            Self::Matching(found) | Self::Known(found) => return Some(found),
            Self::Unknown(start, state, sampling) => (start, state, sampling),
        };
        let found = describe(shared, &request.tenant, spans, start)?;
        let extent = (found.earliest, found.earliest.plus(found.duration));
        request.plan.admits(start, extent).then(|| FoundTrace {
            earliest: found.earliest.min(start),
            state,
            policy: sampling.policy.to_string(),
            probability: fraction(sampling.probability),
            ..found
        })
    }
}

/// `None` if the query leaves no set.
fn left_of(
    request: &PlannedSearch,
    spans: &TraceSpans,
    facts: &Facts,
) -> Result<Option<Left>, RowsError> {
    let (query, plan, mut rows) = (request.query(), &request.plan, spans.rows());
    if let Facts::Matching(found) | Facts::Known(found) = facts {
        let values = [
            Value::Duration(i64::try_from(found.duration).unwrap_or(i64::MAX)),
            Value::from(found.root_operation.as_str()),
            Value::from(found.root_service.as_str()),
        ];
        for (field, value) in RESULT_FIELDS.into_iter().zip(values) {
            rows.set_column(field, Column::constant(value, rows.len()));
        }
    }
    let sets = query.evaluate(&mut rows)?;
    if sets.is_empty() {
        return Ok(None);
    }
    let mut left = Left {
        matched: Vec::new(),
        details: None,
    };
    // A query without conditions on spans singles none out.
    if !(plan.is_whole && plan.spans.is_empty() && plan.services.is_empty()) {
        left.matched = earliest_spans(&mut rows, &sets)?;
    }
    if request.spans_per_set > 0 {
        let details = query.details(&mut rows, &sets, request.spans_per_set)?;
        shorten(left.details.insert(details));
    }
    Ok(Some(left))
}

fn earliest_spans(rows: &mut MessageRows<'_>, sets: &[Spanset]) -> Result<Vec<SpanId>, RowsError> {
    let ids = rows.span_ids()?.to_vec();
    let (starts, _) = rows.times()?;
    let rows = sets
        .iter()
        .flat_map(|set| &set.rows)
        .map(|row| *row as usize);
    let spans = rows.filter_map(|row| Some((*starts.get(row)?, *ids.get(row)?)));
    let mut spans: Vec<(u64, SpanId)> = spans.collect();
    spans.sort_unstable();
    spans.dedup_by_key(|(_, id)| *id);
    let earliest = spans.into_iter().take(MAX_MATCHED_SPANS);
    Ok(earliest.map(|(_, id)| id).collect())
}
