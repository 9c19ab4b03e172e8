//! Tells where the traces of an import are. They keep their times, so a search of the last hour seldom shows them.

use spandrel_api::time::format_second;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::otlp::{RawSpan, in_nanos};

use crate::cli::{ClientArgs, DEFAULT_ADDR};

#[derive(Default)]
pub(super) struct Whereabouts {
    /// The earliest and the latest start of a span.
    starts: Option<(UnixNanos, UnixNanos)>,
    /// A trace that is kept.
    pub(super) example: Option<TraceId>,
}

impl Whereabouts {
    /// Notes a span that is sent, with the time under which nodes file it.
    pub(super) fn add(&mut self, span: &RawSpan<'_>, now: UnixNanos) {
        let start = in_nanos(span.start).or(in_nanos(span.end)).map(UnixNanos);
        let start = start.filter(|start| *start <= now.plus(MAX_TIME_AHEAD_NANOS));
        let start = start.unwrap_or(now);
        let (first, last) = self.starts.unwrap_or((start, start));
        self.starts = Some((first.min(start), last.max(start)));
    }

    /// The commands that list the traces and show one; none if no trace is kept.
    pub(super) fn notes(&self, client: &ClientArgs) -> Vec<String> {
        let Some(((first, last), example)) = self.starts.zip(self.example) else {
            return Vec::new();
        };
        // The end is rounded up, and leaves a span without a time a moment to arrive.
        let [from, to] = [first, last.plus(2 * UnixNanos::PER_SECOND)].map(format_second);
        let addr = Some(&client.addr).filter(|addr| *addr != DEFAULT_ADDR);
        let flags = [("addr", addr), ("tenant", client.tenant.as_ref())].into_iter();
        let flags = flags.filter_map(|(flag, value)| Some(format!(" --{flag} {}", value?)));
        let flags = String::from_iter(flags);
        vec![
            format!(
                "the traces keep their times; to list them: spandrel query search --from {from} --to {to}{flags}"
            ),
            format!("to show one of them: spandrel query trace {example}{flags}"),
        ]
    }
}
