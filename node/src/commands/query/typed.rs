//! `spandrel query TEXT`: the node reads the text, as it does for the search box, and the reading decides what is shown.

use anyhow::bail;
use clap::{Command, Subcommand};
use spandrel_api::client::{ClientError, SearchOptions, SearchParameters};

use super::{options, parameters, series, show_search, trace};
use crate::cli::{OrderChoice, QueryArgs, QueryCommand, TraceArgs};
use crate::commands::connect;
use crate::waterfall::{columns, escape};

/// Length from which a subcommand is recognised in a word with two mistakes. A shorter word may have one.
const LONG_NAME_BYTES: usize = 6;
/// Length from which a mistake is recognised at all. Too many words differ from `map` in one letter.
const SHORT_NAME_BYTES: usize = 4;
/// Words of messages that differ from `flow` in one letter.
const ORDINARY_WORDS: [&str; 2] = ["slow", "low"];

pub(super) async fn run(args: QueryArgs) -> anyhow::Result<()> {
    if let Some(advice) = args.text.first().and_then(|word| meant_as_subcommand(word)) {
        bail!(advice);
    }
    // Released versions search for this word, and a service may have this name.
    if args.text == ["stats"] {
        eprintln!("searching for the word `stats`; did you mean `spandrel query statistics`?");
    }
    let (text, search) = (args.text.join(" "), &args.search);
    let client = connect(&search.client).await?;
    let (parameters, mut options) = (parameters(search)?, options(search));
    options.slowest_first = args.order == OrderChoice::Slowest;
    let reading = client.read_query(&text, &parameters, &options).await;
    let reading = reading.map_err(|error| with_place(error, &text, &options))?;
    let is_series = reading.kind == "series";
    if !is_series && (args.step.is_some() || args.instant) {
        bail!("--step and --instant are for a query that computes series, such as '{{}} | rate()'");
    }
    if let Some(trace_id) = reading.trace_id {
        return trace(&TraceArgs::of(trace_id, search.client.clone())).await;
    }
    let page = SearchParameters {
        from: parameters.from,
        to: parameters.to,
        limit: parameters.limit,
        cursor: parameters.cursor.clone(),
        include_dropped: parameters.include_dropped,
        ..SearchParameters::default()
    };
    let mut read = SearchOptions::default();
    (read.slowest_first, read.spans_per_set) = (options.slowest_first, options.spans_per_set);
    // A whole query keeps its spelling, because the reading gives a unit to a duration that lacks one.
    let is_whole = reading.text_is_query && page == parameters && read == options;
    let query = if is_whole { text } else { reading.query };
    if !is_whole && !search.client.json {
        eprintln!("query: {}", escape(&query));
    }
    if is_series {
        return series::show(&client, &query, &args, &parameters).await;
    }
    read.query = Some(query);
    show_search(&client, search, &page, &read).await
}

/// Advice for a word that resembles a subcommand. A search for it would hide the mistake.
fn meant_as_subcommand(word: &str) -> Option<String> {
    let query = QueryCommand::augment_subcommands(Command::new("query"));
    let names = query.get_subcommands().map(Command::get_name);
    let distances = names.map(|name| (strsim::damerau_levenshtein(word, name), name));
    let mistakes = |name: &str| {
        usize::from(name.len() >= SHORT_NAME_BYTES) + usize::from(name.len() >= LONG_NAME_BYTES)
    };
    let near = distances.filter(|(distance, name)| *distance <= mistakes(name));
    let (distance, name) = near
        .min()
        .filter(|_| word.bytes().all(|byte| byte.is_ascii_lowercase()))
        .filter(|_| !ORDINARY_WORDS.contains(&word))?;
    let fault = match distance {
        0 => format!("`{name}` must come before the options"),
        _ => format!("there is no subcommand `{word}`; did you mean `spandrel query {name}`?"),
    };
    Some(format!(
        "{fault}\nto search for the word: spandrel query search --contains {word}"
    ))
}

/// Adds the faulty line to an error in the text or in the query of the options, with a mark under its place.
pub(in crate::commands) fn with_place(
    error: ClientError,
    text: &str,
    options: &SearchOptions,
) -> anyhow::Error {
    let Some(detail) = error.refusal() else {
        return error.into();
    };
    let source = match detail.field.as_deref() {
        Some("q") => options.query.as_deref().unwrap_or_default(),
        _ => text,
    };
    let message = escape(&detail.message);
    match detail.from.zip(detail.to) {
        Some((from, to)) => anyhow::anyhow!("{message}\n{}", marked(source, from, to)),
        None => anyhow::anyhow!(message),
    }
}

/// The most of a query that an error shows before and after the beginning of a fault.
const SHOWN_UNITS: usize = 200;

/// The line in which a place begins, and a line with marks under it. The place counts UTF-16 code units.
fn marked(text: &str, from: usize, to: usize) -> String {
    let units: Vec<u16> = text.encode_utf16().collect();
    let (before, rest) = units.split_at(from.min(units.len()));
    let (rest, later) = rest.split_at(SHOWN_UNITS.min(rest.len()));
    let (earlier, before) = before.split_at(before.len().saturating_sub(SHOWN_UNITS));
    let (faulty, after) = rest.split_at(to.saturating_sub(from).min(rest.len()));
    let [before, faulty, after] = [before, faulty, after].map(String::from_utf16_lossy);
    let [earlier, later] = [earlier, later].map(|cut| if cut.is_empty() { "" } else { "..." });
    let (before, after) = (format!("{earlier}{before}"), format!("{after}{later}"));
    let first_line = |text: &str| escape(text.lines().next().unwrap_or_default());
    let before = escape(before.rsplit('\n').next().unwrap_or_default());
    let (line, faulty) = (first_line(&format!("{faulty}{after}")), first_line(&faulty));
    let (indent, marks) = (
        " ".repeat(columns(&before)),
        "^".repeat(columns(&faulty).max(1)),
    );
    format!("  {before}{line}\n  {indent}{marks}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_is_under_the_place() {
        assert_eq!(marked("{ a = 1 }", 2, 3), "  { a = 1 }\n    ^");
        assert_eq!(marked("{", 1, 1), "  {\n   ^");
        let side = "x".repeat(SHOWN_UNITS);
        assert_eq!(
            marked(&"x".repeat(9_000), 1_000, 8_000),
            format!(
                "  ...{side}{side}...\n     {}{}",
                " ".repeat(SHOWN_UNITS),
                "^".repeat(SHOWN_UNITS)
            )
        );
        assert_eq!(
            marked("{\n\"😀注\" xy\n}", 8, 10),
            "  \"😀注\" xy\n         ^^"
        );
        assert_eq!(marked("\x1b x", 2, 99), "  \\u{1b} x\n         ^");
    }

    #[test]
    fn only_near_misses_are_taken_for_subcommands() {
        for (word, name) in [
            ("serach", "search"),
            ("traces", "trace"),
            ("service", "services"),
        ] {
            let advice = meant_as_subcommand(word).unwrap();
            assert!(
                advice.contains(&format!("`spandrel query {name}`")),
                "{advice}"
            );
        }
        assert!(
            meant_as_subcommand("tail")
                .unwrap()
                .contains("before the options")
        );
        for word in [
            "timeout", "KeyError", "cart", "{}", "trace=1", "no", "sap", "slow",
        ] {
            assert_eq!(meant_as_subcommand(word), None, "{word}");
        }
    }
}
