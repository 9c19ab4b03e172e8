//! Draws a trace or a flow as text for a terminal. Pure functions.

mod bar;
mod flow;
mod label;
mod lines;
mod scale;
mod text;

#[cfg(test)]
mod waterfall_test;

use std::fmt::Write;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use prost::Message;
use spandrel_api::dto::{OutlineGap, TraceExtent};
use spandrel_api::outline::{Content, Outline, Spans};
use spandrel_api::time::{format_duration, format_second};
use spandrel_model::amount::counted;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_SPAN_ATTRIBUTES;

pub use flow::draw_flow;
use label::Label;
use lines::Line;
use scale::{FOLD, Scale, wait_in_queue};
pub use text::{Colour, cut, escape};
pub(crate) use text::{Style, columns, padding};

/// Least width of a drawing in columns.
pub const MIN_WIDTH: usize = 40;
/// Greatest width of a drawing in columns; wider ones are harder to read.
pub const MAX_WIDTH: usize = 400;
/// Most events and links to show per span.
const MAX_EVENTS_OF_A_SPAN: usize = 8;
/// Most attributes to show per span: all that a node stores, and its note on what it has changed.
const MAX_ATTRIBUTES_OF_A_SPAN: usize = MAX_SPAN_ATTRIBUTES + 1;
/// Width of a duration in columns.
const DURATION_WIDTH: usize = 8;
/// The note below a drawing with folds.
const FOLDED: &str = "┊ is a folded gap: --true-scale draws it in full";

/// Options of a drawing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drawing {
    /// Width in columns, limited to [`MIN_WIDTH`] and [`MAX_WIDTH`].
    pub width: usize,
    /// Whether to colour.
    pub colour: Colour,
    /// Whether to show events and links.
    pub events: bool,
    /// Whether to show attributes.
    pub attributes: bool,
    /// Most spans to draw; further ones are counted.
    pub limit_spans: usize,
    /// Whether to draw long times without a span in full.
    pub true_scale: bool,
}

impl Default for Drawing {
    fn default() -> Self {
        Self {
            width: 100,
            colour: Colour::Never,
            events: true,
            attributes: false,
            limit_spans: 500,
            true_scale: false,
        }
    }
}

impl Drawing {
    /// The axis for a duration with these long gaps, in nanoseconds.
    fn scale(&self, total: i64, gaps: Vec<(i64, i64)>) -> Scale {
        let folded = if self.true_scale { Vec::new() } else { gaps };
        Scale::new(total, folded, Widths::of(self).bar)
    }
}

/// The columns of a drawing and of its parts.
#[derive(Clone, Copy)]
struct Widths {
    whole: usize,
    label: usize,
    bar: usize,
}

impl Widths {
    fn of(drawing: &Drawing) -> Self {
        let whole = drawing.width.clamp(MIN_WIDTH, MAX_WIDTH);
        let label = (whole * 9 / 20).clamp(20, 72);
        // Label, space, duration, space, mark, space, bar.
        let bar = whole - label - DURATION_WIDTH - 4;
        Self { whole, label, bar }
    }
}

/// The head of the drawing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Heading {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// `open`, `kept` or `dropped`.
    pub state: String,
    /// The decision as a sentence; empty for an open trace.
    pub decision: String,
    /// A sentence for each missing part; empty for a complete trace.
    pub missing: Vec<String>,
    /// The times of the trace as searches count them, if the node has told them.
    pub extent: Option<TraceExtent>,
}

/// Draws a trace. No line is wider than the drawing. All text from clients is escaped, so that it cannot control the
/// terminal.
#[must_use]
pub fn draw(heading: &Heading, trace: &TracesData, drawing: &Drawing) -> String {
    let mut given = Spans::default();
    let added = given.add(&trace.encode_to_vec());
    debug_assert!(added.is_ok(), "{added:?}");
    let (given, mut spans) = (given.placed_within(heading.extent), lines::spans(trace));
    let joined = Vec::from_iter(
        given
            .parts()
            .map(|(at, parts)| (at, lines::joined(&spans, at, parts))),
    );
    for (at, span) in &joined {
        spans[*at].span = span;
    }
    let outline = Outline::of(given);
    let mut canvas = Canvas::new(&outline, drawing);
    canvas.heading(heading);
    if spans.is_empty() {
        canvas.line("no spans");
        return canvas.out;
    }
    canvas.axis();
    let lines = lines::lines(&outline, &spans);
    // A gap is named above the span that ends it, or above the group that hides that span.
    let line_of = |gap: &OutlineGap| {
        lines
            .partition_point(|line| line.index <= gap.row)
            .saturating_sub(1)
    };
    let gaps = || outline.gaps.iter();
    for (at, line) in lines.iter().enumerate().take(drawing.limit_spans) {
        for gap in gaps().filter(|gap| line_of(gap) == at) {
            canvas.gap(gap);
        }
        canvas.row(line);
    }
    for gap in gaps().filter(|gap| line_of(gap) >= drawing.limit_spans) {
        canvas.gap(gap);
    }
    canvas.footer(lines.get(drawing.limit_spans..).unwrap_or_default());
    canvas.out
}

