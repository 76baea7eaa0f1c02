//! Keeps out the clients that a broker would serve only because it sees sizegate's certificate or
//! address.
//!
//! Invariant: before a client has passed, only ApiVersions, SASL requests and the tokens of
//! mechanisms that sizegate reads reach the broker. A raw token of any other mechanism is
//! indistinguishable from a request, so it is treated as one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::FutureExt as _;
use futures_util::future::{OptionFuture, join};

use super::state::State;
use crate::connection::link::Link;
use crate::pipeline::Close;

/// How far a connection has got.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Screening {
    /// The client has sent no request that needs a login.
    #[default]
    Pending,
    /// The first such request has waited for the control plane.
    Waited,
    Passed,
}

impl Screening {
    /// Screens the client before a request that needs a login. Returns the state in which the
    /// request must wait, if any.
    #[cold]
    pub(super) fn advance(&mut self, link: &Link) -> Result<Option<State>, Close> {
        if *self == Self::Passed {
            return Ok(None);
        }
        if *self == Self::Pending
            && let Some(wait) = first_wait(link)
        {
            *self = Self::Waited;
            return Ok(Some(wait));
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

/// Returns the state in which a connection waits until a new replica has read the ACLs and the
/// declared families, or `None` if it need not wait. The families matter because a member inherits
/// the rule of its main topic.
fn first_wait(link: &Link) -> Option<State> {
    let shared = &link.ctx.shared;
    let address = link.ctx.client.address.ip();
    let acls = shared
        .cluster
        .first_host_denials(address, link.upstream.is_open());
    let families = shared.connection_deadline().map(|deadline| {
        let shared = Arc::clone(shared);
        async move {
            let _ = tokio::time::timeout_at(deadline, shared.grouped.wait()).await;
        }
    });
    (acls.is_some() || families.is_some()).then(|| {
        let both = join(OptionFuture::from(acls), OptionFuture::from(families));
        State::AwaitingCluster(Box::pin(both.map(drop)))
    })
}

fn check(link: &Link) -> Result<(), Close> {
    let shared = &link.ctx.shared;
    let sasl = &link.handlers.sasl;
    if shared.needs_client_logins.load(Relaxed) && !sasl.is_required() {
        return Err(Close::SharedCertificate);
    }
    let denial = shared
        .cluster
        .host_denial(link.ctx.client.address.ip(), sasl.user());
    denial.map_or(Ok(()), |acl| Err(Close::DeniedHost(acl)))
}
