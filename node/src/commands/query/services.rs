//! `spandrel query statistics` and `spandrel query map`: the counts of all spans as tables.

use spandrel_api::client::{MapParameters, StatisticsParameters};
use spandrel_api::dto::{MapEdge, MapResponse, Receipt, StatisticsResponse, StatisticsSeries};
use spandrel_api::time::format_second;
use spandrel_model::batch::SpanKind;
use spandrel_model::services::limits::MAX_STATISTICS_SERIES;
use spandrel_model::services::{KindFilter, Scoping};

use super::found::duration;
use super::range;
use crate::cli::{CountedKindChoice, GroupChoice, MapArgs, StatisticsArgs};
use crate::commands::misspelled::warn_of_services;
use crate::commands::{answer, connect};
use crate::output::{receipt_line, table};

const ESTIMATES: &str = "counted before sampling; percentiles are estimates, at most 10 % off\n";

pub(super) async fn statistics(args: &StatisticsArgs) -> anyhow::Result<()> {
    let mut parameters = StatisticsParameters::default();
    (parameters.from, parameters.to) = range(&args.range)?;
    parameters.services.clone_from(&args.service);
    parameters.kinds = args.kind.iter().copied().map(kind_filter).collect();
    parameters.operation.clone_from(&args.operation);
    parameters.by_operation = args.by.contains(&GroupChoice::Operation);
    parameters.by_kind = args.by.contains(&GroupChoice::Kind);
    parameters.by_version = args.by.contains(&GroupChoice::Version);
    parameters.scoping = Scoping {
        namespace: args.scope.namespace.clone(),
        environment: args.scope.environment.clone(),
        by_namespace: args.by.contains(&GroupChoice::Namespace),
        by_environment: args.by.contains(&GroupChoice::Environment),
    };
    parameters.limit = args.limit;
    let client = connect(&args.client).await?;
    let found = client.statistics(&parameters).await?;
    if found.series.is_empty() {
        warn_of_services(&client, &args.service).await;
    }
    answer(
        &args.client,
        &found,
        &render_statistics(&found, &parameters),
    )
}

pub(super) async fn map(args: &MapArgs) -> anyhow::Result<()> {
    let mut parameters = MapParameters::default();
    (parameters.from, parameters.to) = range(&args.range)?;
    parameters.service.clone_from(&args.service);
    parameters.scoping = Scoping {
        namespace: args.scope.namespace.clone(),
        environment: args.scope.environment.clone(),
        by_namespace: args.by.iter().any(|field| field == "namespace"),
        by_environment: args.by.iter().any(|field| field == "environment"),
    };
    let client = connect(&args.client).await?;
    let found = client.service_map(&parameters).await?;
    if found.edges.is_empty() {
        warn_of_services(&client, args.service.as_slice()).await;
    }
    answer(&args.client, &found, &render_map(&found, &parameters))
}

fn selects(scoping: &Scoping) -> bool {
    scoping.namespace.is_some() || scoping.environment.is_some()
}

fn kind_filter(choice: CountedKindChoice) -> KindFilter {
    KindFilter::Kind(match choice {
        CountedKindChoice::Entry => return KindFilter::Entry,
        CountedKindChoice::Internal => SpanKind::Internal,
        CountedKindChoice::Server => SpanKind::Server,
        CountedKindChoice::Client => SpanKind::Client,
        CountedKindChoice::Producer => SpanKind::Producer,
        CountedKindChoice::Consumer => SpanKind::Consumer,
        CountedKindChoice::Unspecified => SpanKind::Unspecified,
    })
}

fn render_statistics(found: &StatisticsResponse, asked: &StatisticsParameters) -> String {
    if found.series.is_empty() {
        let is_filtered = !asked.services.is_empty()
            || !asked.kinds.is_empty()
            || asked.operation.is_some()
            || selects(&asked.scoping);
        let advice = if is_filtered {
            "no counted span meets these conditions; `spandrel query statistics --by operation,kind` lists the names"
        } else {
            "no spans were counted; new ones take up to 10 s, and --last or --tenant may find others"
        };
        return nothing(advice, &found.receipt);
    }
    let groups = [
        asked.scoping.by_namespace.then_some("NAMESPACE"),
        asked.scoping.by_environment.then_some("ENVIRONMENT"),
        asked.by_operation.then_some("OPERATION"),
        asked.by_kind.then_some("KIND"),
        asked.by_version.then_some("VERSION"),
    ];
    let mut head = vec!["SERVICE"];
    head.extend(groups.into_iter().flatten());
    head.extend(["CALLS", "ERRORS", "FAILED", "MEAN", "P50", "P95", "P99"]);
    let mut text = table(&head, &Vec::from_iter(found.series.iter().map(series_row)));
    text += ESTIMATES;
    text.extend(found.hints.iter().map(|hint| format!("{hint}\n")));
    if asked.kinds.is_empty() && !asked.by_kind {
        text += "spans of all kinds count; --kind entry counts only the requests and messages that a service handles\n";
    }
    if found.is_cut {
        text += &format!(
            "only the busiest rows are shown; name a --service, or raise --limit (at most {MAX_STATISTICS_SERIES})\n"
        );
    }
    text + &coverage(&found.receipt)
}

