//! Describes all operations in OpenAPI.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::{ALL, Entry};
use crate::dto::ErrorBody;

const ABOUT: &str = "The queries of Spandrel's native API. A time is RFC 3339 (UTC without an offset), unix time, or such as \
    `15m ago`. A period is such as `90s` or `1h30m`. An unknown parameter is an error. Answers may gain fields.";

/// The document that a node serves as `/openapi.json`.
#[must_use]
pub fn openapi() -> Value {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings.into_generator();
    let paths = Map::from_iter(
        ALL.iter()
            .map(|entry| (entry.route.path.to_owned(), described(entry, &mut schemas))),
    );
    let error = schemas.subschema_for::<ErrorBody>();
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Spandrel", "version": env!("CARGO_PKG_VERSION"), "description": ABOUT},
        // A relative address is right below any path of a proxy.
        "servers": [{"url": "./"}],
        "security": [{}, {"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "parameters": {"tenant": {
                "name": "X-Scope-OrgID",
                "in": "header",
                "description": "The tenant, unless the token has one.",
                "schema": {"type": "string"},
            }},
            "responses": {"error": {"description": "An error.", "content": {"application/json": {"schema": error}}}},
        },
    })
}

fn described(entry: &Entry, schemas: &mut SchemaGenerator) -> Value {
    let route = &entry.route;
    let parameters = entry.parameters().into_iter().map(|one| {
        json!({
            "name": one.name,
            "in": if route.has_in_path(one.name) { "path" } else { "query" },
            "required": one.is_required,
            "description": one.about,
            "schema": one.kind.schema(),
        })
    });
    let tenant = json!({"$ref": "#/components/parameters/tenant"});
    let method = if route.is_post { "post" } else { "get" };
    json!({method: {
        "operationId": route.name,
        "description": entry.about,
        "parameters": Vec::from_iter(parameters.chain([tenant])),
        "responses": {
            "200": {"description": "The answer.", "content": {route.content_type: {"schema": (entry.schema)(schemas)}}},
            "default": {"$ref": "#/components/responses/error"},
        },
    }})
}
