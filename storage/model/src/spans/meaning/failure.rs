//! Reads how a span failed. Libraries say it in the status, in an exception, or only by a code.

use super::{Endpoint, Meaning};
use crate::otlp::number::{EVENT_ATTRIBUTES, SPAN_ATTRIBUTES, SPAN_EVENTS};
use crate::otlp::parts::{pairs, repeated};
use crate::otlp::{RawSpan, visit_attributes};

/// The statuses of gRPC, in the order of their numbers.
const GRPC_STATUSES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS \
    PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE \
    DATA_LOSS UNAUTHENTICATED";

/// The beginning of the message by which React replaces an error in production. The span has the true one too.
const CONCEALED: &[u8] = b"An error occurred in the Server Components render.";

/// A text of a span, and its place.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldText {
    /// The TraceQL field that has the text.
    pub field: String,
    /// It is empty if the span lacks it.
    pub text: String,
}

/// The status with which a request was answered.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResponseCode {
    /// It reports an error. A server that answers 404 does so without failing itself.
    pub is_error: bool,
    protocol: Protocol,
    /// The code as it was sent.
    pub sent: FieldText,
}

/// A later protocol may be carried by an earlier one, and its code tells more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protocol {
    Http,
    Other,
    Grpc,
}

/// The reasons that a failed span gives.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Failure {
    /// The type of its last exception, or else its `error.type`.
    pub exception_type: FieldText,
    /// The message of its status, or else of that exception.
    pub message: FieldText,
    /// The code of the error. That of HTTP is left out beside a message.
    pub code: Option<ResponseCode>,
    /// The host that it has called.
    pub endpoint: Endpoint,
}

impl FieldText {
    pub(super) fn set_if_empty(&mut self, field: &str, text: &[u8]) {
        if self.text.is_empty() && !text.is_empty() {
            (self.field, self.text) =
                (field.to_owned(), String::from_utf8_lossy(text).into_owned());
        }
    }
}

impl ResponseCode {
    /// The most telling code of a `Span` message.
    #[must_use]
    pub fn of(span: &[u8]) -> Option<Self> {
        let mut best = None;
        // If an attribute is invalid, the ones before it are used.
        let _ = visit_attributes(span, &mut |key, value| {
            let protocol = match key {
                "http.response.status_code" | "http.status_code" => Protocol::Http,
                "rpc.grpc.status_code" | "grpc.status_code" => Protocol::Grpc,
                "db.response.status_code"
                | "rpc.response.status_code"
                | "rpc.status_code"
                | "rpc.connect_rpc.error_code"
                | "rpc.jsonrpc.error_code" => Protocol::Other,
                _ => return,
            };
            let text = value.text().unwrap_or_default().into_owned();
            let is_error = match protocol {
                Protocol::Http => text.parse::<u16>().ok() >= Some(400),
                _ => !matches!(text.trim_start_matches('0'), "" | "OK"),
            };
            let sent = FieldText {
                field: format!("any.{key}"),
                text,
            };
            best = best.take().max(Some(Self {
                is_error,
                protocol,
                sent,
            }));
        });
        best
    }

    /// The kind of the code and its name, such as `gRPC` and `NOT_FOUND`.
    fn words(&self) -> [&str; 2] {
        let text = &*self.sent.text;
        let status = text
            .parse()
            .ok()
            .and_then(|number| GRPC_STATUSES.split(' ').nth(number));
        match self.protocol {
            Protocol::Http => ["HTTP", text],
            Protocol::Other => ["code", text],
            Protocol::Grpc => ["gRPC", status.unwrap_or(text)],
        }
    }
}

impl Failure {
    /// Reads a failed `Span` message.
    #[must_use]
    pub fn of(span: &[u8], meaning: &Meaning) -> Self {
        let (mut it, code) = (Self::default(), ResponseCode::of(span));
        // Only the last exception counts. Programs have often handled the earlier ones.
        let [name, text] = repeated(span, SPAN_EVENTS)
            .filter_map(exception)
            .max_by_key(|[_, text]| !text.starts_with(CONCEALED))
            .unwrap_or_default();
        it.exception_type.set_if_empty("event.exception.type", name);
        let status = RawSpan::read(span).status_message;
        if text.is_empty() || !status.starts_with(CONCEALED) {
            it.message.set_if_empty("statusMessage", status);
        }
        it.message.set_if_empty("event.exception.message", text);
        it.endpoint = Endpoint::of(span, meaning);
        for pair in pairs(span, SPAN_ATTRIBUTES) {
            let field = || format!("any.{}", String::from_utf8_lossy(pair.key));
            let text = pair.text().unwrap_or_default();
            let repeats_code = code
                .as_ref()
                .is_some_and(|code| code.sent.text.as_bytes() == text);
            match pair.key {
                b"error.type" | b"exception.type" if !repeats_code => {
                    it.exception_type.set_if_empty(&field(), text)
                }
                b"exception.message" | b"error.message" | b"grpc.error_message" | b"gin.errors" => {
                    it.message.set_if_empty(&field(), text)
                }
                _ => {}
            }
        }
        it.code = code.filter(|code| {
            code.is_error && (code.protocol != Protocol::Http || it.message.text.is_empty())
        });
        it
    }

    /// Whether it has an exception or a message.
    #[must_use]
    pub fn has_words(&self) -> bool {
        !self.exception_type.text.is_empty() || !self.message.text.is_empty()
    }

    /// Whether it is only an HTTP status from 400 to 499, which callers often expect.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        let refuses = |code: &ResponseCode| {
            code.protocol == Protocol::Http && code.sent.text.starts_with('4')
        };
        !self.has_words() && self.code.as_ref().is_some_and(refuses)
    }

    /// The type, the message, the code and the host for people. Each is named once.
    #[must_use]
    pub fn description(&self) -> String {
        let (name, message) = (&*self.exception_type.text, self.message.text.trim_end());
        // Python begins the status message with the type, but without its module.
        let (first, rest) = message.split_once(": ").unwrap_or((message, ""));
        let repeats = first == name || name.rsplit('.').next() == Some(first);
        let code = self.code.as_ref().map(ResponseCode::words);
        let code = code.filter(|[_, code]| name != *code && !message.contains(code));
        let code = code.map(|words| words.join(" ")).unwrap_or_default();
        let mut parts = vec![name, &code, if repeats { rest } else { message }];
        parts.retain(|part| !part.is_empty());
        let (text, host) = (
            parts.join(": "),
            super::authority(&self.endpoint.host.text, self.endpoint.port),
        );
        match &*text {
            _ if text.contains(&host) => text,
            "" => format!("error at {host}"),
            _ => format!("{text} (at {host})"),
        }
    }
}

/// The type and the message of an `Event` message, if it has either.
fn exception(event: &[u8]) -> Option<[&[u8]; 2]> {
    let text = |key: &str| {
        pairs(event, EVENT_ATTRIBUTES)
            .find(|pair| pair.key == key.as_bytes())?
            .text()
    };
    let texts = ["exception.type", "exception.message"].map(|key| text(key).unwrap_or_default());
    texts.iter().any(|text| !text.is_empty()).then_some(texts)
}
