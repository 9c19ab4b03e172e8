//! Answers queries for time series, over a range in steps or as one value.

use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_EXEMPLARS;
use spandrel_model::query::{MetricsQuery, Statement, Unit, Value};
use spandrel_model::series::{self, Series, SeriesAnswer, SeriesRequest, Steps};

use super::attributes::{attribute, attributes};
use super::coverage::Coverage;
use super::question::{Range, Source, count, statement};
use crate::analysis::budget::in_time;
use crate::analysis::services::counted;
use crate::input::series::scan_options;
use crate::input::time::now;
use crate::limits::{DEFAULT_RETRY_MS, DEFAULT_TEMPO_EXEMPLARS};
use crate::wire::proto::tempo::{
    Exemplar, InstantSeries, PartialStatus, QueryInstantResponse, QueryRangeResponse, Sample,
    SearchMetrics, TimeSeries,
};

/// Samples have their time in milliseconds.
const NANOS_PER_MS: u64 = 1_000_000;

/// `step` is in nanoseconds. 0 means the default, also for `exemplars`.
pub(super) async fn range(
    source: &Source,
    q: &str,
    range: Range,
    step: u64,
    exemplars: u32,
) -> Result<QueryRangeResponse, PortError> {
    let query = metrics_query(q)?;
    if (1..NANOS_PER_MS).contains(&step) {
        return Err(PortError::invalid("step", "`step` must be at least 1ms"));
    }
    let steps = Steps::range(range.start, range.end, Some(step).filter(|step| *step > 0))?;
    let exemplars = count(
        "exemplars",
        exemplars,
        DEFAULT_TEMPO_EXEMPLARS,
        MAX_EXEMPLARS,
    )?;
    let (series, end) = explained(source, query, steps, exemplars).await?;
    Ok(QueryRangeResponse {
        series: series.iter().map(time_series).collect(),
        metrics: Some(end.metrics),
        status: end.status.into(),
        message: end.message,
    })
}

pub(super) async fn instant(
    source: &Source,
    q: &str,
    range: Range,
) -> Result<QueryInstantResponse, PortError> {
    let steps = Steps::instant(range.start, range.end);
    let (series, end) = explained(source, metrics_query(q)?, steps, 0).await?;
    let instant = |series: &Series| {
        Some(InstantSeries {
            labels: attributes(&series.labels),
            value: series.samples.first()?.1,
        })
    };
    Ok(QueryInstantResponse {
        series: series.iter().filter_map(instant).collect(),
        metrics: Some(end.metrics),
        status: end.status.into(),
        message: end.message,
    })
}

fn metrics_query(q: &str) -> Result<MetricsQuery, PortError> {
    let message = if q.trim().is_empty() {
        "`q` must be given, such as {} | rate()"
    } else if let Statement::Metrics(query) = statement(q)? {
        return Ok(query);
    } else {
        "this query finds traces, not metrics: add a function such as `| rate()`, or send it to /api/search"
    };
    Err(PortError::invalid("q", message))
}

pub(super) async fn compute(
    source: &Source,
    query: MetricsQuery,
    steps: Steps,
    exemplars: usize,
) -> Result<SeriesAnswer, PortError> {
    let timeout_ms = source.budget.left_ms();
    let request = SeriesRequest {
        tenant: source.tenant.clone(),
        query,
        steps,
        exemplars,
        timeout_ms,
        options: scan_options(None, source.caching),
    };
    in_time(timeout_ms, source.query.series(request)).await
}

/// Computes series. Their message also says where the counts before sampling are, if there are any.
async fn explained(
    source: &Source,
    query: MetricsQuery,
    steps: Steps,
    exemplars: usize,
) -> Result<(Vec<Series>, End), PortError> {
    let counted = counted::note(&query);
    let (unit, running_from) = (query.unit(), steps.running_from(now()));
    let mut answer = compute(source, query, steps, exemplars).await?;
    answer.notes.extend(counted);
    if let Some(from) = running_from {
        mark_running(&mut answer, unit, from);
    }
    split(answer)
}

/// Grafana would draw the rate of a step that has not ended as a drop. Counts stay, because panels add them up, and so
/// do the very first spans, which have nothing to drop from.
fn mark_running(answer: &mut SeriesAnswer, unit: Unit, from: UnixNanos) {
    let mut samples = answer.series.iter().flat_map(|series| &series.samples);
    if !samples.any(|(time, value)| *time <= from && *value != 0.0) {
        return;
    }
    answer
        .notes
        .push("the newest step is still running".to_owned());
    if unit == Unit::PerSecond {
        for series in &mut answer.series {
            series.samples.retain(|(time, _)| *time <= from);
        }
    }
}

/// The fields of a response after its series.
struct End {
    metrics: SearchMetrics,
    status: PartialStatus,
    message: String,
}

