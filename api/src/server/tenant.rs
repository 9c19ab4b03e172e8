//! Finds the tenant of a request.

use http::{HeaderMap, HeaderName};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::TenantId;
use spandrel_model::ports::Ingest;

use crate::server::error::ApiError;

/// The header, and the gRPC metadata, that names the tenant.
pub(crate) const TENANT_HEADER: HeaderName = HeaderName::from_static("x-scope-orgid");

/// The guard's value of that header for a user of several tenants who has named none. It is no tenant's name, so such a
/// request reaches neither `default` nor a tenant that was not meant.
pub(crate) const NOT_CHOSEN: &str = "*";

/// Reads the tenant from the headers of a request.
pub(crate) fn from_headers(ingest: &dyn Ingest, headers: &HeaderMap) -> Result<TenantId, ApiError> {
    let mut values = headers.get_all(TENANT_HEADER).iter();
    let value = values.next();
    if values.next().is_some() {
        return Err(ApiError::invalid(
            "X-Scope-OrgID",
            "x-scope-orgid is given more than once",
        ));
    }
    let wrong = |_| ApiError::invalid("X-Scope-OrgID", "x-scope-orgid is no text");
    let name = value
        .map(|value| value.to_str())
        .transpose()
        .map_err(wrong)?;
    if name == Some(NOT_CHOSEN) {
        let message = "a request reads one tenant: name it in the header `X-Scope-OrgID`. /v1/session lists those that you may read";
        return Err(ApiError::invalid("X-Scope-OrgID", message));
    }
    Ok(ingest.tenant(name)?)
}

/// A `tenant` parameter must equal the tenant of the request.
pub(crate) fn check_parameter(tenant: &TenantId, parameter: Option<&str>) -> Result<(), ApiError> {
    match parameter {
        Some(named) if named != tenant.as_str() => {
            let message = format!(
                "the parameter `tenant` differs from the tenant of the request, `{tenant}`: choose a tenant with the header `X-Scope-OrgID`, or with its token"
            );
            let mut error = PortError::new(ErrorClass::Forbidden, "wrong_tenant", message);
            error.field = Some("tenant".to_owned());
            Err(error.with_tenant(tenant).into())
        }
        _ => Ok(()),
    }
}
