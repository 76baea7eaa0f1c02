//! Tests the web page's routes, and the headers that protect a browser.

use sizegate::admin::Readiness;

use super::{HOSTILE, Server, state};

const PATHS: [&str; 17] = [
    "/",
    "/page/main.js",
    "/page/page.css",
    "/metrics",
    "/livez",
    "/readyz",
    "/api/v1/status",
    "/api/v1/topics",
    "/api/v1/sizes?topic=orders",
    "/api/v1/refusals",
    "/api/v1/clients",
    "/api/v1/families",
    "/api/v1/lingering",
    "/api/v1/fetch",
    "/api/v1/claims",
    "/api/v1/config",
    "/nothing-here",
];

#[tokio::test]
async fn every_response_has_the_browser_security_headers() {
    let server = Server::ready().await;
    for path in PATHS {
        let response = server.get(path).await;
        assert_eq!(
            response.status,
            if path == "/nothing-here" { 404 } else { 200 },
            "{path}"
        );
        let policy = response.header("content-security-policy");
        assert!(
            policy.starts_with("default-src 'none';") && policy.contains("frame-ancestors 'none'"),
            "{path}"
        );
        assert!(!policy.contains("unsafe"), "{path}");
        assert_eq!(
            response.header("x-content-type-options"),
            "nosniff",
            "{path}"
        );
        assert_eq!(response.header("cache-control"), "no-store", "{path}");
        assert_eq!(response.header("access-control-allow-origin"), "", "{path}");
    }
}

#[tokio::test]
async fn read_only_endpoints_reject_write_methods() {
    let server = Server::ready().await;
    for path in PATHS {
        for method in ["POST", "PUT", "DELETE", "PATCH"] {
            let status = server.request(method, path).await.status;
            let expected = if path == "/nothing-here" { 404 } else { 405 };
            assert_eq!(status, expected, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn readyz_reports_why_the_proxy_is_not_ready() {
    let server = Server::ready().await;
    let response = server.get("/readyz").await;
    assert_eq!((response.status, response.body.as_str()), (200, "ready\n"));

    let why_not = vec!["no broker is reached".to_owned(), HOSTILE.to_owned()];
    let server = Server::start(state(Readiness { why_not })).await;
    let response = server.get("/readyz").await;
    assert_eq!(response.status, 503);
    assert!(
        response
            .body
            .starts_with("not ready: no broker is reached; "),
        "{}",
        response.body
    );
    assert!(response.header("content-type").starts_with("text/plain"));
    assert_eq!(server.get("/livez").await.status, 200);

    let page = server.get("/").await;
    assert!(page.header("content-type").starts_with("text/html"));
    assert!(
        page.body.contains("no broker is reached") && !page.body.contains("<script>"),
        "{}",
        page.body
    );
}

#[tokio::test]
async fn the_page_links_to_every_endpoint() {
    let server = Server::ready().await;
    let page = server.get("/").await.body;
    for path in PATHS
        .iter()
        .filter(|path| !matches!(**path, "/" | "/nothing-here") && !path.starts_with("/page/"))
    {
        let path = path.trim_end_matches("orders");
        assert!(page.contains(&format!("href=\"{path}\"")), "{path}");
    }
}

#[tokio::test]
async fn the_page_may_load_only_its_own_assets() {
    let server = Server::ready().await;
    let page = server.get("/").await;
    let policy = page.header("content-security-policy");
    for words in [
        "script-src 'self';",
        "style-src 'self';",
        "connect-src 'self';",
        "trusted-types 'none'",
    ] {
        assert!(policy.contains(words), "{words}: {policy}");
    }
    for (file, media_type) in [
        ("main.js", "text/javascript; charset=utf-8"),
        ("page.css", "text/css; charset=utf-8"),
        ("icon.svg", "image/svg+xml"),
    ] {
        let response = server.get(&format!("/page/{file}")).await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (200, media_type)
        );
    }
    for path in ["/page/", "/page/none.js", "/page/..%2fpage.rs"] {
        assert_eq!(server.get(path).await.status, 404, "{path}");
    }
}
