//! `spandrel query`.

mod flow;
mod found;
mod paging;
mod series;
mod services;
mod typed;

use std::time::Duration;

use spandrel_api::client::{Client, ClientError, NamesParameters, SearchOptions, SearchParameters};
use spandrel_api::dto::{Decision, ErrorDetail, PromoteResponse, Receipt};
use spandrel_api::time::{format_second, now, parse_time};
use spandrel_api::trace_id::parse_trace_id;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::tenancy::Limit;

pub(super) use self::found::{render_hints, render_spans, row};
use self::found::{render_notes, render_traces};
pub(super) use self::typed::with_place;
use super::misspelled::warn_of_services;
use super::{connect, print_json, tail};
use crate::cli::{
    ClientArgs, ConditionArgs, KindChoice, NamesArgs, OrderChoice, QueryArgs, QueryCommand,
    RangeArgs, SearchArgs, StatusChoice, TraceArgs,
};
use crate::output::{colour, print, receipt_line, table, width};
use crate::waterfall::{Drawing, Heading, draw};

/// Runs one of the queries.
///
/// # Errors
/// A message with advice.
pub async fn run(args: QueryArgs) -> anyhow::Result<()> {
    let Some(command) = args.command else {
        return typed::run(args).await;
    };
    match command {
        QueryCommand::Search {
            search: args,
            order,
        } => search(&args, order).await,
        QueryCommand::Trace(args) => trace(&args).await,
        QueryCommand::Flow(args) => flow::run(&args).await,
        QueryCommand::Promote { trace_id, client } => promote(&trace_id, &client).await,
        QueryCommand::Statistics(args) => services::statistics(&args).await,
        QueryCommand::Map(args) => services::map(&args).await,
        QueryCommand::Services(args) => services(&args).await,
        QueryCommand::Operations { service, names } => operations(&service, &names).await,
        QueryCommand::Tags { key, names } => tags(key.as_deref(), &names).await,
        QueryCommand::Tail { search, interval } => tail::run(&search, interval).await,
    }
}

async fn search(args: &SearchArgs, order: OrderChoice) -> anyhow::Result<()> {
    let mut options = options(args);
    options.slowest_first = order == OrderChoice::Slowest;
    let client = connect(&args.client).await?;
    show_search(&client, args, &parameters(args)?, &options).await
}

async fn show_search(
    client: &Client,
    args: &SearchArgs,
    parameters: &SearchParameters,
    options: &SearchOptions,
) -> anyhow::Result<()> {
    let ask = async |page: SearchParameters| client.search_with(&page, options).await;
    let found = if options.slowest_first {
        paging::search_slowest(parameters, ask).await
    } else {
        paging::search_to_limit(parameters, ask).await
    };
    let found = found.map_err(|error| with_place(error, "", options))?;
    if args.client.json {
        return print_json(&found);
    }
    let traces = if found.traces.is_empty() {
        no_traces(client, args).await
    } else {
        render_traces(&found.traces)
    };
    Ok(print(&(traces + &render_notes(&found)))?)
}

/// The line for a search that has found nothing. Unless the user names the tenant, only the node knows it, because a
/// token may name it.
async fn no_traces(client: &Client, args: &SearchArgs) -> String {
    let mut line = "no traces".to_owned();
    let tenant = match &args.client.tenant {
        Some(named) => Some(named.clone()),
        None => client.session().await.ok().and_then(|known| known.tenant),
    };
    if let Some(tenant) = tenant {
        line += &format!(" in tenant `{}`", crate::waterfall::escape(&tenant));
    }
    if !args.include_dropped {
        line += "; --include-dropped searches dropped ones too";
    }
    line + "\n"
}

async fn trace(args: &TraceArgs) -> anyhow::Result<()> {
    let trace_id = parse_trace_id(&args.trace_id)?.to_string();
    let client = connect(&args.client).await?;
    let reply = client
        .trace(&trace_id)
        .await
        .map_err(|error| explain_absence(&trace_id, error))?;
    if args.client.json {
        return Ok(print(&format!("{}\n", reply.json()))?);
    }
    let head = &reply.head;
    let mut missing: Vec<String> = head
        .missing
        .iter()
        .map(|part| format!("node {}: {}", part.node, part.reason))
        .collect();
    if !head.complete && missing.is_empty() {
        missing.push("a part was not reached".to_owned());
    }
    let heading = Heading {
        trace_id: head.trace_id.clone(),
        state: head.state.clone()
            + if head.cold {
                ", from the cold tier"
            } else {
                ""
            },
        decision: head
            .decision
            .as_ref()
            .map(decision_line)
            .unwrap_or_default(),
        missing,
        extent: head.extent,
    };
    let drawing = Drawing {
        width: args.width.unwrap_or_else(width),
        colour: colour(args.client.color),
        events: args.events,
        attributes: args.attributes,
        limit_spans: args.limit_spans,
        true_scale: args.true_scale,
    };
    Ok(print(&draw(&heading, &reply.spans()?, &drawing))?)
}

