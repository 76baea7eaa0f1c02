//! Keeps out the clients that a broker would serve only because it sees sizegate's certificate or address.
//!
//! Invariant: before a client has passed, only ApiVersions, SASL requests and the tokens of mechanisms that sizegate reads
//! reach the broker. Another mechanism's raw token cannot be told from a request, so it counts as one.

use std::sync::atomic::Ordering::Relaxed;

use super::state::State;
use crate::connection::link::Link;
use crate::pipeline::Close;

/// How far a connection has got.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Screening {
    /// The client has sent no request that needs a login.
    #[default]
    Pending,
    /// The first such request has waited for the ACLs.
    Waited,
    Passed,
}

impl Screening {
    /// Screens the client before a request that needs a login. Returns the state in which the request must wait, if any.
    #[cold]
    pub(super) fn advance(&mut self, link: &Link) -> Result<Option<State>, Close> {
        if *self == Self::Passed {
            return Ok(None);
        }
        let ctx = &link.ctx;
        if *self == Self::Pending
            && let Some(wait) = ctx
                .shared
                .cluster
                .first_host_denials(ctx.client.address.ip(), link.upstream.is_open())
        {
            *self = Self::Waited;
            return Ok(Some(State::AwaitingAcls(Box::pin(wait))));
        }
        check(link)?;
        *self = Self::Passed;
        Ok(None)
    }

    /// Screens a client that is being served again, because the ACLs may have changed.
    pub(super) fn repeat(self, link: &Link) -> Result<(), Close> {
        if self == Self::Passed {
            check(link)
        } else {
            Ok(())
        }
    }
}

fn check(link: &Link) -> Result<(), Close> {
    let (shared, sasl) = (&link.ctx.shared, &link.handlers.sasl);
    if shared.needs_client_logins.load(Relaxed) && !sasl.is_required() {
        return Err(Close::SharedCertificate);
    }
    let denial = shared
        .cluster
        .host_denial(link.ctx.client.address.ip(), sasl.user());
    denial.map_or(Ok(()), |acl| Err(Close::DeniedHost(acl)))
}
