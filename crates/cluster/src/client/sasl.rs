//! Authenticates to a broker: SaslHandshake, then the mechanism's own messages in SaslAuthenticate
//! (KIP-152).

mod aws_credentials;
mod client_credentials;
mod files;
mod msk_iam;
mod oauthbearer;
mod percent;
mod redact;
#[cfg(test)]
mod tests;
mod token;
mod token_cache;

use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use sizegate_config::{Bearer, Password, Sasl, SaslMechanism};
use sizegate_protocol::error_code::ILLEGAL_SASL_STATE;
use tokio::time::Instant;

use self::token_cache::TokenCache;
use crate::client::call_error::CallError;
use crate::client::connection::Connection;
use crate::client::responses::failure_name;
use crate::client::scram::{ClientFirst, Hash};

/// Returns whether the listener requires SASL: one that does not answers any handshake with
/// `ILLEGAL_SASL_STATE`. The connection must not have logged in.
pub(crate) async fn is_required(
    connection: &mut Connection,
    deadline: Instant,
) -> Result<bool, CallError> {
    let mechanism = StrBytes::from_static_str(SaslMechanism::Plain.label());
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
    let response = connection.call_decoded(&request, deadline).await?;
    Ok(response.error_code != ILLEGAL_SASL_STATE)
}

/// Authenticates the connection. Returns the session's lifetime in milliseconds, or 0 if it does
/// not expire.
pub(crate) async fn authenticate(
    connection: &mut Connection,
    sasl: &Sasl,
    deadline: Instant,
) -> Result<i64, CallError> {
    match sasl {
        Sasl::Plain(user) => plain(connection, sasl, user, deadline).await,
        Sasl::ScramSha256(user) => scram(connection, sasl, user, Hash::Sha256, deadline).await,
        Sasl::ScramSha512(user) => scram(connection, sasl, user, Hash::Sha512, deadline).await,
        Sasl::OAuthBearer(bearer) => oauthbearer(connection, sasl, bearer, deadline).await,
    }
}

/// Makes future tokens use the reloaded credentials.
pub(crate) fn reload(sasl: &Sasl) {
    if let Some(bearer) = sasl.bearer() {
        TokenCache::reload(&bearer.source);
    }
}

async fn handshake(
    connection: &mut Connection,
    sasl: &Sasl,
    deadline: Instant,
) -> Result<(), CallError> {
    let mechanism = sasl.mechanism().label();
    let request =
        SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    let response = connection.call_decoded(&request, deadline).await?;
    match failure_name(response.error_code) {
        None => Ok(()),
        Some(_) if response.error_code == ILLEGAL_SASL_STATE => Err(connection
            .authentication_failed(
                "this listener does not use SASL, but cluster.admin.sasl is set".to_owned(),
            )),
        Some(error) => {
            let offered: Vec<&str> = response.mechanisms.iter().map(StrBytes::as_str).collect();
            Err(connection.authentication_failed(format!(
                "{mechanism} is not enabled ({error}); the broker supports {}; see cluster.admin.sasl.mechanism",
                if offered.is_empty() { "none".to_owned() } else { offered.join(", ") }
            )))
        }
    }
}

async fn plain(
    connection: &mut Connection,
    sasl: &Sasl,
    user: &Password,
    deadline: Instant,
) -> Result<i64, CallError> {
    handshake(connection, sasl, deadline).await?;
    // RFC 4616: no authorization identity, then user and password.
    let message = format!("\0{}\0{}", user.username, user.password.expose());
    let (_, lifetime_ms) = send(connection, sasl, message, deadline).await?;
    Ok(lifetime_ms)
}

async fn oauthbearer(
    connection: &mut Connection,
    sasl: &Sasl,
    bearer: &Bearer,
    deadline: Instant,
) -> Result<i64, CallError> {
    // The token comes first, so that a failure to get one leaves a session that is logged in
    // usable.
    let cache = TokenCache::of(&bearer.source);
    let token = cache.token(deadline).await;
    let token = token.map_err(|error| failed(connection, sasl, &error.to_string()))?;
    handshake(connection, sasl, deadline).await?;
    let message = oauthbearer::initial_message(bearer, &token);
    let response = exchange(connection, message, deadline).await?;
    let refusal = match error_text(&response) {
        Some(text) => text,
        None if response.auth_bytes.is_empty() => return Ok(response.session_lifetime_ms),
        None => {
            // The answer only repeats the error.
            let acknowledgement = oauthbearer::ERROR_ACKNOWLEDGEMENT.to_owned();
            let _ = exchange(connection, acknowledgement, deadline).await;
            String::from_utf8_lossy(&response.auth_bytes).into_owned()
        }
    };
    cache.note_refusal();
    let reason = oauthbearer::explain_refusal(bearer, &token, &refusal);
    Err(failed(connection, sasl, &reason))
}

async fn scram(
    connection: &mut Connection,
    sasl: &Sasl,
    user: &Password,
    hash: Hash,
    deadline: Instant,
) -> Result<i64, CallError> {
    let failed = |connection: &Connection, error: &dyn std::fmt::Display| {
        failed(connection, sasl, &error.to_string())
    };
    handshake(connection, sasl, deadline).await?;
    let client = ClientFirst::new(hash, &user.username, user.password.expose());
    let (server_first, _) = send(connection, sasl, client.message(), deadline).await?;
    let (client, message) = client
        .prove(&server_first)
        .map_err(|error| failed(connection, &error))?;
    let (server_final, lifetime_ms) = send(connection, sasl, message, deadline).await?;
    client
        .verify(&server_final)
        .map_err(|error| failed(connection, &error))?;
    Ok(lifetime_ms)
}

/// Sends one message of the mechanism. Returns the broker's message and the session's lifetime in
/// milliseconds.
async fn send(
    connection: &mut Connection,
    sasl: &Sasl,
    token: String,
    deadline: Instant,
) -> Result<(String, i64), CallError> {
    let response = exchange(connection, token, deadline).await?;
    if let Some(message) = error_text(&response) {
        return Err(failed(connection, sasl, &message));
    }
    match String::from_utf8(response.auth_bytes.to_vec()) {
        Ok(token) => Ok((token, response.session_lifetime_ms)),
        Err(_) => Err(failed(
            connection,
            sasl,
            "the broker's response is not text",
        )),
    }
}

async fn exchange(
    connection: &mut Connection,
    message: String,
    deadline: Instant,
) -> Result<SaslAuthenticateResponse, CallError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message));
    connection.call_decoded(&request, deadline).await
}

/// Returns the broker's message if the response has an error, or else the error's name.
fn error_text(response: &SaslAuthenticateResponse) -> Option<String> {
    let name = failure_name(response.error_code)?;
    let message = response.error_message.as_ref();
    Some(message.map_or(name, ToString::to_string))
}

fn failed(connection: &Connection, sasl: &Sasl, message: &str) -> CallError {
    let mechanism = sasl.mechanism().label();
    connection.authentication_failed(match sasl.username() {
        Some(name) => format!("user {name:?} with {mechanism}: {message}"),
        None => format!("{mechanism}: {message}"),
    })
}
