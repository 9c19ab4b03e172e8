//! A line on standard error that shows how far a long command has come. Pipes and files get nothing.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use tokio::time::Instant;

use crate::waterfall::{cut, escape};

/// The least time between two drawings, so that a fast loop does not wait for the terminal.
const PAUSE: Duration = Duration::from_millis(100);
/// Columns if the terminal does not tell its width.
const DEFAULT_WIDTH: usize = 80;
const ERASE_LINE: &str = "\r\x1b[K";

/// The line. Dropping it erases it.
#[derive(Debug, Default)]
pub struct ProgressLine {
    drawn_at: Option<Instant>,
}

impl ProgressLine {
    /// A line that shows nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the text, unless that was done a moment ago. The text is escaped, and cut to the terminal's width.
    pub fn show(&mut self, text: &str) {
        if self.drawn_at.is_some_and(|at| at.elapsed() < PAUSE) || !io::stderr().is_terminal() {
            return;
        }
        self.drawn_at = Some(Instant::now());
        let size = terminal_size::terminal_size_of(io::stderr());
        let width = size.map_or(DEFAULT_WIDTH, |(width, _)| usize::from(width.0));
        // A line that wraps could not be erased.
        draw(&cut(&escape(text), width.saturating_sub(1)));
    }

    /// Erases the line, so that other output can follow.
    pub fn clear(&mut self) {
        if self.drawn_at.take().is_some() {
            draw("");
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.clear();
    }
}

/// A terminal that has gone is no reason to stop the work.
fn draw(text: &str) {
    let _ = io::stderr().write_all(format!("{ERASE_LINE}{text}").as_bytes());
}
