//! `spandrel explain`: what has changed between two periods, with an exit code for pipelines.

use std::process::ExitCode;

use clap::Args;
use spandrel_api::client::ClientError;
use spandrel_api::dto::{CallFigures, CallRow, Cause, ExplainedPeriod, Explanation};
use spandrel_api::operations::Explain;
use spandrel_api::time::format_second;
use spandrel_model::ids::UnixNanos;

use super::connect;
use super::misspelled::warn_of_services;
use crate::cli::{ClientArgs, StartRange, instant, name_default};
use crate::output::{Judgement, colour, receipt_line, table, wrong_arguments};
use crate::waterfall::{Colour, Style, escape};

/// Deeper rows of the tree are indented no further.
const MOST_INDENTED: usize = 40;

/// `spandrel explain`.
#[derive(Debug, Clone, Args)]
#[command(mut_args = name_default("to", "now"), mut_args = name_default("last", "15m"))]
#[command(mut_args = |one: clap::Arg| if one.get_id() == "timeout" { one.default_value("30s") } else { one })]
pub struct ExplainArgs {
    /// The period.
    #[command(flatten)]
    pub range: StartRange,
    /// Start of the period to compare with, as --from [default: an equally long one just before]
    #[arg(long, allow_hyphen_values = true, value_name = "FROM", value_parser = instant)]
    pub baseline_from: Option<UnixNanos>,
    /// End of that period
    #[arg(long, allow_hyphen_values = true, value_name = "TO", value_parser = instant)]
    pub baseline_to: Option<UnixNanos>,
    /// Only traces with a span of this service
    #[arg(long)]
    pub service: Option<String>,
    /// Only traces with a span of this name, whose calls --tree then shows
    #[arg(long)]
    pub operation: Option<String>,
    /// Only traces that this TraceQL finds, in both periods
    pub query: Option<String>,
    /// Find the minutes in which the trouble began and ended, and compare those with the time before
    #[arg(long, conflicts_with_all = ["baseline_from", "baseline_to"])]
    pub find_onset: bool,
    /// Show the calls of the operation that has lost most time
    #[arg(long)]
    pub tree: bool,
    /// The node and the form of the answer.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Prints the causes.
///
/// # Errors
/// The request failed.
pub async fn run(args: ExplainArgs) -> anyhow::Result<ExitCode> {
    let mut asked = Explain::default();
    (asked.from, asked.to, asked.last) = (args.range.from, args.range.to, args.range.last);
    (asked.baseline_from, asked.baseline_to) = (args.baseline_from, args.baseline_to);
    (asked.service, asked.operation, asked.q) = (args.service, args.operation, args.query);
    let client = connect(&args.client).await?;
    asked.find_onset = args.find_onset.then_some(true);
    let answer = match client.ask(&asked).await {
        Err(ClientError::Refused(detail)) if detail.code == "invalid" => {
            return Ok(wrong_arguments(detail.message));
        }
        other => other?,
    };
    if answer.period.traces == 0 && answer.baseline.traces == 0 {
        warn_of_services(&client, asked.service.as_slice()).await;
    }
    let text = if args.client.json {
        serde_json::to_string_pretty(&answer)? + "\n"
    } else {
        render(
            &answer,
            if args.tree { &answer.tree } else { &[] },
            colour(args.client.color),
        )
    };
    let judgement = match answer.verdict.as_str() {
        "unchanged" => Judgement::Sound,
        "changed" => Judgement::Faulty,
        _ => Judgement::Unknown,
    };
    Ok(judgement.print(&text)?)
}

fn render(answer: &Explanation, tree: &[CallRow], colour: Colour) -> String {
    let mut text = escape(&answer.summary) + "\n";
    for (number, cause) in (1..).zip(&answer.causes) {
        text += &format!(
            "{number}. {}\n{}",
            colour.paint(Style::Strong, &escape(&cause.summary)),
            leads(cause)
        );
    }
    if !tree.is_empty() {
        text += &format!("\n{}\n", render_tree(tree));
    }
    let read = |side: &ExplainedPeriod| format!("{} of {}", side.read, side.traces);
    let [from, to] = [answer.baseline.from, answer.baseline.to].map(|at| format_second(at.0));
    text += &format!(
        "Compared {} traces with {} from {from} to {to}.\n",
        read(&answer.period),
        read(&answer.baseline)
    );
    if answer.is_onset {
        text += &format!(
            "this began at about {}\n",
            format_second(answer.period.from.0)
        );
    }
    if answer.is_over {
        text += &format!(
            "it is over since about {}\n",
            format_second(answer.period.to.0)
        );
    }
    if let Some([from, to]) = answer
        .also_unusual
        .map(|both| both.map(|at| format_second(at.0)))
    {
        text += &format!(
            "the counts also stand out at another time, which was not compared: --from {from} --to {to}\n"
        );
    }
    if answer.period.with_dropped {
        text += "dropped traces were read too; a search finds those with --include-dropped\n";
    }
    if answer.is_cut {
        text += "a bound has left out traces, causes or rows; --service and --operation narrow the question\n";
    }
    text.extend(answer.hints.iter().map(|hint| escape(hint) + "\n"));
    text + &receipt_line(&answer.receipt)
}

/// The lines that lead from a cause to its traces.
fn leads(cause: &Cause) -> String {
    let [example, before] =
        [&cause.example, &cause.baseline_example].map(|one| one.as_ref().map(|one| &one.trace_id));
    let leads = [
        ("example:", example),
        ("before: ", before),
        ("traces: ", cause.query.as_ref()),
    ];
    leads
        .iter()
        .filter_map(|(title, text)| Some(format!("   {title} {}\n", escape((*text)?))))
        .collect()
}

fn render_tree(rows: &[CallRow]) -> String {
    let columns: [fn(CallFigures) -> f64; 4] = [
        |it| it.calls,
        |it| it.errors,
        |it| it.total_ms,
        |it| it.critical_ms,
    ];
    let figures = rows.iter().map(|row| {
        let shown = |value: f64| {
            if value < 10.0 {
                (value * 100.0).round() / 100.0
            } else {
                value.round()
            }
            .to_string()
        };
        Vec::from_iter(columns.map(|of| {
            [row.before, row.after]
                .map(|side| side.map(of).map_or("-".to_owned(), shown))
                .join(" → ")
        }))
    });
    let figures = table(
        &["CALLS", "ERRORS", "TOTAL MS", "CRITICAL MS"],
        &Vec::from_iter(figures),
    );
    // A cell of the table would cut the names, which grow with their depth.
    let width = figures
        .lines()
        .map(|line| line.chars().count())
        .max()
        .unwrap_or(0);
    let names = ["OPERATION".to_owned()]
        .into_iter()
        .chain(rows.iter().map(row_name));
    figures
        .lines()
        .zip(names)
        .map(|(line, name)| format!("{line:width$}  {name}\n"))
        .collect()
}

fn row_name(row: &CallRow) -> String {
    let operation = row.statement.as_ref().unwrap_or(&row.operation);
    let name = match &row.peer {
        Some(peer) if row.is_gap => format!("hop to {peer}"),
        Some(peer) => format!("{} {operation} ({peer})", row.service),
        None => format!("{} {operation}", row.service),
    };
    format!(
        "{}{}{}",
        "  ".repeat(row.depth.min(MOST_INDENTED)),
        escape(&name),
        if row.is_cause { "  ← cause" } else { "" }
    )
}
