//! Converts surveys between nodes.

use bytes::Bytes;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::MAX_SURVEY_COLUMNS;
use spandrel_model::search::{Cursor, SearchFilter};
use spandrel_model::survey::{
    Bounds, DroppedTraces, DurationBucket, GridCell, Outcome, RootSample, SampledTrace, Selector,
    Stratum, Survey, SurveyRequest,
};
use spandrel_runtime::wire;

use super::Counting;
use crate::coverage::Part;
use crate::kinds::trace::earlier_parts::encode_ids;
use crate::message::{
    Malformed, decode_cells, decode_receipt, decode_state, decode_trace_id, encode_listed,
    encode_receipt, encode_shards, encode_state, malformed, parse_query,
};
use crate::plan::Cells;

/// No count of traces or spans is greater, so sums of them stay finite.
const MAX_WEIGHT: f64 = 1e30;

pub(crate) fn encode_survey_request(
    Counting { request, judged }: &Counting<'_>,
    cells: &Cells,
    applied_index: u64,
) -> wire::SurveyQuestion {
    let sample = request.sample.map(|selector| match selector {
        Selector::Failed => wire::SurveySelector {
            failed: true,
            ..wire::SurveySelector::default()
        },
        Selector::Within(bounds) => wire::SurveySelector {
            failed: false,
            from: bounds.from.map(|at| at.0),
            to: bounds.to.map(|at| at.0),
            min_duration: bounds.min_duration,
            max_duration: bounds.max_duration,
        },
    });
    wire::SurveyQuestion {
        query: request.filter.query.to_string(),
        from: request.filter.from.0,
        to: request.filter.to.0,
        dropped: request.dropped as u32,
        columns: request.columns,
        examined: request.examined,
        sample,
        live: encode_shards(&cells.live),
        listed: encode_listed(cells),
        applied_index,
        judged: encode_ids(&Vec::from_iter(judged.iter().copied())),
    }
}

/// `shards` is the number of shards in the cluster. The timeout of the request is 0.
pub(crate) fn decode_survey_request(
    question: &wire::SurveyQuestion,
    tenant: TenantId,
    shards: u16,
) -> Result<(SurveyRequest, Cells), Malformed> {
    let sample = question.sample.map(|one| {
        let bounds = Bounds {
            from: one.from.map(UnixNanos),
            to: one.to.map(UnixNanos),
            min_duration: one.min_duration,
            max_duration: one.max_duration,
        };
        if one.failed {
            Selector::Failed
        } else {
            Selector::Within(bounds)
        }
    });
    let columns = Some(question.columns).filter(|count| (1..=MAX_SURVEY_COLUMNS).contains(count));
    let request = SurveyRequest {
        tenant,
        filter: SearchFilter {
            query: parse_query(&question.query)?,
            from: UnixNanos(question.from),
            to: UnixNanos(question.to),
            overlaps: false,
        },
        dropped: match question.dropped {
            0 => DroppedTraces::LeftOut,
            1 => DroppedTraces::Included,
            2 => DroppedTraces::ByVerdict,
            _ => return Err(malformed("dropped")()),
        },
        columns: columns.ok_or_else(malformed("columns"))?,
        sample,
        examined: question.examined,
        timeout_ms: 0,
    };
    let cells = decode_cells(&question.live, &question.listed, shards);
    Ok((request, cells.ok_or_else(malformed("cells"))?))
}

/// The bounds of a survey keep the response within one message.
pub(crate) fn encode_survey(part: Part<Survey>) -> wire::SurveyAnswer {
    let (receipt, survey) = (encode_receipt(&part), part.value);
    let cells = survey.grid.cells().map(|cell| wire::SurveyCell {
        column: cell.column,
        row: cell.row,
        traces: cell.traces,
        failed: cell.failed,
    });
    let durations = survey.durations.buckets().map(|one| wire::SurveyDurations {
        least: one.least,
        stored: one.stored,
        sent: one.sent,
    });
    let roots = survey.sample.into_roots().into_iter().map(|one| {
        let [service, name] = one.root.map(|name| name.to_string());
        let [others, selected] = one.strata.each_ref().map(encode_stratum).map(Some);
        wire::SurveyRoot {
            service,
            name,
            others,
            selected,
        }
    });
    let counts = wire::SurveyCounts {
        cells: cells.collect(),
        durations: durations.collect(),
        outcomes: survey.outcomes.iter().map(encode_outcome).collect(),
        roots: roots.collect(),
        is_weighted: survey.is_weighted,
        is_approximate: survey.is_approximate,
        // A trace with several fragments can stand for less than itself.
        unexamined: survey.unexamined.max(0.0),
    };
    wire::SurveyAnswer {
        receipt: Some(receipt),
        counts: Some(counts),
        cold_edition: part.edition,
    }
}

