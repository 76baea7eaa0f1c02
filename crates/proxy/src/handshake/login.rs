//! Holds back a client's requests until sizegate knows enough about the connection to handle them.
//!
//! sizegate acts or answers for a client only after the broker has accepted that client's
//! connection. This is known in one of three ways: this broker serves anonymous connections, it
//! confirmed a login, or it answered a probe on this connection. A broker that requires a login
//! closes the connection instead of answering the probe, as it would have for the client's own
//! request.
//!
//! The probe is a Metadata request, so its response also names the cluster and its brokers. It is
//! therefore sent whenever the control plane cannot supply those, or the connection may lead to
//! another cluster.
//!
//! Invariant: until the connection is admitted, a request that sizegate would inspect is not read
//! beyond its header.

use crate::pipeline::{Close, Context, Login, LoginCheck, Outbox, Probe};

/// The facts that a request depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Prerequisites {
    /// sizegate inspects the request, which takes a login and the cluster's id.
    pub is_inspected: bool,
    /// The request cannot be forwarded without a current broker list, or the id of the connection's
    /// own cluster.
    pub needs_brokers: bool,
    /// The broker is known to require no login.
    pub serves_anonymous: bool,
}

/// Lets a request start, or sends the probe. Returns `false` if the caller must wait for the
/// probe's response.
pub(crate) fn admit(request: Prerequisites, ctx: &mut Context, out: &mut impl Outbox<!>) -> bool {
    match ctx.login_check {
        LoginCheck::Pending => {}
        LoginCheck::Probing => return false,
        LoginCheck::Probed | LoginCheck::Passed => {
            ctx.login_check = LoginCheck::Passed;
            return true;
        }
    }
    let is_known =
        request.serves_anonymous || (ctx.login.is_settled() && ctx.shared.cluster.is_up());
    if request.needs_brokers || (request.is_inspected && !is_known) {
        // The probe follows any pipelined SASL requests, so the broker's response reflects their
        // outcome.
        out.probe(&[], ctx.now, Probe::Login);
        ctx.login_check = LoginCheck::Probing;
        ctx.login = Login::Probing;
        return false;
    }
    if request.is_inspected {
        ctx.login_check = LoginCheck::Passed;
        if !ctx.login.is_settled() {
            ctx.login = Login::NotRequired;
        }
    }
    true
}

/// Records whether the broker served the probe.
pub(crate) const fn on_probe_response(is_served: bool, ctx: &mut Context) {
    ctx.login_check = LoginCheck::Probed;
    ctx.login = if is_served {
        Login::Accepted
    } else {
        Login::Refused
    };
}

/// Names the missing login as the reason if the broker closed the connection instead of answering
/// the probe.
pub(crate) fn refine_close(login: Login, close: Close) -> Close {
    match (login, close) {
        (Login::Probing, Close::ByBroker) => Close::Unauthenticated,
        (_, close) => close,
    }
}
