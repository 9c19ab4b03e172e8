//! Tenants, their limits, and the sampling of their programs.

use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use spandrel_model::ids::TenantId;
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::{
    AllowedSamplers, AppliedChange, Consent, LimitsFile, Permit, SamplersChange, SamplingGoal,
    SamplingView, ServiceGoals,
};
use spandrel_model::text_file::{check_yaml, without_byte_order_mark};

use super::admin::{accepts_loss, read_json};
use super::{Native, json_response};
use crate::analysis::daily_budget;
use crate::dto::{
    AllowSamplersRequest, AppliedLimits, ApplyLimitsRequest, CreateTenantRequest, DeletionResponse,
    DoneResponse, LimitsResponse, SamplingResponse, SetLimitsRequest, SetSamplingRequest,
    TenantKeysResponse, TenantResponse, TenantsResponse,
};
use crate::input::parameters::Parameters;
use crate::server::error::ApiError;

pub(super) fn parse(tenant: &str) -> Result<TenantId, ApiError> {
    let wrong =
        |error: spandrel_model::ids::InvalidTenant| ApiError::invalid("tenant", error.to_string());
    tenant.parse().map_err(wrong)
}

pub(super) async fn tenants(State(native): State<Native>) -> Response {
    let tenants = native.ports.admin.settings().tenants();
    json_response(&TenantsResponse {
        tenants: tenants.into_iter().map(Into::into).collect(),
    })
}

