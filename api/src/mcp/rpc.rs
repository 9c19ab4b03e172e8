//! The messages of JSON-RPC 2.0, and the revisions of MCP that they may follow.

use std::borrow::Cow;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::limits::MAX_MCP_NAME_BYTES;

/// The revision in which every request describes itself.
pub(super) const STATELESS: &str = "2026-07-28";
/// The revisions that begin with `initialize`, the newest first.
const WITH_HANDSHAKE: [&str; 3] = ["2025-11-25", "2025-06-18", "2025-03-26"];
const VERSION_HEADER: &str = "mcp-protocol-version";
const NAME_HEADER: &str = "mcp-name";
const VERSION_KEY: &str = "io.modelcontextprotocol/protocolVersion";
const CAPABILITIES_KEY: &str = "io.modelcontextprotocol/clientCapabilities";

const PARSE_ERROR: i32 = -32_700;
const INVALID_REQUEST: i32 = -32_600;
const METHOD_NOT_FOUND: i32 = -32_601;
const INVALID_PARAMS: i32 = -32_602;
const HEADER_MISMATCH: i32 = -32_020;
const UNSUPPORTED_VERSION: i32 = -32_022;

/// A request that expects a response.
pub(super) struct Message {
    pub(super) id: Value,
    pub(super) method: String,
    pub(super) params: Value,
}

/// An error of the protocol, as opposed to one of a tool.
pub(super) struct Fault {
    status: StatusCode,
    error: Value,
}

impl Fault {
    fn new(code: i32, message: &str) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            error: json!({"code": code, "message": message}),
        }
    }

    /// Older clients take 404 for the end of a session.
    pub(super) fn unknown_method(is_stateless: bool) -> Self {
        let message = "the method is not served: this server has only tools, see tools/list";
        Self {
            status: if is_stateless {
                StatusCode::NOT_FOUND
            } else {
                StatusCode::OK
            },
            ..Self::new(METHOD_NOT_FOUND, message)
        }
    }

    pub(super) fn unknown_tool(message: &str) -> Self {
        Self {
            status: StatusCode::OK,
            ..Self::new(INVALID_PARAMS, message)
        }
    }
}

impl Message {
    /// Returns `None` for a notification, which needs no response and changes nothing here.
    pub(super) fn read(body: &[u8]) -> Result<Option<Self>, Fault> {
        let parsed = serde_json::from_slice(body);
        let mut message: Value = parsed
            .map_err(|error| Fault::new(PARSE_ERROR, &format!("the body is no JSON: {error}")))?;
        let method = message["method"].as_str().map(str::to_owned);
        let Some(method) = method.filter(|_| message["jsonrpc"] == "2.0") else {
            let rule = "send one object with `jsonrpc` 2.0 and a `method`; batches are not taken";
            return Err(Fault::new(INVALID_REQUEST, rule));
        };
        let Some(id) = message.get_mut("id").map(Value::take) else {
            return Ok(None);
        };
        if !(id.is_string() || id.is_number()) || id.to_string().len() > MAX_MCP_NAME_BYTES {
            let rule = format!("`id` must be a number, or text below {MAX_MCP_NAME_BYTES} bytes");
            return Err(Fault::new(INVALID_REQUEST, &rule));
        }
        let params = message["params"].take();
        Ok(Some(Self { id, method, params }))
    }

    /// Checks the revision, and returns whether it is the stateless one.
    pub(super) fn check_version(&self, headers: &HeaderMap) -> Result<bool, Fault> {
        let meta = &self.params["_meta"];
        let is_older = |sent: &HeaderValue| WITH_HANDSHAKE.iter().any(|version| sent == version);
        if meta[VERSION_KEY].is_null() && headers.get(VERSION_HEADER).is_none_or(is_older) {
            return Ok(false);
        }
        let version = meta[VERSION_KEY].as_str();
        let Some(version) = version.filter(|_| meta[CAPABILITIES_KEY].is_object()) else {
            let rule = format!(
                "`params._meta` must have {VERSION_KEY} and {CAPABILITIES_KEY}, unless the header {VERSION_HEADER} is one of {}",
                WITH_HANDSHAKE.join(", ")
            );
            return Err(Fault::new(INVALID_PARAMS, &rule));
        };
        self.check_headers(headers, version)?;
        if version != STATELESS {
            let requested = &version[..version.floor_char_boundary(MAX_MCP_NAME_BYTES)];
            let mut fault = Fault::new(UNSUPPORTED_VERSION, "the revision is not supported");
            fault.error["data"] = json!({"supported": [STATELESS], "requested": requested});
            return Err(fault);
        }
        Ok(true)
    }

    /// Gateways decide by these headers, so they must say what the body says.
    fn check_headers(&self, headers: &HeaderMap, version: &str) -> Result<(), Fault> {
        let tool = self.params["name"].as_str();
        let tool = tool.filter(|_| self.method == "tools/call");
        let repeated = [(VERSION_HEADER, version), ("mcp-method", &self.method)];
        for (name, expected) in repeated.into_iter().chain(tool.map(|it| (NAME_HEADER, it))) {
            let sent = headers.get_all(name).iter().map(|value| match name {
                NAME_HEADER => decoded(value.as_bytes()),
                _ => value.as_bytes().into(),
            });
            if !sent.eq([expected.as_bytes()]) {
                let rule = format!("the header {name} must be sent once, with the body's value");
                return Err(Fault::new(HEADER_MISMATCH, &rule));
            }
        }
        Ok(())
    }

    /// The revision that `initialize` asks for, or else the newest with a handshake.
    pub(super) fn negotiated_version(&self) -> &'static str {
        let asked = &self.params["protocolVersion"];
        let known = WITH_HANDSHAKE.into_iter().find(|version| asked == version);
        known.unwrap_or(WITH_HANDSHAKE[0])
    }
}

/// The value of a header, which a client may write as `=?base64?...?=`.
fn decoded(value: &[u8]) -> Cow<'_, [u8]> {
    let encoded = value
        .strip_prefix(b"=?base64?")
        .and_then(|rest| rest.strip_suffix(b"?="));
    let decoded = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
    decoded.map_or(value.into(), Cow::Owned)
}

/// The response to the request with this id.
pub(super) fn response(id: &Value, result: Result<Value, Fault>) -> Response {
    let (status, field, value) = match result {
        Ok(result) => (StatusCode::OK, "result", result),
        Err(fault) => (fault.status, "error", fault.error),
    };
    let body = json!({"jsonrpc": "2.0", "id": id, field: value}).to_string();
    (status, [(CONTENT_TYPE, "application/json")], body).into_response()
}