struct Canvas<'d> {
    out: String,
    outline: &'d Outline,
    drawing: &'d Drawing,
    widths: Widths,
    scale: Scale,
    /// Resources whose attributes are already drawn.
    shown_resources: Vec<&'d [KeyValue]>,
}

impl<'d> Canvas<'d> {
    fn new(outline: &'d Outline, drawing: &'d Drawing) -> Self {
        let gaps = outline
            .gaps
            .iter()
            .map(|gap| (gap.from_nanos, gap.to_nanos));
        Self {
            out: String::new(),
            outline,
            drawing,
            widths: Widths::of(drawing),
            scale: drawing.scale(outline.duration_nanos, gaps.collect()),
            shown_resources: Vec::new(),
        }
    }

    fn heading(&mut self, heading: &Heading) {
        let id = self.paint(Style::Strong, &escape(&heading.trace_id));
        let _ = writeln!(self.out, "trace {id}");
        let request = self
            .outline
            .request_nanos
            .map_or_else(String::new, |nanos| {
                format!(" (request {})", format_duration(nanos.into()))
            });
        let facts = format!(
            "{}  {}{request}  {}  {}  {}",
            escape(&heading.state),
            format_duration(self.outline.duration_nanos.into()),
            counted(self.outline.span_count(), "span", "spans"),
            counted(self.outline.services.len(), "service", "services"),
            counted(self.outline.error_count, "error", "errors"),
        );
        self.line(&facts);
        if let Some(first) = &self.outline.first_error {
            let names = self
                .outline
                .rows
                .get(first.row)
                .map(|row| self.outline.names_of(row));
            let (service, name) = names.unwrap_or_default();
            let place = format!("failed first in {} {}", escape(service), escape(name));
            let text = match &*first.description {
                "" => place,
                message => format!("{place}: {}", escape(message)),
            };
            self.styled_line(Style::Error, &text);
        }
        if !heading.decision.is_empty() {
            self.line(&escape(&heading.decision));
        }
        for missing in &heading.missing {
            self.styled_line(Style::Error, &format!("incomplete: {}", escape(missing)));
        }
        for limit in &self.outline.cut_by {
            let text = format!("cut by {limit}: later spans were rejected");
            self.styled_line(Style::Error, &text);
        }
    }

    /// The time axis: zero and the duration of the trace at the ends of the bars.
    fn axis(&mut self) {
        let lead = " ".repeat(self.widths.whole - self.widths.bar);
        self.styled_line(Style::Dim, &(lead + &self.scale.labels()));
    }

    /// Names a long time without a span.
    fn gap(&mut self, gap: &OutlineGap) {
        let name = if gap.is_queue {
            wait_in_queue(gap.wait_nanos.into(), &gap.queue)
        } else {
            format!("{} without spans", format_duration(gap.wait_nanos.into()))
        };
        self.styled_line(Style::Strong, &format!("{FOLD} {name}"));
    }

    fn row(&mut self, line: &Line<'d>) {
        let label = Label::of(self.outline, line);
        let guide = guide(line, self.widths.label / 2);
        let room = self
            .widths
            .label
            .saturating_sub(columns(&guide) + columns(&label.count));
        // Reserve up to a quarter of the space for the name of the span.
        let for_name = columns(&label.name).min(room / 4);
        let service = cut(&label.service, room.saturating_sub(for_name + 1));
        let left = room.saturating_sub(columns(&service) + 1);
        let mut name = if left > 2 {
            cut(&label.name, left)
        } else {
            String::new()
        };
        if !name.is_empty() {
            name.insert(0, ' ');
        }
        name.push_str(&label.count);
        let fill = padding(&format!("{guide}{service}{name}"), self.widths.label);
        let took = label.took.map_or(String::new(), format_duration);
        let took = cut(&took, DURATION_WIDTH);
        let lead = padding(&took, DURATION_WIDTH);
        let (mark, style) = if line.is_error() {
            ("✗", Style::Error)
        } else {
            (" ", label.style)
        };
        let bar = self.bar(line, style);
        let text = format!(
            "{}{}{name}{fill} {lead}{took} {} {bar}",
            self.paint(Style::Dim, &guide),
            self.paint(label.style, &service),
            self.paint(Style::Error, mark),
        );
        let _ = writeln!(self.out, "{}", text.trim_end());
        if let Some(sent) = line.sent {
            self.notes(line, sent.span);
            self.details(line, sent.span);
            self.resource(line, sent.resource);
        }
    }

