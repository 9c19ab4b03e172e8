//! An operation without its types, so that one handler serves all.

use futures_util::future::BoxFuture;
use schemars::{Schema, SchemaGenerator};
use serde::Serialize;
use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::Right;

use super::{Backend, Operation};
use crate::analysis::slots::offloaded;
use crate::input::declared::Parameter;
use crate::input::parameters::Parameters;
use crate::server::error::ApiError;

/// Where and how an operation is served.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    /// Its `operationId` in OpenAPI.
    pub(crate) name: &'static str,
    /// A name in braces is one of its parameters.
    pub(crate) path: &'static str,
    /// Its label `api` in the metrics.
    pub(crate) metric: &'static str,
    pub(crate) right: Right,
    pub(crate) is_post: bool,
    pub(crate) content_type: &'static str,
    /// The parameters that it needs beside those of its path.
    pub(crate) required: &'static [&'static str],
    /// If there are any, MCP offers it as a tool of this name, which gives its room to these lists of the response in turn.
    pub(crate) tool_lists: &'static [&'static str],
}

impl Route {
    /// A route that answers `GET` with JSON, to those who may read.
    pub(super) const fn get(name: &'static str, path: &'static str, metric: &'static str) -> Self {
        Self {
            name,
            path,
            metric,
            right: Right::Read,
            is_post: false,
            content_type: "application/json",
            required: &[],
            tool_lists: &[],
        }
    }

    pub(super) const fn requiring(self, required: &'static [&'static str]) -> Self {
        Self { required, ..self }
    }

    pub(crate) fn serves(&self, path: &str) -> bool {
        let mut given = path.split('/');
        let fits = |own: &str| {
            given
                .next()
                .is_some_and(|part| part == own || own.starts_with('{'))
        };
        self.path.split('/').all(fits) && given.next().is_none()
    }

    pub(super) fn has_in_path(&self, name: &str) -> bool {
        self.path.contains(&format!("{{{name}}}"))
    }
}

/// Runs an operation, and writes its response off the network threads.
type Answer =
    for<'a> fn(&'a Backend, TenantId, Parameters) -> BoxFuture<'a, Result<Vec<u8>, ApiError>>;

/// An operation in the list of all.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) route: Route,
    pub(crate) about: &'static str,
    declared: fn() -> Vec<Parameter>,
    pub(super) schema: fn(&mut SchemaGenerator) -> Schema,
    /// `None` if the native API has a handler of its own for it.
    pub(crate) answer: Option<Answer>,
}

impl Entry {
    pub(crate) const fn described<O: Operation>() -> Self {
        Self {
            route: O::ROUTE,
            about: O::ABOUT,
            declared: O::parameters,
            schema: SchemaGenerator::subschema_for::<O::Response>,
            answer: None,
        }
    }

    pub(super) const fn json<O: Operation<Response: From<O::Found> + Serialize>>() -> Self {
        let answer: Answer = |node, tenant, parameters| {
            Box::pin(async move {
                let found = O::from_all(parameters)?.run(node, tenant).await?;
                Ok(written(Box::new(|| serde_json::to_vec(&O::Response::from(found)))).await?)
            })
        };
        Self {
            answer: Some(answer),
            ..Self::described::<O>()
        }
    }

    pub(crate) fn parameters(&self) -> Vec<Parameter> {
        let mut all = (self.declared)();
        for one in &mut all {
            one.is_required =
                self.route.has_in_path(one.name) || self.route.required.contains(&one.name);
        }
        all
    }
}

/// The box keeps tokio's code for a task from being compiled for each operation.
async fn written(
    write: Box<dyn FnOnce() -> serde_json::Result<Vec<u8>> + Send>,
) -> Result<Vec<u8>, PortError> {
    offloaded(|| {
        write().map_err(|error| {
            PortError::internal(format!("an answer could not be written: {error}"))
        })
    })
    .await
}
