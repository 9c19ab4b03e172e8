//! Maps the ports' errors to HTTP and gRPC.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, StatusCode};
use prost::Message;
use prost_types::Any;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::TenantId;
use spandrel_model::ports::TraceAbsence;
use tonic::metadata::MetadataValue;
use tonic_types::{ErrorInfo, RetryInfo, pb};

use crate::analysis::read::LookupError;
use crate::dto::{ErrorBody, ErrorDetail};
use crate::input::error::InputError;
use crate::input::time::{Instant, format_instant, format_second};
use crate::limits::DEFAULT_RETRY_MS;
use crate::wire::grpc::is_grpc;

/// An error with its HTTP and gRPC status.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) code: tonic::Code,
    pub(crate) detail: Box<ErrorDetail>,
}

impl From<PortError> for ApiError {
    fn from(error: PortError) -> Self {
        let (status, code) = mapping(error.class);
        if matches!(error.class, ErrorClass::Internal | ErrorClass::Corrupt) {
            tracing::error!(code = error.code, message = %error.message, "request failed");
        }
        let passes = matches!(error.class, ErrorClass::OverLimit | ErrorClass::Unavailable);
        Self {
            status,
            code,
            detail: Box::new(ErrorDetail {
                code: error.code.to_owned(),
                message: error.message,
                field: error.field,
                limit: error.limit,
                tenant: error.tenant.map(Into::into),
                retry_after_ms: error.retry_after_ms.or(passes.then_some(DEFAULT_RETRY_MS)),
                ..ErrorDetail::default()
            }),
        }
    }
}

impl From<InputError> for ApiError {
    fn from(InputError { error, place }: InputError) -> Self {
        let mut error = Self::from(*error);
        (error.detail.from, error.detail.to) = place.map(|place| (place.start, place.end)).unzip();
        error
    }
}

impl From<LookupError> for ApiError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Absent(tenant, absence) => Self::absent(&tenant, absence),
            LookupError::Port(error) => error.into(),
        }
    }
}

fn mapping(class: ErrorClass) -> (StatusCode, tonic::Code) {
    use tonic::Code;
    match class {
        ErrorClass::Invalid => (StatusCode::BAD_REQUEST, Code::InvalidArgument),
        ErrorClass::Unauthenticated => (StatusCode::UNAUTHORIZED, Code::Unauthenticated),
        ErrorClass::Forbidden => (StatusCode::FORBIDDEN, Code::PermissionDenied),
        ErrorClass::NotFound => (StatusCode::NOT_FOUND, Code::NotFound),
        ErrorClass::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, Code::ResourceExhausted),
        ErrorClass::OverLimit => (StatusCode::TOO_MANY_REQUESTS, Code::ResourceExhausted),
        ErrorClass::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable),
        ErrorClass::Timeout => (StatusCode::GATEWAY_TIMEOUT, Code::DeadlineExceeded),
        ErrorClass::Corrupt => (StatusCode::INTERNAL_SERVER_ERROR, Code::DataLoss),
        // A class without a mapping is a bug.
        _ => (StatusCode::INTERNAL_SERVER_ERROR, Code::Internal),
    }
}

impl ApiError {
    /// An invalid request, with the field at fault.
    pub(crate) fn invalid(field: &str, message: impl Into<String>) -> Self {
        PortError::invalid(field, message).into()
    }

    /// A request above a size limit.
    pub(crate) fn too_large(message: impl Into<String>, limit_bytes: usize) -> Self {
        PortError::new(ErrorClass::TooLarge, "too_large", message)
            .with_limit(format!("{limit_bytes} bytes"))
            .into()
    }

    /// An unsupported content type or encoding.
    pub(crate) fn unsupported(field: &str, message: impl Into<String>) -> Self {
        Self {
            status: StatusCode::UNSUPPORTED_MEDIA_TYPE,
            code: tonic::Code::Unimplemented,
            ..Self::invalid(field, message)
        }
    }

    /// There is no such trace; the error has the reason.
    fn absent(tenant: &TenantId, absence: TraceAbsence) -> Self {
        let not_found = |message: &str| {
            Self::from(
                PortError::new(ErrorClass::NotFound, "not_found", message).with_tenant(tenant),
            )
        };
        match absence {
            TraceAbsence::Dropped(decision) => {
                let mut error = not_found("the trace was dropped and its spans are gone");
                error.detail.reason = Some("dropped".to_owned());
                error.detail.decision = Some(decision.into());
                error
            }
            TraceAbsence::Erased => {
                let mut error = not_found("an administrator has erased the trace");
                error.detail.reason = Some("erased".to_owned());
                error
            }
            TraceAbsence::Unknown {
                retained_since,
                store_unchecked,
            } => {
                let since = format_second(retained_since);
                let doubt = if store_unchecked {
                    ". This node has not reached its cold store yet: if it runs from a backup, the trace may be there"
                } else {
                    ""
                };
                let message = format!(
                    "no such trace in tenant `{tenant}`; dropped ones are known since {since}{doubt}"
                );
                let mut error = not_found(&message);
                error.detail.reason = Some("unknown".to_owned());
                error.detail.retained_since = Some(Instant(retained_since));
                error
            }
        }
    }

