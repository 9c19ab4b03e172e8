//! Tokens and rights on all listeners.

mod links;
mod sign_in;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use http::{Method, Request};
use spandrel_api::client::{Client, ClientOptions, Credentials, SearchParameters};
use spandrel_api::dto::{CreateTokenRequest, SetLimitsRequest};
use spandrel_model::ids::UnixNanos;
use spandrel_model::tenancy::{AccessMode, AccessSetting, AccessToken, KnownToken, Right, Role};

use crate::support::fake_access::FakeAccess;
use crate::support::{Answer, Fake, Node, send};

pub fn token(text: &str, role: Role, tenant: Option<&str>) -> KnownToken {
    KnownToken {
        id: text.to_owned(),
        token: AccessToken {
            name: text.to_owned(),
            role,
            tenant: tenant.map(|name| name.parse().unwrap()),
            sha256: text.to_owned(),
            created: UnixNanos(0),
            expires: None,
        },
    }
}

pub async fn node(mode: impl Into<AccessSetting>) -> Node {
    let tokens = vec![
        token("ingest-shop", Role::Ingest, Some("shop")),
        token("sampling-shop", Role::Sampling, Some("shop")),
        token("read-shop", Role::Read, Some("shop")),
        token("read-all", Role::Read, None),
        token("admin", Role::Admin, None),
    ];
    let access = FakeAccess::new(mode, tokens).into();
    Node::start(Fake {
        access,
        ..Fake::default()
    })
    .await
}

async fn ask(port: SocketAddr, method: &Method, path: &str, headers: &[(&str, &str)]) -> Answer {
    let mut request = Request::builder()
        .method(method)
        .uri(format!("http://{port}{path}"))
        .header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(request, "").await.unwrap()
}

/// The statuses of a path for all methods, but for those that it does not take.
async fn statuses(port: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Vec<u16> {
    let mut statuses = Vec::new();
    for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE] {
        let status = ask(port, &method, path, headers).await.status.as_u16();
        if status != 405 {
            statuses.push(status);
        }
    }
    assert!(!statuses.is_empty(), "{path} takes no method");
    statuses
}

#[tokio::test]
async fn every_route_needs_its_right() {
    let node = node(AccessMode::Always).await;
    let (native, otlp) = (spandrel_api::native_rights(), spandrel_api::otlp_rights());
    assert!(native.len() > 50 && otlp.len() > 5, "{native:?}, {otlp:?}");
    check_rights(node.http, &native).await;
    check_rights(node.otlp_grpc, &otlp).await;
    check_rights(node.otlp_http, &otlp).await;
}

async fn check_rights(port: SocketAddr, routes: &[(&str, Right)]) {
    // Reading and changing the same setting may need different rights.
    let mut rights: BTreeMap<&str, Vec<Right>> = BTreeMap::new();
    for (route, right) in routes.iter().copied() {
        rights.entry(route).or_default().push(right);
    }
    for (route, needed) in rights {
        let path = route
            .replace("{traceId}", "{trace_id}")
            .replace("{trace_id}", crate::support::KEPT);
        let path = path.replace("{*path}", "x");
        for (token, given) in [
            ("", vec![]),
            ("ingest-shop", vec![Right::Ingest, Right::Sample]),
            ("sampling-shop", vec![Right::Sample]),
            ("read-shop", vec![Right::Read]),
            ("read-all", vec![Right::Read, Right::Observe]),
        ] {
            let in_path = if token.is_empty() { "none" } else { token };
            let path = path.replace("{token}", in_path).replace(['{', '}'], "");
            let headers = [("x-spandrel-token", token)];
            let headers = if token.is_empty() { &[][..] } else { &headers };
            let statuses = statuses(port, &path, headers).await;
            // A sampler without any token is told to keep all traces.
            let is_anonymous = token.is_empty() && !route.contains("{token}");
            let is_given = |right: &Right| match right {
                Right::Public => true,
                Right::Sample if is_anonymous => true,
                right => given.contains(right),
            };
            let found = (
                statuses.iter().any(|status| *status != 401),
                statuses.contains(&401),
            );
            let expected = (needed.iter().any(is_given), !needed.iter().all(is_given));
            assert_eq!(found, expected, "{route} with `{token}`: {statuses:?}");
        }
    }
}

