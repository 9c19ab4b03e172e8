//! Evaluates the query on all spans of a candidate.

use spandrel_assembler::Sampling;
use spandrel_model::evaluate::{Column, MessageRows, RowsError, SpanRows, Spanset, TraceRows};
use spandrel_model::ids::{SpanId, UnixNanos};
use spandrel_model::limits::MAX_MATCHED_SPANS;
use spandrel_model::policy::fraction;
use spandrel_model::query::{Field, Value};
use spandrel_model::search::{FoundTrace, SpanDetails, TraceState};
use spandrel_runtime::{TraceSpans, describe};

use super::details::shorten;
use crate::coverage::Gap;
use crate::store::{Located, PlannedSearch, Store, WholeTrace};

/// The fields that a result shows. Their values come from there and not from the spans, because summaries and the index
/// rule traces out by them: they are derived from corrected times, and from one choice among several roots.
const RESULT_FIELDS: [Field; 3] = [Field::TraceDuration, Field::RootName, Field::RootService];

/// A candidate that its summary and the columns have not ruled out.
pub(crate) struct Pending {
    pub(crate) located: Located,
    pub(crate) facts: Facts,
}

/// The facts about a candidate before its spans are read.
pub(crate) enum Facts {
    /// It matches, and lacks only its details.
    Matching(FoundTrace),
    /// It is this result if it matches.
    Known(FoundTrace),
    /// Only its decision is known, and times that it covers at least.
    Unknown((UnixNanos, UnixNanos), TraceState, Sampling),
}

/// The spans that a query has left of a trace.
pub(crate) struct Left {
    matched: Vec<SpanId>,
    details: Option<SpanDetails>,
}

impl Left {
    pub(crate) fn added_to(self, found: FoundTrace) -> FoundTrace {
        FoundTrace {
            matched_spans: self.matched,
            details: self.details,
            ..found
        }
    }
}

impl Pending {
    pub(crate) fn needs_spans(&self, request: &PlannedSearch) -> bool {
        request.spans_per_set > 0 || !matches!(self.facts, Facts::Matching(_))
    }

    /// The result, or `None` if the trace does not match or that cannot be told. `read` is `None` if there was no memory
    /// for its spans.
    pub(crate) fn evaluate(
        self,
        store: &Store,
        request: &PlannedSearch,
        read: Option<WholeTrace>,
    ) -> Option<FoundTrace> {
        let Self { located, mut facts } = self;
        let Some(WholeTrace {
            spans, has_gaps, ..
        }) = read
        else {
            store.note(Gap::TooLarge(located.trace_id));
            return facts.certain();
        };
        store.note_inspected(spans.len() as u64, spans.bytes() as u64);
        // Structure and counts can hold on a part of a trace and not on all of it.
        if spans.is_empty() || (has_gaps && !request.plan.is_whole) {
            return facts.certain();
        }
        let fields = request.query().fields();
        if matches!(facts, Facts::Unknown(..))
            && RESULT_FIELDS.iter().any(|one| fields.contains(one))
        {
            facts = Facts::Known(facts.complete(store, request, spans.clone())?);
        }
        let left = left_of(request, &spans, facts.known()).unwrap_or_else(|error| {
            store.note_of(Gap::damaged(error), &located);
            None
        });
        let Some(left) = left else {
            return facts.certain();
        };
        Some(left.added_to(facts.complete(store, request, spans)?))
    }
}

impl Facts {
    fn known(&self) -> Option<&FoundTrace> {
        match self {
            Self::Matching(found) | Self::Known(found) => Some(found),
            Self::Unknown(..) => None,
        }
    }

    /// The result, if the trace is known to match.
    pub(crate) fn certain(self) -> Option<FoundTrace> {
        match self {
            Self::Matching(found) => Some(found),
            Self::Known(_) | Self::Unknown(..) => None,
        }
    }

    /// The result for a trace whose spans match; `None` if they show that it is out of the range.
    fn complete(
        self,
        store: &Store,
        request: &PlannedSearch,
        spans: TraceSpans,
    ) -> Option<FoundTrace> {
        let ((start, end), state, sampling) = match self {
            Self::Matching(found) | Self::Known(found) => return Some(found),
            Self::Unknown(times, state, sampling) => (times, state, sampling),
        };
        let found = describe(&store.shared, &request.tenant, spans)?;
        // A trace keeps its place if the journal has lost some of its spans. Otherwise no page would have it.
        let (start, end) = (
            start.min(found.start),
            end.max(found.start.plus(found.duration)),
        );
        request.plan.admits((start, end)).then(|| FoundTrace {
            start,
            duration: end.since(start),
            state,
            policy: sampling.policy.to_string(),
            probability: fraction(sampling.probability),
            ..found
        })
    }
}

/// `None` if the query leaves no set.
pub(crate) fn left_of(
    request: &PlannedSearch,
    spans: &TraceSpans,
    known: Option<&FoundTrace>,
) -> Result<Option<Left>, RowsError> {
    let (query, plan) = (request.query(), &request.plan);
    let mut rows = spans.trace_rows(query.projection().names_placeholders());
    if let Some(found) = known {
        let values = [
            Value::Duration(i64::try_from(found.duration).unwrap_or(i64::MAX)),
            Value::from(found.root_operation.as_str()),
            Value::from(found.root_service.as_str()),
        ];
        for (field, value) in RESULT_FIELDS.into_iter().zip(values) {
            let column = Column::constant(value, rows.len());
            rows.trace_columns().set(field, column);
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
