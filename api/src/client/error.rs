//! The errors of a call, each with advice on what to try next.

use http::StatusCode;
use tonic_types::StatusExt;

use super::transport::NoGrpc;
use crate::dto::ErrorDetail;
use crate::input::time::{Instant, parse_instant};

/// The failure of a call.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The address or a header cannot be used.
    #[error("{field} `{value}` cannot be used: {message}")]
    Invalid {
        /// The option at fault: `addr`, `tenant`, `trace id` or `request`.
        field: &'static str,
        /// The value that was given.
        value: String,
        /// The reason.
        message: String,
    },
    /// The node could not be reached.
    #[error("cannot reach {addr}: {message}; {advice}")]
    Connect {
        /// The address.
        addr: String,
        /// The message of the transport.
        message: String,
        /// Advice for the next try.
        advice: &'static str,
    },
    /// The response was not complete within the time limit.
    #[error(
        "{addr} did not answer within {timeout_ms} ms; ask for less or allow more time with --timeout"
    )]
    Timeout {
        /// The address.
        addr: String,
        /// The limit in milliseconds.
        timeout_ms: u64,
    },
    /// The node returned an error.
    #[error("{}", .0.message)]
    Refused(Box<ErrorDetail>),
    /// This client cannot read the response.
    #[error("{addr} answered something else than a spandrel node would: {message}")]
    Protocol {
        /// The address.
        addr: String,
        /// The fault in the response.
        message: String,
    },
    /// Not returned by this release. Programs that name it must go on compiling.
    #[error("{addr} ignores some of these conditions")]
    Outdated {
        /// The address.
        addr: String,
    },
    /// As [`Self::Outdated`].
    #[error("{addr} has no {feature}")]
    Unsupported {
        /// The address.
        addr: String,
        /// The name of what it lacks.
        feature: &'static str,
    },
}

impl ClientError {
    /// The error that the server returned, if any.
    #[must_use]
    pub fn refusal(&self) -> Option<&ErrorDetail> {
        match self {
            Self::Refused(detail) => Some(detail),
            _ => None,
        }
    }

    /// Milliseconds after which to try again, if the server gave a time.
    #[must_use]
    pub fn retry_after_ms(&self) -> Option<u64> {
        self.refusal()?.retry_after_ms
    }

