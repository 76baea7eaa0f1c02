//! Establishes who the client is and which broker it has reached, before its first request is
//! handled.
//!
//! Invariant: a client does not learn that its login has succeeded until the connection is known to
//! lead to the right broker, so closing a substitute loses no record.

use sizegate_protocol::wire::api::FrameHead;

use crate::connection::dispatch::{Handler, RequestPlan};
use crate::connection::link::Link;
use crate::handshake::login::{self, Prerequisites};
use crate::handshake::metadata::FIRST_WITH_CLUSTER_ID;
use crate::pipeline::Close;
use crate::produce::ProduceHandler;
use crate::topics::TopicCache;

/// Returns whether a request may start on a connection that is not admitted yet. If not, a probe is
/// in flight.
#[cold]
pub(super) fn admit(head: &FrameHead, plan: RequestPlan, link: &mut Link) -> bool {
    let handler = Handler::of(head.api_key);
    if !handler.needs_login() {
        return true;
    }
    let is_inspected = plan != RequestPlan::Stream;
    // The client is about to connect to a broker that the response names, and the response does not
    // name its cluster.
    let names_brokers = handler == Handler::Addresses;
    let lacks_id = handler == Handler::Metadata && head.api_version < FIRST_WITH_CLUSTER_ID;
    let needs_probe = (names_brokers && link.ctx.shared.cluster.learns_addresses_from_clients())
        || ((names_brokers || lacks_id || is_inspected) && !link.upstream.is_verified());
    admit_after(needs_probe, is_inspected, link)
}

fn admit_after(needs_probe: bool, is_inspected: bool, link: &mut Link) -> bool {
    let shared = &link.ctx.shared;
    let request = Prerequisites {
        is_inspected,
        needs_brokers: !link.upstream.commit_to_broker(shared) || needs_probe,
        serves_anonymous: is_inspected && link.upstream.serves_anonymous(shared),
    };
    link.out.hides_permissions = !shared.cluster.reports_permissions();
    let is_admitted = login::admit(request, &mut link.ctx, &mut link.out);
    if is_admitted {
        link.handlers.sasl.report_unnamed(&link.ctx);
        adopt_broker(link);
    }
    is_admitted
}

/// Gives the connection the limits of its broker, if that was unknown when the client connected. No
/// request has used any limits yet.
fn adopt_broker(link: &mut Link) {
    if link.ctx.node_id.is_none()
        && let Some(node_id) = link.upstream.node_id(&link.ctx.shared)
    {
        link.ctx.node_id = Some(node_id);
        link.ctx.topics = TopicCache::new(Some(node_id));
        link.handlers.produce = ProduceHandler::new(&link.ctx);
    }
}

/// Sends the response that completes a login, if there is one. Returns `false` if a probe must be
/// answered first.
#[cold]
pub(super) fn complete_login(link: &mut Link) -> bool {
    let is_doubtful =
        link.handlers.sasl.is_withholding() && !link.upstream.commit_to_broker(&link.ctx.shared);
    if is_doubtful && !admit_after(true, false, link) {
        return false;
    }
    release(link);
    true
}

/// Continues after the probe, unless it has shown that the connection leads to another broker.
#[cold]
pub(super) fn on_probed(link: &mut Link) -> Result<(), Close> {
    link.upstream.confirm_broker(&link.ctx.shared)?;
    release(link);
    Ok(())
}

/// No later request has been read, so the response is still in order.
fn release(link: &mut Link) {
    if let Some(response) = link.handlers.sasl.release() {
        link.to_client.push(response);
        link.trace_response(None);
    }
}
