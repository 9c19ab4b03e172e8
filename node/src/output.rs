//! Formats command output: colours, tables, receipts.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use spandrel_api::dto::Receipt;
use spandrel_api::time::format_second;
use spandrel_model::amount::{counted, format_rounded_size};

use crate::cli::ColourChoice;
use crate::waterfall::{Colour, columns, cut, escape, padding};

/// Widest cell of a table in columns.
const MAX_CELL_WIDTH: usize = 48;
/// Columns if standard output is not a terminal.
const PIPE_WIDTH: usize = 100;

/// Whether to colour standard output.
#[must_use]
pub fn colour(choice: ColourChoice) -> Colour {
    #[allow(clippy::disallowed_methods)] // a convention for terminals, not a setting of the program
    let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    match choice {
        ColourChoice::Always => Colour::Ansi,
        ColourChoice::Auto if io::stdout().is_terminal() && !plain => Colour::Ansi,
        ColourChoice::Auto | ColourChoice::Never => Colour::Never,
    }
}

/// Columns of the terminal, or 100.
#[must_use]
pub fn width() -> usize {
    if !io::stdout().is_terminal() {
        return PIPE_WIDTH;
    }
    terminal_size::terminal_size().map_or(PIPE_WIDTH, |(width, _)| usize::from(width.0))
}

/// Writes to standard output. If the reader has closed the pipe (`| head`), the program ends without an error.
///
/// # Errors
/// All other write errors.
pub fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => other,
    }
}

/// The exit code of wrong arguments, as clap has it.
pub(crate) const WRONG_ARGUMENTS: u8 = 2;

/// Reports arguments that only the node or the command could check.
pub(crate) fn wrong_arguments(message: String) -> ExitCode {
    remark("error", &[message]);
    ExitCode::from(WRONG_ARGUMENTS)
}

/// The result of a command that judges for a pipeline, with its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Judgement {
    Sound = 0,
    Faulty = 3,
    Unknown = 4,
}

impl Judgement {
    /// Prints its reasons. [`print()`] exits with 0 on a closed pipe, which would pass a broken build.
    pub(crate) fn print(self, text: &str) -> io::Result<ExitCode> {
        let mut out = io::stdout().lock();
        match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => Ok(ExitCode::from(self as u8)),
        }
    }
}

/// The lines that only one of two texts has, marked with `-` and `+`.
#[must_use]
pub fn marked_changes(before: &str, after: &str) -> String {
    let (removed, added) = spandrel_model::text_file::changed_lines(before, after);
    let removed = removed.iter().map(|line| format!("  - {line}\n"));
    let added = added.iter().map(|line| format!("  + {line}\n"));
    removed.chain(added).collect()
}

/// Formats a table. Columns have the width of their widest cell. Cells are escaped.
#[must_use]
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let cells: Vec<Vec<String>> = rows
        .iter()
        .map(|row| {
            row.iter()
                .map(|cell| cut(&escape(cell), MAX_CELL_WIDTH))
                .collect()
        })
        .collect();
    let widths: Vec<usize> = head
        .iter()
        .enumerate()
        .map(|(at, title)| {
            let widest = cells
                .iter()
                .filter_map(|row| row.get(at))
                .map(|cell| columns(cell))
                .max();
            widest.unwrap_or(0).max(title.len())
        })
        .collect();
    let mut out = String::new();
    let head: Vec<String> = head.iter().map(|title| (*title).to_owned()).collect();
    for row in std::iter::once(&head).chain(&cells) {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.push_str(&padding(cell, *width));
            line.push_str("  ");
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

/// One line with the range, the reads of archives and the missing parts of a response.
#[must_use]
pub fn receipt_line(receipt: &Receipt) -> String {
    let mut range = format!(
        "{} to {}",
        format_second(receipt.from.0),
        format_second(receipt.to.0)
    );
    if let Some(cold) = receipt.cold {
        range += &format!(
            ", with {} of the cold tier ({}, {})",
            counted(cold.archives, "archive", "archives"),
            counted(cold.requests, "request", "requests"),
            format_rounded_size(cold.bytes)
        );
    }
    if receipt.complete {
        if receipt.store_unchecked {
            range += ", unless this node runs from a backup: it has not reached its cold store yet";
        }
        return format!("complete from {range}\n");
    }
    let missing: Vec<String> = receipt
        .missing
        .iter()
        .map(|part| format!("node {}: {}", escape(&part.node), escape(&part.reason)))
        .collect();
    let missing = if missing.is_empty() {
        "the time was over".to_owned()
    } else {
        missing.join("; ")
    };
    format!("INCOMPLETE from {range}: {missing}\n")
}

/// Prints warnings to standard error.
pub fn warn(warnings: &[String]) {
    remark("warning", warnings);
}

/// Prints sentences to standard error, a line each after the label. They may quote what a file or a client has said.
pub fn remark(label: &str, sentences: &[String]) {
    for sentence in sentences {
        eprintln!("{label}: {}", escape(sentence));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_line_up_and_escape() {
        let rows = vec![
            vec!["a".to_owned(), "x\x1by".to_owned()],
            vec!["注文".to_owned(), String::new()],
        ];
        let expected = "one   two\na     x\\u{1b}y\n注文\n";
        assert_eq!(table(&["one ", "two"], &rows), expected);
    }
}