    /// Whether the same call may succeed later. Follows the OTLP specification for gRPC ("failures"): some codes are
    /// always retryable, `RESOURCE_EXHAUSTED` and others only with a retry time.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Timeout { .. } => true,
            Self::Refused(detail) => {
                let code = detail.code.as_str();
                detail.retry_after_ms.is_some()
                    || matches!(
                        code,
                        "unavailable"
                            | "aborted"
                            | "cancelled"
                            | "deadlineexceeded"
                            | "outofrange"
                            | "dataloss"
                    )
            }
            _ => false,
        }
    }

    /// Whether the node, or a proxy in front of it, refuses the request for its size.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        match self {
            Self::Refused(detail) => detail.code == "too_large",
            Self::Protocol { message, .. } => message.starts_with("status 413"),
            _ => false,
        }
    }

    pub(super) fn connect(addr: &str, error: &dyn std::error::Error) -> Self {
        let message = innermost(error);
        let advice = if message.contains("refused") {
            "is a node running there? start one with `spandrel node start`, or name another with --addr or SPANDREL_ADDR (for sending spans: --endpoint)"
        } else if message.contains("lookup") || message.contains("resolve") {
            "the name is not known: check --addr or SPANDREL_ADDR"
        } else if message.contains("CaUsedAsEndEntity") {
            "the node's certificate is marked as that of an authority: issue one with `spandrel cluster ca`, or add `basicConstraints=critical,CA:FALSE` in openssl"
        } else if message.contains("certificate") {
            "name the authority that issued the node's certificate with --ca FILE or SPANDREL_CA"
        } else {
            "check --addr or SPANDREL_ADDR and that no firewall is in between"
        };
        Self::Connect {
            addr: addr.to_owned(),
            message,
            advice,
        }
    }

    /// From the body of an HTTP response. The client calls only routes that its own version has.
    pub(super) fn from_detail(mut detail: ErrorDetail) -> Self {
        if detail.code == "no_such_route" {
            detail.message += "; the node may run an older version: upgrade it";
        }
        Self::Refused(Box::new(detail))
    }

    /// From the status of a response that is not in a node's format. Usually a proxy has made it.
    pub(super) fn foreign(addr: &str, status: StatusCode) -> Self {
        let addr = addr.to_owned();
        let advice = match status {
            StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => {
                return Self::Connect {
                    addr,
                    message: format!("a proxy answered with status {status}"),
                    advice: "check that the node behind the proxy runs",
                };
            }
            StatusCode::PAYLOAD_TOO_LARGE => {
                "let the proxy accept larger requests (nginx: client_max_body_size)"
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                "a proxy in front of the node refuses the request"
            }
            _ => {
                "queries go to the port of the native API, 3200 by default, or to the path under which a proxy serves it"
            }
        };
        Self::Protocol {
            addr,
            message: format!("status {status}; {advice}"),
        }
    }

    /// From a gRPC status, which is either the server's response or a failure of the transport.
    pub(super) fn from_status(addr: &str, timeout_ms: u64, status: &tonic::Status) -> Self {
        let source = std::error::Error::source(status);
        if let Some(NoGrpc(status)) = source.and_then(|source| source.downcast_ref()) {
            return Self::foreign(addr, *status);
        }
        if status.details().is_empty() {
            match status.code() {
                tonic::Code::Cancelled | tonic::Code::DeadlineExceeded => {
                    return Self::Timeout {
                        addr: addr.to_owned(),
                        timeout_ms,
                    };
                }
                tonic::Code::Unavailable | tonic::Code::Unknown if source.is_some() => {
                    return Self::connect(addr, status);
                }
                _ => {}
            }
        }
        Self::Refused(Box::new(detail_of(status)))
    }
}

fn detail_of(status: &tonic::Status) -> ErrorDetail {
    let mut detail = ErrorDetail {
        code: format!("{:?}", status.code()).to_lowercase(),
        message: status.message().to_owned(),
        ..ErrorDetail::default()
    };
    let delay = status
        .get_details_retry_info()
        .and_then(|info| info.retry_delay);
    detail.retry_after_ms = delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
    if let Some(mut info) = status.get_details_error_info() {
        detail.code = info.reason;
        let mut take = |key: &str| info.metadata.remove(key);
        detail.field = take("field");
        detail.from = take("from").and_then(|text| text.parse().ok());
        detail.to = take("to").and_then(|text| text.parse().ok());
        detail.limit = take("limit");
        detail.tenant = take("tenant");
        detail.reason = take("reason");
        detail.retained_since = take("retainedSince")
            .and_then(|text| parse_instant(&text).ok())
            .map(Instant);
        detail.decision = take("decision").and_then(|text| serde_json::from_str(&text).ok());
    }
    detail
}

/// The most specific message of a chain of errors: hyper's outer ones say only "transport error".
pub(super) fn innermost(error: &dyn std::error::Error) -> String {
    let mut last = error;
    // Bounded: chains of errors are a handful of links; 16 guards against a cycle.
    for _ in 0..16 {
        match last.source() {
            Some(source) => last = source,
            None => break,
        }
    }
    last.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_route_suggests_an_upgrade() {
        let text = |code: &str| {
            let detail = ErrorDetail {
                code: code.to_owned(),
                message: "not found".to_owned(),
                ..ErrorDetail::default()
            };
            ClientError::from_detail(detail).to_string()
        };
        assert_eq!(
            text("no_such_route"),
            "not found; the node may run an older version: upgrade it"
        );
        assert_eq!(text("unknown_tenant"), "not found");
    }
}
