//! The cluster's settings. All that are files are shown and replaced in the same way.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use spandrel_model::amount::parse_period;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::settings::{
    ClusterSetting, FileSetting, IndexedKeys, Kind, PolicyFile, Replication, Retention, SpanLinks,
    Stored, StoredSettings, Update, invalid,
};
use spandrel_model::tenancy::{Permit, Right};
use spandrel_model::text_file::{check_yaml, without_byte_order_mark};

use super::admin::read_json;
use super::whole_cluster::whole_cluster;
use super::{Native, Question, json_response};
use crate::analysis::hints::policy::for_policy;
use crate::dto::{
    ApplySettingRequest, DoneResponse, IndexedKeysResponse, SetIndexedKeysRequest,
    SetReplicationRequest, SetRetentionRequest, SettingResponse,
};
use crate::input::time::now;
use crate::server::access::Routes;
use crate::server::error::ApiError;

/// The routes that show and replace a setting. `reader` is the right that showing it needs.
pub(super) fn file<S: FileSetting>(reader: Right) -> Routes<Native> {
    routes::<S>(reader, post(apply::<S>))
}

/// The same for the policy file, whose warnings also come from recent spans.
pub(super) fn policy(reader: Right) -> Routes<Native> {
    routes::<PolicyFile>(reader, post(apply_policy))
}

fn routes<S: FileSetting>(reader: Right, apply: MethodRouter<Native>) -> Routes<Native> {
    Routes::new().add(reader, S::PATH, get(show::<S>)).add(
        Right::Administer,
        S::PATH,
        whole_cluster(apply),
    )
}

async fn show<S: FileSetting>(State(native): State<Native>) -> Response {
    response(native.ports.admin.settings().current(S::KIND), Vec::new())
}

async fn apply<S: FileSetting>(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let (_, stored, warnings) = store::<S>(&native, &permit, request).await?;
    Ok(response(stored, warnings))
}

async fn apply_policy(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let (file, stored, mut warnings) = store::<PolicyFile>(&native, &permit, request).await?;
    let tenants = match permit.tenant {
        Some(own) => vec![own],
        None => native.ports.admin.settings().tenants(),
    };
    warnings.extend(for_policy(&*native.ports.query, &tenants, &file.policies, now()).await);
    Ok(response(stored, warnings))
}

/// Puts the file of a request in force. Returns it, what was stored, and the warnings.
async fn store<S: FileSetting>(
    native: &Native,
    permit: &Permit,
    request: Request,
) -> Result<(S, Stored, Vec<String>), ApiError> {
    let body: ApplySettingRequest = read_json(request).await?;
    let yaml = without_byte_order_mark(body.yaml);
    check_yaml(&yaml).map_err(invalid::<S>)?;
    let (admin, setting) = (&native.ports.admin, S::parse(&yaml)?);
    let cluster = admin.settings();
    let update = Update::new(&*cluster, &setting)?;
    check_version(&update, body.version)?;
    if !body.accept_loss {
        setting.check_no_loss(&*cluster)?;
    }
    let warnings = setting.warnings(&*cluster);
    admin.store(&permit.author, update).await?;
    Ok((setting, admin.settings().current(S::KIND), warnings))
}

/// Refuses an update whose sender has read another version than the one that it would replace. The cluster refuses it
/// too if that version is replaced before the update is stored.
fn check_version(update: &Update, read: Option<u32>) -> Result<(), PortError> {
    let in_force = update.replaced.version;
    let Some(read) = read.filter(|read| *read != in_force) else {
        return Ok(());
    };
    let message = format!(
        "the setting has version {in_force}, not {read}: read it again, and repeat the change"
    );
    Err(PortError::new(ErrorClass::Invalid, "changed", message))
}

fn response(stored: Stored, warnings: Vec<String>) -> Response {
    json_response(&SettingResponse {
        version: stored.version,
        yaml: stored.text,
        warnings,
    })
}

/// `GET /v1/links`: the links that the trace page shows for the spans of the request's tenant.
pub(super) async fn span_links(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
) -> Result<Response, ApiError> {
    parameters.finish()?;
    let file = SpanLinks::in_force(&*native.ports.admin.settings());
    let links = file.iter().flat_map(SpanLinks::links);
    let links: Vec<_> = links.filter(|link| link.is_for(&tenant)).collect();
    Ok(json_response(&serde_json::json!({"links": links})))
}

pub(super) async fn indexed_keys(State(native): State<Native>) -> Response {
    keys_response(&*native.ports.admin.settings(), Vec::new())
}

pub(super) async fn set_indexed_keys(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: SetIndexedKeysRequest = read_json(request).await?;
    let (admin, keys) = (&native.ports.admin, IndexedKeys::new(body.keys)?);
    let cluster = admin.settings();
    let update = Update::new(&*cluster, &keys)?;
    check_version(&update, body.version)?;
    admin.store(&permit.author, update).await?;
    Ok(keys_response(&*admin.settings(), keys.warnings(&*cluster)))
}

fn keys_response(cluster: &dyn StoredSettings, warnings: Vec<String>) -> Response {
    json_response(&IndexedKeysResponse {
        version: cluster.current(Kind::INDEXED_KEYS).version,
        keys: IndexedKeys::of(cluster).keys().to_vec(),
        warnings,
    })
}

pub(super) async fn set_retention(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: SetRetentionRequest = read_json(request).await?;
    let period = parse_period(&body.retention).map_err(|error| {
        ApiError::invalid("retention", format!("`retention` must be {}", error.rule))
    })?;
    let (admin, retention) = (&native.ports.admin, Retention(period.as_secs()));
    // One state for both, so that a longer retention which is set meanwhile is not shortened without consent.
    let cluster = admin.settings();
    if !body.accept_loss {
        retention.check_no_loss(&*cluster)?;
    }
    admin
        .store(&permit.author, Update::new(&*cluster, &retention)?)
        .await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn set_replication(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: SetReplicationRequest = read_json(request).await?;
    let (admin, replication) = (&native.ports.admin, Replication::new(body.replication)?);
    // One state for both, as for the retention.
    let cluster = admin.settings();
    if !body.accept_loss {
        replication.check_no_loss(&*cluster)?;
    }
    admin
        .store(&permit.author, Update::new(&*cluster, &replication)?)
        .await?;
    Ok(json_response(&DoneResponse {}))
}