pub(crate) fn decode_survey(
    answer: wire::SurveyAnswer,
    request: &SurveyRequest,
) -> Result<Part<Survey>, Malformed> {
    let (counts, mut survey) = (
        answer.counts.ok_or_else(malformed("counts"))?,
        Survey::new(request),
    );
    (survey.is_weighted, survey.is_approximate) = (counts.is_weighted, counts.is_approximate);
    survey.unexamined = weight(counts.unexamined)?;
    for cell in counts.cells {
        survey.grid.add_cell(GridCell {
            column: cell.column,
            row: cell.row,
            traces: weight(cell.traces)?,
            failed: weight(cell.failed)?,
        });
    }
    for one in counts.durations {
        survey.durations.add(DurationBucket {
            least: one.least,
            stored: weight(one.stored)?,
            sent: weight(one.sent)?,
        });
    }
    for outcome in counts.outcomes {
        survey.outcomes.merge(&decode_outcome(outcome)?);
    }
    for one in counts.roots {
        survey.sample.merge(RootSample {
            root: [one.service.into(), one.name.into()],
            strata: [decode_stratum(one.others)?, decode_stratum(one.selected)?],
        });
    }
    Ok(Part {
        edition: answer.cold_edition,
        ..decode_receipt(answer.receipt, (request.filter.from, request.filter.to))?.with(survey)
    })
}

fn weight(number: f64) -> Result<f64, Malformed> {
    (0.0..=MAX_WEIGHT)
        .contains(&number)
        .then_some(number)
        .ok_or_else(malformed("weight"))
}

fn encode_outcome(outcome: &Outcome) -> wire::SurveyOutcome {
    let examples = outcome.examples.iter().map(|place| wire::SurveyTrace {
        trace_id: Bytes::copy_from_slice(&place.trace_id.0),
        start: place.rank,
        ..wire::SurveyTrace::default()
    });
    wire::SurveyOutcome {
        state: encode_state(outcome.state),
        policy: outcome.policy.clone(),
        traces: outcome.traces,
        spans: outcome.spans,
        failed: outcome.failed,
        examples: examples.collect(),
    }
}

fn decode_outcome(outcome: wire::SurveyOutcome) -> Result<Outcome, Malformed> {
    let examples = outcome.examples.iter().map(|one| {
        Ok(Cursor {
            rank: one.start,
            trace_id: decode_trace_id(&one.trace_id)?,
        })
    });
    Ok(Outcome {
        state: decode_state(outcome.state)?,
        policy: outcome.policy,
        traces: weight(outcome.traces)?,
        spans: weight(outcome.spans)?,
        failed: weight(outcome.failed)?,
        examples: examples.collect::<Result<_, Malformed>>()?,
    })
}

fn encode_stratum(stratum: &Stratum) -> wire::SurveyStratum {
    let traces = stratum.traces.iter().map(|one| wire::SurveyTrace {
        trace_id: Bytes::copy_from_slice(&one.trace_id.0),
        start: one.start.0,
        duration: one.duration,
        span_count: one.span_count,
        error_count: one.error_count,
        stored: one.stored,
        sent: one.sent,
    });
    wire::SurveyStratum {
        traces: traces.collect(),
        threshold: stratum.threshold,
        stored: stratum.stored,
        sent: stratum.sent,
    }
}

fn decode_stratum(stratum: Option<wire::SurveyStratum>) -> Result<Stratum, Malformed> {
    let stratum = stratum.ok_or_else(malformed("stratum"))?;
    // A trace of a sample stands at least for itself.
    let traces = stratum.traces.iter().map(|one| {
        Ok(SampledTrace {
            trace_id: decode_trace_id(&one.trace_id)?,
            start: UnixNanos(one.start),
            duration: one.duration,
            span_count: one.span_count,
            error_count: one.error_count,
            stored: weight(one.stored)?.max(1.0),
            sent: weight(one.sent)?.max(1.0),
        })
    });
    Ok(Stratum {
        traces: traces.collect::<Result<_, Malformed>>()?,
        threshold: stratum.threshold,
        stored: weight(stratum.stored)?,
        sent: weight(stratum.sent)?,
    })
}