#[tokio::test]
async fn a_token_sets_the_tenant_of_exports() {
    let node = node(AccessMode::Always).await;
    let kind = ("content-type", "application/x-protobuf");
    let refused = node.export(&[kind], "").await;
    assert_eq!(refused.status, 401);
    assert!(refused.headers["www-authenticate"] == "Bearer realm=\"spandrel\"");
    assert_eq!(refused.headers["content-type"], "application/x-protobuf");
    let password = base64::engine::general_purpose::STANDARD.encode("any:ingest-shop");
    for (name, value) in [
        ("x-spandrel-token", "ingest-shop".to_owned()),
        ("authorization", "Bearer ingest-shop".to_owned()),
        ("authorization", "Bearer%20ingest-shop".to_owned()),
        ("authorization", format!("Basic {password}")),
    ] {
        let taken = node.export(&[kind, (name, &value)], "").await;
        assert_eq!(taken.status, 200, "{name}: {value}");
    }
    let exported = node.exported();
    assert_eq!(exported.len(), 4);
    assert!(exported.iter().all(|(tenant, _)| tenant.as_str() == "shop"));
    let reader = [kind, ("x-spandrel-token", "read-shop")];
    assert_eq!(node.export(&reader, "").await.status, 401);
}

#[tokio::test]
async fn a_forwarded_request_is_not_from_this_machine() {
    let node = node(AccessMode::Remote).await;
    let status = async |path: &'static str, headers: &'static [(&str, &str)]| {
        let answer = ask(node.http, &Method::GET, path, headers).await;
        answer.status.as_u16()
    };
    assert_eq!(status("/v1/services", &[]).await, 200);
    assert_eq!(status("/v1/admin/tokens", &[]).await, 200);
    const PROXY: (&str, &str) = ("x-forwarded-for", "10.0.0.9");
    assert_eq!(status("/v1/services", &[PROXY]).await, 401);
    assert_eq!(status("/v1/admin/tokens", &[PROXY]).await, 403);
    let admin = &[PROXY, ("x-spandrel-token", "admin")];
    assert_eq!(status("/v1/admin/tokens", admin).await, 200);
    assert_eq!(status("/healthz", &[PROXY]).await, 200);
}

/// A page whose name resolved to 127.0.0.1 read all traces after it had added `X-Forwarded-For`, and could send spans.
#[tokio::test]
async fn by_default_a_foreign_name_needs_a_token() {
    let node = node(AccessSetting::Owner).await;
    let (foreign, page) = (
        ("host", "other.example"),
        ("origin", "http://other.example"),
    );
    let reads = async |headers: &[(&str, &str)]| {
        let answer = ask(node.http, &Method::GET, "/v1/services", headers).await;
        answer.status == 200
    };
    assert!(reads(&[]).await && reads(&[("host", "localhost:3200")]).await);
    assert!(!reads(&[foreign]).await);
    assert!(!reads(&[foreign, ("x-forwarded-for", "127.0.0.1")]).await);
    assert!(!reads(&[("x-forwarded-for", "127.0.0.1")]).await);
    assert!(reads(&[foreign, ("x-spandrel-token", "read-shop")]).await);
    assert_eq!(
        ask(node.http, &Method::GET, "/healthz", &[foreign])
            .await
            .status,
        200
    );

    let kind = ("content-type", "application/x-protobuf");
    let sends = async |headers: &[(&str, &str)]| node.export(headers, "").await.status == 200;
    assert!(sends(&[kind, foreign]).await);
    assert!(!sends(&[kind, foreign, page]).await);
    assert!(!sends(&[kind, foreign, ("sec-fetch-site", "same-origin")]).await);
    assert!(!sends(&[kind, ("x-forwarded-for", "10.0.0.9")]).await);
}

