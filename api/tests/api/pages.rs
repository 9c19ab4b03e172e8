//! Requests for the pages of the web interface and their files.

use http::{Request, StatusCode};

use crate::support::{Fake, KEPT, Node, send};

/// The path of each page.
pub(crate) fn paths() -> [String; 12] {
    let trace = format!("/trace/{KEPT}");
    let flow = format!("/flow/{KEPT}");
    [
        "/",
        &trace,
        &flow,
        "/compare",
        "/services",
        "/services/eu%2Fpay",
        "/map",
        "/doctor",
        "/cluster",
        "/policies",
        "/limits",
        "/login",
    ]
    .map(str::to_owned)
}

#[tokio::test]
async fn pages_allow_only_their_own_files_and_find_them() {
    let node = Node::start(Fake::default()).await;
    for path in &paths() {
        if let Some((_, name)) = path.rsplit_once('/').filter(|_| path != "/") {
            let moved = node.get(&format!("{path}/?tenant=a")).await;
            assert_eq!(moved.status, StatusCode::TEMPORARY_REDIRECT, "{path}");
            assert_eq!(moved.header("location"), format!("../{name}?tenant=a"));
        }
        let page = node.get(path).await;
        assert_eq!(page.status, StatusCode::OK, "{path}");
        assert!(page.header("content-type").starts_with("text/html"));
        assert_eq!(page.header("cache-control"), "no-cache");
        let policy = page.header("content-security-policy");
        assert!(policy.contains("default-src 'none'") && policy.contains("trusted-types 'none'"));
        let html = page.text();
        let files: Vec<&str> = html.split("./ui/").skip(1).collect();
        assert!(files.len() >= 3, "{path}");
        for rest in files {
            let file = format!("/ui/{}", rest.split('"').next().unwrap());
            let asset = node.get(&file).await;
            assert_eq!(asset.status, StatusCode::OK, "{file}");
            assert!(!asset.header("content-type").starts_with("text/html"));
        }
    }
}

/// A browser showed the JSON of the error.
#[tokio::test]
async fn an_unknown_address_is_a_page_for_browsers_and_json_for_programs() {
    let node = Node::start(Fake::default()).await;
    let long = "/a".repeat(600);
    for (path, accept, says) in [
        ("/traces", "text/html,*/*;q=0.8", r#"href="./ui/"#),
        ("/a/b/c", "text/html", r#"href="../../ui/"#),
        ("/traces", "*/*", "no_such_route"),
        ("/v1/nothing", "text/html", "no_such_route"),
        (&long, "text/html", "no_such_route"),
    ] {
        let request = Request::get(format!("http://{}{path}", node.http));
        let answer = send(request.header("accept", accept), "").await.unwrap();
        assert_eq!(answer.status, StatusCode::NOT_FOUND, "{path}");
        assert!(answer.text().contains(says), "{path}: {}", answer.text());
    }
}

#[tokio::test]
async fn files_are_immutable_only_under_their_own_hash() {
    let node = Node::start(Fake::default()).await;
    let own = format!("/ui/{}/base.css", spandrel_ui::hash());
    assert!(
        node.get(&own)
            .await
            .header("cache-control")
            .contains("immutable")
    );
    // The hash of a page of another version, during an upgrade.
    let other = node.get("/ui/0123456789abcdef/base.css").await;
    assert_eq!(other.status, StatusCode::OK);
    assert_eq!(other.header("cache-control"), "no-cache");
    for missing in [
        "/ui/now/none.js",
        "/ui/now/frame.html",
        "/ui/now/../Cargo.toml",
    ] {
        assert_eq!(
            node.get(missing).await.status,
            StatusCode::NOT_FOUND,
            "{missing}"
        );
    }
}
