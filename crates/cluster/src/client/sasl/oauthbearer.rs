//! Builds the messages of OAUTHBEARER (RFC 7628), and explains a broker's refusal.

use std::time::Duration;

use serde_json::Value;
use sizegate_config::{Bearer, Secret, TokenSource};

use super::redact::redact;
use super::token::Token;
use super::token_cache::config_key;

/// The client's answer to an error message, after which the server ends the exchange.
pub(super) const ERROR_ACKNOWLEDGEMENT: &str = "\x01";

/// The remaining lifetime below which a refusal is attributed to expiry. A JWT's times are whole
/// seconds.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

/// Returns the client's first message: no authorization identity, the token, then the extensions
/// (KIP-342).
pub(super) fn initial_message(bearer: &Bearer, token: &Token) -> String {
    let extension = |(name, value): &(String, String)| format!("{name}={value}\x01");
    let extensions: String = bearer.extensions.iter().map(extension).collect();
    let token = token.value.expose();
    format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01")
}

/// Explains why a broker that answered with `response` may have refused the token.
pub(super) fn explain_refusal(bearer: &Bearer, token: &Token, response: &str) -> String {
    let key = config_key(&bearer.source);
    if token.remaining().is_some_and(|left| left < EXPIRY_MARGIN) {
        return format!("the token of {key} expired during the login");
    }
    let json: Value = serde_json::from_str(response).unwrap_or_default();
    let status = json.get("status").and_then(Value::as_str);
    let secrets = token.embedded_secrets.iter().chain([&token.value]);
    let secrets: Vec<&str> = secrets.map(Secret::expose).collect();
    let status = redact(status.unwrap_or(response), &secrets);
    let remedy = match bearer.source {
        TokenSource::MskIam { .. } => {
            "check the region, this host's clock, and that the IAM policy allows kafka-cluster:Connect"
        }
        _ => {
            "check that the listener accepts the token's issuer, audience and scope, and any extensions"
        }
    };
    format!("the broker refused the token of {key} ({status}); {remedy}")
}
