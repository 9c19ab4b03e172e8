//! The cold tier: its status, its switch and its commands. Each change is answered with the status.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{get, post};
use spandrel_model::amount::parse_period;
use spandrel_model::cold::{AdoptRequest, Lacking};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::settings::Restore;
use spandrel_model::tenancy::{Permit, Right};

use super::admin::{accepts_loss, read_json};
use super::whole_cluster::{names_tenant, whole_cluster};
use super::{Native, json_response};
use crate::dto::{
    ColdAdoptRequest, ColdMoveRequest, ColdOnRequest, ColdResponse, ColdRestoreRequest,
};
use crate::input::time::{now, parse_time};
use crate::server::access::Routes;
use crate::server::error::ApiError;

/// How long restored archives stay unless the request says otherwise.
const DEFAULT_RESTORE: &str = "7d";

pub(super) fn routes() -> Routes<Native> {
    const ADMIN: Right = Right::Administer;
    let switch = get(status).post(turn_on).delete(turn_off);
    Routes::new()
        // For the page `/cluster`, whose readers need not be administrators.
        .add(Right::Observe, "/v1/cluster/storage", get(status))
        .add(ADMIN, "/v1/admin/cold", whole_cluster(switch))
        .add(
            ADMIN,
            "/v1/admin/cold/move",
            whole_cluster(post(start_move)),
        )
        .add(ADMIN, "/v1/admin/cold/restore", post(start_restore))
        .add(
            ADMIN,
            "/v1/admin/cold/adopt",
            whole_cluster(post(start_adopt)),
        )
        .add(
            ADMIN,
            "/v1/admin/cold/verify",
            whole_cluster(post(start_verify)),
        )
}

async fn status(State(native): State<Native>) -> Response {
    json_response(&ColdResponse::from(native.ports.cold.status().await))
}

async fn turn_on(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let lacking = if accepts_loss(request.uri())? {
        Lacking::GiveUp
    } else {
        Lacking::Refuse
    };
    let body: ColdOnRequest = read_json(request).await?;
    let after = body.after.map(|text| seconds("after", &text)).transpose()?;
    let (cold, url) = (&native.ports.cold, body.url.as_deref());
    cold.turn_on(&permit.author, url, after, lacking).await?;
    Ok(status(State(native)).await)
}

async fn turn_off(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
) -> Result<Response, ApiError> {
    native.ports.cold.turn_off(&permit.author).await?;
    Ok(status(State(native)).await)
}

async fn start_adopt(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: ColdAdoptRequest = read_json(request).await?;
    let request = AdoptRequest {
        url: body.url,
        takes_over: body.take_over,
        accepts_loss: body.accept_loss,
    };
    native
        .ports
        .cold
        .start_adopt(&permit.author, request)
        .await?;
    Ok(status(State(native)).await)
}

async fn start_verify(State(native): State<Native>) -> Result<Response, ApiError> {
    native.ports.cold.start_verify().await?;
    Ok(status(State(native)).await)
}

async fn start_move(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: ColdMoveRequest = read_json(request).await?;
    let age = seconds("olderThan", &body.older_than)?;
    native.ports.cold.start_move(&permit.author, age).await?;
    Ok(status(State(native)).await)
}

async fn start_restore(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    if names_tenant(&request) {
        let message = "name the tenant in the body's field `tenant`, not in a parameter";
        return Err(ApiError::invalid("tenant", message));
    }
    let body: ColdRestoreRequest = read_json(request).await?;
    let tenant = body.tenant.map(|name| name.parse::<TenantId>()).transpose();
    let restore = Restore {
        from: time("from", &body.from)?,
        to: time("to", &body.to)?,
        tenant: tenant.map_err(|error| ApiError::invalid("tenant", error.to_string()))?,
        until: UnixNanos::default(),
    };
    let lasts = seconds("for", body.r#for.as_deref().unwrap_or(DEFAULT_RESTORE))?;
    if lasts == 0 {
        return Err(ApiError::invalid("for", "`for` must be at least 1s"));
    }
    let cold = &native.ports.cold;
    cold.start_restore(&permit.author, restore, lasts).await?;
    Ok(status(State(native)).await)
}

/// Refuses a fraction of a second: rounded down to 0, it would move the current hour.
fn seconds(field: &str, text: &str) -> Result<u64, ApiError> {
    let refused = |rule: &str| ApiError::invalid(field, format!("`{field}` must be {rule}"));
    let period = parse_period(text).map_err(|error| refused(error.rule))?;
    let whole = (period.subsec_nanos() == 0).then_some(period.as_secs());
    whole.ok_or_else(|| refused("a whole number of seconds"))
}

fn time(field: &str, text: &str) -> Result<UnixNanos, ApiError> {
    parse_time(text, now()).map_err(|error| ApiError::invalid(field, format!("`{field}` {error}")))
}
