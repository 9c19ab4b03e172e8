//! The label of a row.

use spandrel_api::outline::{Content, Outline};

use super::lines::Line;
use super::text::{Style, escape, service_style};

/// The text next to the bar of a row.
pub(super) struct Label {
    pub(super) service: String,
    pub(super) name: String,
    /// The number of spans of a fold, which is never truncated.
    pub(super) count: String,
    pub(super) took: Option<i128>,
    pub(super) style: Style,
}

impl Label {
    pub(super) fn of(outline: &Outline, line: &Line) -> Self {
        let (service, name) = outline.names_of(line.row);
        let label = Self {
            service: escape(service),
            name: match outline.label_of(line.row) {
                Some(label) => escape(&format!("{name} {label}")),
                None => escape(name),
            },
            count: String::new(),
            took: None,
            style: service_style(service),
        };
        match (line.row.content, line.span()) {
            (Content::MissingParent(id), _) => Self {
                service: "missing parent".to_owned(),
                name: id.to_string(),
                style: Style::Dim,
                ..label
            },
            (Content::Fold { count, total_nanos }, _) => Self {
                count: format!(" × {}", grouped(count)),
                took: Some(total_nanos.into()),
                ..label
            },
            (
                Content::Span {
                    is_backwards: false,
                    ..
                },
                _,
            ) => Self {
                took: Some(line.row.duration_nanos.into()),
                ..label
            },
            (Content::Span { .. }, span) => Self {
                took: span.map(|span| {
                    i128::from(span.end_time_unix_nano) - i128::from(span.start_time_unix_nano)
                }),
                ..label
            },
        }
    }
}

/// A number with thousands separators.
fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}
