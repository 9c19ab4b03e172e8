//! Lists services, operations, attribute keys and their values.

use spandrel_model::ids::TenantId;
use spandrel_model::search::{NamesAnswer, NamesKind};

use super::{Backend, Operation, Route};
use crate::analysis::search;
use crate::dto::{OperationsResponse, ServicesResponse, TagValuesResponse, TagsResponse};
use crate::input::declared::{Kind, declare};
use crate::input::query::NamesInput;
use crate::input::time::now;
use crate::server::error::ApiError;

/// Lists any kind of names.
pub(crate) async fn list(
    node: &Backend,
    tenant: TenantId,
    kind: NamesKind,
    input: NamesInput,
) -> Result<NamesAnswer, ApiError> {
    Ok(search::names(node.query(), input.into_request(tenant, kind, now())?).await?)
}

macro_rules! listing {
    ($set:ident: $name:literal, $path:literal, |$self:ident| $kind:expr, $response:ident.$field:ident = $row:expr) => {
        impl Operation for $set {
            const ROUTE: Route = Route::get($name, $path, "names");
            type Found = $response;
            type Response = $response;

            async fn run($self, node: &Backend, tenant: TenantId) -> Result<$response, ApiError> {
                let NamesAnswer { names, receipt } = list(node, tenant, $kind, $self.input).await?;
                Ok($response { $field: names.into_iter().map($row).collect(), receipt: receipt.into() })
            }
        }
    };
}

declare! {
    /// Lists the services.
    pub(crate) struct Services {
        input: NamesInput;
    }
}
listing!(Services: "services", "/v1/services", |self| NamesKind::Services, ServicesResponse.services = |name| name.name);

declare! {
    /// Lists the operations of a service.
    pub(crate) struct Operations {
        /// The service.
        service: String = "service", Kind::Text;
        input: NamesInput;
    }
}
listing!(Operations: "operations", "/v1/services/{service}/operations",
    |self| NamesKind::Operations { service: self.service }, OperationsResponse.operations = Into::into);

declare! {
    /// Lists the keys of attributes.
    pub(crate) struct Tags {
        input: NamesInput;
    }
}
listing!(Tags: "tags", "/v1/tags", |self| NamesKind::Tags, TagsResponse.tags = Into::into);

declare! {
    /// Lists the values of an attribute.
    pub(crate) struct TagValues {
        /// Its key, without a scope.
        key: String = "key", Kind::Text;
        input: NamesInput;
    }
}
listing!(TagValues: "tagValues", "/v1/tags/{key}/values",
    |self| NamesKind::TagValues { key: self.key }, TagValuesResponse.values = Into::into);
