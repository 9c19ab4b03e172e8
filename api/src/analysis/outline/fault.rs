//! Reads why a span failed. Instrumentations say it in the status, in an exception, or only by a status code.

use prost::Message;
use spandrel_model::otlp::visit_attributes;

use super::wire::{EventMessage, SpanMessage, text_of};

/// A text of a span, with the TraceQL field that has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FieldText {
    pub(crate) field: &'static str,
    pub(crate) text: String,
}

/// The reasons that a failed span gives. Each text may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) exception_type: FieldText,
    pub(crate) message: FieldText,
    /// It is set only without a message, and only for codes from 400.
    pub(crate) http_status: FieldText,
}

impl FieldText {
    fn set_if_empty(&mut self, field: &'static str, text: &[u8]) {
        if self.text.is_empty() && !text.is_empty() {
            let text = String::from_utf8_lossy(text).into_owned();
            *self = Self { field, text };
        }
    }
}

impl Fault {
    /// Reads a failed span, which was decoded from `encoded`.
    pub(super) fn of(span: &SpanMessage, encoded: &[u8]) -> Self {
        let [mut exception_type, mut message, mut http_status] = <[FieldText; 3]>::default();
        if let Some(status) = &span.status {
            message.set_if_empty("statusMessage", &status.message);
        }
        // Only the last exception counts. Programs have often handled the earlier ones.
        for event in span.events.iter().rev() {
            let event = EventMessage::decode(event.as_slice()).unwrap_or_default();
            let [name, text] = ["exception.type", "exception.message"]
                .map(|key| text_of(&event.attributes, key).unwrap_or_default());
            exception_type.set_if_empty("event.exception.type", name);
            message.set_if_empty("event.exception.message", text);
            if !name.is_empty() || !text.is_empty() {
                break;
            }
        }
        // If an attribute is invalid, the ones before it are used.
        let _ = visit_attributes(encoded, &mut |key, value| {
            let text = value.text().unwrap_or_default();
            let code = text.parse::<u16>().ok();
            let explains = message.text.is_empty() && code >= Some(400);
            let (place, field) = match key {
                // HTTP clients repeat the status code here.
                "error.type" if code.is_none() => (&mut exception_type, "any.error.type"),
                "http.status_code" if explains => (&mut http_status, "any.http.status_code"),
                "http.response.status_code" if explains => {
                    (&mut http_status, "any.http.response.status_code")
                }
                _ => return,
            };
            place.set_if_empty(field, text.as_bytes());
        });
        Self {
            exception_type,
            message,
            http_status,
        }
    }

    /// The type and the message for people.
    pub(crate) fn description(&self) -> String {
        let (name, message) = (&*self.exception_type.text, &*self.message.text);
        // Python begins the status message with the type, but without its module.
        let (first, rest) = message.split_once(": ").unwrap_or((message, ""));
        let repeats = first == name || name.rsplit('.').next() == Some(first);
        let detail = match &*self.http_status.text {
            "" if repeats => rest.to_owned(),
            "" => message.to_owned(),
            code => format!("HTTP {code}"),
        };
        if name.is_empty() || detail.is_empty() {
            format!("{name}{detail}")
        } else {
            format!("{name}: {detail}")
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::span::Event;

    use super::super::test_support::{failed, outline, span, text};

    fn described(status: &str, exceptions: &[[&str; 2]], attributes: &[[&str; 2]]) -> String {
        let mut span = failed(status, span(1, 0, "work", 0, 1));
        span.events
            .extend(exceptions.iter().map(|[name, message]| Event {
                attributes: vec![
                    text("exception.type", *name),
                    text("exception.message", *message),
                ],
                ..Event::default()
            }));
        span.attributes
            .extend(attributes.iter().map(|[key, value]| text(key, *value)));
        outline(&[("shop", span)]).first_error.unwrap().description
    }

    #[test]
    fn the_type_of_the_last_exception_is_named_once() {
        let raised = [["Busy", "handled"], ["db.Error", "no table"]];
        for status in ["", "no table", "Error: no table", "db.Error: no table"] {
            assert_eq!(described(status, &raised, &[]), "db.Error: no table");
        }
        assert_eq!(
            described("", &[["Busy", "handled"], ["Null", ""]], &[]),
            "Null"
        );
    }

    #[test]
    fn attributes_explain_a_span_without_an_exception() {
        let missing = [["error.type", "404"], ["http.status_code", "404"]];
        assert_eq!(described("", &[], &missing), "HTTP 404");
        assert_eq!(described("gone", &[], &missing), "gone");
        assert_eq!(described("", &[], &[["http.status_code", "200"]]), "");
        assert_eq!(
            described("late", &[], &[["error.type", "Timeout"]]),
            "Timeout: late"
        );
    }
}