async fn promote(trace_id: &str, args: &ClientArgs) -> anyhow::Result<()> {
    let trace_id = parse_trace_id(trace_id)?.to_string();
    let decision = connect(args).await?.promote(&trace_id).await?;
    if args.json {
        return print_json(&PromoteResponse { trace_id, decision });
    }
    let decision = crate::waterfall::escape(&decision_line(&decision));
    Ok(print(&format!("trace {trace_id}\n{decision}\n"))?)
}

/// Whether a fetch was refused because the cluster has no span of the trace.
pub(crate) fn is_absence(detail: &ErrorDetail) -> bool {
    detail.code == "not_found" || detail.reason.is_some()
}

/// Adds to "not found" what may have happened to the trace.
fn explain_absence(trace_id: &str, error: ClientError) -> anyhow::Error {
    let Some(detail) = error.refusal().filter(|detail| is_absence(detail)) else {
        return error.into();
    };
    if detail.reason.as_deref() == Some("erased") {
        return error.into();
    }
    if let Some(decision) = &detail.decision {
        return anyhow::anyhow!(
            "{error}\n{}; its spans are gone from the journal. A longer recovery window would have held them: --journal-recovery-window",
            decision_line(decision)
        );
    }
    let since = detail.retained_since.map_or(String::new(), |since| {
        format!(" since {}", format_second(since.0))
    });
    anyhow::anyhow!(
        "{error}\nno span of {trace_id} was acknowledged{since}, and what was dropped before is forgotten: check the id, the tenant (--tenant) and that its service sends here"
    )
}

/// The line may be truncated, so the most important words come first.
fn decision_line(decision: &Decision) -> String {
    let budget = Limit::KeptBytesPerDay.name();
    let mut line = match (decision.verdict.as_str(), decision.policy.as_str()) {
        ("drop", _) if decision.limited_by == budget => {
            format!("drop: over the tenant's daily budget, {budget}")
        }
        ("drop", "") if decision.limited_by.is_empty() => "drop: no policy keeps it".to_owned(),
        ("drop", "") => format!(
            "drop: {} has reached its limit, no other policy keeps it",
            decision.limited_by
        ),
        ("keep", "linked") if decision.probability <= 0.0 => {
            "keep by linked, in the flow of a failed trace".to_owned()
        }
        (verdict, policy) => format!("{verdict} by {policy}"),
    };
    line.push_str(&format!(", trigger {}", decision.trigger));
    if let Some(until) = &decision.recoverable_until {
        line.push_str(&format!(", recoverable until {}", format_second(until.0)));
    } else if decision.probability > 0.0 {
        line.push_str(&format!(", probability {}", decision.probability));
    }
    line.push_str(&format!(
        ", policy version {}, at {}",
        decision.policy_version,
        format_second(decision.decided_at.0)
    ));
    line
}

async fn services(args: &NamesArgs) -> anyhow::Result<()> {
    let answer = connect(&args.client).await?.services(&names(args)?).await?;
    if args.client.json {
        return print_json(&answer);
    }
    let rows: Vec<Vec<String>> = answer.services.into_iter().map(|name| vec![name]).collect();
    show(&["SERVICE"], &rows, &answer.receipt)
}

async fn operations(service: &str, args: &NamesArgs) -> anyhow::Result<()> {
    let client = connect(&args.client).await?;
    let answer = client.operations(service, &names(args)?).await?;
    if answer.operations.is_empty() {
        warn_of_services(&client, &[service.to_owned()]).await;
    }
    if args.client.json {
        return print_json(&answer);
    }
    let rows: Vec<Vec<String>> = answer
        .operations
        .into_iter()
        .map(|operation| vec![operation.name, operation.kind])
        .collect();
    show(&["OPERATION", "KIND"], &rows, &answer.receipt)
}

