//! Finds the span in which a trace failed first.

use bytes::Bytes;

use crate::analysis::outline::Spans;
use crate::dto::FailedSpan;

/// The first failure according to the outline of the trace.
pub(super) fn first_failure(pieces: &[Bytes]) -> Option<FailedSpan> {
    spans_of(pieces).first_failure().map(|(span, _)| span)
}

pub(super) fn spans_of(pieces: &[Bytes]) -> Spans {
    let mut spans = Spans::default();
    for piece in pieces {
        // If the data is invalid, the spans before the fault are used.
        let _ = spans.add(piece);
    }
    spans.placed_within(None)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::span::Event;
    use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
    use opentelemetry_proto::tonic::trace::v1::{Span, Status};

    use spandrel_test_spans::text;

    use super::super::differences::test_support::process;
    use super::*;

    fn span(id: u8, parent: u8, end: u64, error: Option<&str>) -> Span {
        Span {
            trace_id: vec![1; 16],
            span_id: vec![id; 8],
            parent_span_id: match parent {
                0 => Vec::new(),
                parent => vec![parent; 8],
            },
            name: format!("span {id}"),
            end_time_unix_nano: end,
            status: error.map(|message| Status {
                code: StatusCode::Error as i32,
                message: message.to_owned(),
            }),
            ..Span::default()
        }
    }

    fn found(pieces: &[Bytes]) -> Option<(String, String, String)> {
        first_failure(pieces).map(|span| (span.service, span.operation, span.message))
    }

    #[test]
    fn deepest_failure_that_ended_first_is_found() {
        let shop = process(
            &[("service.name", "shop")],
            vec![
                span(1, 0, 90, Some("")),
                span(2, 1, 80, None),
                span(5, 1, 70, Some("later")),
            ],
        );
        let mut cause = span(3, 2, 60, Some(""));
        cause.events.push(Event {
            attributes: vec![text("exception.message", "card refused")],
            ..Event::default()
        });
        let payment = process(&[("service.name", "payment")], vec![cause]);
        let expected = ("payment", "span 3", "card refused");
        let expected = (expected.0.into(), expected.1.into(), expected.2.into());
        assert_eq!(found(&[shop.clone(), payment]), Some(expected));
        let alone = ("shop".into(), "span 5".into(), "later".into());
        assert_eq!(found(&[shop]), Some(alone));
    }

    #[test]
    fn traces_without_failures_or_with_cycles_are_handled() {
        let healthy = process(&[], vec![span(1, 0, 9, None)]);
        assert_eq!(found(&[healthy]), None);
        let cycle = vec![span(1, 2, 9, Some("a")), span(2, 1, 8, Some("b"))];
        assert!(found(&[process(&[], cycle)]).is_some());
        assert_eq!(found(&[Bytes::from_static(b"\xff\xff")]), None);
    }
}
