//! The bodies and errors of both versions. Jaeger has no receipt, so what an answer lacks stands beside its data.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;

use crate::limits::DEFAULT_RETRY_MS;
use crate::server::error::ApiError;

/// A trace id as v1 writes it: with 16 digits if it has only 64 bits.
pub(super) fn short_id(id: &[u8]) -> String {
    let low = id.strip_prefix(&[0; 8]).filter(|low| !low.is_empty());
    const_hex::encode(low.unwrap_or(id))
}

/// The things that an answer lacks, each as a sentence, and with its trace if it has one.
#[derive(Default)]
pub(super) struct Lacks(Vec<(Option<TraceId>, String)>);

impl FromIterator<String> for Lacks {
    fn from_iter<I: IntoIterator<Item = String>>(sentences: I) -> Self {
        Self(sentences.into_iter().map(|text| (None, text)).collect())
    }
}

impl Lacks {
    pub(super) fn add(&mut self, trace: Option<TraceId>, sentence: String) {
        self.0.push((trace, sentence));
    }

    /// Notes the traces for which no time was left.
    pub(super) fn add_unread(&mut self, traces: usize) {
        let sentence =
            format!("the last {traces} of the traces could not be read in time: lower the limit");
        self.add(None, sentence);
    }

    /// Refuses a partial answer that is empty: clients ignore errors beside data, and would say that there is none.
    pub(super) fn refuse_if(&self, is_empty: bool, thing: &str) -> Result<(), PortError> {
        let Some((_, lack)) = self.0.first().filter(|_| is_empty) else {
            return Ok(());
        };
        let message = format!("no {thing} was found, but {lack}");
        Err(PortError::unavailable(
            "incomplete",
            message,
            DEFAULT_RETRY_MS,
        ))
    }

    /// The field `errors` of v1; null if nothing lacks.
    pub(super) fn errors(&self) -> Value {
        let errors = self.0.iter().map(|(trace, sentence)| match trace {
            Some(trace) => json!({"msg": sentence, "traceID": short_id(&trace.0)}),
            None => json!({"msg": sentence}),
        });
        json!((!self.0.is_empty()).then(|| Vec::from_iter(errors)))
    }

    /// The field `warnings`, which is added to an answer of v3 if something lacks.
    pub(super) fn warnings(&self) -> Option<Value> {
        let warnings = self.0.iter().map(|(trace, sentence)| match trace {
            Some(trace) => format!("trace {trace}: {sentence}"),
            None => sentence.clone(),
        });
        (!self.0.is_empty()).then(|| warnings.collect())
    }

    /// An object with one field and these warnings.
    fn beside(&self, field: &str, value: Value) -> Json<Value> {
        let warnings = self.warnings().map(|warnings| ("warnings", warnings));
        Json([(field, value)].into_iter().chain(warnings).collect())
    }
}

/// An answer of v1.
pub(super) fn envelope(data: &[impl Serialize], lacks: &Lacks) -> Json<Value> {
    let body = json!({"data": data, "total": data.len(), "limit": 0, "offset": 0, "errors": lacks.errors()});
    Json(body)
}

/// An answer of v3 with a list in one field.
pub(super) fn listed(field: &str, list: &[impl Serialize], lacks: &Lacks) -> Response {
    lacks.beside(field, json!(list)).into_response()
}

/// The answer of v3 to a search that finds nothing. Clients of Jaeger compare its message.
pub(super) fn none_found(lacks: &Lacks) -> Response {
    let error = v3_error(StatusCode::NOT_FOUND, "No traces found");
    (StatusCode::NOT_FOUND, lacks.beside("error", error)).into_response()
}

/// An error in the form of v1.
pub(super) struct V1Error(ApiError);

/// An error in the form of v3.
pub(super) struct V3Error(ApiError);

impl<E: Into<ApiError>> From<E> for V1Error {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl<E: Into<ApiError>> From<E> for V3Error {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for V1Error {
    fn into_response(self) -> Response {
        let errors = json!([{"code": self.0.status.as_u16(), "msg": self.0.detail.message}]);
        refusal(
            &self.0,
            json!({"data": null, "total": 0, "limit": 0, "offset": 0, "errors": errors}),
        )
    }
}

impl IntoResponse for V3Error {
    fn into_response(self) -> Response {
        let error = v3_error(self.0.status, &self.0.detail.message);
        refusal(&self.0, json!({"error": error}))
    }
}

fn v3_error(status: StatusCode, message: &str) -> Value {
    json!({"httpCode": status.as_u16(), "message": message})
}

fn refusal(error: &ApiError, body: Value) -> Response {
    let retry_after = error.retry_after().map(|after| [(RETRY_AFTER, after)]);
    (error.status, retry_after, Json(body)).into_response()
}