    fn bar(&self, line: &Line, style: Style) -> String {
        let dress = |bar: &str| match line.row.content {
            Content::MissingParent(_) => self.paint(style, &"┄".repeat(columns(bar))),
            _ => self.paint(style, bar),
        };
        let range = (line.row.start_nanos, line.row.duration_nanos);
        self.scale.bar(range, self.drawing.colour, dress)
    }

    /// Notes on unusual properties of the span.
    fn notes(&mut self, line: &Line, span: &Span) {
        if let Some(message) = span
            .status
            .as_ref()
            .map(|status| &status.message)
            .filter(|text| !text.is_empty())
        {
            let style = if line.is_error() {
                Style::Error
            } else {
                Style::Dim
            };
            self.detail(line, style, &format!("status: {}", escape(message)));
        }
        match line.row.recovered_attempts {
            Some(1) => self.detail(line, Style::Dim, "recovered"),
            Some(last) => self.detail(line, Style::Dim, &format!("recovered at attempt {last}")),
            None => {}
        }
        if line.row.is_cycle {
            self.detail(line, Style::Dim, "its parents lead back to itself");
        }
        if line.row.early_nanos > 0 {
            let early = format_duration(line.row.early_nanos.into());
            self.detail(
                line,
                Style::Dim,
                &format!("starts {early} before its parent: their clocks differ"),
            );
        }
        if let Content::Span { is_ahead: true, .. } = line.row.content {
            let sent = UnixNanos(span.start_time_unix_nano.max(span.end_time_unix_nano));
            let text = format!(
                "its time {} is far ahead: drawn as searches count it",
                format_second(sent)
            );
            self.detail(line, Style::Dim, &text);
        } else if span.end_time_unix_nano < span.start_time_unix_nano {
            self.detail(line, Style::Dim, "ends before it starts");
        }
    }

    fn details(&mut self, line: &Line, span: &Span) {
        if self.drawing.events {
            for event in shown_events(&span.events) {
                let at = i128::from(event.time_unix_nano) - i128::from(span.start_time_unix_nano);
                let attributes = attributes_line(&event.attributes);
                let text = format!(
                    "• +{} {} {attributes}",
                    format_duration(at),
                    escape(&event.name)
                );
                self.detail(line, Style::Dim, text.trim_end());
            }
            for link in span.links.iter().take(MAX_EVENTS_OF_A_SPAN) {
                let text = format!(
                    "→ trace {} span {} {}",
                    hex(&link.trace_id),
                    hex(&link.span_id),
                    attributes_line(&link.attributes)
                );
                self.detail(line, Style::Dim, text.trim_end());
            }
            let left_out = span.events.len().saturating_sub(MAX_EVENTS_OF_A_SPAN)
                + span.links.len().saturating_sub(MAX_EVENTS_OF_A_SPAN);
            if left_out > 0 {
                self.detail(
                    line,
                    Style::Dim,
                    &format!(
                        "and {} (--json has all)",
                        counted(left_out, "more event or link", "more events and links")
                    ),
                );
            }
        }
        if self.drawing.attributes {
            self.attributes(line, "", &span.attributes);
        }
    }

    /// The attributes of a resource, below its first span. The service is already in the label.
    fn resource(&mut self, line: &Line<'d>, resource: &'d [KeyValue]) {
        if !self.drawing.attributes || self.shown_resources.contains(&resource) {
            return;
        }
        self.shown_resources.push(resource);
        let others = resource.iter();
        let others = others.filter(|attribute| attribute.key != "service.name");
        self.attributes(line, "resource ", others);
    }

