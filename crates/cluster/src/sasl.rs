//! Authenticates to a broker: SaslHandshake, then the mechanism's own messages in SaslAuthenticate (KIP-152).

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use sizegate_config::{Sasl, SaslMechanism};
use sizegate_protocol::error_code::ILLEGAL_SASL_STATE;
use tokio::time::Instant;

use crate::call_error::CallError;
use crate::connection::Connection;
use crate::responses::failure_name;
use crate::scram::{ClientFirst, Hash};

/// Returns whether the listener requires SASL: one that does not answers any handshake with `ILLEGAL_SASL_STATE`.
/// The connection must not have logged in.
pub(crate) async fn is_required(
    connection: &mut Connection,
    deadline: Instant,
) -> Result<bool, CallError> {
    let mechanism = StrBytes::from_static_str(SaslMechanism::Plain.label());
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
    let response = connection.call_decoded(&request, deadline).await?;
    Ok(response.error_code != ILLEGAL_SASL_STATE)
}

/// Authenticates the connection. Returns the session's lifetime in milliseconds, or 0 if it does not expire.
pub(crate) async fn authenticate(
    connection: &mut Connection,
    sasl: &Sasl,
    deadline: Instant,
) -> Result<i64, CallError> {
    handshake(connection, sasl, deadline).await?;
    match sasl.mechanism {
        SaslMechanism::Plain => {
            // RFC 4616: no authorization identity, then user and password.
            let token = format!("\0{}\0{}", sasl.username, sasl.password);
            let (_, lifetime_ms) = send(connection, sasl, token, deadline).await?;
            Ok(lifetime_ms)
        }
        SaslMechanism::ScramSha256 => scram(connection, sasl, Hash::Sha256, deadline).await,
        SaslMechanism::ScramSha512 => scram(connection, sasl, Hash::Sha512, deadline).await,
        SaslMechanism::OAuthBearer => Err(CallError::Unsupported {
            peer: connection.peer.clone(),
            api: kafka_protocol::messages::ApiKey::SaslAuthenticate,
        }),
    }
}

async fn handshake(
    connection: &mut Connection,
    sasl: &Sasl,
    deadline: Instant,
) -> Result<(), CallError> {
    let mechanism = sasl.mechanism.label();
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

async fn scram(
    connection: &mut Connection,
    sasl: &Sasl,
    hash: Hash,
    deadline: Instant,
) -> Result<i64, CallError> {
    let failed = |connection: &Connection, error: &dyn std::fmt::Display| {
        failed(connection, sasl, &error.to_string())
    };
    let client = ClientFirst::new(hash, &sasl.username, &sasl.password);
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

/// Sends one message of the mechanism. Returns the broker's message and the session's lifetime in milliseconds.
async fn send(
    connection: &mut Connection,
    sasl: &Sasl,
    token: String,
    deadline: Instant,
) -> Result<(String, i64), CallError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(token));
    let response = connection.call_decoded(&request, deadline).await?;
    if let Some(error) = failure_name(response.error_code) {
        let message = response
            .error_message
            .map_or(error, |text| text.to_string());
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

fn failed(connection: &Connection, sasl: &Sasl, message: &str) -> CallError {
    let mechanism = sasl.mechanism.label();
    connection.authentication_failed(format!(
        "user {:?} with {mechanism}: {message}",
        sasl.username
    ))
}