fn series_row(series: &StatisticsSeries) -> Vec<String> {
    let [namespace, environment, version] =
        [&series.namespace, &series.environment, &series.version].map(|name| {
            name.as_deref()
                .map(|it| if it.is_empty() { "(none)" } else { it })
        });
    let groups = [
        namespace,
        environment,
        series.operation.as_deref(),
        series.kind.as_deref(),
        version,
    ];
    let mut row = vec![series.service.clone()];
    row.extend(groups.into_iter().flatten().map(str::to_owned));
    row.extend(counts(series.calls, series.errors));
    row.extend([series.mean_ms, series.p50_ms, series.p95_ms, series.p99_ms].map(duration));
    row
}

fn render_map(found: &MapResponse, asked: &MapParameters) -> String {
    if found.edges.is_empty() {
        let advice = if selects(&asked.scoping) {
            "no counted call meets these conditions; `spandrel query map --by namespace,environment` shows the names"
        } else if asked.service.is_some() {
            "no calls of this service were counted; `spandrel query map` shows all services, queues and databases"
        } else {
            "no calls were counted; they come from server, client, producer and consumer spans, some seconds after their trace has ended"
        };
        return nothing(advice, &found.receipt);
    }
    let head = [
        "FROM",
        "TO",
        "CALLS",
        "ERRORS",
        "FAILED",
        "P50",
        "P95",
        "P99",
        "CALLER-P50",
        "CALLER-P95",
    ];
    let mut text = table(&head, &Vec::from_iter(found.edges.iter().map(edge_row)));
    text += ESTIMATES;
    text.extend(found.hints.iter().map(|hint| format!("{hint}\n")));
    if found.is_cut {
        text += "only the busiest edges are shown; name a --service, or shorten the range\n";
    }
    text + &coverage(&found.receipt)
}

fn edge_row(edge: &MapEdge) -> Vec<String> {
    let mut row = vec![edge.from.clone(), edge.to.clone()];
    row.extend(counts(edge.calls, edge.errors));
    row.extend([edge.p50_ms, edge.p95_ms, edge.p99_ms].map(duration));
    row.extend(
        [edge.caller_p50_ms, edge.caller_p95_ms]
            .map(|ms| ms.map_or_else(|| "-".to_owned(), duration)),
    );
    row
}

/// The text of an empty answer. Missing counts come first, because they are the likelier reason.
fn nothing(advice: &str, receipt: &Receipt) -> String {
    if receipt.complete {
        format!("{advice}\n{}", coverage(receipt))
    } else {
        format!("{}{advice}\n", coverage(receipt))
    }
}

/// The receipt, with the period of each missing part: usually that is some seconds of a long range.
fn coverage(receipt: &Receipt) -> String {
    let mut receipt = receipt.clone();
    for part in &mut receipt.missing {
        let [from, to] = [part.from.0, part.to.0].map(format_second);
        part.reason += &format!(" ({from} to {to})");
    }
    receipt_line(&receipt)
}

/// The calls, the errors, and their share. Rounding never turns the share into none or all.
fn counts(calls: u64, errors: u64) -> [String; 3] {
    let (all, failed) = (u128::from(calls.max(1)), u128::from(errors));
    let share = match (failed * 1_000 + all / 2) / all {
        0 if failed > 0 => "<0.1 %".to_owned(),
        1_000 if failed < all => ">99.9 %".to_owned(),
        permille => format!("{}.{} %", permille / 10, permille % 10),
    };
    [calls.to_string(), errors.to_string(), share]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn receipt() -> Value {
        json!({
            "complete": false, "from": "0", "to": "0", "indexWatermark": "0", "inspectedSpans": "0", "inspectedBytes": "0",
            "missing": [{"node": "2", "shards": [], "from": "0", "to": "0", "reason": "it is down"}],
        })
    }

    #[test]
    fn statistics_show_names_as_text_and_say_what_they_lack() {
        let series = json!({
            "service": "pay\u{1b}[2J", "version": "", "calls": 30, "errors": 2,
            "meanMs": 112.0, "p50Ms": 41.5, "p95Ms": 394.8, "p99Ms": 1579.0, "histogram": [],
        });
        let found = json!({"series": [series], "isCut": true, "receipt": receipt()});
        let mut asked = StatisticsParameters::default();
        asked.by_version = true;
        let text = render_statistics(&from_value(found).unwrap(), &asked);
        let lines: Vec<&str> = text.lines().collect();
        let expected = [
            "SERVICE       VERSION  CALLS  ERRORS  FAILED  MEAN    P50      P95     P99",
            r"pay\u{1b}[2J  (none)   30     2       6.7 %   112 ms  41.5 ms  394 ms  1.57 s",
        ];
        assert_eq!(lines[..2], expected);
        let notes = ["estimates", "--kind entry", "--limit", "INCOMPLETE"];
        assert_eq!(lines.len(), 2 + notes.len());
        for (line, note) in lines[2..].iter().zip(notes) {
            assert!(line.contains(note), "{text}");
        }
    }

    #[test]
    fn an_empty_map_has_advice_and_its_receipt() {
        let found = json!({"nodes": [], "edges": [], "isCut": false, "receipt": receipt()});
        let text = render_map(&from_value(found).unwrap(), &MapParameters::default());
        let expected = "node 2: it is down (1970-01-01T00:00:00Z to 1970-01-01T00:00:00Z)\nno calls were counted; ";
        assert!(
            text.starts_with("INCOMPLETE") && text.contains(expected),
            "{text}"
        );
    }

    #[test]
    fn a_single_error_or_success_shows_in_the_share() {
        let shares = [0, 1, 99_999, 100_000].map(|errors| counts(100_000, errors)[2].clone());
        assert_eq!(shares, ["0.0 %", "<0.1 %", ">99.9 %", "100.0 %"]);
    }
}
