//! Shows time series as a table: a row for each series, with its extremes and a drawing of its course.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use spandrel_api::client::{Client, SearchParameters, SeriesParameters};
use spandrel_api::dto::{Sample, Series, SeriesResponse};
use spandrel_api::time::{format_duration, ms_to_nanos};
use spandrel_model::amount::format_period;

use super::found::{plain, render_hints, with_receipt};
use crate::cli::{OrderChoice, QueryArgs};
use crate::commands::answer;
use crate::output::table;
use crate::waterfall::escape;

/// The label of a histogram that has the upper bound of a bucket.
const BUCKET: &str = "__bucket";
/// The label of `compare` that tells the selection from the baseline.
const COMPARED: &str = "__meta_type";
/// Most columns of the drawing of a series.
const COURSE_COLUMNS: u64 = 30;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

pub(super) async fn show(
    client: &Client,
    query: &str,
    args: &QueryArgs,
    search: &SearchParameters,
) -> anyhow::Result<()> {
    if search.include_dropped || search.cursor.is_some() || args.order != OrderChoice::Newest {
        bail!(
            "--include-dropped, --cursor and --order are for a query that finds traces, and this one computes series"
        );
    }
    let mut parameters = SeriesParameters::default();
    (parameters.from, parameters.to) = (search.from, search.to);
    (parameters.step, parameters.instant) = (args.step, args.instant);
    let found = client.series(query, &parameters).await?;
    answer(&args.search.client, &found, &render(&found))
}

fn render(found: &SeriesResponse) -> String {
    let notes = with_receipt(
        &render_hints(&found.hints, &found.suggestions),
        &found.receipt,
    );
    let samples = found.series.iter().flat_map(|series| &series.samples);
    let times = samples.map(|sample| sample.time.0.0);
    let Some((first, last)) = times.clone().min().zip(times.max()) else {
        return format!("no series\n{notes}");
    };
    let names = found.series.iter().flat_map(|series| series.labels.keys());
    let names: BTreeSet<&str> = names.map(String::as_str).collect();
    let step = ms_to_nanos(found.step_ms).unwrap_or(u64::MAX).max(1);
    let layout = Layout {
        first,
        step,
        steps: ((last - first) / step).saturating_add(1),
        running_from: found.running_from.map_or(u64::MAX, |from| from.0.0),
        is_seconds: found.unit == "seconds",
        is_histogram: names.contains(BUCKET),
        names,
    };
    let mut ordered = Vec::from_iter(&found.series);
    if layout.steps == 1 && !layout.is_histogram && !layout.names.contains(COMPARED) {
        let value = |series: &Series| series.samples.first().map_or(f64::MIN, |one| one.value);
        ordered.sort_by(|one, other| value(other).total_cmp(&value(one)));
    }
    let rows = Vec::from_iter(ordered.into_iter().map(|series| layout.row(series)));
    let head = layout.head();
    let table = table(&head.iter().map(String::as_str).collect::<Vec<_>>(), &rows);
    let what = if found.is_estimate {
        "estimated values"
    } else {
        "values"
    };
    let unit = if found.unit == "perSecond" {
        " per second"
    } else {
        ""
    };
    let step = format_period(Duration::from_nanos(step));
    format!("{table}{what}{unit} in steps of {step}\n{notes}")
}

/// What the rows of a table share.
struct Layout<'a> {
    /// The names of all labels.
    names: BTreeSet<&'a str>,
    /// The time of the first sample of any series, and the time between two samples, in nanoseconds.
    first: u64,
    step: u64,
    steps: u64,
    /// Later samples are of steps that have not ended.
    running_from: u64,
    is_seconds: bool,
    /// Then the unit is that of the buckets.
    is_histogram: bool,
}

