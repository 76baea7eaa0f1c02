//! Keeps sizegate from acting or answering for a client before the broker has accepted that client's connection.
//!
//! The broker's acceptance is known in one of three ways: this broker serves anonymous connections, it confirmed a
//! PLAIN or SCRAM login, or it answered a probe on this connection. A broker that requires a login closes the
//! connection instead of answering the probe, as it would have for the client's own request.
//!
//! Invariant: until then, a request that sizegate would inspect is not read beyond its header.

use std::convert::Infallible;

use crate::pipeline::{Close, Context, Login, Outbox, Probe};

/// Settles the login from what is known, or sends a probe. Returns `false` if the caller must wait for the response.
#[cold]
pub(crate) fn settle(
    serves_anonymous: bool,
    ctx: &mut Context,
    out: &mut impl Outbox<Infallible>,
) -> bool {
    ctx.login = if ctx.client.principal.is_some() {
        Login::Accepted
    } else if serves_anonymous {
        Login::NotRequired
    } else {
        // The probe follows any pipelined SASL requests, so the broker's response reflects their outcome.
        out.probe(&[], ctx.now, Probe::Login);
        Login::Probing
    };
    ctx.login.is_settled()
}

/// Records whether the broker served the probe.
pub(crate) const fn on_probe_response(is_served: bool, ctx: &mut Context) {
    ctx.login = if is_served {
        Login::Accepted
    } else {
        Login::Refused
    };
}

/// Names the missing login as the reason if the broker closed the connection instead of answering the probe.
pub(crate) fn refine_close(login: Login, close: Close) -> Close {
    match (login, close) {
        (Login::Probing, Close::ByBroker) => Close::Unauthenticated,
        (_, close) => close,
    }
}
