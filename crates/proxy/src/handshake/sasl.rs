//! Learns who the client is from a SASL exchange that passes by unchanged.
//!
//! Invariant: a name is believed only when the broker's own response to that very exchange says so. Each response is
//! matched with the name that was claimed when its request was read, so that pipelining proves nobody else.

use std::sync::Arc;

use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::sasl::Mechanism;
use sizegate_protocol::wire::{Malformed, api, sasl};

use crate::ClientInfo;
use crate::connection::in_flight::{Response, SaslIdentity};

/// The exchange in hand.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    mechanism: Option<Mechanism>,
    /// The name in its first message; `Some(None)` where that shows none.
    claimed: Option<Option<Arc<str>>>,
}

impl Exchange {
    /// A whole SaslHandshake (version 1) or SaslAuthenticate request: what is expected of its response.
    pub(crate) fn note(&mut self, head: &FrameHead, frame: &[u8], who: &ClientInfo) -> Response {
        let noted = match head.api_key {
            api::SASL_HANDSHAKE => sasl::mechanism(frame).map(|mechanism| {
                *self = Self {
                    mechanism: Some(mechanism),
                    claimed: None,
                };
                None
            }),
            _ => self.claim(head, frame),
        };
        match noted {
            Ok(Some(claim)) => Response::Authenticate(claim),
            Ok(None) => Response::Forwarded,
            // The broker answers an unreadable request itself, or closes.
            Err(malformed) => {
                tracing::debug!(client = %who.address, %malformed, "SASL request not understood");
                Response::Forwarded
            }
        }
    }

    fn claim(&mut self, head: &FrameHead, frame: &[u8]) -> Result<Option<SaslIdentity>, Malformed> {
        let Some(mechanism) = self.mechanism else {
            return Ok(None);
        };
        let name = match &self.claimed {
            Some(name) => name.clone(),
            None => {
                let name = sasl::claimed_name(frame, head.api_version, mechanism)?.map(Arc::from);
                self.claimed.insert(name).clone()
            }
        };
        Ok(name.map(|name| SaslIdentity { mechanism, name }))
    }
}

/// The broker's response to a claim.
pub(crate) fn on_authenticated(
    who: &mut ClientInfo,
    frame: &[u8],
    version: i16,
    claim: SaslIdentity,
) {
    match sasl::is_authenticated(frame, version, claim.mechanism) {
        Ok(true) => who.learn_principal(claim.name),
        Ok(false) => {}
        Err(malformed) => {
            tracing::debug!(client = %who.address, %malformed, "SASL response not understood");
        }
    }
}
