//! The parameters of a query for cost.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::query::Field;
use spandrel_model::series::{CostBy, CostRequest};
use spandrel_model::traceql::parse_field;

use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, at_most, timeout_ms};
use crate::limits::{DEFAULT_LISTED_COSTS, MAX_LISTED_COSTS};

/// Checks the parameters of `GET /v1/cost`. Returns the request, the most rows to list, and a hint about the range.
pub(crate) fn cost_request(
    tenant: TenantId,
    mut parameters: Parameters,
    now: UnixNanos,
) -> Result<(CostRequest, usize, Option<String>), PortError> {
    let by = match parameters.one("by")?.as_deref() {
        None => CostBy::Field(Field::service()),
        Some("key") => CostBy::Key,
        Some(text) => CostBy::Field(parse_field(text).map_err(|error| {
            let message = format!(
                "`by` must be `key`, or one field of TraceQL such as resource.service.name, span.http.route or name: {}",
                error.message
            );
            PortError::invalid("by", message)
        })?),
    };
    let range = RangeInput::from_parameters(&mut parameters)?;
    let (from, to) = range.until(now)?;
    let limit = parameters
        .number("limit")?
        .unwrap_or(DEFAULT_LISTED_COSTS as u64);
    let request = CostRequest {
        tenant,
        by,
        from,
        to,
        timeout_ms: timeout_ms(parameters.number("timeoutMs")?)?,
    };
    parameters.finish()?;
    Ok((
        request,
        at_most("limit", limit, MAX_LISTED_COSTS)?,
        range.hint(),
    ))
}
