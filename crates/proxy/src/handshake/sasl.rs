//! Learns the client's principal from a SASL exchange, which is forwarded unchanged.
//!
//! Invariant: a name is trusted only after the broker has accepted the exchange in which it was claimed. Each response is
//! matched with the name that was claimed when its request was read, so pipelining cannot authenticate another name.

mod bearer;
mod host_bound;

use std::sync::Arc;

use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::sasl::{MAX_AUTHENTICATE_VERSION, Mechanism};
use sizegate_protocol::wire::{Malformed, api, sasl};

use self::host_bound::{HostBound, HostBoundLogin};
use crate::pipeline::{Context, Flow, Login, Outbox, Request};

/// The state of the current SASL exchange. Each handshake starts a new one, also for re-authentication (KIP-368).
#[derive(Debug, Default)]
pub(crate) enum SaslHandler {
    /// There was no handshake, or its mechanism is unknown.
    #[default]
    Opaque,
    /// PLAIN or SCRAM, before the first message.
    Password(Mechanism),
    /// PLAIN or SCRAM, after a first message that claimed this name.
    Named(Mechanism, Arc<str>),
    /// OAUTHBEARER. A rejected token may be followed by another, so each message makes its own claim.
    Bearer,
    /// GSSAPI or `AWS_MSK_IAM`.
    HostBound(Arc<HostBoundLogin>),
}

/// The claim that a request makes, which the broker's response accepts or rejects.
#[derive(Debug)]
pub(crate) enum SaslIdentity {
    /// A user name.
    Password(Mechanism, Arc<str>),
    /// A token, and its subject if that is readable.
    Bearer(Option<Arc<str>>),
    /// The handshake of a mechanism that is bound to the host name.
    HostBoundHandshake(Arc<HostBoundLogin>),
    /// A message of such a mechanism.
    HostBoundMessage(Arc<HostBoundLogin>),
}

/// Returns whether this version of SaslHandshake or SaslAuthenticate is parsed.
pub(crate) const fn is_parsed(head: &FrameHead) -> bool {
    match head.api_key {
        // Version 0 is followed by raw tokens, which are not parsed.
        api::SASL_HANDSHAKE => head.api_version == 1,
        _ => head.api_version >= 0 && head.api_version <= MAX_AUTHENTICATE_VERSION,
    }
}

/// Returns whether the client follows this request with raw tokens that have no Kafka header (KIP-43).
pub(crate) const fn starts_raw_tokens(head: &FrameHead) -> bool {
    head.api_key == api::SASL_HANDSHAKE && head.api_version == 0
}

impl SaslHandler {
    /// Forwards a SaslHandshake or SaslAuthenticate request, and remembers the identity that it claims.
    pub(crate) fn on_request(
        &mut self,
        request: Request,
        ctx: &Context,
        out: &mut impl Outbox<SaslIdentity>,
    ) -> Flow {
        // The broker answers an unreadable request itself, or closes the connection.
        let identity = match request.head.api_key {
            api::SASL_HANDSHAKE => self.on_handshake(&request.frame, ctx),
            _ => self.on_message(&request.frame, request.head.api_version),
        };
        let identity = identity.unwrap_or_else(|malformed| {
            tracing::debug!(target: "sizegate::proxy::session::sasl", client = %ctx.client.address, %malformed, "cannot parse a SASL request");
            None
        });
        out.expect(&request.head, ctx.now, identity);
        out.send(request.frame);
        out.hold(request.lease);
        Flow::Continue
    }

    fn on_handshake(
        &mut self,
        frame: &[u8],
        ctx: &Context,
    ) -> Result<Option<SaslIdentity>, Malformed> {
        let name = sasl::mechanism_name(frame)?;
        if let Some(mechanism) = HostBound::named(name) {
            let login = Arc::new(HostBoundLogin::new(mechanism, ctx));
            *self = Self::HostBound(Arc::clone(&login));
            return Ok(Some(SaslIdentity::HostBoundHandshake(login)));
        }
        *self = match sasl::mechanism(frame)? {
            Mechanism::Other if name == b"OAUTHBEARER" => Self::Bearer,
            Mechanism::Other => Self::Opaque,
            mechanism => Self::Password(mechanism),
        };
        Ok(None)
    }

    fn on_message(
        &mut self,
        frame: &[u8],
        version: i16,
    ) -> Result<Option<SaslIdentity>, Malformed> {
        if let Self::Password(mechanism) = *self {
            let name = sasl::claimed_name(frame, version, mechanism)?;
            *self = name.map_or(Self::Opaque, |name| Self::Named(mechanism, name.into()));
        }
        Ok(match self {
            Self::Opaque | Self::Password(_) => None,
            Self::Named(mechanism, name) => {
                Some(SaslIdentity::Password(*mechanism, Arc::clone(name)))
            }
            Self::Bearer => {
                let subject = bearer::subject(sasl::client_message(frame, version)?);
                Some(SaslIdentity::Bearer(subject.map(Arc::from)))
            }
            Self::HostBound(login) => Some(SaslIdentity::HostBoundMessage(Arc::clone(login))),
        })
    }
}

/// Adopts the claimed identity if the broker's response accepts it.
pub(crate) fn on_response(frame: &[u8], version: i16, identity: SaslIdentity, ctx: &mut Context) {
    if let Err(malformed) = read_response(frame, version, identity, ctx) {
        tracing::debug!(target: "sizegate::proxy::session::sasl", client = %ctx.client.address, %malformed, "cannot parse a SASL response");
    }
}

fn read_response(
    frame: &[u8],
    version: i16,
    identity: SaslIdentity,
    ctx: &mut Context,
) -> Result<(), Malformed> {
    match identity {
        SaslIdentity::Password(mechanism, name) => {
            if sasl::is_authenticated(frame, version, mechanism)? {
                accept(Some(name), ctx);
            }
        }
        SaslIdentity::Bearer(subject) => {
            // A rejection has no error code either: it is a challenge that describes the error (RFC 7628, section 3.2.2).
            let response = sasl::authenticate_response(frame, version)?;
            if response.error_code == 0 && response.message.is_empty() {
                accept(subject, ctx);
            }
        }
        SaslIdentity::HostBoundHandshake(login) => {
            login.on_handshake(sasl::handshake_error_code(frame)?);
        }
        SaslIdentity::HostBoundMessage(login) => {
            login.on_authenticate(&sasl::authenticate_response(frame, version)?);
        }
    }
    Ok(())
}

/// Records that the broker has accepted a login. Its name replaces that of a client certificate.
fn accept(name: Option<Arc<str>>, ctx: &mut Context) {
    // A probe that is already in flight settles the login itself.
    if ctx.login == Login::Unknown {
        ctx.login = Login::Accepted;
    }
    if let Some(name) = name {
        ctx.client.learn_principal(name);
    }
}
