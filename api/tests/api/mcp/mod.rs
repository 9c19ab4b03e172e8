//! The messages of MCP, in both its forms.

mod tools;

use http::Request;
use serde_json::{Value, json};
use spandrel_api::limits::{MAX_MCP_ANSWER_BYTES, MAX_MCP_NAME_BYTES, MAX_MCP_REQUEST_BYTES};
use spandrel_model::tenancy::AccessMode;

use crate::support::{Answer, Fake, Node, send};

const STATELESS: &str = "2026-07-28";

async fn post(node: &Node, headers: &[(&str, &str)], body: &Value) -> Answer {
    let mut request = Request::post(format!("http://{}/api/mcp", node.http))
        .header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let answer = send(request, body.to_string()).await.unwrap();
    let bytes = answer.body.len();
    assert!(bytes <= MAX_MCP_ANSWER_BYTES, "{bytes} bytes");
    answer
}

/// The id is the longest that is taken, so that the check of the size includes it.
fn message(method: &str, params: Value) -> Value {
    let id = "i".repeat(MAX_MCP_NAME_BYTES - 2);
    json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params})
}

fn described(version: &str, mut params: Value) -> Value {
    params["_meta"] = json!({
        "io.modelcontextprotocol/protocolVersion": version,
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    params
}

async fn stateless(node: &Node, method: &str, params: Value) -> Answer {
    let mut headers = vec![("mcp-protocol-version", STATELESS), ("mcp-method", method)];
    headers.extend(params["name"].as_str().map(|name| ("mcp-name", name)));
    let body = message(method, described(STATELESS, params.clone()));
    post(node, &headers, &body).await
}

fn fault(answer: &Answer) -> (u16, i64) {
    let code = answer.json()["error"]["code"].as_i64();
    (answer.status.as_u16(), code.unwrap())
}

#[tokio::test]
async fn a_stateless_client_discovers_tools_that_only_read() {
    let node = Node::start(Fake::default()).await;
    let found = stateless(&node, "server/discover", json!({})).await.json();
    assert_eq!(found["id"], message("", json!({}))["id"]);
    assert_eq!(found["result"]["supportedVersions"], json!([STATELESS]));
    let listed = stateless(&node, "tools/list", json!({})).await.json();
    for result in [&found["result"], &listed["result"]] {
        assert_eq!(result["resultType"], "complete");
        assert!(result["ttlMs"].is_u64() && result["cacheScope"].is_string());
    }
    let tools = listed["result"]["tools"].as_array().unwrap();
    let manual = include_str!("../../../../docs/reference/mcp.md");
    assert_eq!(tools.len(), 12);
    for tool in tools {
        assert_eq!(tool["annotations"]["readOnlyHint"], true);
        assert_eq!(tool["inputSchema"]["additionalProperties"], false);
        let name = tool["name"].as_str().unwrap();
        assert!(manual.contains(&format!("| `{name}` |")), "{name}");
    }
    let unknown = stateless(&node, "resources/list", json!({})).await;
    assert_eq!(fault(&unknown), (404, -32_601));
    let unknown = stateless(&node, "tools/call", json!({"name": "promote"})).await;
    assert_eq!(fault(&unknown), (200, -32_602));
    assert!(unknown.text().contains("search_traces"));
}

#[tokio::test]
async fn an_older_client_shakes_hands_and_gets_no_session() {
    let node = Node::start(Fake::default()).await;
    for (asked, given) in [("2025-06-18", "2025-06-18"), ("1999-01-01", "2025-11-25")] {
        let hello = message("initialize", json!({"protocolVersion": asked}));
        let answer = post(&node, &[], &hello).await;
        assert_eq!(answer.json()["result"]["protocolVersion"], given);
        assert_eq!(answer.header("mcp-session-id"), "");
    }
    let version = [("mcp-protocol-version", "2025-06-18")];
    let note = json!({"jsonrpc": "2.0", "method": "notifications/initialized"});
    let noted = post(&node, &version, &note).await;
    assert_eq!((noted.status.as_u16(), noted.text()), (202, ""));
    let ping = json!({"jsonrpc": "2.0", "id": 0, "method": "ping"});
    let pong = json!({"jsonrpc": "2.0", "id": 0, "result": {}});
    assert_eq!(post(&node, &version, &ping).await.json(), pong);
    let unknown = post(&node, &version, &message("prompts/list", json!({}))).await;
    assert_eq!(fault(&unknown), (200, -32_601));
    assert_eq!(node.get("/api/mcp").await.status, 405);
}

#[tokio::test]
async fn faulty_messages_get_the_errors_of_the_protocol() {
    let node = Node::start(Fake::default()).await;
    assert_eq!(fault(&node.post("/api/mcp", "{").await), (400, -32_700));
    let ping = |id: Value| json!({"jsonrpc": "2.0", "id": id, "method": "ping"});
    for body in [
        json!([ping(json!(1))]),
        json!("ping"),
        json!({"id": 1, "method": "ping"}),
        ping(Value::Null),
        ping("i".repeat(MAX_MCP_NAME_BYTES).into()),
    ] {
        assert_eq!(fault(&post(&node, &[], &body).await), (400, -32_600));
    }
    let method = ("mcp-method", "tools/call");
    let name = ("mcp-name", "get_services");
    let call = |version| message("tools/call", described(version, json!({"name": name.1})));
    let version = |version| ("mcp-protocol-version", version);
    let now = version(STATELESS);
    for (headers, body, code) in [
        (&[now, method][..], message("tools/call", json!(7)), -32_602),
        (&[method, name], call(STATELESS), -32_020),
        (&[now, method], call(STATELESS), -32_020),
        (&[now, method, name, name], call(STATELESS), -32_020),
        (
            &[now, method, ("mcp-name", "=?base64?ZXhwbGFpbg==?=")],
            call(STATELESS),
            -32_020,
        ),
        (
            &[now, ("mcp-method", "ping"), name],
            call(STATELESS),
            -32_020,
        ),
        (
            &[version("2099-01-01"), method, name],
            call("2099-01-01"),
            -32_022,
        ),
    ] {
        let answer = post(&node, headers, &body).await;
        assert_eq!(fault(&answer), (400, code), "{headers:?}");
    }
    let encoded = ("mcp-name", "=?base64?Z2V0X3NlcnZpY2Vz?=");
    let answer = post(&node, &[now, method, encoded], &call(STATELESS)).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let large = " ".repeat(MAX_MCP_REQUEST_BYTES + 1);
    assert_eq!(node.post("/api/mcp", &large).await.status, 413);
    let untyped = Request::post(format!("http://{}/api/mcp", node.http));
    assert_eq!(send(untyped, "{}").await.unwrap().status, 415);
}

#[tokio::test]
async fn web_pages_are_refused_even_under_a_rebound_name() {
    let node = crate::access::node(AccessMode::Open).await;
    let own = format!("http://{}", node.http);
    for (headers, status) in [
        (&[("origin", own.as_str())][..], 200),
        (&[("origin", "http://localhost:1")], 403),
        (&[("origin", "null")], 403),
        (
            &[
                ("origin", "http://other.example"),
                ("host", "other.example"),
            ],
            403,
        ),
    ] {
        let answer = post(&node, headers, &message("ping", json!({}))).await;
        assert_eq!(answer.status, status, "{headers:?}");
    }
}

#[tokio::test]
async fn the_token_or_the_header_gives_the_tenant() {
    let node = crate::access::node(AccessMode::Always).await;
    let call = message("tools/call", json!({"name": "search_traces"}));
    let token = |token| ("x-spandrel-token", token);
    for (headers, tenant) in [
        (&[token("read-shop")][..], "shop"),
        (&[token("read-all"), ("x-scope-orgid", "tax")], "tax"),
    ] {
        assert_eq!(post(&node, headers, &call).await.status, 200);
        let search = node.fake.search.lock().take().unwrap();
        assert_eq!(search.tenant.as_str(), tenant);
    }
}
