//! Draws a flow: a bar for each trace, and the waits between them.

use std::fmt::Write;

use spandrel_api::dto::{FlowResponse, FlowTrace, Handover, HandoverSpan};
use spandrel_api::outline::long_gaps;
use spandrel_api::time::{format_duration, ms_to_nanos};
use spandrel_model::amount::counted;

use super::scale::{Scale, wait_in_queue};
use super::text::{Style, columns, cut, escape, padding, service_style};
use super::{DURATION_WIDTH, Drawing, FOLDED, Widths};

/// Most waits to show before a trace, and within it.
const MAX_WAITS_OF_A_TRACE: usize = 4;

/// Draws a flow. No line is wider than the drawing, and all text from clients is escaped.
#[must_use]
pub fn draw_flow(flow: &FlowResponse, drawing: &Drawing) -> String {
    let starts = flow.traces.iter().filter_map(|trace| trace.start_time);
    let first = starts.map(|start| start.0.0).min().unwrap_or(0);
    let ranges = flow.traces.iter().filter_map(|trace| range(trace, first));
    let ranges = ranges.map(|(start, took)| (start, start.saturating_add(took)));
    let ranges: Vec<_> = ranges.collect();
    let total = ranges.iter().map(|(_, end)| *end).max().unwrap_or(0);
    let widths = Widths::of(drawing);
    let mut sheet = Sheet {
        out: String::new(),
        flow,
        drawing,
        widths,
        scale: drawing.scale(total, long_gaps(ranges)),
        first,
    };
    let traces = counted(flow.traces.len(), "trace", "traces");
    let handovers = counted(flow.handovers.len(), "handover", "handovers");
    let took = format_duration(total.into());
    sheet.line(
        Style::Strong,
        &format!("flow  {took}  {traces}  {handovers}"),
    );
    let lead = " ".repeat(widths.whole - widths.bar);
    sheet.line(Style::Dim, &(lead + &sheet.scale.labels()));
    for (trace, number) in flow.traces.iter().zip(1..) {
        sheet.waits(trace, "link", "↓");
        sheet.trace(trace, number);
        sheet.waits(trace, "parent", "  within:");
    }
    if sheet.scale.is_folded() {
        sheet.line(Style::Dim, FOLDED);
    }
    sheet.out
}

/// The start of a trace after `first` and its duration, in nanoseconds; `None` for an absent trace.
fn range(trace: &FlowTrace, first: u64) -> Option<(i64, i64)> {
    let signed = |nanos: u64| i64::try_from(nanos).unwrap_or(i64::MAX);
    let start = trace.start_time?.0.0.saturating_sub(first);
    Some((signed(start), signed(ms_to_nanos(trace.duration_ms?)?)))
}

struct Sheet<'a> {
    out: String,
    flow: &'a FlowResponse,
    drawing: &'a Drawing,
    widths: Widths,
    scale: Scale,
    /// Start of the earliest trace, in nanoseconds since 1970.
    first: u64,
}

