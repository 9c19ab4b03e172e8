//! The cost of a tenant's kept spans.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::query::Field;
use spandrel_model::series::{CostBy, CostRequest};
use spandrel_model::traceql::parse_field;

use super::{Backend, Operation, Question, Route};
use crate::analysis::cost::CostReport;
use crate::dto::{CostResponse, CostRow};
use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::query::{RangeInput, at_most, timeout_ms};
use crate::input::scope::ScopeInput;
use crate::input::series::scan_options;
use crate::input::time::now;
use crate::limits::{DEFAULT_LISTED_COSTS, MAX_LISTED_COSTS};
use crate::server::error::ApiError;
use crate::wire::query::json;

declare! {
    /// Adds up the bytes of the kept spans, by the values of a field or by attribute key.
    pub struct CostParameters {
        /// A field of TraceQL, or `key` for the keys of attributes; by default `resource.service.name`.
        by: Option<String> = "by", Kind::Text;
        /// The earliest start of a span.
        from: Option<UnixNanos> = "from", Kind::Time;
        /// The end of the range, exclusive; by default now.
        to: Option<UnixNanos> = "to", Kind::Time;
        /// The length of the range without `from`; by default an hour.
        last: Option<Duration> = "last", Kind::Period;
        /// Only spans of this `deployment.environment.name`, or `(none)`.
        environment: Option<String> = "environment", Kind::Text;
        /// Only spans of this `service.namespace`, or `(none)`.
        namespace: Option<String> = "namespace", Kind::Text;
        /// The most rows.
        limit: Option<u32> = "limit", Kind::rows(0, MAX_LISTED_COSTS, DEFAULT_LISTED_COSTS);
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl Question for CostParameters {
    type Answer = CostResponse;
}

impl Operation for CostParameters {
    const ROUTE: Route = Route::get("cost", "/v1/cost", "series");
    type Found = CostResponse;
    type Response = CostResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<CostResponse, ApiError> {
        let range = RangeInput::new(self.last, (self.from, self.to));
        let (by, (from, to)) = (cost_by(self.by.as_deref())?, range.until(now())?);
        let scope = ScopeInput {
            environment: self.environment,
            namespace: self.namespace,
        };
        let request = CostRequest {
            tenant,
            spans: scope.condition()?,
            by,
            from,
            to,
            timeout_ms: timeout_ms(self.timeout_ms)?,
            options: scan_options(self.timeout_ms, node.caching),
        };
        let limit = self.limit.map_or(DEFAULT_LISTED_COSTS as u64, u64::from);
        let limit = at_most("limit", limit, MAX_LISTED_COSTS)?;
        let report = CostReport::compute(node.query(), &request, limit).await?;
        let rows = report.rows.into_iter().map(|(value, amount)| CostRow {
            value: json(value.into()),
            amount,
        });
        Ok(CostResponse {
            by: request.by.to_string(),
            rows: rows.collect(),
            other: report.other,
            total: report.total,
            drop_rule: report.drop_rule,
            is_estimate: report.is_estimate,
            read_share: report.read_share,
            hints: report.hints.into_iter().chain(range.hint()).collect(),
            receipt: report.receipt.into(),
        })
    }
}

fn cost_by(text: Option<&str>) -> Result<CostBy, PortError> {
    Ok(match text {
        None => CostBy::Field(Field::service()),
        Some("key") => CostBy::Key,
        Some(text) => CostBy::Field(parse_field(text).map_err(|error| {
            let message = format!(
                "`by` must be `key`, or one field of TraceQL such as resource.service.name, span.http.route or name: {}",
                error.message
            );
            PortError::invalid("by", message)
        })?),
    })
}
