//! Tests of the client credentials grant, the token file and the shared token.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sizegate_config::{ClientCredentials, Secret, TokenSource};
use sizegate_net::deadline_in;
use sizegate_test_support::HANG_TIMEOUT;

use super::Server;
use crate::client::sasl::client_credentials::request_token;
use crate::client::sasl::token_cache::TokenCache;

/// Returns client credentials with a unique client id. Token caches outlive a test and ports are
/// reused, so two tests with the same id could share a cached token.
fn client(server: &Server) -> ClientCredentials {
    ClientCredentials {
        token_endpoint: format!("{}/token?key=k3y", server.url),
        client_id: uuid::Uuid::new_v4().to_string(),
        client_secret: Secret::new("s3cret+/"),
        urlencode: false,
        scope: None,
        ca_file: None,
    }
}

fn cache_of(server: &Server) -> Arc<TokenCache> {
    TokenCache::of(&TokenSource::ClientCredentials(client(server)))
}

fn issued(number: usize, expires_in: u32) -> (u16, String) {
    let body = format!(r#"{{"access_token": "t{number}", "expires_in": {expires_in}}}"#);
    (200, body)
}

async fn token(cache: &Arc<TokenCache>) -> Result<String, String> {
    match cache.token(deadline_in(HANG_TIMEOUT)).await {
        Ok(token) => Ok(token.value.expose().to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

async fn until(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(HANG_TIMEOUT, wait).await.unwrap();
}

#[tokio::test]
async fn the_request_has_basic_authentication_and_a_form() {
    let server = Server::start(|_, number| issued(number, 60)).await;
    let client = ClientCredentials {
        client_id: "Aladdin".to_owned(),
        client_secret: Secret::new("open sesame"),
        scope: Some("api://kafka/.default b".to_owned()),
        ..client(&server)
    };
    request_token(&client).await.unwrap();
    let request = &server.requests()[0];
    assert!(request.starts_with("POST /token?key=k3y HTTP/1.1\r\n"));
    // The credentials are the example in RFC 7617.
    assert!(request.contains("authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n"));
    assert!(request.contains("content-type: application/x-www-form-urlencoded\r\n"));
    let form = "\r\n\r\ngrant_type=client_credentials&scope=api%3A%2F%2Fkafka%2F.default%20b";
    assert!(request.ends_with(form), "{request}");
}

#[tokio::test]
async fn urlencode_encodes_the_id_and_the_secret() {
    let server = Server::start(|_, number| issued(number, 60)).await;
    let client = ClientCredentials {
        client_id: "a:b".to_owned(),
        urlencode: true,
        ..client(&server)
    };
    request_token(&client).await.unwrap();
    // The credentials decode to `a%3Ab:s3cret%2B%2F`.
    assert!(server.requests()[0].contains("authorization: Basic YSUzQWI6czNjcmV0JTJCJTJG\r\n"));
}

#[tokio::test]
async fn an_opaque_token_has_the_lifetime_that_the_response_states() {
    for (body, hours) in [
        (r#"{"access_token": "t", "expires_in": 7200}"#, Some(2)),
        (r#"{"access_token": "t", "expires_in": "7200"}"#, Some(2)),
        (r#"{"access_token": "t", "expires_in": 0}"#, None),
        (r#"{"access_token": "t", "expires_in": "NaN"}"#, None),
        (r#"{"access_token": "", "id_token": "t"}"#, None),
    ] {
        let server = Server::answering(201, body).await;
        let token = request_token(&client(&server)).await.unwrap();
        assert_eq!(token.value.expose(), "t");
        let remaining = token.remaining().map(|left| (left.as_secs() + 1800) / 3600);
        assert_eq!(remaining, hours, "{body}");
        assert_eq!(format!("{token:?}").matches("\"t\"").count(), 0);
    }
}

#[tokio::test]
async fn a_token_request_error_states_its_cause_without_leaking_secrets() {
    let echo =
        r#"{"error": "invalid_client", "error_description": "got s3cret+/ as s3cret%2B%2F"}"#;
    let oversized = "x".repeat(2 << 20);
    for (status, body, is_transient, expected) in [
        (
            401,
            echo,
            false,
            "(invalid_client: got <hidden> as <hidden>)",
        ),
        (404, "<p>s3cret+/</p>", false, "answered HTTP 404; check"),
        (307, "", false, "answered HTTP 307"),
        (408, "", true, "answered HTTP 408"),
        (429, "", true, "answered HTTP 429"),
        (501, "", false, "answered HTTP 501"),
        (503, "", true, "answered HTTP 503"),
        (200, "s3cret+/", false, "has no access_token"),
        (
            200,
            r#"{"access_token": "s3cret x"}"#,
            false,
            "is not one word",
        ),
        (200, &oversized, true, "longer than 1048576 bytes"),
    ] {
        let server = Server::answering(status, body).await;
        let error = request_token(&client(&server)).await.unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains(expected), "{text}");
        assert!(!text.contains("s3cret") && !text.contains("k3y"), "{text}");
        assert_eq!(error.is_transient, is_transient, "{text}");
        assert_eq!(server.requests().len(), 1, "{text}");
    }
}

#[tokio::test]
async fn concurrent_logins_share_one_request() {
    let server = Server::start(|_, number| issued(number, 3600)).await;
    let source = TokenSource::ClientCredentials(client(&server));
    let logins = (0..50).map(async |_| token(&TokenCache::of(&source)).await);
    assert_eq!(join_all(logins).await, vec![Ok("t0".to_owned()); 50]);
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_transient_failure_is_retried_before_a_login_sees_it() {
    // If the machine stalls for longer than `QUIET_RETRY_TIME`, the cache reports the failure to
    // the login. Repeat the scenario in that case.
    until(async || {
        let server = Server::start(|_, number| match number {
            0 => (503, String::new()),
            _ => issued(number, 3600),
        })
        .await;
        token(&cache_of(&server)).await.as_deref() == Ok("t1")
    })
    .await;
}

#[tokio::test]
async fn logins_after_a_refusal_cause_no_further_requests() {
    let server = Server::answering(401, "").await;
    let cache = cache_of(&server);
    for _ in 0..50 {
        assert!(token(&cache).await.unwrap_err().contains("HTTP 401"));
    }
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_token_is_renewed_without_a_login() {
    let server =
        Server::start(|_, number| issued(number, if number == 0 { 1 } else { 3600 })).await;
    let cache = cache_of(&server);
    token(&cache).await.unwrap();
    until(async || server.requests().len() == 2).await;
    until(async || token(&cache).await.unwrap() == "t1").await;
}

#[tokio::test]
async fn a_cached_token_survives_reloading_a_wrong_secret_and_a_corrected_secret_renews_it() {
    let server = Server::start(|_, number| match number {
        1 => (401, String::new()),
        _ => issued(number, 3600),
    })
    .await;
    let client = client(&server);
    let with_secret = |secret: &str| {
        TokenSource::ClientCredentials(ClientCredentials {
            client_secret: Secret::new(secret),
            ..client.clone()
        })
    };
    let cache = TokenCache::of(&with_secret("first"));
    assert_eq!(token(&cache).await.unwrap(), "t0");
    TokenCache::reload(&with_secret("wrong"));
    until(async || server.requests().len() == 2).await;
    assert_eq!(token(&cache).await.unwrap(), "t0");
    TokenCache::reload(&with_secret("second"));
    until(async || token(&cache).await.unwrap() == "t2").await;
}

#[tokio::test]
async fn a_login_does_not_wait_for_a_silent_endpoint_beyond_its_deadline() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server {
        url: format!("http://{}", silent.local_addr().unwrap()),
        requests: Arc::default(),
    };
    let deadline = deadline_in(Duration::from_millis(50));
    let error = cache_of(&server).token(deadline).await.unwrap_err();
    let expected = "timed out waiting for the token of cluster.admin.sasl.oauth";
    assert_eq!(error.to_string(), expected);
}

#[tokio::test]
async fn a_token_file_is_read_at_each_login() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    let cache = TokenCache::of(&TokenSource::File(file.clone()));
    let error = token(&cache).await.unwrap_err();
    assert!(error.starts_with("cannot read cluster.admin.sasl.token_file: "));
    // A file that is being rewritten is empty for a moment, so an empty file must yield the
    // previous token.
    for (content, expected) in [("\u{feff}one\r\n", "one"), ("", "one"), ("two", "two")] {
        std::fs::write(&file, content).unwrap();
        assert_eq!(token(&cache).await.unwrap(), expected);
    }
    let endless = TokenCache::of(&TokenSource::File("/dev/zero".into()));
    let error = token(&endless).await.unwrap_err();
    assert!(error.ends_with("not a regular file"), "{error}");
}