impl Sheet<'_> {
    fn trace(&mut self, trace: &FlowTrace, number: usize) {
        match range(trace, self.first) {
            Some(range) => self.bar(trace, number, range),
            None => self.line(Style::Dim, &format!("{number} never received, or deleted")),
        }
        let mut facts = format!("  {}  {}", escape(&trace.trace_id), escape(&trace.state));
        if let Some(errors @ 1..) = trace.error_count {
            facts += &format!("  {}", counted(errors, "error", "errors"));
        }
        if trace.root_is_guessed {
            facts += "  guessed root";
        }
        if trace.distance == 0 {
            facts += "  (requested)";
        }
        self.line(Style::Dim, &facts);
    }

    fn bar(&mut self, trace: &FlowTrace, number: usize, range: (i64, i64)) {
        let colour = self.drawing.colour;
        let service = trace.root_service.as_deref().unwrap_or_default();
        let name = trace.root_operation.as_deref().unwrap_or_default();
        let label = format!("{number} {} {}", escape(service), escape(name));
        let label = cut(&label, self.widths.label);
        let took = cut(&format_duration(range.1.into()), DURATION_WIDTH);
        let fill = padding(
            &label,
            self.widths.label + 1 + DURATION_WIDTH - columns(&took),
        );
        let (mark, style) = match trace.error_count {
            Some(1..) => ("✗", Style::Error),
            _ => (" ", service_style(service)),
        };
        let _ = writeln!(
            self.out,
            "{}{fill}{took} {} {}",
            colour.paint(service_style(service), &label),
            colour.paint(Style::Error, mark),
            self.scale
                .bar(range, colour, |bar| colour.paint(style, bar)),
        );
    }

    /// The handovers of one kind that end in a trace, the longest wait first.
    fn waits(&mut self, trace: &FlowTrace, via: &str, lead: &str) {
        let is_meant = |one: &&Handover| one.via == via && one.to.trace_id == trace.trace_id;
        let mut waits: Vec<&Handover> = self.flow.handovers.iter().filter(is_meant).collect();
        waits.sort_by_key(|one| std::cmp::Reverse(one.wait_ms.and_then(ms_to_nanos)));
        for one in waits.iter().take(MAX_WAITS_OF_A_TRACE) {
            let (from, to) = (self.place(&one.from), self.place(&one.to));
            let wait = match (one.wait_ms.and_then(ms_to_nanos), one.queue.as_str()) {
                (None, "") => "an unknown wait".to_owned(),
                (None, queue) => format!("an unknown wait in queue `{}`", escape(queue)),
                // Links also join traces without a queue between them.
                (Some(nanos), "") if via == "link" => {
                    format!("{} later", format_duration(nanos.into()))
                }
                (Some(nanos), queue) => wait_in_queue(nanos.into(), queue),
            };
            self.line(
                Style::Strong,
                &format!("{lead} {wait}, from {from} to {to}"),
            );
        }
        if let more @ 1.. = waits.len().saturating_sub(MAX_WAITS_OF_A_TRACE) {
            self.line(
                Style::Dim,
                &format!("{lead} and {more} more (--json has all)"),
            );
        }
    }

    /// The service of a span, and the number of its trace in the drawing.
    fn place(&self, span: &HandoverSpan) -> String {
        let mut traces = self.flow.traces.iter();
        let at = traces.position(|trace| trace.trace_id == span.trace_id);
        let number = at.map_or(0, |at| at + 1);
        match span.service.as_str() {
            "" => format!("trace {number}"),
            service => format!("{} ({number})", escape(service)),
        }
    }

    fn line(&mut self, style: Style, text: &str) {
        let text = cut(text, self.widths.whole);
        let _ = writeln!(self.out, "{}", self.drawing.colour.paint(style, &text));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::waterfall_test::compare;
    use super::*;

    fn flow() -> FlowResponse {
        let id = |number: u8| format!("{number:032x}");
        let trace = |number, distance: i32, root: [&str; 2], second: &str, ms: u32| {
            json!({"traceId": id(number), "distance": distance, "state": "kept", "rootService": root[0],
                "rootOperation": root[1], "startTime": format!("2026-01-01T00:00:{second}Z"),
                "durationMs": ms, "errorCount": u8::from(distance == 0)})
        };
        let end =
            |number, service| json!({"traceId": id(number), "spanId": "", "service": service});
        let handover = |from: Value, to: Value, queue: &str, wait: Option<u32>| {
            let is_own = from["traceId"] == to["traceId"];
            let via = if is_own { "parent" } else { "link" };
            json!({"from": from, "to": to, "via": via, "queue": queue, "waitMs": wait})
        };
        let time = "2026-01-01T00:00:00Z";
        let flow = json!({
            "traces": [
                {"traceId": id(9), "distance": -1, "state": "absent"},
                trace(1, -1, ["shop", "POST /orders"], "00", 80),
                trace(2, 0, ["mail", "process orders"], "01.55", 30),
                trace(3, 1, ["audit\u{1b}[2J", "record"], "20", 50),
            ],
            "handovers": [
                handover(end(9, ""), end(2, "mail"), "orders", None),
                handover(end(1, "shop"), end(2, "mail"), "orders", Some(1_500)),
                handover(end(2, "mail"), end(3, "audit"), "", Some(18_420)),
                handover(end(3, "audit"), end(3, "archive"), "records", Some(12)),
            ],
            "isCut": false,
            "receipt": {"complete": true, "from": time, "to": time, "indexWatermark": time, "missing": [],
                "inspectedSpans": "0", "inspectedBytes": "0"},
        });
        serde_json::from_value(flow).unwrap()
    }

    #[test]
    fn a_flow_has_its_bars_and_waits_at_any_width() {
        compare("flow", &draw_flow(&flow(), &Drawing::default()));
        for (width, true_scale) in [(40, false), (40, true), (160, false)] {
            let drawing = Drawing {
                width,
                true_scale,
                ..Drawing::default()
            };
            let drawn = draw_flow(&flow(), &drawing);
            assert!(drawn.lines().all(|line| columns(line) <= width), "{drawn}");
            assert_eq!(drawn.contains('┊'), !true_scale, "{drawn}");
        }
    }
}