    fn attributes<'a>(
        &mut self,
        line: &Line,
        of: &str,
        attributes: impl IntoIterator<Item = &'a KeyValue>,
    ) {
        for attribute in attributes.into_iter().take(MAX_ATTRIBUTES_OF_A_SPAN) {
            let (key, value) = (&attribute.key, value_text(attribute.value.as_ref()));
            self.detail(line, Style::Dim, &format!("{of}{} = {value}", escape(key)));
        }
    }

    fn footer(&mut self, hidden: &[Line]) {
        let spans = |line: &Line| match line.row.content {
            Content::Span { .. } => 1,
            Content::Fold { count, .. } => count,
            Content::MissingParent(_) => 0,
        };
        let hidden_spans = hidden.iter().map(spans).sum::<usize>();
        if hidden_spans > 0 {
            let is_failed = |line: &&Line| line.is_error();
            let text = format!(
                "{} not drawn, {} among them: --limit-spans draws more",
                counted(hidden_spans, "span", "spans"),
                counted(hidden.iter().filter(is_failed).count(), "error", "errors")
            );
            self.line(&text);
        }
        if self.scale.is_folded() {
            self.styled_line(Style::Dim, FOLDED);
        }
        let left_out = self.outline.left_out_spans;
        if left_out > 0 {
            let spans = counted(left_out, "span", "spans");
            self.line(&format!(
                "too many spans: {spans} not looked at (--json has all)"
            ));
        }
        let rows = self.outline.rows.iter();
        let early = rows.filter(|row| row.early_nanos > 0).count();
        if early > 0 {
            let spans = counted(early, "span", "spans");
            self.line(&format!(
                "earlier than the parent: {spans}, drawn where the clocks say"
            ));
        }
    }

    /// Draws a line below a span with the same indentation.
    fn detail(&mut self, line: &Line, style: Style, text: &str) {
        let indent = below(line, self.widths.label / 2);
        let text = cut(text, self.widths.whole.saturating_sub(columns(&indent)));
        let line = format!(
            "{}{}",
            self.paint(Style::Dim, &indent),
            self.paint(style, &text)
        );
        let _ = writeln!(self.out, "{line}");
    }

    fn line(&mut self, text: &str) {
        let _ = writeln!(self.out, "{}", cut(text, self.widths.whole));
    }

    fn styled_line(&mut self, style: Style, text: &str) {
        let text = self.paint(style, &cut(text, self.widths.whole));
        let _ = writeln!(self.out, "{text}");
    }

    fn paint(&self, style: Style, text: &str) -> String {
        self.drawing.colour.paint(style, text)
    }
}

/// The guide lines that connect a span to its parent, at most `room` columns wide.
fn guide(line: &Line, room: usize) -> String {
    let Some((own, ancestors)) = line.last.split_last() else {
        return String::new();
    };
    let mut out: String = ancestors
        .iter()
        .map(|last| if *last { "  " } else { "│ " })
        .collect();
    out.push_str(if *own { "└ " } else { "├ " });
    if columns(&out) > room || line.depth > line.last.len() {
        let depth = format!("{}› ", line.depth);
        let kept: String = out
            .chars()
            .take(room.saturating_sub(columns(&depth)))
            .collect();
        return format!("{kept}{depth}");
    }
    out
}

/// The guide lines of text below a span.
fn below(line: &Line, room: usize) -> String {
    let mut out: String = line
        .last
        .iter()
        .map(|last| if *last { "  " } else { "│ " })
        .collect();
    out.push_str("  ");
    out.chars().take(room).collect()
}

fn hex(bytes: &[u8]) -> String {
    // Ids have 8 or 16 bytes. Longer ones are invalid and truncated.
    const_hex::encode(bytes.get(..16).unwrap_or(bytes))
}

/// Selects the exceptions of a span and its first events, in their order. Exceptions often follow a long list of
/// messages.
fn shown_events(events: &[Event]) -> impl Iterator<Item = &Event> {
    let is_exception = |event: &Event| event.name == "exception";
    let exceptions = events.iter().filter(|event| is_exception(event)).count();
    let mut exceptions_left = exceptions.min(MAX_EVENTS_OF_A_SPAN);
    let mut others_left = MAX_EVENTS_OF_A_SPAN - exceptions_left;
    events.iter().filter(move |event| {
        let left = if is_exception(event) {
            &mut exceptions_left
        } else {
            &mut others_left
        };
        let is_shown = *left > 0;
        *left -= usize::from(is_shown);
        is_shown
    })
}

/// Formats attributes on one line. Of stack traces only the length is shown, to leave space for the others.
fn attributes_line(attributes: &[KeyValue]) -> String {
    let mut parts = Vec::new();
    for attribute in attributes.iter().take(MAX_ATTRIBUTES_OF_A_SPAN) {
        if attribute.key != "exception.stacktrace" {
            parts.push(format!(
                "{}={}",
                escape(&attribute.key),
                value_text(attribute.value.as_ref())
            ));
        }
    }
    parts.join(" ")
}

/// Formats a value on one line.
fn value_text(value: Option<&AnyValue>) -> String {
    match value.and_then(|value| value.value.as_ref()) {
        None => String::new(),
        Some(Value::StringValue(text)) => escape(text),
        Some(Value::BoolValue(truth)) => truth.to_string(),
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::DoubleValue(number)) => number.to_string(),
        Some(Value::BytesValue(bytes)) => counted(bytes.len(), "byte", "bytes"),
        Some(Value::ArrayValue(array)) => {
            let values: Vec<String> = array
                .values
                .iter()
                .take(16)
                .map(|value| value_text(Some(value)))
                .collect();
            format!("[{}]", values.join(", "))
        }
        Some(Value::KvlistValue(list)) => format!("{{{}}}", attributes_line(&list.values)),
        Some(other) => escape(&format!("{other:?}")),
    }
}