impl Layout<'_> {
    fn head(&self) -> Vec<String> {
        let values: &[&str] = match self.steps {
            1 => &["VALUE", "EXAMPLE"],
            _ => &["MIN", "AVG", "MAX", "OVER TIME", "EXAMPLE"],
        };
        self.names
            .iter()
            .chain(values)
            .map(|name| escape(name))
            .collect()
    }

    fn row(&self, series: &Series) -> Vec<String> {
        let label = |name: &&str| match series.labels.get(*name) {
            Some(bound) if *name == BUCKET && self.is_seconds => {
                bound.as_f64().map_or_else(|| plain(bound), seconds)
            }
            // The text "200" and the number 200 are two series.
            Some(text)
                if text
                    .as_str()
                    .is_some_and(|text| text.parse::<i64>().is_ok()) =>
            {
                text.to_string()
            }
            value => value.map(plain).unwrap_or_default(),
        };
        let mut row: Vec<String> = self.names.iter().map(label).collect();
        let values = series.samples.iter().map(|sample| sample.value);
        let most = values.reduce(f64::max);
        if self.steps == 1 {
            row.push(self.value(most));
        } else {
            let samples = self.ended(&series.samples);
            let values = samples.iter().map(|sample| sample.value);
            let count = f64::from(u32::try_from(samples.len()).unwrap_or(u32::MAX));
            let mean = most.map(|_| values.clone().sum::<f64>() / count);
            let least = values.reduce(f64::min);
            row.extend([least, mean, most].map(|value| self.value(value)));
            row.push(self.course(samples, least.unwrap_or(0.0).min(0.0), most.unwrap_or(0.0)));
        }
        let example = series
            .exemplars
            .iter()
            .max_by(|one, other| one.value.total_cmp(&other.value));
        row.push(example.map(|one| one.trace_id.clone()).unwrap_or_default());
        row
    }

    /// The samples without the running step, which would look like a drop, unless only that step has spans.
    fn ended<'s>(&self, samples: &'s [Sample]) -> &'s [Sample] {
        let ended = &samples[..samples.partition_point(|one| one.time.0.0 <= self.running_from)];
        let has_spans = ended.iter().any(|sample| sample.value != 0.0);
        if has_spans { ended } else { samples }
    }

    fn value(&self, value: Option<f64>) -> String {
        match value {
            None => String::new(),
            Some(value) if self.is_seconds && !self.is_histogram => seconds(value),
            Some(value) => number(value),
        }
    }

    /// A bar for the greatest value of each part of the range, between two values; a blank for a part without one.
    fn course(&self, samples: &[Sample], bottom: f64, top: f64) -> String {
        let steps_in_column = self.steps.div_ceil(COURSE_COLUMNS);
        let bar = |column| {
            let is_inside = |sample: &&Sample| {
                (sample.time.0.0 - self.first) / self.step / steps_in_column == column
            };
            let value = samples
                .iter()
                .filter(is_inside)
                .map(|sample| sample.value)
                .reduce(f64::max)?;
            let reached = |(level, _): &(u8, char)| {
                (value - bottom) * 7.0 > (top - bottom) * f64::from(*level)
            };
            let bars = (0..).zip(BARS.into_iter().skip(1)).take_while(reached);
            Some(bars.last().map_or(BARS[0], |(_, bar)| bar))
        };
        let columns = 0..self.steps.div_ceil(steps_in_column);
        columns.map(|column| bar(column).unwrap_or(' ')).collect()
    }
}

fn seconds(value: f64) -> String {
    let nanos = ms_to_nanos(value * 1e3);
    nanos.map_or_else(
        || format!("{} s", number(value)),
        |nanos| format_duration(nanos.into()),
    )
}

/// A number with three significant digits, or all before the point.
fn number(value: f64) -> String {
    match value.abs() {
        _ if value.fract() == 0.0 => format!("{value:.0}"),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        1.0.. => format!("{value:.2}"),
        0.1.. => format!("{value:.3}"),
        0.01.. => format!("{value:.4}"),
        _ => format!("{value:.2e}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn rendered(unit: &str, series: &[(Value, &[(u64, f64)])]) -> Vec<String> {
        let sample = |(second, value): &(u64, f64)| json!({"time": format!("{second}000000000"), "value": value});
        let series = series.iter().map(|(labels, samples)| {
            let samples: Vec<Value> = samples.iter().map(sample).collect();
            json!({"labels": labels, "samples": samples, "exemplars": []})
        });
        let receipt = json!({
            "complete": true, "from": "0", "to": "0", "indexWatermark": "0", "missing": [],
            "inspectedSpans": "0", "inspectedBytes": "0",
        });
        let found = json!({
            "series": series.collect::<Vec<_>>(), "stepMs": 1000.0, "unit": unit, "isEstimate": false,
            "runningFrom": "3000000000", "query": "", "hints": [], "receipt": receipt,
        });
        let text = render(&serde_json::from_value(found).unwrap());
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn series_share_their_times_and_have_their_own_heights() {
        let cart = (json!({"name": "cart"}), &[(1, 0.0), (2, 3.5), (3, 7.0)][..]);
        let lines = rendered(
            "perSecond",
            &[cart, (json!({"name": "\u{1b}"}), &[(3, 0.25)])],
        );
        let expected = [
            "name    MIN    AVG    MAX    OVER TIME  EXAMPLE",
            "cart    0      3.50   7      ▁▅█",
            "\\u{1b}  0.250  0.250  0.250    █",
            "values per second in steps of 1s",
        ];
        assert_eq!(lines[..4], expected);
    }

    #[test]
    fn seconds_are_those_of_values_or_of_buckets() {
        let lines = rendered("seconds", &[(json!({"p": 0.9}), &[(1, 0.25)])]);
        assert_eq!(lines[..2], ["p    VALUE   EXAMPLE", "0.9  250 ms"]);
        let lines = rendered("seconds", &[(json!({"__bucket": 0.5}), &[(1, 4.0)])]);
        assert_eq!(lines[1], "500 ms    4");
        assert_eq!(rendered("", &[])[0], "no series");
    }

    #[test]
    fn single_values_are_sorted_but_buckets_are_not() {
        for (label, expected) in [("n", "231"), (BUCKET, "123")] {
            let series = [
                (json!({label: 1}), &[(1, 2.0)][..]),
                (json!({label: 2}), &[(1, 10.0)]),
                (json!({label: 3}), &[(1, 9.0)]),
            ];
            let lines = rendered("", &series);
            let labels: String = lines[1..4].iter().map(|line| &line[..1]).collect();
            assert_eq!(labels, expected);
        }
    }

    #[test]
    fn a_running_step_lowers_nothing() {
        let lines = rendered("", &[(json!({}), &[(2, 8.0), (3, 8.0), (4, 1.0)])]);
        assert_eq!(lines[1], "8    8    8    ██");
    }
}
