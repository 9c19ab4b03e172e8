//! `spandrel erase`. A query is run here, so the nodes that erase learn only ids.

mod progress;

use std::collections::BTreeMap;

use anyhow::{anyhow, bail, ensure};
use clap::{ArgGroup, Args};
use serde_json::json;
use spandrel_api::client::Client;
use spandrel_api::dto::{EraseNamesRequest, EraseRequest};
use spandrel_api::time::{format_second, now};
use spandrel_api::trace_id::parse_trace_id;
use spandrel_model::amount::counted;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::limits::{MAX_ERASED_TRACES, MAX_TIME_AHEAD_NANOS};

use self::progress::Erased;
use super::limits::{ERASED_AT_ONCE, SHOWN_TRACES};
use super::retry::Retries;
use super::search::{Incomplete, Search, tenant_of};
use crate::cli::{ClientArgs, ConditionArgs, RangeArgs};
use crate::commands::{answer, connect, query};
use crate::output::{table, warn};
use crate::progress::ProgressLine;

/// `spandrel erase`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("what").required(true).args(["trace_ids", "query", "name", "wait"])))]
pub struct EraseArgs {
    /// The traces
    #[arg(value_name = "TRACE_ID", conflicts_with = "RangeArgs", value_parser = parse_trace_id)]
    pub trace_ids: Vec<TraceId>,
    /// TraceQL that finds them, dropped ones too; needs --from or --since
    #[arg(short, long, value_name = "TRACEQL")]
    pub query: Option<String>,
    /// Only take the names that contain this out of statistics, the map and metrics
    #[arg(long, conflicts_with = "RangeArgs")]
    pub name: Vec<String>,
    /// Do not search the dropped traces; they leave the journals when the recovery window has passed
    #[arg(long, conflicts_with_all = ["trace_ids", "name", "wait"])]
    pub skip_dropped: bool,
    /// When the traces started.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Erase them; without it the command shows what would go
    #[arg(long)]
    pub i_accept_loss: bool,
    /// Erase nothing more, and wait for the last erasure
    #[arg(long, conflicts_with = "RangeArgs")]
    pub wait: bool,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

const SKIP_DROPPED: &str =
    "If only dropped traces are out of reach, --skip-dropped erases the others now";

/// Traces by their ids, each with its start, its state and the number of its spans.
type Traces = BTreeMap<TraceId, [String; 3]>;

/// Erases traces, and waits until they are gone.
///
/// # Errors
/// The loss is not accepted, the search is incomplete, or a node or the store does not finish.
pub async fn run(args: EraseArgs) -> anyhow::Result<()> {
    let client = connect(&args.client).await?;
    if args.wait {
        return progress::wait(&client, &args.client, Erased::Earlier).await;
    }
    let tenant = tenant_of(&client, &args.client).await?;
    if !args.name.is_empty() {
        let request = EraseNamesRequest {
            names: args.name,
            accept_loss: args.i_accept_loss,
        };
        let retries = Retries::new(args.client.timeout);
        let erase = async || client.erase_names(tenant.as_str(), &request).await;
        retries.call(erase).await?;
        return progress::wait(&client, &args.client, Erased::Names(&tenant)).await;
    }
    let traces = match &args.query {
        Some(query) => find(&client, &args, query).await?,
        None if args.i_accept_loss => {
            warn_of_unknown(&client, &tenant, &args.trace_ids).await;
            Traces::from_iter(args.trace_ids.iter().map(|id| (*id, Default::default())))
        }
        None => look_up(&client, &args.trace_ids).await?,
    };
    if !args.i_accept_loss {
        if client
            .erasure()
            .await
            .is_ok_and(|last| progress::has_store(&last))
        {
            warn(&[progress::BUCKET_KEEPS.to_owned()]);
        }
        return show(&args.client, &tenant, &traces);
    }
    let (ids, retries) = (
        Vec::from_iter(traces.keys().map(TraceId::to_string)),
        Retries::new(args.client.timeout),
    );
    let mut unread = 0;
    for (done, ids_of_request) in (0..)
        .step_by(ERASED_AT_ONCE)
        .zip(ids.chunks(ERASED_AT_ONCE))
    {
        let request = EraseRequest {
            trace_ids: ids_of_request.to_vec(),
            accept_loss: true,
        };
        match retries
            .call(async || client.erase(tenant.as_str(), &request).await)
            .await
        {
            Ok(response) => unread += response.unread_traces,
            Err(error) if done == 0 => return Err(error.into()),
            Err(error) => bail!(
                "only {done} of {} traces are being erased: {error}",
                ids.len()
            ),
        }
    }
    let count = counted(ids.len(), "trace", "traces");
    if !ids.is_empty() {
        eprintln!("hid {count} of tenant `{tenant}`; the erasure goes on if you end this command");
    }
    if unread > 0 {
        warn(&[format!(
            "statistics and the map may keep the names of {}, which the node could not read or record: erase these names with --name",
            counted(unread, "trace", "traces")
        )]);
    }
    progress::wait(&client, &args.client, Erased::Traces(&tenant, ids.len())).await
}

/// All traces that a query finds.
async fn find(client: &Client, args: &EraseArgs, query: &str) -> anyhow::Result<Traces> {
    let (Some(from), to) = query::range(&args.range)? else {
        bail!("--query needs a range: add --since, such as --since 7d, or --from");
    };
    ensure!(
        !query.trim().is_empty(),
        "--query is empty; for all traces of the range, write '{{}}'"
    );
    // Like any search, it finds the traces of senders whose clocks are ahead.
    let range = from..to.unwrap_or_else(|| now().plus(MAX_TIME_AHEAD_NANOS));
    ensure!(!range.is_empty(), "--from must be before --to");
    let conditions = ConditionArgs {
        query: Some(query.to_owned()),
        ..ConditionArgs::default()
    };
    let mut search = Search::new((client, &args.client), &conditions, range);
    search.parameters.include_dropped = !args.skip_dropped;
    let advice = if args.skip_dropped {
        warn(&["dropped traces are not searched, so those that match stay until the recovery window has passed".to_owned()]);
        String::new()
    } else {
        format!(". {SKIP_DROPPED}")
    };
    let (mut traces, mut line) = (Traces::new(), ProgressLine::new());
    loop {
        let page = search.page().await;
        let page = page.map_err(|error| match error.downcast::<Incomplete>() {
            Ok(incomplete) => anyhow!("nothing was erased: {incomplete}{advice}"),
            Err(other) => other.context("nothing was erased"),
        })?;
        for found in page.traces {
            let row = [
                format_second(found.start_time.0),
                found.state,
                found.span_count.to_string(),
            ];
            traces.insert(found.trace_id.parse()?, row);
        }
        ensure!(
            traces.len() <= MAX_ERASED_TRACES,
            "nothing was erased: the query finds more than {MAX_ERASED_TRACES} traces, which is the most that a cluster erases in a day. Narrow it, or shorten the tenant's retention"
        );
        line.show(&format!(
            "{} found",
            counted(traces.len(), "trace", "traces")
        ));
        if page.next_cursor.is_none() {
            return Ok(traces);
        }
        search.parameters.cursor = page.next_cursor;
    }
}

/// An id of another tenant is erased like any other, and its trace stays. Only the first ids are tried, and a failure is
/// ignored, so that nothing delays the erasure for long.
async fn warn_of_unknown(client: &Client, tenant: &TenantId, ids: &[TraceId]) {
    let first = ids.get(..SHOWN_TRACES).unwrap_or(ids);
    let traces = look_up(client, first).await.unwrap_or_default();
    let unknown = traces
        .iter()
        .filter(|(_, [_, state, _])| state == "unknown");
    warn(&Vec::from_iter(unknown.map(|(id, _)| {
        format!("tenant `{tenant}` has no trace {id}: if it is another tenant's, repeat the command with --tenant")
    })));
}

async fn look_up(client: &Client, ids: &[TraceId]) -> anyhow::Result<Traces> {
    let mut traces = Traces::new();
    for id in ids {
        let row = match client.open_trace(&id.to_string()).await {
            Ok(trace) => {
                let start = trace
                    .head
                    .extent
                    .map(|extent| format_second(extent.start.0));
                [
                    start.unwrap_or_default(),
                    trace.head.state,
                    trace.head.span_count.to_string(),
                ]
            }
            Err(error) if error.is_too_large() => {
                [String::new(), "too large to read".to_owned(), String::new()]
            }
            Err(error) => {
                let absent = error.refusal().filter(|detail| detail.code == "not_found");
                let Some(absent) = absent else {
                    return Err(error.into());
                };
                [
                    String::new(),
                    absent.reason.clone().unwrap_or_default(),
                    "0".to_owned(),
                ]
            }
        };
        traces.insert(*id, row);
    }
    Ok(traces)
}

/// Shows what would go. It fails if that is anything, so that no script takes it for an erasure.
fn show(client: &ClientArgs, tenant: &TenantId, traces: &Traces) -> anyhow::Result<()> {
    let rows = traces
        .iter()
        .map(|(id, row)| [&[id.to_string()], &row[..]].concat());
    let mut rows = Vec::from_iter(rows);
    rows.sort_by(|a, b| b.get(1).cmp(&a.get(1)));
    let ids = Vec::from_iter(rows.iter().filter_map(|row| row.first()));
    let document = json!({"tenant": tenant.as_str(), "traceIds": ids});
    if rows.is_empty() {
        return answer(
            client,
            &document,
            &format!("the query finds no trace of tenant `{tenant}`\n"),
        );
    }
    let more = rows.split_off(rows.len().min(SHOWN_TRACES)).len();
    let mut text = table(&["TRACE", "START", "STATE", "SPANS"], &rows);
    if more > 0 {
        text += &format!("and {more} more, which --json lists\n");
    }
    answer(client, &document, &text)?;
    let left = traces
        .values()
        .filter(|[_, state, _]| state != "erased")
        .count();
    ensure!(
        left == 0,
        "{} of tenant `{tenant}` would be erased from all nodes and the cold store, for good; confirm it with --i-accept-loss",
        counted(left, "trace", "traces")
    );
    Ok(())
}