/// Browsers send `Origin`, and a page can add any header or cookie for its own host.
#[tokio::test]
async fn web_pages_administer_nothing_with_a_cookie_or_an_unknown_token() {
    let node = node(AccessMode::Remote).await;
    let origin = ("origin", "http://localhost:8080");
    for made_up in [
        ("cookie", "spandrel-session=x"),
        ("x-spandrel-token", "x"),
        ("authorization", "Bearer x"),
    ] {
        let answer = ask(
            node.http,
            &Method::GET,
            "/v1/admin/tokens",
            &[origin, made_up],
        )
        .await;
        let refused = [401, 403].contains(&answer.status.as_u16());
        assert!(refused, "{made_up:?}: {}", answer.text());
    }
}

/// Rules that were sent for one tenant replaced those of all.
#[tokio::test]
async fn a_change_for_the_whole_cluster_refuses_a_tenant() {
    let node = node(AccessMode::Open).await;
    let post = async |path: &str, tenant: &str, body: &'static str| {
        let request = Request::post(format!("http://{}/v1/admin/{path}", node.http))
            .header("content-type", "application/json")
            .header("x-scope-orgid", tenant);
        send(request, body).await.unwrap()
    };
    for (path, body) in [
        ("rules", r#"{"yaml": "- {key: a, do: drop}"}"#),
        ("policy", r#"{"yaml": "policies: []"}"#),
        ("retention", r#"{"retention": "14d"}"#),
        ("replication", r#"{"replication": 5}"#),
        ("limits", r#"{"yaml": "tiers: {}"}"#),
        ("access", r#"{"mode": "always"}"#),
        ("tokens", r#"{"name": "ci", "role": "ingest"}"#),
    ] {
        let refused = post(&format!("{path}?tenant=shop"), "default", body).await;
        assert_eq!(refused.status, 400, "{path}");
        assert_eq!(refused.json()["error"]["field"], "tenant", "{path}");
    }
    // Programs that send the header with every request go on working.
    let taken = post("access", "shop", r#"{"mode": "open"}"#).await;
    assert_eq!(taken.status, 200);
    let shop = [("x-scope-orgid", "shop")];
    let read = ask(node.http, &Method::GET, "/v1/admin/access", &shop).await;
    assert_eq!(read.status, 200);
}

#[tokio::test]
async fn the_client_sends_its_token_on_all_calls() {
    let node = node(AccessMode::Always).await;
    let connect = async |token: &str| {
        let options = ClientOptions {
            addr: format!("http://{}", node.http),
            timeout_ms: 10_000,
            ..ClientOptions::default()
        };
        let mut credentials = Credentials::default();
        credentials.token = Some(token.to_owned());
        Client::connect_with(options, credentials).await.unwrap()
    };
    let reader = connect("read-shop").await;
    assert!(!format!("{reader:?}").contains("read-shop"));
    reader.search(&SearchParameters::default()).await.unwrap();
    let refused = reader.access().await.unwrap_err();
    assert!(refused.to_string().contains("Role"), "{refused}");
    let nobody = connect("wrong").await;
    let refused = nobody.search(&SearchParameters::default()).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("UnknownToken"), "{refused}");

    let admin = connect("admin").await;
    let access = admin.access().await.unwrap();
    assert_eq!((&*access.mode, access.without_token.len()), ("always", 1));
    let request = CreateTokenRequest {
        name: "ci".to_owned(),
        role: "ingest".to_owned(),
        tenant: Some("*".to_owned()),
        expires_in: Some("90d".to_owned()),
    };
    let created = admin.create_token(&request).await.unwrap();
    assert_eq!(created.token, "spandrel-read-1");
    let asked = node.fake.access.created.lock().remove(0);
    assert_eq!((&*asked.0.token, asked.1.tenant), ("admin", None));
    assert_eq!(asked.1.lifetime, Some(Duration::from_secs(90 * 86_400)));
    let bad = CreateTokenRequest {
        role: "owner".to_owned(),
        ..request
    };
    let refused = admin.create_token(&bad).await.unwrap_err().to_string();
    assert!(
        refused.contains("ingest, sampling, read or admin"),
        "{refused}"
    );
    let unknown = admin.revoke_token("a/b c").await.unwrap_err().to_string();
    assert!(unknown.contains("`a/b c`"), "{unknown}");
    let changes = admin.audit(Some("7d")).await.unwrap().changes;
    assert_eq!(changes[0].setting, "retention");
    admin.create_tenant("team").await.unwrap();
    let author = node.fake.authors.lock().pop().unwrap();
    assert_eq!((&*author.token, &*author.address), ("admin", "127.0.0.1"));
    admin.set_access(AccessMode::Open).await.unwrap();
    let options = ClientOptions {
        addr: format!("http://{}", node.http),
        ..ClientOptions::default()
    };
    let anybody = Client::connect(options).await.unwrap();
    assert_eq!(anybody.access().await.unwrap().mode, "open");
}

#[tokio::test]
async fn the_client_shows_and_changes_limits() {
    let node = node(AccessMode::Open).await;
    let options = ClientOptions {
        addr: format!("http://{}", node.http),
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    let shop = client.tenant("shop").await.unwrap();
    let limit = &shop.limits[0];
    assert_eq!((&*limit.value, &*limit.from), ("20,000", "tier gold"));
    assert_eq!((shop.losses[0].spans, &*shop.silent_nodes[0]), (2, "3"));
    let set = |name: &str, value: &str| SetLimitsRequest {
        set: [(name.to_owned(), value.to_owned())].into(),
        unset: vec!["weight".to_owned()],
    };
    let good = set("queries", "32");
    client.set_limits("shop", &good).await.unwrap();
    let refused = client.set_limits("shop", &set("queries", "0")).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("must not be 0"), "{refused}");
    assert_eq!(
        client.limits().await.unwrap(),
        "tiers:\n  gold: {weight: 4}\n"
    );
    let file = "tiers: {gold: {burst: 5s}}".to_owned();
    for (dry_run, accepts_loss, consent) in [
        (false, false, "Change"),
        (false, true, "Loss"),
        (true, true, "DryRun"),
    ] {
        let request = spandrel_api::dto::ApplyLimitsRequest {
            yaml: file.clone(),
            dry_run,
        };
        let applied = client.apply_limits_with(&request, accepts_loss).await;
        assert_eq!(applied.unwrap().warnings, [consent]);
    }
    let applied = client.apply_limits(file, true).await.unwrap();
    assert_eq!(applied.changes[0].after, "burst: 5s");
    let wrong = client.apply_limits("tiers: 7".to_owned(), false).await;
    assert!(wrong.is_err());
}

#[tokio::test]
async fn a_browser_logs_in_with_a_token() {
    let node = node(AccessMode::Always).await;
    assert_eq!(node.get("/login").await.status, 200);
    let wrong = node.post("/login", r#"{"token": "wrong"}"#).await;
    assert_eq!(wrong.status, 401);
    let taken = node.post("/login", r#"{"token": "read-shop"}"#).await;
    let cookie = taken.header("set-cookie").to_owned();
    let attributes = "; HttpOnly; SameSite=Strict; Max-Age=43200";
    assert_eq!(cookie, format!("spandrel-session=read-shop{attributes}"));
    let cookie = cookie.split(';').next().unwrap();
    let reads = ask(
        node.http,
        &Method::GET,
        "/v1/services",
        &[("cookie", cookie)],
    )
    .await;
    assert_eq!(reads.status, 200);
    let out = ask(node.http, &Method::DELETE, "/login", &[("cookie", cookie)]).await;
    assert!(out.header("set-cookie").contains("Max-Age=0"));
}
