//! Tracks the ACLs that deny a host. Brokers see only sizegate's address, so they cannot apply these to its clients.
//!
//! An ACL's resource and operation are not evaluated: a request does not always name the resources that it touches.
//!
//! Invariant: no broker is asked before a client has connected from another host, so a sidecar never asks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use ipnet::IpNet;
use kafka_protocol::messages::DescribeAclsResponse;
use sizegate_config::Config;
use sizegate_net::deadline_in;
use sizegate_protocol::error_code::{CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED};
use sizegate_protocol::text::printable;
use sizegate_protocol::vocabulary::FindingRule;
use tokio::sync::{Notify, SetOnce};
use tokio::time::{sleep, timeout};

use crate::client::acls::{self, DENY};
use crate::client::call_error::CallError;
use crate::control_plane::ControlPlane;
use crate::timeouts::{LOOKUP_TIMEOUT, REQUEST_TIMEOUT};

/// The interval between attempts until the first answer, for which clients may be waiting.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval after a broker has refused the request, which it logs.
const REFUSED_INTERVAL: Duration = Duration::from_secs(600);

/// The ACLs that deny a host, as last read.
#[derive(Default)]
pub(crate) struct HostDenials {
    /// `None` until a broker of the current cluster has answered.
    acls: ArcSwapOption<Vec<HostDenial>>,
    answered: Notify,
    /// Set by the first client from another host.
    wanted: SetOnce<()>,
    is_ignored: AtomicBool,
}

/// An ACL that denies a host or a network.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HostDenial {
    network: IpNet,
    principal: String,
    resource: String,
}

/// The result of asking a broker.
enum Answer {
    Listed(Vec<HostDenial>),
    /// sizegate's login lacks Describe on the cluster.
    Hidden,
    NoAuthorizer,
}

impl HostDenial {
    /// Only a principal of the type `User` can be compared with a login. Any other may include the client.
    fn names(&self, address: IpAddr, user: Option<&str>) -> bool {
        let name = self.principal.strip_prefix("User:").unwrap_or("*");
        self.network.contains(&address) && (name == "*" || user.is_none_or(|user| user == name))
    }
}

impl HostDenials {
    pub(crate) fn new(config: &Config) -> Self {
        let denials = Self::default();
        denials.reload(config);
        denials
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.is_ignored
            .store(config.ignores(FindingRule::AclByHost), Relaxed);
    }

    /// Returns whether the ACLs apply to a client at this address, and if they ever may, starts reading them.
    fn apply_to(&self, address: IpAddr) -> bool {
        if address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST {
            return false;
        }
        let _ = self.wanted.set(());
        !self.is_ignored.load(Relaxed)
    }

    /// Returns whether the ACLs apply to a client at this address, and no broker has listed them yet.
    pub(crate) fn are_awaited_by(&self, address: IpAddr) -> bool {
        self.apply_to(address.to_canonical()) && self.acls.load().is_none()
    }

    /// Waits up to [`LOOKUP_TIMEOUT`] for the first answer.
    pub(crate) async fn first_answer(&self) {
        let answered = self.answered.notified();
        if self.acls.load().is_none() {
            let _ = timeout(LOOKUP_TIMEOUT, answered).await;
        }
    }

    /// Describes an ACL that denies this client.
    pub(crate) fn find(&self, address: IpAddr, user: Option<&str>) -> Option<String> {
        let address = address.to_canonical();
        if !self.apply_to(address) {
            return None;
        }
        let acls = self.acls.load_full()?;
        let acl = acls.iter().find(|acl| acl.names(address, user))?;
        let [principal, resource] =
            [&acl.principal, &acl.resource].map(|text| printable(text.as_bytes()));
        Some(format!("{principal} from {} on {resource}", acl.network))
    }
}