async fn tags(key: Option<&str>, args: &NamesArgs) -> anyhow::Result<()> {
    let client = connect(&args.client).await?;
    let Some(key) = key else {
        let answer = client.tags(&names(args)?).await?;
        if args.client.json {
            return print_json(&answer);
        }
        let indexed = |indexed| if indexed { "yes" } else { "no" }.to_owned();
        let rows: Vec<Vec<String>> = answer
            .tags
            .into_iter()
            .map(|tag| vec![tag.key, tag.scope, indexed(tag.indexed)])
            .collect();
        return show(&["TAG", "SCOPE", "INDEXED"], &rows, &answer.receipt);
    };
    let answer = client.tag_values(key, &names(args)?).await?;
    if args.client.json {
        return print_json(&answer);
    }
    let rows: Vec<Vec<String>> = answer
        .values
        .into_iter()
        .map(|value| vec![value.value, value.r#type])
        .collect();
    show(&["VALUE", "TYPE"], &rows, &answer.receipt)
}

fn show(head: &[&str], rows: &[Vec<String>], receipt: &Receipt) -> anyhow::Result<()> {
    Ok(print(&(table(head, rows) + &receipt_line(receipt)))?)
}

pub(super) fn parameters(args: &SearchArgs) -> anyhow::Result<SearchParameters> {
    let (from, to) = range(&args.range)?;
    Ok(SearchParameters {
        from,
        to,
        limit: Some(args.limit),
        cursor: args.cursor.clone(),
        include_dropped: args.include_dropped,
        ..condition_parameters(&args.conditions)
    })
}

pub(super) fn condition_parameters(args: &ConditionArgs) -> SearchParameters {
    SearchParameters {
        services: args.service.clone(),
        operation: args.operation.clone(),
        status: args.status.map(|status| match status {
            StatusChoice::Error => StatusCode::Error,
            StatusChoice::Ok => StatusCode::Ok,
            StatusChoice::Unset => StatusCode::Unset,
        }),
        tags: args.tag.clone(),
        min_duration_ms: args.min_duration.map(milliseconds),
        max_duration_ms: args.max_duration.map(milliseconds),
        ..SearchParameters::default()
    }
}

pub(super) fn options(args: &SearchArgs) -> SearchOptions {
    let mut options = condition_options(&args.conditions);
    options.spans_per_set = args.spans;
    options
}

pub(super) fn condition_options(args: &ConditionArgs) -> SearchOptions {
    let mut options = SearchOptions::default();
    options.query.clone_from(&args.query);
    options.contains.clone_from(&args.contains);
    options.linked_to.clone_from(&args.linked_to);
    options.values.clone_from(&args.value);
    options.existing_keys.clone_from(&args.exists);
    options.kind = args.kind.map(|kind| match kind {
        KindChoice::Internal => SpanKind::Internal,
        KindChoice::Server => SpanKind::Server,
        KindChoice::Client => SpanKind::Client,
        KindChoice::Producer => SpanKind::Producer,
        KindChoice::Consumer => SpanKind::Consumer,
    });
    options.min_span_duration_ms = args.min_span_duration.map(milliseconds);
    options.max_span_duration_ms = args.max_span_duration.map(milliseconds);
    options
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn names(args: &NamesArgs) -> anyhow::Result<NamesParameters> {
    let (from, to) = range(&args.range)?;
    Ok(NamesParameters {
        from,
        to,
        limit: args.limit,
        prefix: args.prefix.clone(),
    })
}

pub(super) fn range(args: &RangeArgs) -> anyhow::Result<(Option<UnixNanos>, Option<UnixNanos>)> {
    let instant = |flag: &str, given: &Option<String>| {
        let instant = given.as_deref().map(|text| parse_time(text, now()));
        let instant = instant.transpose();
        instant.map_err(|error| anyhow::anyhow!("{flag} {error}"))
    };
    let to = instant("--to", &args.to)?;
    let mut from = instant("--from", &args.from)?;
    if let Some(since) = args.since {
        let nanos = u64::try_from(since.as_nanos()).unwrap_or(u64::MAX);
        from = Some(to.unwrap_or_else(now).minus(nanos));
    }
    Ok((from, to))
}

#[cfg(test)]
mod tests {
    use spandrel_api::time::Instant;

    use super::*;

    #[test]
    fn decisions_are_sentences() {
        let at = |seconds: u64| Instant(UnixNanos(seconds * UnixNanos::PER_SECOND + 1));
        let kept = Decision {
            verdict: "keep".to_owned(),
            policy: "slow".to_owned(),
            limited_by: String::new(),
            trigger: "idle".to_owned(),
            policy_version: 3,
            probability: 0.5,
            decided_at: at(0),
            recoverable_until: None,
        };
        assert_eq!(
            decision_line(&kept),
            "keep by slow, trigger idle, probability 0.5, policy version 3, at 1970-01-01T00:00:00Z"
        );
        let linked = Decision {
            policy: "linked".to_owned(),
            trigger: "promoted".to_owned(),
            probability: 0.0,
            ..kept.clone()
        };
        assert_eq!(
            decision_line(&linked),
            "keep by linked, in the flow of a failed trace, trigger promoted, policy version 3, at 1970-01-01T00:00:00Z"
        );
        let dropped = Decision {
            verdict: "drop".to_owned(),
            policy: String::new(),
            recoverable_until: Some(at(60)),
            ..kept
        };
        assert_eq!(
            decision_line(&dropped),
            "drop: no policy keeps it, trigger idle, recoverable until 1970-01-01T00:01:00Z, policy version 3, \
             at 1970-01-01T00:00:00Z"
        );
        let limited = Decision {
            limited_by: "healthy".to_owned(),
            ..dropped
        };
        let line = decision_line(&limited);
        assert!(
            line.starts_with("drop: healthy has reached its limit, "),
            "{line}"
        );
        let over_budget = Decision {
            limited_by: "kept_bytes_per_day".to_owned(),
            ..limited
        };
        let line = decision_line(&over_budget);
        assert!(
            line.starts_with("drop: over the tenant's daily budget, kept_bytes_per_day, trigger"),
            "{line}"
        );
    }
}
