//! Sign-in by a proxy.

use http::Method;
use serde_json::json;
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::{AccessMode, AccessRules, Right, Role, SignIn};

use super::{ask, statuses, token};
use crate::support::{Answer, KEPT, Node};

type Header<'a> = (&'a str, &'a str);

const SECRET: Header = (
    "x-spandrel-proxy-secret",
    "proxy-0123456789abcdef0123456789abcdef",
);
const USER: Header = ("x-user", "ann");

async fn node(mode: AccessMode) -> Node {
    let file = format!(
        "secret_sha256: [{}]\nuser_header: X-User\ngroups_header: X-Groups\ngroups:
  shop: {{role: read, tenants: [shop]}}
  money: {{role: read, tenants: [billing]}}
  sre: {{role: read, tenants: ['*']}}
  platform: {{role: admin}}",
        SignIn::hash(SECRET.1)
    );
    let node = super::node(mode).await;
    *node.fake.access.sign_in.lock() = Some(SignIn::parse(&file).unwrap().into());
    node
}

fn as_user<'a>(groups: &'a str, more: &[Header<'a>]) -> Vec<Header<'a>> {
    [&[SECRET, USER, ("x-groups", groups)], more].concat()
}

async fn get(node: &Node, path: &str, headers: &[Header<'_>]) -> Answer {
    ask(node.http, &Method::GET, path, headers).await
}

/// The tenant that a search reads, or the code of its error.
async fn searched(node: &Node, headers: &[Header<'_>]) -> String {
    let answer = get(node, "/v1/traces/search?hints=false", headers).await;
    match node.fake.search.lock().take() {
        Some(request) => request.tenant.to_string(),
        None => answer.json()["error"]["code"].as_str().unwrap().to_owned(),
    }
}

#[tokio::test]
async fn every_route_follows_the_role_of_a_user() {
    let node = node(AccessMode::Always).await;
    let routes = spandrel_api::native_rights();
    for (groups, given) in [
        ("nobody", &[Right::Public][..]),
        ("shop", &[Right::Public, Right::Read]),
        ("sre", &[Right::Public, Right::Read, Right::Observe]),
    ] {
        for (route, _) in &routes {
            let needed = routes.iter().filter(|(other, _)| other == route);
            // A sampler without a token is told to keep all traces.
            let is_open = |right: &Right| *right == Right::Sample && !route.contains("{token}");
            let is_given = needed.map(|(_, right)| given.contains(right) || is_open(right));
            let is_given = Vec::from_iter(is_given);
            let path = route
                .replace("{trace_id}", KEPT)
                .replace("{traceId}", KEPT)
                .replace(['{', '}', '*'], "");
            let statuses = statuses(node.http, &path, &as_user(groups, &[])).await;
            let passes = Vec::from_iter(statuses.iter().map(|it| ![401, 403].contains(it)));
            for outcome in [true, false] {
                let (found, expected) = (passes.contains(&outcome), is_given.contains(&outcome));
                assert_eq!(found, expected, "{route} for {groups}: {statuses:?}");
            }
        }
    }
    let admin = as_user("platform", &[("content-type", "application/x-protobuf")]);
    assert_eq!(node.export(&admin, "").await.status, 401);
}

#[tokio::test]
async fn a_user_reads_their_tenants_and_no_others_even_in_the_mode_open() {
    let node = node(AccessMode::Open).await;
    let named = |tenant| [("x-scope-orgid", tenant)];
    for (groups, more, expected) in [
        ("shop", &[][..], "shop"),
        ("shop", &named("billing"), "wrong_tenant"),
        ("shop", &named("default"), "wrong_tenant"),
        ("shop,money", &named("shop"), "shop"),
        ("shop,money", &named("billing"), "billing"),
        ("shop,money", &[], "invalid"),
        ("shop,money", &named("*"), "wrong_tenant"),
        ("shop", &[named("shop")[0], named("billing")[0]], "shop"),
        ("shop,sre", &named("tax"), "tax"),
        ("other", &[], "no_access"),
        ("shop", &[("x-groups", "platform")], "invalid"),
        ("shop", &[USER], "invalid"),
    ] {
        let found = searched(&node, &as_user(groups, more)).await;
        assert_eq!(found, expected, "{groups} {more:?}");
    }
    let both = as_user("shop,money", &[]);
    let session = get(&node, "/v1/session", &both).await.json();
    let shown = ["user", "token", "tenant", "tenants", "allTenants"].map(|name| &session[name]);
    let expected = json!(["ann", null, null, ["billing", "shop"], false]);
    assert_eq!(json!(shown), expected);
    assert_eq!(
        get(&node, "/v1/tenant?tenant=shop", &both).await.status,
        200
    );
    assert_eq!(get(&node, "/v1/tenant?tenant=tax", &both).await.status, 403);
}

#[tokio::test]
async fn without_the_secret_or_the_setting_the_headers_change_nothing() {
    let claims = [USER, ("x-groups", "platform")];
    let wrong = [&claims[..], &[(SECRET.0, &SECRET.1[1..])]].concat();
    let always = node(AccessMode::Always).await;
    for headers in [&claims[..], &wrong, &[SECRET, claims[1]]] {
        assert_eq!(get(&always, "/v1/session", headers).await.status, 401);
    }
    let explained = get(&always, "/v1/session", &wrong).await;
    assert!(explained.text().contains("headers were ignored"));
    assert!(!explained.text().contains(&SECRET.1[1..]));
    let off = super::node(AccessMode::Always).await;
    let signed_in = as_user("platform", &[]);
    assert_eq!(get(&off, "/v1/session", &signed_in).await.status, 401);
    // The proxy is on the node's machine, but its clients are not.
    let remote = node(AccessMode::Remote).await;
    assert_eq!(
        get(&remote, "/v1/admin/tokens", &[SECRET]).await.status,
        403
    );
}

#[tokio::test]
async fn a_token_comes_before_the_user_and_an_old_cookie_after() {
    let node = node(AccessMode::Always).await;
    let token = token("spandrel-read", Role::Read, Some("tax"));
    *node.fake.access.rules.lock() = AccessRules::new(AccessMode::Always, [token.into()]);
    for (header, expected) in [
        (("x-spandrel-token", "spandrel-read"), "tax"),
        (("authorization", "Bearer spandrel-read"), "tax"),
        (("x-spandrel-token", "spandrel-revoked"), "refused"),
        (("authorization", "Bearer the.providers.token"), "shop"),
        (("cookie", "spandrel-session=spandrel-read"), "shop"),
    ] {
        let found = searched(&node, &as_user("shop", &[header])).await;
        assert_eq!(found, expected, "{header:?}");
    }
}

#[tokio::test]
async fn only_the_nodes_own_pages_change_something_for_a_user() {
    let node = node(AccessMode::Always).await;
    let own = format!("http://{}", node.http);
    let promote = format!("/v1/traces/{KEPT}/promote");
    for (more, expected) in [
        (&[][..], 200),
        (&[("origin", own.as_str())], 200),
        (
            &[
                ("origin", "https://proxy.example"),
                ("sec-fetch-site", "same-origin"),
            ],
            200,
        ),
        (&[("origin", "http://127.0.0.1:1")], 403),
        (&[("origin", "null")], 403),
        (&[("sec-fetch-site", "same-site")], 403),
        (&[("sec-fetch-site", "cross-site")], 403),
    ] {
        for path in [&promote, "/v1/admin/flush"] {
            let answer = ask(node.http, &Method::POST, path, &as_user("platform", more)).await;
            assert_eq!(answer.status, expected, "{path} {more:?}");
        }
    }
}