fn split(mut answer: SeriesAnswer) -> Result<(Vec<Series>, End), PortError> {
    let mut coverage = Coverage::new();
    coverage.add(answer.receipt);
    // Counts are 0 where nothing was read, too.
    let mut samples = answer.series.iter().flat_map(|series| &series.samples);
    coverage.check(samples.all(|(_, value)| *value == 0.0))?;
    let lack = coverage.lack();
    if let Some(lack) = &lack {
        mark_partial(&mut answer.series, lack)?;
    }
    let status = match lack {
        Some(_) => PartialStatus::Partial,
        None => PartialStatus::Complete,
    };
    let estimate = answer
        .is_estimate
        .then(|| "the values are estimates".to_owned());
    let sentences: Vec<String> = lack
        .into_iter()
        .chain(estimate)
        .chain(answer.notes)
        .collect();
    let end = End {
        metrics: coverage.search_metrics(0),
        status,
        message: sentences.join("; "),
    };
    Ok((answer.series, end))
}

/// Grafana reads neither `status` nor `message`, but its legends show labels. Heat maps and comparisons have no such
/// legend, and give a meaning to each label, so they are refused.
fn mark_partial(series: &mut [Series], lack: &str) -> Result<(), PortError> {
    for Series { labels, .. } in series {
        if labels
            .iter()
            .any(|(name, _)| name == "__bucket" || name == "__meta_type")
        {
            let message = format!("{lack}: try again, or shorten the range");
            return Err(PortError::unavailable(
                "incomplete",
                message,
                DEFAULT_RETRY_MS,
            ));
        }
        labels.push(("partial".to_owned(), "some data was not read".into()));
    }
    Ok(())
}

fn time_series(series: &Series) -> TimeSeries {
    let sample = |(time, value): &(UnixNanos, f64)| Sample {
        timestamp_ms: unix_ms(*time),
        value: *value,
    };
    let exemplar = |exemplar: &series::Exemplar| Exemplar {
        labels: vec![
            attribute("trace:id", &Value::Text(exemplar.trace_id.to_string())),
            attribute("span:id", &Value::Text(exemplar.span_id.to_string())),
        ],
        value: exemplar.value,
        timestamp_ms: unix_ms(exemplar.time),
    };
    TimeSeries {
        labels: attributes(&series.labels),
        samples: series.samples.iter().map(sample).collect(),
        exemplars: series.exemplars.iter().map(exemplar).collect(),
    }
}

fn unix_ms(time: UnixNanos) -> i64 {
    (time.0 / NANOS_PER_MS).cast_signed()
}

#[cfg(test)]
mod tests {
    use spandrel_model::error::ErrorClass;
    use spandrel_model::ids::NodeId;
    use spandrel_model::search::{MissingPart, Receipt};

    use super::*;

    fn answer(value: f64, missing: Option<&str>) -> SeriesAnswer {
        let part = |reason: &str| MissingPart {
            node: NodeId(2),
            shards: Vec::new(),
            from: UnixNanos(0),
            to: UnixNanos(9),
            reason: reason.to_owned(),
        };
        SeriesAnswer {
            series: vec![Series {
                samples: vec![(UnixNanos(9), value)],
                ..Series::default()
            }],
            is_estimate: true,
            read_share: None,
            notes: vec!["a note".to_owned()],
            receipt: Receipt {
                missing: missing.map(part).into_iter().collect(),
                ..Receipt::default()
            },
        }
    }

    #[test]
    fn estimates_and_missing_data_are_named_and_partial_zeros_are_refused() {
        let jobs = |end: &End| (end.metrics.completed_jobs, end.metrics.total_jobs);
        let (_, whole) = split(answer(0.0, None)).unwrap();
        assert_eq!(
            (whole.status, jobs(&whole)),
            (PartialStatus::Complete, (1, 1))
        );
        assert_eq!(whole.message, "the values are estimates; a note");
        let (_, partial) = split(answer(3.0, Some("it is down"))).unwrap();
        assert_eq!(
            (partial.status, jobs(&partial)),
            (PartialStatus::Partial, (1, 2))
        );
        assert!(
            partial
                .message
                .starts_with("some data was not read (node 2: it is down); ")
        );
        let refused = split(answer(0.0, Some("it is down"))).err().unwrap();
        assert_eq!(refused.class, ErrorClass::Unavailable);
    }

    #[test]
    fn partial_series_have_a_label_and_partial_histograms_are_refused() {
        let labels = |missing| split(answer(3.0, missing)).unwrap().0[0].labels.len();
        assert_eq!((labels(None), labels(Some("it is down"))), (0, 1));
        let mut histogram = answer(3.0, Some("it is down"));
        histogram.series[0].labels = vec![("__bucket".to_owned(), "1".into())];
        assert!(split(histogram).is_err());
    }

    #[test]
    fn a_running_step_has_no_rate_unless_it_has_the_first_spans() {
        for (before, unit, left) in [
            (3.0, Unit::PerSecond, 1),
            (0.0, Unit::PerSecond, 2),
            (3.0, Unit::Seconds, 2),
        ] {
            let mut answer = answer(before, None);
            answer.series[0].samples.push((UnixNanos(18), 1.0));
            mark_running(&mut answer, unit, UnixNanos(9));
            assert_eq!(answer.series[0].samples.len(), left);
        }
    }
}
