//! The cost of a tenant's kept spans.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use spandrel_model::amount::format_period;
use spandrel_model::ids::UnixNanos;

use super::{Client, ClientError};
use crate::dto::CostResponse;
use crate::input::time::format_instant;

/// The spans that count, and their rows. The default is the last hour by service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct CostParameters {
    /// A field of TraceQL, or `key` for the keys of attributes; `None` is `resource.service.name`.
    pub by: Option<String>,
    /// Earliest start, inclusive; `None` is `last` before `to`.
    pub from: Option<UnixNanos>,
    /// Latest start, exclusive; `None` is now.
    pub to: Option<UnixNanos>,
    /// The length of the range without `from`; `None` is an hour.
    pub last: Option<Duration>,
    /// Most rows, up to 1,000; `None` is 20.
    pub limit: Option<u32>,
}

impl Client {
    /// The bytes of the kept spans of this client's tenant, by the values of a field or by attribute key.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`] when the node is too old to count cost, and as every call.
    pub async fn cost(&self, parameters: &CostParameters) -> Result<CostResponse, ClientError> {
        let mut path = format!("/v1/cost?timeoutMs={}", self.query_timeout_ms());
        for (name, value) in [
            ("by", parameters.by.clone()),
            ("from", parameters.from.map(format_instant)),
            ("to", parameters.to.map(format_instant)),
            ("last", parameters.last.map(format_period)),
            ("limit", parameters.limit.map(|limit| limit.to_string())),
        ] {
            if let Some(value) = value {
                path += &format!("&{name}={}", utf8_percent_encode(&value, NON_ALPHANUMERIC));
            }
        }
        match self.get_of_tenant(&path).await {
            Err(ClientError::Refused(detail)) if detail.code == "no_such_route" => {
                Err(ClientError::Unsupported {
                    addr: self.addr.clone(),
                    feature: "report of cost",
                })
            }
            answer => answer,
        }
    }
}
