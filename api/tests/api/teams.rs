//! The token of one team shows its own tenant, and nothing of others.

use http::Request;
use serde_json::{Value, json};
use spandrel_api::client::{Client, ClientOptions, Credentials};
use spandrel_model::tenancy::AccessMode;

use crate::access::node;
use crate::support::{Node, send};

async fn session(node: &Node, header: (&str, &str)) -> Value {
    let request = Request::get(format!("http://{}/v1/session", node.http));
    let answer = send(request.header(header.0, header.1), "").await.unwrap();
    let session = answer.json();
    let fields = ["token", "canLogOut", "tenant", "tenants", "allTenants"];
    fields.iter().map(|field| session[field].clone()).collect()
}

async fn client(node: &Node, token: &str, tenant: Option<&str>) -> Client {
    let options = ClientOptions {
        addr: format!("http://{}", node.http),
        tenant: tenant.map(str::to_owned),
        ..ClientOptions::default()
    };
    let mut credentials = Credentials::default();
    credentials.token = Some(token.to_owned());
    Client::connect_with(options, credentials).await.unwrap()
}

#[tokio::test]
async fn a_session_lists_the_tenants_that_its_token_may_read() {
    let node = node(AccessMode::Open).await;
    assert_eq!(
        session(&node, ("cookie", "spandrel-session=read-shop")).await,
        json!(["read-shop", true, "shop", ["shop"], false])
    );
    assert_eq!(
        session(&node, ("x-spandrel-token", "read-all")).await,
        json!(["read-all", false, "default", ["default"], true])
    );
    assert_eq!(
        session(&node, ("x-scope-orgid", "unknown")).await,
        json!([null, false, null, ["default"], true])
    );
}

#[tokio::test]
async fn a_session_names_a_tenant_with_traces_only_among_those_that_it_may_read() {
    let node = node(AccessMode::Open).await;
    let with_traces = async |token: &str| {
        let request = Request::get(format!("http://{}/v1/session", node.http));
        let answer = send(request.header("x-spandrel-token", token), "").await;
        answer.unwrap().json()["tenantWithTraces"].clone()
    };
    assert_eq!(with_traces("read-all").await, Value::Null);
    assert_eq!(with_traces("read-shop").await, "shop");
}

#[tokio::test]
async fn a_team_reads_its_own_limits_and_losses_only() {
    let node = node(AccessMode::Always).await;
    let team = client(&node, "read-shop", None).await;
    let shop = team.tenant("shop").await.unwrap();
    assert_eq!(team.own_tenant().await.unwrap(), shop);
    let advice = &shop.losses[0].advice;
    assert!(
        advice.ends_with("tenant set shop spans_per_second=..."),
        "{advice}"
    );
    let refused = team.tenant("billing").await.unwrap_err().to_string();
    assert_eq!(refused, "`read-shop` may not name `billing`");

    let all = client(&node, "read-all", Some("billing")).await;
    assert_eq!(all.own_tenant().await.unwrap().tenant, "billing");
    assert_eq!(all.tenant("shop").await.unwrap(), shop);
    let sender = client(&node, "ingest-shop", None).await;
    assert!(sender.tenant("shop").await.is_err());
}
