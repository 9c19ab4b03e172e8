//! The nodes of the cluster, and changes to them.

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::response::Response;
use spandrel_model::ids::NodeId;
use spandrel_model::tenancy::Permit;

use super::admin::read_json;
use super::{Native, json_response};
use crate::dto::{ClusterResponse, DoneResponse, JoinTokenResponse, RemoveNodeRequest};
use crate::input::parameters::Parameters;
use crate::server::error::ApiError;

pub(super) async fn cluster(State(native): State<Native>) -> Response {
    let mut cluster = ClusterResponse::from(native.ports.admin.cluster().await);
    cluster.mark_lost_majority(crate::input::time::now());
    json_response(&cluster)
}

pub(super) async fn leave(State(native): State<Native>, uri: Uri) -> Result<Response, ApiError> {
    let mut parameters = Parameters::parse(uri.query())?;
    let accepts_loss = parameters.flag("acceptLoss")?.unwrap_or(false);
    parameters.finish()?;
    native.ports.admin.leave_node(accepts_loss).await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn remove(
    State(native): State<Native>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: RemoveNodeRequest = read_json(request).await?;
    let node = body.node.parse().map_err(|_| {
        let message = "the node must be the number that `spandrel node status` shows";
        ApiError::invalid("node", message.to_owned())
    })?;
    let admin = &native.ports.admin;
    admin.remove_node(NodeId(node), body.accept_loss).await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn repair(State(native): State<Native>) -> Result<Response, ApiError> {
    native.ports.admin.repair().await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn accept_loss(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
) -> Result<Response, ApiError> {
    native
        .ports
        .admin
        .give_up_lost_blocks(&permit.author)
        .await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn create_join_token(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
) -> Result<Response, ApiError> {
    let token = native.ports.admin.create_join_token(&permit.author).await?;
    Ok(json_response(&JoinTokenResponse::from(token)))
}

pub(super) async fn replace_secret(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
) -> Result<Response, ApiError> {
    native
        .ports
        .admin
        .replace_link_secret(&permit.author)
        .await?;
    Ok(json_response(&DoneResponse {}))
}