pub(super) async fn create_tenant(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: CreateTenantRequest = read_json(request).await?;
    let (admin, tenant) = (&native.ports.admin, parse(&body.tenant)?);
    admin.create_tenant(&permit.author, tenant).await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn tenant(
    State(native): State<Native>,
    Path(tenant): Path<String>,
) -> Result<Response, ApiError> {
    show(&native, &parse(&tenant)?).await
}

async fn show(native: &Native, tenant: &TenantId) -> Result<Response, ApiError> {
    let mut view = native.ports.tenants.tenant(tenant).await?;
    daily_budget::add_use(&*native.ports.query, &mut view).await;
    Ok(json_response(&TenantResponse::from(view)))
}

pub(super) async fn delete_tenant(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, ApiError> {
    let mut parameters = Parameters::parse(uri.query())?;
    let accepts_loss = parameters.flag("acceptLoss")?.unwrap_or(false);
    parameters.finish()?;
    let (tenants, tenant) = (&native.ports.tenants, parse(&name)?);
    tenants
        .delete(&permit.author, &tenant, accepts_loss)
        .await?;
    deletion(State(native), Path(name)).await
}

pub(super) async fn deletion(
    State(native): State<Native>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    let view = native.ports.tenants.deletion(&parse(&name)?).await?;
    Ok(json_response(&DeletionResponse::new(name, view)))
}

/// `GET /v1/tenant`: the limits and losses of a tenant, for everyone who may read its traces.
pub(super) async fn own_tenant(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let tenant = readable_tenant(&native, &permit, &headers, &uri)?;
    show(&native, &tenant).await
}

/// `GET /v1/tenant/keys`: which of its attribute keys are indexed, for the same readers.
pub(super) async fn own_keys(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let tenant = readable_tenant(&native, &permit, &headers, &uri)?;
    let view = native.ports.tenants.keys(&tenant).await?;
    Ok(json_response(&TenantKeysResponse::from(view)))
}

/// The tenant that the parameter `tenant` names, or that of the request.
fn readable_tenant(
    native: &Native,
    permit: &Permit,
    headers: &HeaderMap,
    uri: &Uri,
) -> Result<TenantId, ApiError> {
    let mut parameters = Parameters::parse(uri.query())?;
    let named = parameters.one("tenant")?;
    parameters.finish()?;
    let tenant = match named {
        Some(name) => parse(&name)?,
        None => crate::server::tenant::from_headers(native.ports.ingest.as_ref(), headers)?,
    };
    // Before the tenant is looked up: the answer must not tell whether another one exists.
    let access = &native.ports.access;
    access.authorize_tenant(permit, tenant.as_str())?;
    Ok(tenant)
}

pub(super) async fn set_limits(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    Path(tenant): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let consent = consent(request.uri())?;
    let body: SetLimitsRequest = read_json(request).await?;
    let set: Vec<(String, String)> = body.set.into_iter().collect();
    let (tenants, tenant) = (&native.ports.tenants, parse(&tenant)?);
    let before = tenants.limits().await;
    let changed = tenants.set_limits(&permit.author, &tenant, &set, &body.unset, consent);
    let (change, after) = (changed.await?, tenants.limits().await);
    Ok(applied(&native, change, &[tenant], [before, after]).await)
}

fn consent(uri: &Uri) -> Result<Consent, ApiError> {
    Ok(if accepts_loss(uri)? {
        Consent::Loss
    } else {
        Consent::Change
    })
}

async fn applied(
    native: &Native,
    change: AppliedChange,
    tenants: &[TenantId],
    before_and_after: [LimitsFile; 2],
) -> Response {
    let of_budgets = daily_budget::warnings(&*native.ports.query, tenants, before_and_after).await;
    json_response(&AppliedLimits {
        changes: change.differences.into_iter().map(Into::into).collect(),
        warnings: [change.warnings, of_budgets].concat(),
    })
}

pub(super) async fn limits(State(native): State<Native>) -> Response {
    let yaml = native.ports.tenants.limits().await.render();
    json_response(&LimitsResponse { yaml })
}

pub(super) async fn apply_limits(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let consent = consent(request.uri())?;
    let body: ApplyLimitsRequest = read_json(request).await?;
    let yaml = without_byte_order_mark(body.yaml);
    let wrong = |message: String| ApiError::invalid("limits", message);
    check_yaml(&yaml).map_err(|error| wrong(error.to_string()))?;
    let file = LimitsFile::parse(&yaml).map_err(|error| wrong(error.into()))?;
    let tenants = &native.ports.tenants;
    let consent = if body.dry_run {
        Consent::DryRun
    } else {
        consent
    };
    let before = tenants.limits().await;
    let mut after = before.clone();
    after.tiers.extend(file.tiers.clone());
    after.tenants.extend(file.tenants.clone());
    let known = native.ports.admin.settings().tenants();
    let change = tenants.apply_limits(&permit.author, file, consent).await?;
    Ok(applied(&native, change, &known, [before, after]).await)
}

pub(super) async fn sampling(State(native): State<Native>) -> Response {
    let cluster = native.ports.admin.settings();
    json_response(&SamplingResponse::from(SamplingView {
        goals: ServiceGoals::all(&*cluster),
        probabilities: native.ports.tenants.probabilities(),
        allowed: AllowedSamplers::in_force(&*cluster).unwrap_or_default(),
    }))
}

pub(super) async fn set_sampling(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: SetSamplingRequest = read_json(request).await?;
    let goal = match (body.probability, body.target) {
        (Some(_), Some(_)) => {
            let message = "only one of `probability` and `target` may be given";
            return Err(ApiError::invalid("target", message));
        }
        (Some(probability), None) => Some(SamplingGoal::Probability(probability)),
        (None, target) => target.map(SamplingGoal::Target),
    };
    let (admin, tenant) = (&native.ports.admin, parse(&body.tenant)?);
    let update = SamplingGoal::update(&*admin.settings(), &tenant, &body.service, goal)?;
    admin.store(&permit.author, update).await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn allow_samplers(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: AllowSamplersRequest = read_json(request).await?;
    let change = SamplersChange {
        tenant: parse(&body.tenant)?,
        allow: body.allow,
        disallow: body.disallow,
    };
    let update = change.update(&*native.ports.admin.settings())?;
    if !update.is_in_force {
        native.ports.admin.store(&permit.author, update).await?;
    }
    Ok(json_response(&DoneResponse {}))
}
