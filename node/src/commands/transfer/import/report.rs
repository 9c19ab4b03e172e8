//! Tells the user of an import's progress, and of everything that it leaves out.

use anyhow::ensure;
use spandrel_api::files::{Extent, Loss};
use spandrel_model::amount::counted;

use crate::commands::transfer::Totals;
use crate::commands::transfer::limits::SHOWN_WARNINGS;
use crate::output::warn;
use crate::progress::ProgressLine;

#[derive(Default)]
pub(super) struct Report {
    line: ProgressLine,
    warnings: u64,
    lost_values: u64,
    lost_spans: u64,
    /// Pieces of files with an unknown number of spans.
    lost_pieces: u64,
    unpromoted_traces: u64,
    /// Traces that a policy had kept with a probability below 1.
    pub(super) sampled_traces: u64,
    /// Traces without a weight: they had been kept for their links, or sampled ones stand for them.
    pub(super) linked_traces: u64,
    /// Spans that were not sent, because the cluster had them.
    pub(super) known_spans: u64,
}

impl Report {
    pub(super) fn show(&mut self, totals: Totals) {
        self.line.show(&format!("imported {totals}"));
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.warnings += 1;
        if self.warnings <= SHOWN_WARNINGS {
            self.line.clear();
            warn(&[warning]);
        }
    }

    pub(super) fn loss(&mut self, file: &str, loss: &Loss) {
        let consequence = match loss.extent {
            Extent::Values(values) => {
                self.lost_values += values;
                let values = counted(
                    values,
                    "value is left out",
                    "values are left out, the first",
                );
                format!("{values} because ")
            }
            Extent::Span => {
                self.lost_spans += 1;
                "a span is left out because ".to_owned()
            }
            Extent::Text => {
                self.lost_pieces += 1;
                String::new()
            }
        };
        self.warn(format!(
            "{file}, line {}: {consequence}{}",
            loss.line, loss.reason
        ));
    }

    pub(super) fn unreadable(&mut self, message: String) {
        self.lost_pieces += 1;
        self.warn(message);
    }

    pub(super) fn rejected(&mut self, spans: u64, message: String) {
        self.lost_spans += spans;
        self.warn(message);
    }

    pub(super) fn unpromoted(&mut self, message: String) {
        self.unpromoted_traces += 1;
        self.warn(message);
    }

    /// Ends the progress, and prints the sums of what the warnings may not have shown.
    pub(super) fn end(&mut self) {
        self.line.clear();
        if self.warnings > SHOWN_WARNINGS {
            let hidden = counted(
                self.warnings - SHOWN_WARNINGS,
                "further warning is",
                "further warnings are",
            );
            let values = counted(self.lost_values, "value was", "values were");
            warn(&[format!("{hidden} not shown; {values} left out in all")]);
        }
        if self.known_spans > 0 {
            let spans = counted(self.known_spans, "span was", "spans were");
            warn(&[format!(
                "{spans} in the cluster already, and not sent again"
            )]);
        }
        if self.sampled_traces > 0 {
            let traces = counted(self.sampled_traces, "trace", "traces");
            warn(&[format!(
                "the policies keep {traces} only as samples, so each counts more than once in series; add with(extrapolate=false) to count every stored span once"
            )]);
        }
        if self.linked_traces > 0 {
            let traces = counted(self.linked_traces, "trace", "traces");
            warn(&[format!(
                "the policies keep {traces} only as `linked` or not at all: searches find such traces, but series do not count them"
            )]);
        }
    }

    /// Fails unless there were spans, and all of them are kept.
    pub(super) fn outcome(&self, totals: Totals) -> anyhow::Result<()> {
        let losses = [
            (self.lost_spans, "span was left out", "spans were left out"),
            (
                self.lost_pieces,
                "part of the input could not be read",
                "parts of the input could not be read",
            ),
            (
                self.unpromoted_traces,
                "trace could not be promoted",
                "traces could not be promoted",
            ),
        ];
        let losses = losses.iter().filter(|(count, ..)| *count > 0);
        let losses: Vec<_> = losses
            .map(|(count, one, several)| counted(count, one, several))
            .collect();
        ensure!(
            losses.is_empty(),
            "the import is incomplete: {}",
            losses.join(", and ")
        );
        ensure!(totals.spans > 0, "the input has no spans");
        Ok(())
    }
}
