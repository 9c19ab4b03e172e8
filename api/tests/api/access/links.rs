//! The readers of the links from spans to other tools.

use http::{Method, Request};
use serde_json::json;
use spandrel_model::tenancy::AccessMode;

use super::{ask, node};
use crate::support::send;

#[tokio::test]
async fn a_reader_gets_only_the_links_of_its_tenant() {
    let node = node(AccessMode::Always).await;
    let reader = [("x-spandrel-token", "read-shop")];
    let read = async |path: &str| ask(node.http, &Method::GET, path, &reader).await;
    assert_eq!(read("/v1/links").await.json(), json!({"links": []}));

    let yaml = "links:
- {name: Ours, url: 'https://a.example/${trace_id}', margin: 5s, tenants: [shop, billing]}
- {name: Theirs, url: 'https://b.example/{trace_id}', tenants: [billing]}";
    let request = Request::post(format!("http://{}/v1/admin/links", node.http))
        .header("content-type", "application/json")
        .header("x-spandrel-token", "admin");
    let applied = send(request, json!({"yaml": yaml}).to_string()).await;
    let applied = applied.unwrap().json().to_string();
    assert!(
        applied.contains("`Theirs` is the same for every span"),
        "{applied}"
    );

    let parts = json!(["https://a.example/", {"field": "trace_id", "escapes": []}]);
    assert_eq!(
        read("/v1/links").await.json(),
        json!({"links": [{"name": "Ours", "marginMs": 5000, "parts": parts}]})
    );
    for path in ["/v1/links?tenant=billing", "/v1/admin/links"] {
        assert!(read(path).await.status.is_client_error(), "{path}");
    }
}
