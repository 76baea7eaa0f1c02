//! Learns the client's principal from a SASL exchange, which is forwarded unchanged.
//!
//! Invariant: a name is trusted only after the broker has accepted the exchange in which it was claimed. Each response is
//! matched with the name that was claimed when its request was read, so pipelining cannot authenticate another name.

use std::sync::Arc;

use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::sasl::{MAX_AUTHENTICATE_VERSION, Mechanism};
use sizegate_protocol::wire::{Malformed, api, sasl};

use crate::pipeline::{Context, Flow, Outbox, Request};

/// The state of the current SASL exchange.
#[derive(Debug, Default)]
pub(crate) struct SaslHandler {
    mechanism: Option<Mechanism>,
    /// The name in the exchange's first message. It is `Some(None)` if that message shows no name.
    claimed_name: Option<Option<Arc<str>>>,
}

/// The identity that a client claims in a SASL exchange.
#[derive(Debug)]
pub(crate) struct SaslIdentity {
    mechanism: Mechanism,
    name: Arc<str>,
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
        let identity = self.parse(&request.head, &request.frame).unwrap_or_else(|malformed| {
            tracing::debug!(target: "sizegate::proxy::session::sasl", client = %ctx.client.address, %malformed, "cannot parse a SASL request");
            None
        });
        out.expect(&request.head, ctx.now, identity);
        out.send(request.frame);
        out.hold(request.lease);
        Flow::Continue
    }

    fn parse(&mut self, head: &FrameHead, frame: &[u8]) -> Result<Option<SaslIdentity>, Malformed> {
        if head.api_key == api::SASL_HANDSHAKE {
            self.mechanism = Some(sasl::mechanism(frame)?);
            self.claimed_name = None;
            return Ok(None);
        }
        let Some(mechanism) = self.mechanism else {
            return Ok(None);
        };
        let name = match &self.claimed_name {
            Some(name) => name.clone(),
            None => {
                let name = sasl::claimed_name(frame, head.api_version, mechanism)?.map(Arc::from);
                self.claimed_name.insert(name).clone()
            }
        };
        Ok(name.map(|name| SaslIdentity { mechanism, name }))
    }
}

/// Adopts the claimed identity if the broker's response accepts it.
pub(crate) fn on_response(frame: &[u8], version: i16, identity: SaslIdentity, ctx: &mut Context) {
    match sasl::is_authenticated(frame, version, identity.mechanism) {
        Ok(true) => ctx.client.learn_principal(identity.name),
        Ok(false) => {}
        Err(malformed) => {
            tracing::debug!(target: "sizegate::proxy::session::sasl", client = %ctx.client.address, %malformed, "cannot parse a SASL response");
        }
    }
}