/// Keeps the ACLs current. A failed request keeps the last list. Never returns.
pub(crate) async fn run(control_plane: &ControlPlane) {
    let denials = &control_plane.host_denials;
    denials.acls.store(None);
    denials.wanted.wait().await;
    let mut was_hidden = false;
    loop {
        let answer = if denials.is_ignored.load(Relaxed) {
            // The list would be out of date when a reload needs it again.
            denials.acls.store(None);
            None
        } else {
            ask(control_plane).await
        };
        let Some(answer) = answer else {
            let is_known = denials.acls.load().is_some();
            sleep(if is_known {
                control_plane.refresh_interval
            } else {
                RETRY_INTERVAL
            })
            .await;
            continue;
        };
        let is_hidden = matches!(answer, Answer::Hidden);
        if is_hidden && !was_hidden {
            tracing::warn!(
                "sizegate's login lacks Describe on the cluster, so clients are served even if an ACL denies their host. \
                 Grant that permission, or add the finding `acl_by_host` to `ignore`"
            );
        }
        was_hidden = is_hidden;
        let (acls, interval) = match answer {
            Answer::Listed(acls) => (acls, control_plane.refresh_interval),
            Answer::Hidden | Answer::NoAuthorizer => (Vec::new(), REFUSED_INTERVAL),
        };
        let is_new = !acls.is_empty() && denials.acls.load().as_deref() != Some(&acls);
        denials.acls.store(Some(Arc::new(acls)));
        denials.answered.notify_waiters();
        if is_new {
            // Every session checks its client again.
            control_plane.topology.changed.send_replace(());
        }
        sleep(interval).await;
    }
}

/// Returns `None` if no broker gives an answer.
async fn ask(control_plane: &ControlPlane) -> Option<Answer> {
    let opened = control_plane
        .open_unless_degraded(deadline_in(LOOKUP_TIMEOUT))
        .await;
    let (mut link, request) = (opened.ok()?, acls::request(DENY));
    let response = match link.call(&request, deadline_in(REQUEST_TIMEOUT)).await {
        Err(CallError::Unsupported { .. }) => return Some(Answer::NoAuthorizer),
        response => response.ok()?,
    };
    match response.error_code {
        0 => Some(Answer::Listed(by_host(&response))),
        CLUSTER_AUTHORIZATION_FAILED => Some(Answer::Hidden),
        SECURITY_DISABLED => Some(Answer::NoAuthorizer),
        _ => None,
    }
}

/// Selects the ACLs whose host is an address or a network. Brokers apply those for every host (`*`) themselves.
fn by_host(response: &DescribeAclsResponse) -> Vec<HostDenial> {
    let mut denials = Vec::new();
    for resource in &response.resources {
        denials.extend(resource.acls.iter().filter_map(|acl| {
            let address = || acl.host.parse::<IpAddr>().map(IpNet::from).ok();
            Some(HostDenial {
                network: acl.host.parse().ok().or_else(address)?,
                principal: acl.principal.to_string(),
                resource: resource.resource_name.to_string(),
            })
        }));
    }
    denials.sort();
    denials
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};

    use super::*;

    #[test]
    fn an_acl_names_a_client_by_its_address_and_by_every_user_that_it_may_be() {
        for (principal, host, address, user, is_named) in [
            ("User:a", "10.0.0.1", "10.0.0.1", Some("a"), true),
            ("User:a", "10.0.0.1", "10.0.0.2", Some("a"), false),
            ("User:a", "10.0.0.1", "10.0.0.1", Some("b"), false),
            ("User:a", "10.0.0.1", "10.0.0.1", None, true),
            ("User:*", "10.0.0.1", "10.0.0.1", Some("b"), true),
            ("Group:a", "10.0.0.1", "10.0.0.1", Some("b"), true),
            ("User:a", "10.0.0.0/24", "10.0.0.255", Some("a"), true),
            ("User:a", "10.0.0.0/24", "10.0.1.0", Some("a"), false),
            ("User:a", "fd00:0:0:0:0:0:0:2", "fd00::2", Some("a"), true),
            ("User:a", "*", "10.0.0.1", Some("a"), false),
            ("User:a", "host.test", "10.0.0.1", Some("a"), false),
        ] {
            let acl = AclDescription::default()
                .with_principal(principal.into())
                .with_host(host.into());
            let resource = DescribeAclsResource::default().with_acls(vec![acl]);
            let denials = by_host(&DescribeAclsResponse::default().with_resources(vec![resource]));
            let found = denials
                .iter()
                .any(|denial| denial.names(address.parse().unwrap(), user));
            assert_eq!(found, is_named, "{principal} {host} {address} {user:?}");
        }
    }
}