    /// As `google.rpc.Status`, with RetryInfo if there is a retry hint. Without RetryInfo, collectors treat
    /// RESOURCE_EXHAUSTED as permanent.
    pub(crate) fn rpc_status(&self) -> pb::Status {
        let any = |type_url: &str, value| Any {
            type_url: type_url.to_owned(),
            value,
        };
        let retry = self.retry_info().map(|info| any(RetryInfo::TYPE_URL, info));
        let error = any(ErrorInfo::TYPE_URL, self.error_info());
        pb::Status {
            code: self.code as i32,
            message: self.detail.message.clone(),
            details: retry.into_iter().chain([error]).collect(),
        }
    }

    /// The encoded `google.rpc.RetryInfo`.
    fn retry_info(&self) -> Option<Vec<u8>> {
        let delay = Duration::from_millis(self.detail.retry_after_ms?);
        Some(pb::RetryInfo::from(RetryInfo::new(Some(delay))).encode_to_vec())
    }

    /// The encoded `google.rpc.ErrorInfo`: the error's code and fields for programs.
    fn error_info(&self) -> Vec<u8> {
        let detail = &self.detail;
        let decision = detail.decision.as_ref();
        let decision = decision.and_then(|decision| serde_json::to_string(decision).ok());
        let since = detail.retained_since.map(|at| format_instant(at.0));
        let [from, to] = [detail.from, detail.to].map(|at| at.map(|at| at.to_string()));
        let mut bytes =
            pb::ErrorInfo::from(ErrorInfo::new(&detail.code, "spandrel", [])).encode_to_vec();
        // A hash map has no fixed order, so each entry is appended as a message of its own. Readers merge them.
        for (key, value) in [
            ("decision", &decision),
            ("field", &detail.field),
            ("from", &from),
            ("limit", &detail.limit),
            ("reason", &detail.reason),
            ("retainedSince", &since),
            ("tenant", &detail.tenant),
            ("to", &to),
        ] {
            if let Some(value) = value {
                let entry = ErrorInfo::new("", "", [(key.to_owned(), value.clone())]);
                bytes.extend(pb::ErrorInfo::from(entry).encode_to_vec());
            }
        }
        bytes
    }

    /// As the status of a gRPC call.
    pub(crate) fn tonic_status(&self) -> tonic::Status {
        let details = self.rpc_status().encode_to_vec().into();
        let mut status =
            tonic::Status::with_details(self.code, self.detail.message.clone(), details);
        if let Some(hint) = self.retry_info() {
            // Python's exporter reads the hint from here only.
            let hint = MetadataValue::from_bytes(&hint);
            status
                .metadata_mut()
                .insert_bin("google.rpc.retryinfo-bin", hint);
        }
        status
    }

    /// The response to a request with these headers: the status of a gRPC call, or JSON.
    pub(crate) fn answer(self, headers: &HeaderMap) -> Response {
        if is_grpc(headers) {
            self.tonic_status().into_http()
        } else {
            self.into_response()
        }
    }

    /// The value of `Retry-After`: whole seconds, rounded up.
    pub(crate) fn retry_after(&self) -> Option<HeaderValue> {
        let seconds = self.detail.retry_after_ms?.div_ceil(1_000).max(1);
        Some(HeaderValue::from(seconds))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let retry_after = self.retry_after();
        let body = ErrorBody {
            error: *self.detail,
        };
        // Structs of text and numbers always serialise.
        let body = serde_json::to_vec(&body).unwrap_or_default();
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(retry_after) = retry_after {
            headers.insert(RETRY_AFTER, retry_after);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_of_an_error_is_sorted() {
        let error = ApiError::from(PortError::invalid("a", "wrong").with_limit("b"));
        let expected =
            b"\x0a\x07invalid\x12\x08spandrel\x1a\x0a\x0a\x05field\x12\x01a\x1a\x0a\x0a\x05limit\x12\x01b";
        assert_eq!(error.error_info(), expected);
    }
}
