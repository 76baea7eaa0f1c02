//! Requests a token with OAuth's client credentials grant, as Kafka's own client does (KIP-768).

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use sizegate_config::ClientCredentials;
use sizegate_net::http::{CredentialRequest, HttpResponse};

use super::percent;
use super::redact::redact;
use super::token::{InvalidToken, Token, TokenError};

/// Sends one token request.
pub(super) async fn request_token(client: &ClientCredentials) -> Result<Token, TokenError> {
    let secret = client.client_secret.expose();
    // Kafka does not URL-encode the id and the secret by default, and some servers do not decode
    // them.
    let basic = STANDARD.encode(if client.urlencode {
        format!(
            "{}:{}",
            percent::encode(&client.client_id),
            percent::encode(secret)
        )
    } else {
        format!("{}:{secret}", client.client_id)
    });
    let mut form = vec![("grant_type", "client_credentials")];
    form.extend(client.scope.as_deref().map(|scope| ("scope", scope)));
    let request = CredentialRequest {
        method: "POST",
        url: &client.token_endpoint,
        headers: &[
            ("authorization", &format!("Basic {basic}")),
            ("accept", "application/json"),
            ("content-type", "application/x-www-form-urlencoded"),
        ],
        body: percent::encode_pairs(&form).into_bytes(),
        ca_file: client.ca_file.as_deref(),
    };
    // A query may hold a key.
    let url = client.token_endpoint.split('?').next().unwrap_or_default();
    let response = request.send().await.map_err(|error| {
        TokenError::transient(format!(
            "cannot reach the token endpoint {url}: {error}; see cluster.admin.sasl.oauth"
        ))
    })?;
    let body = serde_json::from_str(&response.body).unwrap_or_default();
    if matches!(response.status, 200 | 201) {
        token_from(&body, url)
    } else {
        let explanation = redact(
            &error_text(&body),
            &[secret, &percent::encode(secret), &basic],
        );
        Err(refusal(&response, &explanation, url, &client.client_id))
    }
}

fn token_from(body: &Value, url: &str) -> Result<Token, TokenError> {
    let text = |name: &str| body.get(name)?.as_str().filter(|text| !text.is_empty());
    let Some(value) = text("access_token").or_else(|| text("id_token")) else {
        return Err(TokenError::permanent(format!(
            "the response of the token endpoint {url} has no access_token; check \
             cluster.admin.sasl.oauth.token_endpoint"
        )));
    };
    // Microsoft Entra's first endpoint version sends the number as a string. Some servers send 0
    // for "never".
    let seconds = body.get("expires_in").and_then(Value::as_f64);
    let seconds = seconds.or_else(|| text("expires_in")?.parse().ok());
    let expires_in = seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .filter(|lifetime| !lifetime.is_zero());
    Token::new(value, expires_in).map_err(|problem| {
        let remedy = match problem {
            InvalidToken::Expired(_) => ": check the clocks of this host and the OAuth server",
            _ => "",
        };
        TokenError::permanent(format!("the new token from {url} {problem}{remedy}"))
    })
}

/// Joins the fields of an error response (RFC 6749, section 5.2).
fn error_text(body: &Value) -> String {
    let fields = ["error", "error_description"].into_iter();
    let fields: Vec<&str> = fields.filter_map(|name| body.get(name)?.as_str()).collect();
    fields.join(": ")
}

fn refusal(response: &HttpResponse, explanation: &str, url: &str, client_id: &str) -> TokenError {
    let status = match explanation {
        "" => format!("HTTP {}", response.status),
        _ => format!("HTTP {} ({explanation})", response.status),
    };
    match response.status {
        400 | 401 | 403 => TokenError::permanent(format!(
            "the token endpoint {url} refused client {client_id:?} with {status}; check the client id, secret and \
             scope in cluster.admin.sasl.oauth, and try urlencode: true if the secret contains + or %"
        )),
        // Redirects are not followed, because they would send the secret to another server.
        300..=407 | 409..=415 | 501 | 505 => TokenError::permanent(format!(
            "the token endpoint {url} answered {status}; check cluster.admin.sasl.oauth.token_endpoint"
        )),
        _ => TokenError::transient(format!("the token endpoint {url} answered {status}")),
    }
}
